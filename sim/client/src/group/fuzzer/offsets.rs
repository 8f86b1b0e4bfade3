//! The fuzzer's requests about offsets: commits, fetches and deletions.

use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::names::{group_name, topic_name};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use trialog_wire::wire::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use trialog_wire::wire::{
    ApiKey, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, Str,
};

use super::{GROUP, GroupFuzzer, Identity, one_in, pick, pick_version};
use crate::Cx;

/// The value of `offset.metadata.max.bytes` that the fuzzer probes.
pub const METADATA_MAX_BYTES: usize = 20;

/// Partitions by topic. Both may repeat, or not exist.
pub(super) type Selection = Vec<(TopicNo, Vec<i32>)>;

/// The limit counts UTF-16 code units, as in Kafka's `OffsetMetadataManager.isMetadataInvalid`.
fn pick_metadata(cx: &mut Cx<'_>, offset: i64) -> Option<Str> {
    let text = match cx.below(12, 14) {
        0 => return None,
        1 => "m".repeat(METADATA_MAX_BYTES),
        2 => "m".repeat(METADATA_MAX_BYTES + 1),
        3 => "é".repeat(METADATA_MAX_BYTES),
        _ => offset.to_string(),
    };
    Some(text.into())
}

impl GroupFuzzer {
    fn topic_id(&self, topic: TopicNo) -> Uuid {
        self.topics.get(&topic).map_or(Uuid([7; 16]), |(id, _)| *id)
    }

    /// Often the partitions of the last commit, so that requests meet at the same offsets, or one that the member has owned.
    fn select(&self, cx: &mut Cx<'_>) -> Selection {
        let owned = self.partitions_of_member();
        if one_in(cx, if self.transaction.is_open() { 2 } else { 6 }) && !self.committed.is_empty()
        {
            return self.committed.clone();
        }
        if !owned.is_empty() && one_in(cx, 2) {
            let tp = pick(cx, &owned);
            return vec![(tp.topic, vec![tp.index])];
        }
        let count = pick(cx, &[1, 1, 2, 3]);
        let topics = (0..count).map(|_| {
            let topic = match one_in(cx, 2) {
                true => pick(cx, &self.settings.topics),
                false => pick(cx, &[0, 1, 2, 3, 3, 4]),
            };
            let partitions: &[i32] = pick(cx, &[&[0][..], &[0], &[1], &[0, 1], &[2, 0], &[0, 0]]);
            (topic, partitions.to_vec())
        });
        topics.collect()
    }

    /// The member's identity, often with an epoch that it had before (KIP-1251).
    fn committer(&mut self, cx: &mut Cx<'_>) -> Identity {
        let mut identity = self.identity(cx);
        if identity.epoch > 1 && one_in(cx, 4) {
            identity.epoch -= pick(cx, &[1, 1, 2, 3, 5]);
        }
        identity
    }

    /// `transactional` is the group of the open transaction, if the commit is part of it.
    pub(super) fn commit(&mut self, cx: &mut Cx<'_>, transactional: Option<Str>) {
        let memberless = Str::from(group_name(GROUP + 1));
        let group_id = match transactional.clone() {
            Some(group_id) => group_id,
            None if one_in(cx, 6) => memberless.clone(),
            None => self.group_id(cx),
        };
        if !group_id.is_empty() && self.begins_transaction(cx, &group_id) {
            return self.send_next(cx);
        }
        let identity = match group_id == memberless && !one_in(cx, 4) {
            true => Identity::anonymous(),
            false => self.committer(cx),
        };
        self.committed = self.select(cx);
        let topics = self.committed.iter().map(|(topic, partitions)| {
            let partitions = partitions.iter().map(|index| {
                let committed_offset = cx.below(1000, 12).cast_signed();
                OffsetCommitRequestPartition {
                    partition_index: *index,
                    committed_offset: if one_in(cx, 10) {
                        pick(cx, &[-1, 0])
                    } else {
                        committed_offset
                    },
                    committed_leader_epoch: pick(cx, &[-1, 0, 3, 7]),
                    committed_metadata: pick_metadata(cx, committed_offset),
                    ..Default::default()
                }
            });
            OffsetCommitRequestTopic {
                name: topic_name(*topic).into(),
                topic_id: self.topic_id(*topic),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let mut request = OffsetCommitRequest {
            group_id,
            generation_id_or_member_epoch: identity.epoch,
            member_id: identity.member,
            group_instance_id: identity.instance,
            topics: topics.collect(),
            ..Default::default()
        };
        if transactional.is_some() {
            return self.commit_in_transaction(cx, request);
        }
        // Only versions 2 to 4 have a retention time, which lets offsets expire in every seed.
        let version = match one_in(cx, 6) {
            true => pick(cx, &[2, 3, 4]),
            false => pick_version(cx, ApiKey::OffsetCommit, 0),
        };
        request.group_instance_id.take_if(|_| version < 7);
        request.retention_time_ms = pick(cx, &[-1, 0, 1000, 8000]);
        self.send(cx, version, &request);
    }

    pub(super) fn fetch(&mut self, cx: &mut Cx<'_>) {
        let version = pick_version(cx, ApiKey::OffsetFetch, 0);
        let (group_id, identity) = (self.group_id(cx), self.identity(cx));
        let selection = (version < 2 || one_in(cx, 2)).then(|| self.select(cx).into_iter());
        let mut request = OffsetFetchRequest {
            require_stable: version >= 7 && one_in(cx, 2),
            ..Default::default()
        };
        if version < 8 {
            let topic = |(topic, partition_indexes)| OffsetFetchRequestTopic {
                name: topic_name(topic).into(),
                partition_indexes,
                ..Default::default()
            };
            request.group_id = group_id;
            request.topics = selection.map(|topics| topics.map(topic).collect());
        } else {
            let topic = |(topic, partition_indexes)| OffsetFetchRequestTopics {
                name: topic_name(topic).into(),
                topic_id: self.topic_id(topic),
                partition_indexes,
                ..Default::default()
            };
            request.groups.push(OffsetFetchRequestGroup {
                group_id,
                member_id: Some(identity.member).filter(|id| !id.is_empty()),
                member_epoch: identity.epoch,
                topics: selection.map(|topics| topics.map(topic).collect()),
                ..Default::default()
            });
            request.groups.push(OffsetFetchRequestGroup {
                group_id: group_name(pick(cx, &[0, 1, GROUP, GROUP + 1])).into(),
                topics: None,
                ..Default::default()
            });
        }
        self.send(cx, version, &request);
    }

    pub(super) fn delete_offsets(&mut self, cx: &mut Cx<'_>, group_id: Str) {
        let topics = self.select(cx).into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter();
            let partitions = partitions.map(|partition_index| OffsetDeleteRequestPartition {
                partition_index,
                ..Default::default()
            });
            OffsetDeleteRequestTopic {
                name: topic_name(topic).into(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let request = OffsetDeleteRequest {
            group_id,
            topics: topics.collect(),
            ..Default::default()
        };
        self.send(cx, 0, &request);
    }
}
