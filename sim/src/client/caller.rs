//! A client that makes one call at a time and tells the answer as a line of text: the hand of scripted scenarios.
//!
//! Owns the present call. It never repeats one: a story says itself what happens next.

mod answer;
mod request;

use std::collections::BTreeMap;

use trialog_core::ids::Uuid;

use super::records;
use super::session::{Happened, Profile, Session};
use super::{Cx, MILLISECOND, SECOND};
use crate::net::ToClient;

pub(crate) use answer::values;

/// Who an idempotent batch is from.
pub type Writer = records::Writer;

/// Where the replicas of a new topic go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Copies {
    /// So many of each partition, where the controller likes.
    Factor(i16),
    /// Those of each partition to these nodes, the preferred leader first.
    On(Vec<Vec<i32>>),
}

/// One call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Create a topic.
    Create {
        /// Its name.
        topic: String,
        /// How many partitions.
        partitions: i32,
        /// Its replicas.
        copies: Copies,
        /// Its configuration.
        configs: Vec<(String, String)>,
    },
    /// Delete a topic.
    Delete(String),
    /// Give a topic so many partitions.
    Grow(String, i32),
    /// List all topics.
    List,
    /// Append one batch.
    Produce {
        /// Where.
        tp: (String, i32),
        /// The values.
        values: Vec<String>,
        /// Their timestamps begin here …
        timestamp: i64,
        /// … and go on by so many milliseconds.
        step: i64,
        /// -1, 0 or 1.
        acks: i16,
        /// Of an idempotent producer.
        writer: Option<Writer>,
    },
    /// Read a partition.
    Read {
        /// Which.
        tp: (String, i32),
        /// From where.
        from: i64,
    },
    /// Request a fetch session with this partition, as a consumer.
    OpenSession((String, i32)),
    /// Look up an offset: -2 earliest, -1 latest, -3 greatest timestamp, else the first at or after a time.
    Offset {
        /// Of which partition.
        tp: (String, i32),
        /// What for.
        timestamp: i64,
    },
    /// Delete the records below an offset.
    Trim {
        /// Of which partition.
        tp: (String, i32),
        /// The first that stays.
        offset: i64,
    },
    /// Get a producer id, with or without a transactional id.
    Init(Option<String>),
    /// Where did a leader's epoch end?
    Epoch {
        /// Of which partition.
        tp: (String, i32),
        /// Which epoch.
        epoch: i32,
    },
    /// Who leads each partition of a topic, and who is in sync.
    Describe(String),
    /// Give a topic properties, or, without a value, their defaults.
    Configure(String, Vec<(String, Option<String>)>),
    /// The same for a broker by its id, or for all brokers by an empty name.
    ConfigureBroker(String, Vec<(String, Option<String>)>),
    /// Let the preferred leader lead, or any replica that can.
    Elect {
        /// Which partition.
        tp: (String, i32),
        /// Also one that may lack records.
        unclean: bool,
    },
    /// Put the replicas of a partition on these nodes, the preferred leader first.
    Move {
        /// Which partition.
        tp: (String, i32),
        /// The nodes.
        replicas: Vec<i32>,
    },
    /// Move a broker's replica of a partition to the log directory with this path.
    Relocate((String, i32), String),
    /// Finalize the level of a feature.
    Feature(String, i16),
    /// Which node is the active controller?
    Controller,
    /// Which node coordinates a group?
    Coordinator(String),
    /// Which node coordinates a transactional id?
    TransactionCoordinator(String),
    /// Commit an offset of a group without members.
    Commit {
        /// The group.
        group: String,
        /// Of which partition.
        tp: (String, i32),
        /// The offset.
        offset: i64,
    },
    /// What has a group committed?
    Committed {
        /// The group.
        group: String,
        /// Of which partition.
        tp: (String, i32),
    },
}

impl Call {
    /// The partition whose leader answers it; `None`: any node does.
    #[must_use]
    pub fn partition(&self) -> Option<&(String, i32)> {
        match self {
            Call::Produce { tp, .. }
            | Call::Read { tp, .. }
            | Call::OpenSession(tp)
            | Call::Offset { tp, .. }
            | Call::Trim { tp, .. }
            | Call::Epoch { tp, .. } => Some(tp),
            Call::Create { .. }
            | Call::Delete(_)
            | Call::Grow(..)
            | Call::List
            | Call::Init(_)
            | Call::Describe(_)
            | Call::Configure(..)
            | Call::ConfigureBroker(..)
            | Call::Elect { .. }
            | Call::Move { .. }
            | Call::Relocate(..)
            | Call::Feature(..)
            | Call::Controller
            | Call::Coordinator(_)
            | Call::TransactionCoordinator(_)
            | Call::Commit { .. }
            | Call::Committed { .. } => None,
        }
    }
}

/// The caller.
#[derive(Clone, Debug)]
pub struct Caller {
    session: Session<Call>,
    topics: BTreeMap<String, Uuid>,
    waiting: Option<Call>,
    answer: Option<String>,
    /// It makes its calls at one node, and at no other if that does not take its connection.
    stays: bool,
}

impl Default for Caller {
    fn default() -> Caller {
        Caller::new()
    }
}

impl Caller {
    /// A caller that has nothing to say.
    #[must_use]
    pub fn new() -> Caller {
        let profile = Profile {
            age: 0,
            request_timeout: 30 * SECOND,
            backoff: 20 * MILLISECOND,
        };
        Caller {
            session: Session::new(profile),
            topics: BTreeMap::new(),
            waiting: None,
            answer: None,
            stays: false,
        }
    }

    /// Makes a call as soon as there is a connection.
    pub fn call(&mut self, call: Call) {
        self.waiting = Some(call);
        self.answer = None;
    }

    /// Makes its calls at the node of this id.
    pub fn go_to(&mut self, cx: &mut Cx<'_>, node: i32) {
        self.stays = true;
        self.session.go_to(cx, node);
    }

    /// Does it wait for the answer to a call that it has sent?
    pub fn is_owed(&self) -> bool {
        self.session.in_flight() > 0
    }

    /// Is there a call that it has not sent yet?
    pub fn waits(&self) -> bool {
        self.waiting.is_some()
    }

    /// Learns the topics that another caller created.
    pub fn learn(&mut self, other: &Caller) {
        self.topics.clone_from(&other.topics);
    }

    /// The answer to the last call, once.
    pub fn answer(&mut self) -> Option<String> {
        self.answer.take()
    }

    pub(super) fn name(&self) -> String {
        "the caller".to_owned()
    }

    pub(super) fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }

    pub(super) fn next_wake(&self) -> u64 {
        match self.waiting.is_some() && self.session.is_up() {
            true => 0,
            false => self.session.next_wake(),
        }
    }

    pub(super) fn happens(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for happened in self.session.happens(cx, event) {
            match happened {
                Happened::Up => {}
                Happened::Answer {
                    tag,
                    version,
                    frame,
                } => self.answer = Some(self.told(cx, &tag, version, frame)),
                Happened::Lost(calls) => {
                    if !calls.is_empty() {
                        self.answer = Some("the connection was lost".to_owned());
                    } else if self.stays && self.waiting.take().is_some() {
                        self.answer = Some("no connection".to_owned());
                    }
                }
            }
        }
        if self.session.is_up()
            && let Some(call) = self.waiting.take()
        {
            self.send(cx, call);
        }
    }
}
