//! The protocol of KIP-848: one heartbeat says what the member has and hears what it is to have.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_core::ids::Uuid;
use trialog_core::wire::consumer_group_heartbeat_request::TopicPartitions;
use trialog_core::wire::{ConsumerGroupHeartbeatRequest, ErrorCode, Str};

use super::{Asked, Cx, GroupConsumer, Phase, Session, Tp, What};
use crate::client::topic_name;

/// The epochs of who joins, leaves for good, and leaves to come back.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
const RETURNS: i32 = -2;

impl GroupConsumer {
    /// Sends the next heartbeat, if it is due.
    pub(super) fn ask_modern(&mut self, cx: &mut Cx<'_>) -> bool {
        let joins = self.phase != Phase::Stable;
        if !joins && self.next_heartbeat > cx.now {
            return false;
        }
        if joins {
            self.lose_all(cx);
            self.epoch = JOINS;
            if self.member_id.is_empty() {
                let id = [cx.below(u64::MAX, 7), cx.below(u64::MAX, 7)];
                self.member_id = format!("{:016x}{:016x}", id[0], id[1]).into();
            }
        }
        self.revoke(cx);
        let everything = joins || self.tells_all;
        let topics = self.settings.topics.iter();
        let topics = topics.map(|topic| Str::from(topic_name(*topic)));
        let body = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance().filter(|_| everything),
            rebalance_timeout_ms: match everything {
                true => self.settings.rebalance_timeout_ms,
                false => -1,
            },
            subscribed_topic_names: everything.then(|| topics.collect()),
            topic_partitions: (everything || self.changed).then(|| self.reported()),
            ..Default::default()
        };
        self.tells_all = false;
        self.changed = false;
        self.next_heartbeat = cx.now + self.settings.heartbeat_interval;
        self.joining = joins;
        self.request(cx, &body, What::Modern)
    }

    /// What it has, by the ids of topics.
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

    pub(super) fn modern_told(&mut self, cx: &mut Cx<'_>, asked: u64, version: i16, frame: Bytes) {
        self.joining = false;
        let answer = Session::<Asked>::decode::<ConsumerGroupHeartbeatRequest>(cx, version, frame);
        let Some(answer) = answer else { return };
        if answer.error_code != ErrorCode::NONE {
            self.tells_all = true;
            return self.refused(cx, answer.error_code);
        }
        let heard_at = std::mem::replace(&mut self.heard_at, asked);
        self.called_from = match self.phase {
            Phase::Stable => heard_at,
            Phase::Outside | Phase::Joined(_) => asked,
        };
        let (member, until) = (self.member(cx), self.lives_until(cx, asked));
        cx.checker.member_lives(member, asked, until);
        self.epoch = answer.member_epoch;
        self.phase = Phase::Stable;
        let Some(assignment) = answer.assignment else {
            return;
        };
        let mut target = BTreeSet::new();
        for topic in assignment.topic_partitions {
            let mut known = self.topics.iter();
            match known.find(|(_, (id, _))| *id == topic.topic_id) {
                Some((number, _)) => target.extend(topic.partitions.iter().map(|index| Tp {
                    topic: *number,
                    index: *index,
                })),
                // It has not heard of the topic yet: it asks, and then for everything.
                None => {
                    self.ask_metadata_at = cx.now;
                    self.tells_all = true;
                }
            }
        }
        let lost = self.owned.keys().filter(|tp| !target.contains(tp));
        self.revoking = lost.copied().collect();
        self.commit_first |= !self.revoking.is_empty() && self.settings.commits_last;
        self.owns(cx, asked, target);
        self.next_heartbeat = match self.revoking.is_empty() {
            true => self.next_heartbeat,
            false => cx.now,
        };
    }

    /// What it is to give up is no longer its own.
    fn revoke(&mut self, cx: &mut Cx<'_>) {
        let lost = std::mem::take(&mut self.revoking);
        self.changed |= !lost.is_empty();
        for tp in &lost {
            self.owned.remove(tp);
        }
        cx.checker.gives_up(self.member(cx), lost);
    }

    pub(super) fn leave_modern(&mut self, cx: &mut Cx<'_>) -> bool {
        let body = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id(),
            member_id: self.member_id.clone(),
            member_epoch: match self.settings.instance {
                Some(_) => RETURNS,
                None => LEAVES,
            },
            instance_id: self.instance(),
            ..Default::default()
        };
        self.forget_member();
        self.request(cx, &body, What::Leave)
    }
}
