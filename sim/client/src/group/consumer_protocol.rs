//! The consumer protocol (KIP-848): a heartbeat reports the owned partitions, and its response carries the assignment.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_sim_base::names::topic_name;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::consumer_group_heartbeat_request::TopicPartitions;
use trialog_wire::wire::{ConsumerGroupHeartbeatRequest, ErrorCode, Str};

use super::{Cx, GroupConsumer, Phase, RequestKind, SentRequest, Session, TopicPartition};

/// The member epochs for joining, leaving, and leaving temporarily as a static member.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

impl GroupConsumer {
    /// Sends the next heartbeat, if it is due.
    pub(super) fn send_consumer_heartbeat(&mut self, cx: &mut Cx<'_>) -> bool {
        let joins = self.phase != Phase::Stable;
        if !joins && self.next_heartbeat > cx.now {
            return false;
        }
        if joins {
            self.lose_all(cx);
            self.epoch = JOIN_EPOCH;
            if self.member_id.is_empty() {
                let id = [cx.below(u64::MAX, 7), cx.below(u64::MAX, 7)];
                self.member_id = format!("{:016x}{:016x}", id[0], id[1]).into();
            }
        }
        self.revoke(cx);
        let is_full = joins || self.needs_full_heartbeat;
        let topics = self.settings.topics.iter();
        let topics = topics.map(|topic| Str::from(topic_name(*topic)));
        let body = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance().filter(|_| is_full),
            rebalance_timeout_ms: match is_full {
                true => self.settings.rebalance_timeout_ms,
                false => -1,
            },
            subscribed_topic_names: is_full.then(|| topics.collect()),
            topic_partitions: (is_full || self.changed).then(|| self.reported()),
            ..Default::default()
        };
        self.needs_full_heartbeat = false;
        self.changed = false;
        self.next_heartbeat = cx.now + self.settings.heartbeat_interval;
        self.joining = joins;
        self.request(cx, &body, RequestKind::ConsumerHeartbeat)
    }

    /// The owned partitions, by topic id.
    fn reported(&self) -> Vec<TopicPartitions> {
        let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for tp in self.owned.keys() {
            if let Some((id, _)) = self.topics.get(&tp.topic) {
                topics.entry(*id).or_default().push(tp.index);
            }
        }
        let topics = topics.into_iter();
        topics
            .map(|(topic_id, partitions)| TopicPartitions {
                topic_id,
                partitions,
                ..Default::default()
            })
            .collect()
    }

    pub(super) fn on_consumer_heartbeat(
        &mut self,
        cx: &mut Cx<'_>,
        sent_at: u64,
        version: i16,
        frame: Bytes,
    ) {
        self.joining = false;
        let response =
            Session::<SentRequest>::decode::<ConsumerGroupHeartbeatRequest>(cx, version, frame);
        let Some(response) = response else { return };
        if response.error_code != ErrorCode::NONE {
            self.needs_full_heartbeat = true;
            return self.on_error(cx, response.error_code);
        }
        let previous_sent_at = std::mem::replace(&mut self.last_acked_heartbeat_at, sent_at);
        self.revocation_from = match self.phase {
            Phase::Stable => previous_sent_at,
            Phase::Outside | Phase::Joined(_) => sent_at,
        };
        let (member, until) = (self.member(cx), self.member_until(cx, sent_at));
        cx.checker.session_renewed(member, sent_at, until);
        self.epoch = response.member_epoch;
        self.phase = Phase::Stable;
        let Some(assignment) = response.assignment else {
            return;
        };
        let mut target = BTreeSet::new();
        for topic in assignment.topic_partitions {
            let mut known = self.topics.iter();
            match known.find(|(_, (id, _))| *id == topic.topic_id) {
                Some((number, _)) => {
                    target.extend(topic.partitions.iter().map(|index| TopicPartition {
                        topic: *number,
                        index: *index,
                    }))
                }
                // The topic id is unknown: refresh the metadata, then send a full heartbeat to get the assignment again.
                None => {
                    self.next_metadata_at = cx.now;
                    self.needs_full_heartbeat = true;
                }
            }
        }
        let lost = self.owned.keys().filter(|tp| !target.contains(tp));
        self.revoking = lost.copied().collect();
        self.commit_first |= !self.revoking.is_empty() && self.settings.commits_last;
        self.on_assignment(cx, sent_at, target);
        self.next_heartbeat = match self.revoking.is_empty() {
            true => self.next_heartbeat,
            false => cx.now,
        };
    }

    /// Releases the partitions in `revoking`.
    fn revoke(&mut self, cx: &mut Cx<'_>) {
        let lost = std::mem::take(&mut self.revoking);
        self.changed |= !lost.is_empty();
        for tp in &lost {
            self.owned.remove(tp);
        }
        cx.checker.revoked(self.member(cx), lost);
    }

    pub(super) fn leave_consumer_group(&mut self, cx: &mut Cx<'_>) -> bool {
        let body = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id(),
            member_id: self.member_id.clone(),
            member_epoch: match self.settings.instance {
                Some(_) => STATIC_LEAVE_EPOCH,
                None => LEAVE_EPOCH,
            },
            instance_id: self.instance(),
            ..Default::default()
        };
        self.forget_member(cx.now);
        self.request(cx, &body, RequestKind::Leave)
    }
}
