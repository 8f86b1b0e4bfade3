//! A member of a share group. It sends heartbeats on one connection, and visits its partitions' leaders on the other.
//!
//! It accepts, releases, rejects and renews, and may keep a part of a batch. At times it stalls beyond its locks or its session and then carries on as a zombie, dies,
//! acknowledges an offset that it never had, or opens a new session before it closes its old connection. The checker observes the
//! brokers, so the worker reports only a missing state.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_share::ShareKey;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::message;
use trialog_wire::wire::{
    ApiKey, ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, Str,
};

use super::Common;
use super::routing::{Link, Target, ok};
use crate::Cx;
use crate::lookup::{Partition, Reply};

pub(super) const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// The epoch that leaves a group, and that closes a session.
const FINAL_EPOCH: i32 = -1;
/// The number of requests to one leader before the next one is due.
const VISIT_REQUESTS: i32 = 8;
const HEARTBEAT_INTERVAL: u64 = SECOND;
const IDLE_PAUSE: u64 = 300 * MILLISECOND;
/// One offset in this many is released at every attempt.
const POISON_STRIDE: i64 = 97;
/// An offset that no log reaches.
const NO_SUCH_OFFSET: i64 = 1 << 40;

/// The first offset, the last offset and the types of each acknowledgement batch.
pub(super) type Acknowledgements = BTreeMap<Partition, Vec<(i64, i64, Vec<i8>)>>;

/// Builds the topics of a ShareFetch or a ShareAcknowledge from [`Acknowledgements`].
macro_rules! topics {
    ($all:expr, $module:ident, $topic:ident, $partition:ident) => {
        Vec::from_iter(
            $all.into_iter()
                .map(|((topic_id, partition_index), batches)| {
                    let batches = batches.into_iter().map(
                        |(first_offset, last_offset, acknowledge_types)| {
                            message!($module::AcknowledgementBatch {
                                first_offset,
                                last_offset,
                                acknowledge_types
                            })
                        },
                    );
                    let partition = message!($module::$partition {
                        partition_index,
                        acknowledgement_batches: batches.collect()
                    });
                    message!($module::$topic {
                        topic_id,
                        partitions: vec![partition]
                    })
                }),
        )
    };
}

pub(super) fn fetch_request(
    group: Str,
    member: Str,
    epoch: i32,
    partitions: Acknowledgements,
) -> ShareFetchRequest {
    let topics = topics!(partitions, share_fetch_request, FetchTopic, FetchPartition);
    message!(ShareFetchRequest {
        group_id: Some(group),
        member_id: Some(member),
        share_session_epoch: epoch,
        max_bytes: 0,
        topics
    })
}

/// The member of the two requests below. Its group need not know it.
const LONE_MEMBER: &str = "resetter";

/// Opens a session, and acquires the first available batch.
pub(super) fn fetch_one(group: Str, partition: Partition) -> ShareFetchRequest {
    ShareFetchRequest {
        max_records: 1,
        ..fetch_request(
            group,
            LONE_MEMBER.into(),
            0,
            [(partition, Vec::new())].into(),
        )
    }
}

/// Acknowledges one record after [`fetch_one`], and closes the session.
pub(super) fn acknowledge_one(
    group: Str,
    partition: Partition,
    offset: i64,
    kind: i8,
) -> ShareAcknowledgeRequest {
    let batches = [(partition, [(offset, offset, vec![kind])])];
    let topics = topics!(
        batches,
        share_acknowledge_request,
        AcknowledgeTopic,
        AcknowledgePartition
    );
    message!(ShareAcknowledgeRequest {
        group_id: Some(group),
        member_id: Some(LONE_MEMBER.into()),
        share_session_epoch: FINAL_EPOCH,
        topics
    })
}

#[derive(Clone, Debug, Default)]
pub(super) struct Worker {
    incarnation: u32,
    member_epoch: i32,
    assignment: Vec<Partition>,
    /// The index of the link that fetches.
    fetching: usize,
    /// Chooses the assigned partition whose leader it visits.
    visits: usize,
    session_epoch: i32,
    session: BTreeSet<Partition>,
    /// The first and last offsets of the records that it has yet to acknowledge.
    held: BTreeMap<Partition, BTreeMap<i64, i64>>,
    /// The other link has opened its previous session, and is still connected.
    has_old_connection: bool,
    /// The last fetch has returned no records.
    is_drained: bool,
}

fn is_rare(cx: &mut Cx<'_>, common: &Common, factor: u64, kind: u64) -> bool {
    let rarity = common.settings.rarity;
    !common.is_winding_down && rarity > 0 && cx.below(rarity * factor, kind) == 0
}

impl Worker {
    /// Starts again with a new member id.
    pub fn restart(&mut self) {
        *self = Worker {
            incarnation: self.incarnation + 1,
            ..Worker::default()
        };
    }

    fn member_id(&self, common: &Common) -> Str {
        format!("w{}.{}", common.settings.id, self.incarnation).into()
    }

    pub fn send(&mut self, cx: &mut Cx<'_>, common: &Common, links: &mut [Link], index: usize) {
        if index != self.fetching {
            return self.heartbeat(cx, common, &mut links[index]);
        }
        let Some(position) = self.visits.checked_rem(self.assignment.len()) else {
            return links[index].pause(cx.now, IDLE_PAUSE);
        };
        let visited = self.assignment[position];
        if links[index].leader(visited).is_none() {
            self.visits += 1;
        }
        if links[index].reach(cx, Target::Leader(visited))
            && (self.held.is_empty() || !self.misbehave(cx, common, links))
        {
            self.exchange(cx, common, &mut links[index], visited);
        }
    }

    /// True if it does something else than to send its next request.
    fn misbehave(&mut self, cx: &mut Cx<'_>, common: &Common, links: &mut [Link]) -> bool {
        let other = 1 - self.fetching;
        if self.session_epoch > 0 && std::mem::take(&mut self.has_old_connection) {
            links[other].reconnect(cx);
            links[self.fetching].pause(cx.now, IDLE_PAUSE);
        } else if is_rare(cx, common, 2, 1) {
            let stall = cx.below(6 * SECOND, 2);
            links.iter_mut().for_each(|link| link.pause(cx.now, stall));
        } else if is_rare(cx, common, 3, 3) {
            links.iter_mut().for_each(|link| link.reconnect(cx));
            self.restart();
        } else if is_rare(cx, common, 2, 4) && links[other].is_free() {
            (self.fetching, self.session_epoch, self.has_old_connection) = (other, 0, true);
            links[other].pause(cx.now, 0);
        } else {
            return false;
        }
        true
    }

    fn heartbeat(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        let group_id = common.queue.group();
        if link.reach(cx, Target::GroupCoordinator(group_id.clone())) {
            let member_epoch = if is_rare(cx, common, 4, 5) {
                FINAL_EPOCH
            } else {
                self.member_epoch
            };
            let subscribed_topic_names = (member_epoch == 0).then(|| common.queue.subscription());
            link.send(
                cx,
                &message!(ShareGroupHeartbeatRequest {
                    group_id,
                    member_id: self.member_id(common),
                    member_epoch,
                    subscribed_topic_names
                }),
            );
        }
    }

    /// Acknowledges, fetches, or does both.
    fn exchange(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link, visited: Partition) {
        let here = set_of(
            self.assignment
                .iter()
                .copied()
                .filter(|partition| link.leader(*partition) == link.leader(visited)),
        );
        let is_open = self.session_epoch > 0;
        let is_visit_over =
            self.is_drained || (self.session_epoch >= VISIT_REQUESTS && !common.is_winding_down);
        let closes = is_open && here.len() < self.assignment.len() && is_visit_over;
        let is_renew_ack = is_open && !closes && !self.held.is_empty() && is_rare(cx, common, 1, 6);
        let mut partitions = if is_open {
            self.decide(cx, common, is_renew_ack)
        } else {
            Acknowledgements::new()
        };
        let epoch = if closes {
            FINAL_EPOCH
        } else {
            self.session_epoch
        };
        self.session_epoch = epoch + 1;
        self.visits += usize::from(closes);
        let (group, member) = (common.queue.group(), self.member_id(common));
        let version = if is_renew_ack {
            2
        } else {
            1 + cx.below(2, 7) as i16
        };
        if (closes || !partitions.is_empty()) && cx.below(3, 8) == 0 {
            let topics = topics!(
                partitions,
                share_acknowledge_request,
                AcknowledgeTopic,
                AcknowledgePartition
            );
            let request = message!(ShareAcknowledgeRequest {
                group_id: Some(group),
                member_id: Some(member),
                share_session_epoch: epoch,
                is_renew_ack,
                topics
            });
            return link.send_in(cx, version, &request);
        }
        for partition in here
            .iter()
            .filter(|partition| !is_open || !self.session.contains(partition))
        {
            partitions.entry(*partition).or_default();
        }
        self.session.extend(partitions.keys());
        let mut request = fetch_request(group, member, epoch, partitions);
        let forgotten = self.session.difference(&here);
        request.forgotten_topics_data = forgotten
            .map(|&(topic_id, index)| {
                message!(share_fetch_request::ForgottenTopic {
                    topic_id,
                    partitions: vec![index]
                })
            })
            .collect();
        self.session = here;
        request.is_renew_ack = is_renew_ack;
        if !is_renew_ack {
            let mut pick = |options: [i32; 4], kind| {
                options[if common.is_winding_down {
                    0
                } else {
                    cx.below(4, kind) as usize
                }]
            };
            request.max_records = pick([500, 500, 20, 3], 9);
            request.max_bytes = pick([1 << 20, 1 << 20, 1 << 20, 200], 10);
            request.min_bytes = pick([1, 1, 0, 2_000], 11);
            request.max_wait_ms = pick([100, 300, 300, 0], 12);
            request.batch_size = pick([500, 500, 10, 1], 13);
            request.share_acquire_mode = pick([0, 0, 1, 1], 14) as i8;
        }
        link.send_in(cx, version, &request);
    }

    /// Decides the outcome of the held records. It keeps those that it renews, or whose acknowledgement it spoils.
    fn decide(&mut self, cx: &mut Cx<'_>, common: &Common, renews: bool) -> Acknowledgements {
        let mut all = Acknowledgements::new();
        self.held.retain(|partition, ranges| {
            let batches = all.entry(*partition).or_default();
            let mut kept = BTreeMap::new();
            for (&first, &last) in ranges.iter() {
                // The next fetch then finds an available record before locked ones.
                if !renews && first < last && is_rare(cx, common, 1, 19) {
                    batches.push((first, first, vec![RELEASE]));
                    kept.insert(first + 1, last);
                    continue;
                }
                let types = match renews {
                    true => vec![RENEW],
                    false if is_rare(cx, common, 1, 15) => vec![RELEASE],
                    false => (first..=last)
                        .map(|offset| outcome(cx, common, offset))
                        .collect(),
                };
                batches.push((first, last, types));
            }
            let is_spoiled = is_rare(cx, common, 2, 16);
            batches.extend(is_spoiled.then(|| (NO_SUCH_OFFSET, NO_SUCH_OFFSET, vec![ACCEPT])));
            if !renews && !is_spoiled {
                *ranges = kept;
            }
            !ranges.is_empty()
        });
        all
    }

    pub fn on_reply(
        &mut self,
        cx: &mut Cx<'_>,
        common: &Common,
        link: &mut Link,
        reply: &Reply,
    ) -> Option<()> {
        if reply.api == ApiKey::ShareGroupHeartbeat {
            link.pause(cx.now, HEARTBEAT_INTERVAL);
            return self.on_heartbeat(cx, reply);
        }
        let result = match reply.api {
            ApiKey::ShareFetch => self.on_fetched(cx, common, reply),
            _ => reply
                .decode::<ShareAcknowledgeRequest>(cx)
                .and_then(|response| ok(response.error_code)),
        };
        if result.is_none() {
            (self.session_epoch, self.visits) = (0, self.visits + 1);
        }
        if !common.is_winding_down || self.is_drained {
            link.pause(cx.now, common.pause(cx));
        }
        result
    }

    fn on_heartbeat(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<()> {
        let response = reply.decode::<ShareGroupHeartbeatRequest>(cx)?;
        // Until it has joined again, it fetches its former partitions as a zombie.
        if matches!(
            response.error_code,
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH
        ) {
            self.member_epoch = 0;
        }
        ok(response.error_code)?;
        self.member_epoch = response.member_epoch.max(0);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment = topics
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|index| (topic.topic_id, *index))
                })
                .collect();
        }
        Some(())
    }

    fn on_fetched(&mut self, cx: &mut Cx<'_>, common: &Common, reply: &Reply) -> Option<()> {
        let response = reply.decode::<ShareFetchRequest>(cx)?;
        let mut result = ok(response.error_code);
        for topic in response.responses {
            for partition in topic.partitions {
                if partition.error_code == ErrorCode::UNKNOWN_SERVER_ERROR {
                    let id = (topic.topic_id, partition.partition_index);
                    let key = ShareKey::new(&common.queue.group(), id);
                    cx.checker.share_state_missing(&key, cx.now);
                }
                result = result.and(ok(partition.error_code));
                for range in partition.acquired_records {
                    let held = self
                        .held
                        .entry((topic.topic_id, partition.partition_index))
                        .or_default();
                    held.retain(|first, last| {
                        *last < range.first_offset || range.last_offset < *first
                    });
                    held.insert(range.first_offset, range.last_offset);
                }
            }
        }
        self.is_drained = self.held.is_empty();
        result
    }
}

fn outcome(cx: &mut Cx<'_>, common: &Common, offset: i64) -> i8 {
    if offset % POISON_STRIDE == POISON_STRIDE - 1 && !common.is_winding_down {
        RELEASE
    } else if is_rare(cx, common, 4, 17) {
        [RELEASE, REJECT][cx.below(2, 18) as usize]
    } else {
        ACCEPT
    }
}
