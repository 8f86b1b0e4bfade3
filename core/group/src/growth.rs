//! Estimates what a request adds to the state, for a coordinator that has reached its memory limit.
//!
//! Heartbeats, commits that replace offsets, and everything that frees state add nothing.

use trialog_machine::{Footprint, Growth, GrowthKind};
use trialog_metadata::Image;
use trialog_wire::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, Str, StreamsGroupHeartbeatRequest,
    request_frame,
};

use crate::epochs::JOIN;
use crate::footprint::{
    EMPTY_GROUP_BYTES, INDEXED_NAME_BYTES, LIST_EXPANSION, SHARE_PARTITION_BYTES,
};
use crate::{Group, Groups, Request, RequestContext, classic, share};

/// The records of a member of a consumer, share or streams group, without its names.
const MEMBER_BYTES: usize = 2048;

impl Groups {
    /// What a request would add to group `id`.
    pub(crate) fn growth_of(
        &self,
        image: &Image,
        client: &RequestContext,
        id: &Str,
        request: &Request,
    ) -> Growth {
        let mut growth = self.growth_by_api(image, client, id, request);
        let exists = self.groups.contains_key(id) || self.share.contains(id);
        if !exists && growth.added != Footprint::default() {
            growth.kind = GrowthKind::NewId;
            growth.added.id_bytes += EMPTY_GROUP_BYTES;
        }
        growth
    }

    fn growth_by_api(
        &self,
        image: &Image,
        client: &RequestContext,
        id: &Str,
        request: &Request,
    ) -> Growth {
        match request {
            Request::JoinGroup(join) => self.join_growth(client, join),
            Request::SyncGroup(sync) => match self.groups.get(id) {
                Some(Group::Classic(group)) => group.sync_growth(sync),
                Some(_) | None => Growth::default(),
            },
            Request::ConsumerGroupHeartbeat(heartbeat) => self.consumer_growth(client, heartbeat),
            Request::Share(share::Request::Heartbeat(heartbeat)) => {
                let stored = self.share.subscription(id, &heartbeat.member_id);
                let added = added_names(stored, heartbeat.subscribed_topic_names.as_deref());
                let topics = added.map(|name| {
                    let topic = image
                        .topics
                        .by_name(name)
                        .filter(|_| !self.share.contains(id));
                    let partitions = topic.map_or(0, |topic| topic.partitions.len());
                    name_bytes(name) + partitions * SHARE_PARTITION_BYTES
                });
                let bytes = topics.sum::<usize>() + text_bytes([&heartbeat.rack_id]);
                let new_member = stored
                    .is_none()
                    .then(|| member_bytes(client, id, &heartbeat.member_id));
                heartbeat_growth(heartbeat.member_epoch, new_member, bytes)
            }
            Request::StreamsGroupHeartbeat(heartbeat) => self.streams_growth(client, heartbeat),
            Request::OffsetCommit(commit) => self.offsets.growth(image, commit),
            Request::TxnOffsetCommit { commit, .. } => {
                self.offsets.transactional_growth(image, commit)
            }
            Request::Share(share::Request::AlterOffsets(reset)) => {
                let partitions = reset.topics.iter().map(|topic| topic.partitions.len());
                Growth::new(partitions.sum::<usize>() * SHARE_PARTITION_BYTES)
            }
            Request::Share(share::Request::Describe(_) | share::Request::DeleteOffsets(_))
            | Request::Heartbeat(_)
            | Request::LeaveGroup(_)
            | Request::OffsetFetch { .. }
            | Request::OffsetDelete(_)
            | Request::StreamsGroupDescribe(_)
            | Request::DescribeGroup(_)
            | Request::ConsumerGroupDescribe(_)
            | Request::DeleteGroup(_)
            | Request::ListGroups { .. } => Growth::default(),
        }
    }

    fn join_growth(&self, client: &RequestContext, join: &JoinGroupRequest) -> Growth {
        let bytes = classic::new_member_bytes(client, join);
        let known = match self.groups.get(&join.group_id) {
            Some(Group::Classic(group)) => group.rejoin_growth(join),
            Some(Group::Consumer(group)) => {
                let holder = self.holder(&join.group_id, join.group_instance_id.as_ref());
                let stored = group.subscription(holder.unwrap_or(&join.member_id));
                stored.map(|_| Growth::of_known(bytes))
            }
            Some(Group::Streams(_)) | None => None,
        };
        known.unwrap_or(Growth::new(bytes))
    }

    fn consumer_growth(
        &self,
        client: &RequestContext,
        heartbeat: &ConsumerGroupHeartbeatRequest,
    ) -> Growth {
        let id = &heartbeat.group_id;
        let group = match self.groups.get(id) {
            Some(Group::Consumer(group)) => Some(group),
            Some(_) | None => None,
        };
        let holder = self.holder(id, heartbeat.instance_id.as_ref());
        let stored =
            group.and_then(|group| group.subscription(holder.unwrap_or(&heartbeat.member_id)));
        let added = added_names(stored, heartbeat.subscribed_topic_names.as_deref());
        let topic_bytes = added.map(|name| {
            let is_indexed = group.is_some_and(|group| group.is_subscribed_to(name));
            name_bytes(name) + if is_indexed { 0 } else { INDEXED_NAME_BYTES }
        });
        let topic_bytes: usize = topic_bytes.sum();
        let bytes =
            topic_bytes + text_bytes([&heartbeat.rack_id, &heartbeat.subscribed_topic_regex]);
        let new_member = stored.is_none().then(|| {
            member_bytes(client, id, &heartbeat.member_id) + text_bytes([&heartbeat.instance_id])
        });
        let mut growth = heartbeat_growth(heartbeat.member_epoch, new_member, bytes);
        // A member needs no further topic to keep working.
        if topic_bytes > 0 {
            growth.kind = GrowthKind::Addition;
        }
        growth
    }

    fn streams_growth(
        &self,
        client: &RequestContext,
        heartbeat: &StreamsGroupHeartbeatRequest,
    ) -> Growth {
        let (id, member) = (&heartbeat.group_id, &heartbeat.member_id);
        let Some(Group::Streams(group)) = self.groups.get(id) else {
            // The first member's topology is stored.
            let frame = request_frame(client.version, 0, None, heartbeat);
            let bytes = frame.map_or(0, |frame| frame.len() * LIST_EXPANSION);
            return heartbeat_growth(
                heartbeat.member_epoch,
                Some(member_bytes(client, id, member)),
                bytes,
            );
        };
        let is_known = group.roster().members.contains_key(member)
            || self.holder(id, heartbeat.instance_id.as_ref()).is_some();
        let tags = heartbeat.client_tags.iter().flatten();
        let names = tags.flat_map(|tag| [&tag.key, &tag.value]).chain(
            heartbeat
                .user_endpoint
                .iter()
                .map(|endpoint| &endpoint.host),
        );
        let bytes = names.map(name_bytes).sum::<usize>()
            + text_bytes([&heartbeat.rack_id, &heartbeat.process_id]);
        let new_member = (!is_known).then(|| member_bytes(client, id, member));
        heartbeat_growth(heartbeat.member_epoch, new_member, bytes)
    }

    /// The member that a restarted static member replaces.
    fn holder(&self, group: &Str, instance: Option<&Str>) -> Option<&Str> {
        let static_members = match self.groups.get(group)? {
            Group::Classic(group) => &group.instances,
            Group::Consumer(group) => group.roster().static_members,
            Group::Streams(group) => group.roster().static_members,
        };
        static_members.get(instance?)
    }
}

/// `new_member` has the memory of the heartbeat's member, if the group lacks it.
fn heartbeat_growth(epoch: i32, new_member: Option<usize>, bytes: usize) -> Growth {
    match new_member {
        None if epoch >= JOIN => Growth::of_known(bytes),
        Some(member_bytes) if epoch == JOIN => Growth::new(member_bytes + bytes),
        // The member leaves, or is rejected as unknown.
        Some(_) | None => Growth::default(),
    }
}

/// The requested topics that are not in `stored`, which is sorted.
fn added_names<'a>(
    stored: Option<&'a [Str]>,
    requested: Option<&'a [Str]>,
) -> impl Iterator<Item = &'a Str> {
    let stored = stored.unwrap_or_default();
    requested
        .unwrap_or_default()
        .iter()
        .filter(move |name| stored.binary_search(name).is_err())
}

/// The keys of a member's three records repeat both ids.
fn member_bytes(client: &RequestContext, group: &Str, member: &Str) -> usize {
    MEMBER_BYTES + 2 * (client.client_id.len() + 3 * (group.len() + member.len()))
}

fn name_bytes(name: &Str) -> usize {
    2 * (size_of::<Str>() + name.len())
}

fn text_bytes<const N: usize>(texts: [&Option<Str>; N]) -> usize {
    texts.into_iter().flatten().map(|text| 2 * text.len()).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trialog_machine::{Record, Waiter};
    use trialog_wire::ids::RequestId;

    use super::*;
    use crate::footprint;
    use crate::testing::{Bench, listed};

    /// The estimate for a join with ids of these lengths, and the memory of the member's records.
    fn estimated_and_stored([group, member, client, instance, rack]: [usize; 5]) -> (usize, usize) {
        let mut bench = Bench::new(&[], &[("t", 1)]);
        bench.image.features.insert("group.version".into(), 1);
        let id = Str::from("g".repeat(group));
        let join = Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
            group_id: id.clone(),
            member_id: "m".repeat(member).into(),
            instance_id: Some("i".repeat(instance).into()),
            rack_id: Some("r".repeat(rack).into()),
            rebalance_timeout_ms: 1_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        });
        let context = RequestContext {
            waiter: Waiter {
                request: RequestId(1),
                part: 0,
            },
            version: 1,
            client_id: "c".repeat(client).into(),
            client_host: "/127.0.0.1".into(),
            earlier_commits_ms: None,
            user: "ANONYMOUS".into(),
        };
        let growth = bench.groups.growth_of(&bench.image, &context, &id, &join);
        bench.step(|groups, ctx| groups.handle(ctx, context, join));
        let stored = listed(&bench.groups)
            .into_iter()
            .filter(|(key, _)| key.windows(4).any(|bytes| bytes == b"mmmm"))
            .map(|(key, value)| footprint::of_record(&Record { key, value }));
        (growth.added.state_bytes, stored.sum())
    }

    #[test]
    fn a_delayed_assignment_adds_only_its_partitions() {
        const MEMBERS: usize = 50;
        let mut bench = Bench::new(&[], &[("t", 1)]);
        bench.image.features.insert("group.version".into(), 1);
        let join = |bench: &mut Bench, member: usize| {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: "g".into(),
                member_id: member.to_string().into(),
                rebalance_timeout_ms: 1_000,
                subscribed_topic_names: Some(vec!["t".into()]),
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            };
            bench.call("c", 1, Request::ConsumerGroupHeartbeat(request));
        };
        let records_and_bytes = |bench: &Bench| {
            let records = listed(&bench.groups).into_iter();
            let sizes = records.map(|(key, value)| footprint::of_record(&Record { key, value }));
            sizes.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes))
        };
        (0..MEMBERS).for_each(|member| join(&mut bench, member));
        let (records_before, bytes_before) = records_and_bytes(&bench);
        bench.pass(Duration::from_secs(2));
        join(&mut bench, 0);
        let (records, bytes) = records_and_bytes(&bench);
        assert_eq!(records - records_before, MEMBERS - 1);
        assert!(
            bytes <= bytes_before + MEMBER_BYTES,
            "{bytes_before} to {bytes}"
        );
    }

    #[test]
    fn a_longer_id_adds_as_much_to_the_estimate_as_to_the_members_records() {
        let (estimated_before, stored_before) = estimated_and_stored([10; 5]);
        for index in 0..5 {
            let mut lengths = [10; 5];
            lengths[index] = 30;
            let (estimated, stored) = estimated_and_stored(lengths);
            assert!(stored > stored_before, "{lengths:?}");
            assert_eq!(
                estimated - estimated_before,
                stored - stored_before,
                "{lengths:?}"
            );
        }
    }
}
