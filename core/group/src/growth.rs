//! Recognizes the requests that a coordinator rejects when its state has reached its memory limit.
//!
//! Known members keep their sessions, rebalance and commit, and everything that frees state works.

use trialog_metadata::Image;
use trialog_wire::{OffsetCommitRequest, Str};

use crate::epochs::JOIN;
use crate::footprint::PLAIN_RECORD_BYTES;
use crate::offsets::Offsets;
use crate::{Group, Groups, Request, share};

impl Groups {
    /// Whether a request would add a member, a subscribed topic or a large offset to group `id`.
    pub(crate) fn would_grow(&self, image: &Image, id: &Str, request: &Request) -> bool {
        match request {
            // The coordinator generates the ids of classic members, and rejects unknown ones.
            Request::JoinGroup(join) => {
                join.member_id.is_empty()
                    && self.holder(id, join.group_instance_id.as_ref()).is_none()
            }
            Request::ConsumerGroupHeartbeat(heartbeat) => {
                let holder = self.holder(id, heartbeat.instance_id.as_ref());
                let stored = match self.groups.get(id) {
                    Some(Group::Consumer(group)) => {
                        group.subscription(holder.unwrap_or(&heartbeat.member_id))
                    }
                    Some(_) | None => None,
                };
                subscribes_to_more(
                    heartbeat.member_epoch,
                    stored,
                    heartbeat.subscribed_topic_names.as_deref(),
                )
            }
            Request::Share(share::Request::Heartbeat(heartbeat)) => {
                let stored = self.share.subscription(id, &heartbeat.member_id);
                subscribes_to_more(
                    heartbeat.member_epoch,
                    stored,
                    heartbeat.subscribed_topic_names.as_deref(),
                )
            }
            Request::StreamsGroupHeartbeat(heartbeat) => {
                let is_known = matches!(self.groups.get(id), Some(Group::Streams(group))
                    if group.roster().members.contains_key(&heartbeat.member_id));
                heartbeat.member_epoch == JOIN
                    && !is_known
                    && self.holder(id, heartbeat.instance_id.as_ref()).is_none()
            }
            Request::OffsetCommit(commit) | Request::TxnOffsetCommit { commit, .. } => {
                self.offsets.adds_large_offset(image, commit)
            }
            Request::Share(share::Request::AlterOffsets(_)) => true,
            Request::Share(share::Request::Describe(_) | share::Request::DeleteOffsets(_))
            | Request::SyncGroup(_)
            | Request::Heartbeat(_)
            | Request::LeaveGroup(_)
            | Request::OffsetFetch { .. }
            | Request::OffsetDelete(_)
            | Request::StreamsGroupDescribe(_)
            | Request::DescribeGroup(_)
            | Request::ConsumerGroupDescribe(_)
            | Request::DeleteGroup(_)
            | Request::ListGroups { .. } => false,
        }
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

impl Offsets {
    /// Whether a commit has a large offset that replaces none of at least half its size.
    fn adds_large_offset(&self, image: &Image, commit: &OffsetCommitRequest) -> bool {
        let group = commit.group_id.as_str();
        commit.topics.iter().any(|topic| {
            let name = image
                .topics
                .by_id(topic.topic_id)
                .map_or(&topic.name, |topic| &topic.name);
            topic.partitions.iter().any(|offset| {
                let metadata_bytes = offset.committed_metadata.as_deref().map_or(0, str::len);
                let stored = self.metadata_bytes(group, name, offset.partition_index);
                group.len() + metadata_bytes > PLAIN_RECORD_BYTES
                    && stored.is_none_or(|stored| metadata_bytes > 2 * stored)
            })
        })
    }
}

/// `stored` is the sorted subscription of the heartbeat's member, if the group has that member.
fn subscribes_to_more(epoch: i32, stored: Option<&[Str]>, requested: Option<&[Str]>) -> bool {
    let Some(stored) = stored else {
        return epoch == JOIN;
    };
    let is_new = |name| stored.binary_search(name).is_err();
    epoch >= JOIN && requested.unwrap_or_default().iter().any(is_new)
}
