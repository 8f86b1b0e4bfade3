//! A client that sends the transaction APIs in any order, on transactional ids, topics and groups of its own.
//!
//! It interleaves the transactions of several ids on two partitions, skips steps, repeats and contradicts EndTxn, poses as a zombie, sends
//! stale markers, and reads from any offset. It expects almost nothing itself: the transaction model and the group model check the results.

mod requests;
mod responses;

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_base::net::ToClient;
use trialog_sim_check::{Checker, Stream};
use trialog_wire::wire::ErrorCode;

use super::routing::{Link, Target, is_retriable};
use super::{Member, Pipeline};
use crate::{Client, Cx};

/// A fuzzer stops after this many requests, which bounds its cost.
const REQUESTS_MAX: u32 = 400;
/// A fuzzer's topics are named like those of the pipeline whose id is this much above its client id.
const PIPELINE_ID_BASE: u32 = 1000;
/// How often each transactional id sends a request. The rare ones time out and expire.
const ID_WEIGHTS: [u64; 4] = [14, 11, 6, 1];

/// A producer id and its epoch.
type Producer = (i64, i16);

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Fuzzer {
    /// It deletes records only from the output, and sends stale markers only to the input.
    topics: Pipeline,
    settings: Member,
    /// Idle producers expire during the run, and partitions then accept stale markers.
    can_expire: bool,
    link: Link,
    ids: [Identity; ID_WEIGHTS.len()],
    /// The request that is in flight, or waits for its broker.
    call: Option<Call>,
    requests_left: u32,
    is_stopped: bool,
    /// The lowest offset that it has not tried to delete, and the high watermark, of each partition.
    offsets: BTreeMap<Stream, (i64, i64)>,
    /// The producer and the coordinator epoch of the last marker that it has read from the input.
    marker: Option<(Producer, i32)>,
    /// Its member id and generation in each group.
    members: BTreeMap<Protocol, (String, i32)>,
}

/// What the fuzzer believes of one transactional id.
#[derive(Clone, Debug, Default)]
struct Identity {
    producer: Option<Producer>,
    previous: Option<Producer>,
    bumps_epoch: bool,
    added: BTreeSet<Stream>,
    added_groups: BTreeSet<Protocol>,
    sequences: BTreeMap<Stream, i32>,
}

/// The fuzzer has a group for each protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Protocol {
    Classic,
    Consumer,
}

/// The member that a TxnOffsetCommit names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Committer {
    Anonymous,
    Current,
    PreviousGeneration,
    FutureGeneration,
    Unknown,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Init {
        names_producer: bool,
    },
    Add(Stream),
    Verify(Stream),
    Produce {
        stream: Stream,
        count: u32,
        is_transactional: bool,
    },
    AddOffsets(Protocol),
    CommitOffset(Protocol, Committer),
    End {
        commit: bool,
    },
    Describe,
    List,
    Fetch(Stream),
    ListOffsets(Stream),
    DeleteRecords(Stream),
    StaleMarker(Producer, i32),
    Join(Protocol),
    Sync,
    FetchOffsets(Protocol),
}

/// An action of one transactional id.
#[derive(Clone, Copy, Debug)]
struct Call {
    id: usize,
    /// It differs from the current one for a zombie.
    producer: Producer,
    action: Action,
}

fn one_in(cx: &mut Cx<'_>, count: u64) -> bool {
    cx.below(count, 1) == 0
}

fn pick<T: Copy>(cx: &mut Cx<'_>, options: &[T]) -> T {
    options[cx.below(options.len() as u64, 2) as usize]
}

impl Fuzzer {
    /// Its topics have one partition each, and `replication_factor` replicas.
    #[must_use]
    pub fn new(
        pipeline: &Pipeline,
        settings: Member,
        replication_factor: i16,
        can_expire: bool,
        checker: &mut Checker,
    ) -> Fuzzer {
        let topics = Pipeline {
            id: PIPELINE_ID_BASE + settings.id as u32,
            partitions: 1,
            replication_factor,
            compacted: pipeline.compacted,
            segment_ms: pipeline.segment_ms,
            delete_retention_ms: pipeline.delete_retention_ms,
            output_retention_bytes: None,
            tiered: pipeline.tiered,
            members: Vec::new(),
        };
        topics.declare(can_expire, checker);
        Fuzzer {
            link: Link::new(settings.connection, &topics),
            topics,
            can_expire,

            ids: Default::default(),
            call: None,
            requests_left: REQUESTS_MAX,
            is_stopped: false,
            offsets: BTreeMap::new(),
            marker: None,
            members: BTreeMap::new(),
            settings,
        }
    }

    fn transactional_id(&self, id: usize) -> String {
        format!("pipeline-{}-fuzzer-{id}", self.topics.id)
    }

    fn group(&self, protocol: Protocol) -> String {
        match protocol {
            Protocol::Classic => format!("{}-classic", self.topics.group()),
            Protocol::Consumer => format!("{}-consumer", self.topics.group()),
        }
    }

    fn target(&self, call: Call) -> Target {
        match call.action {
            Action::Init { .. }
            | Action::Add(_)
            | Action::Verify(_)
            | Action::AddOffsets(_)
            | Action::End { .. }
            | Action::Describe
            | Action::List => Target::TransactionCoordinator(self.transactional_id(call.id)),
            Action::Produce { stream, .. }
            | Action::Fetch(stream)
            | Action::ListOffsets(stream)
            | Action::DeleteRecords(stream) => Target::Leader(stream),
            Action::StaleMarker(..) => Target::Leader(self.topics.stream(false, 0)),
            Action::CommitOffset(protocol, _)
            | Action::Join(protocol)
            | Action::FetchOffsets(protocol) => Target::GroupCoordinator(self.group(protocol)),
            Action::Sync => Target::GroupCoordinator(self.group(Protocol::Classic)),
        }
    }

    fn draw_call(&self, cx: &mut Cx<'_>) -> Call {
        let weighted = ID_WEIGHTS.iter().enumerate();
        let id = cx.below(ID_WEIGHTS.iter().sum(), 4) as usize;
        let id = weighted
            .flat_map(|(id, weight)| std::iter::repeat_n(id, *weight as usize))
            .nth(id)
            .unwrap_or(0);
        let Identity {
            producer, previous, ..
        } = self.ids[id];
        let Some(current @ (producer_id, epoch)) = producer else {
            let action = Action::Init {
                names_producer: previous.is_some() && one_in(cx, 3),
            };
            return Call {
                id,
                producer: previous.unwrap_or((-1, -1)),
                action,
            };
        };
        let action = self.draw_action(cx, &self.ids[id]);
        // No coordinator verifies a plain batch, and one of a future epoch would fence the markers.
        let is_plain = matches!(
            action,
            Action::Produce {
                is_transactional: false,
                ..
            }
        );
        let zombies = [
            previous.unwrap_or(current),
            (producer_id, (epoch - 1).max(0)),
            (producer_id, (epoch - 2).max(0)),
            (producer_id, epoch.saturating_add(1)),
            (producer_id + (1 << 40), epoch),
        ];
        let producer = if !is_plain && one_in(cx, 6) {
            pick(cx, &zombies)
        } else {
            current
        };
        Call {
            id,
            producer,
            action,
        }
    }

    fn draw_action(&self, cx: &mut Cx<'_>, identity: &Identity) -> Action {
        let stream = self.topics.stream(one_in(cx, 3), 0);
        let protocol = pick(cx, &[Protocol::Classic, Protocol::Consumer]);
        let must_add = !identity.bumps_epoch && !one_in(cx, 6);
        let count = 1 + cx.below(24, 5) as u32;
        match cx.below(100, 6) {
            0..34 if must_add && !identity.added.contains(&stream) => Action::Add(stream),
            0..34 => Action::Produce {
                stream,
                count,
                is_transactional: true,
            },
            34..36 => Action::Produce {
                stream,
                count,
                is_transactional: false,
            },
            36..38 => Action::Add(stream),
            38..52 => Action::End {
                commit: one_in(cx, 2),
            },
            52..62 if must_add && !identity.added_groups.contains(&protocol) => {
                Action::AddOffsets(protocol)
            }
            52..62 => draw_commit(cx, protocol),
            62..66 => Action::Join(protocol),
            66..69 => Action::FetchOffsets(protocol),
            69..74 => Action::Init {
                names_producer: !one_in(cx, 3),
            },
            74..77 => Action::Verify(stream),
            77..80 => Action::Describe,
            80..82 => Action::List,
            82..84 => Action::ListOffsets(stream),
            84..86 if !self.topics.compacted => Action::DeleteRecords(self.topics.stream(true, 0)),
            86..90 => self.draw_stale_marker(cx).unwrap_or(Action::Fetch(stream)),
            _ => Action::Fetch(stream),
        }
    }

    /// A marker that the input must reject, because it has committed a later one.
    fn draw_stale_marker(&self, cx: &mut Cx<'_>) -> Option<Action> {
        let ((id, epoch), coordinator_epoch) = self.marker.filter(|_| !self.can_expire)?;
        // Compaction may remove the marker, but keeps a batch with the producer's epoch.
        match self.topics.compacted || one_in(cx, 2) {
            true => (epoch > 0).then_some(Action::StaleMarker((id, epoch - 1), coordinator_epoch)),
            false => Some(Action::StaleMarker((id, i16::MAX), coordinator_epoch - 1)),
        }
    }
}

impl Client for Fuzzer {
    fn name(&self) -> String {
        "a transaction fuzzer".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        if self.is_stopped {
            return;
        }
        for reply in self.link.on_event(cx, event) {
            if let (Some(call), Some((version, frame))) = (self.call.take(), reply.response) {
                let error = self.on_response(cx, call, version, frame);
                let is_busy = matches!(error, Some(ErrorCode::CONCURRENT_TRANSACTIONS));
                if error.is_none_or(is_retriable) && !is_busy {
                    self.link.retry(cx);
                } else if self.call.is_none() && one_in(cx, 4) {
                    let pause = cx.below(2 * self.settings.interval.0, 3);
                    self.link.pause_at_least(cx.now, pause);
                }
            }
        }
        if self.requests_left == 0 {
            self.is_stopped = true;
            self.link.restart(cx);
        } else if self.link.is_idle(cx.now) {
            let call = self.call.unwrap_or_else(|| self.draw_call(cx));
            self.call = Some(call);
            let target = self.target(call);
            if self.link.reach(cx, target) {
                self.requests_left -= 1;
                self.send(cx, call);
            }
        }
    }

    fn next_wake(&self) -> u64 {
        if self.is_stopped {
            u64::MAX
        } else {
            self.link.next_wake()
        }
    }

    /// Keeps its producers, which are zombies from now on unless it initializes them again.
    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.link.restart(cx);
        self.call = None;
    }

    fn wind_down(&mut self, _now: u64) {
        self.requests_left = 0;
    }
}

fn draw_commit(cx: &mut Cx<'_>, protocol: Protocol) -> Action {
    use Committer::{Anonymous, Current, FutureGeneration, PreviousGeneration, Unknown};
    let committers = [
        Anonymous,
        Anonymous,
        Current,
        Current,
        Current,
        PreviousGeneration,
        FutureGeneration,
        Unknown,
    ];
    Action::CommitOffset(protocol, pick(cx, &committers))
}
