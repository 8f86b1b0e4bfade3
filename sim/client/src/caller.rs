//! The client of scripted scenarios: it makes one call at a time, and returns the response as text.
//!
//! Owns the current call. It never retries: the scenario decides what happens next.

mod request;
mod response;

use std::collections::BTreeMap;

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::ToClient;
use trialog_sim_base::records;
use trialog_wire::ids::Uuid;

use crate::session::{Profile, Session, SessionEvent};
use crate::{Client, Cx};

pub use response::values;

/// The producer id, epoch and sequence of an idempotent batch.
pub type Writer = records::ProducerSequence;

/// The replica placement of a new topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The controller places this many replicas of each partition.
    ReplicationFactor(i16),
    /// The nodes of each partition, preferred leader first.
    Manual(Vec<Vec<i32>>),
}

/// One call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Create a topic.
    Create {
        /// Its name.
        topic: String,
        /// The partition count.
        partitions: i32,
        /// Its replicas.
        placement: Placement,
        /// Its configuration.
        configs: Vec<(String, String)>,
    },
    /// Delete a topic.
    Delete(String),
    /// Grow a topic to this partition count.
    Grow(String, i32),
    /// List all topics.
    List,
    /// Append one batch.
    Produce {
        /// The partition.
        tp: (String, i32),
        /// The values.
        values: Vec<String>,
        /// The timestamp of the first record.
        timestamp: i64,
        /// Milliseconds between the timestamps of consecutive records.
        step: i64,
        /// -1, 0 or 1.
        acks: i16,
        /// The timeout in the request.
        timeout_ms: i32,
        /// Set for an idempotent producer.
        writer: Option<Writer>,
    },
    /// Read a partition.
    Read {
        /// The partition.
        tp: (String, i32),
        /// The fetch offset.
        from: i64,
        /// The consumer's `client.rack`; empty for none.
        rack: String,
    },
    /// Request a fetch session with this partition, as a consumer.
    OpenSession((String, i32)),
    /// Look up an offset: -2 earliest, -1 latest, -3 greatest timestamp, else the first at or after a time.
    Offset {
        /// The partition.
        tp: (String, i32),
        /// The timestamp, or one of the special values.
        timestamp: i64,
    },
    /// Delete the records below an offset.
    Trim {
        /// The partition.
        tp: (String, i32),
        /// The first offset to keep.
        offset: i64,
    },
    /// Get a producer id, with or without a transactional id.
    Init(Option<String>),
    /// Look up the end offset of a leader epoch.
    Epoch {
        /// The partition.
        tp: (String, i32),
        /// The leader epoch.
        epoch: i32,
    },
    /// Describe the leader and ISR of each partition of a topic.
    Describe(String),
    /// Set topic properties; `None` restores the default.
    Configure(String, Vec<(String, Option<String>)>),
    /// The same for a broker by its id, or for all brokers by an empty name.
    ConfigureBroker(String, Vec<(String, Option<String>)>),
    /// Set the `consumer_byte_rate` of the default user.
    LimitConsumers(u32),
    /// Run a preferred or an unclean leader election.
    Elect {
        /// The partition.
        tp: (String, i32),
        /// Whether a replica that may lack committed records can be elected.
        unclean: bool,
    },
    /// Reassign a partition.
    Move {
        /// The partition.
        tp: (String, i32),
        /// The new replicas, preferred leader first.
        replicas: Vec<i32>,
    },
    /// Move a broker's replica of a partition to the log directory with this path.
    Relocate((String, i32), String),
    /// Finalize the level of a feature.
    Feature(String, i16),
    /// Find the active controller.
    Controller,
    /// Find the coordinator of a group.
    Coordinator(String),
    /// Find the coordinator of a transactional id.
    TransactionCoordinator(String),
    /// Commit an offset of a group without members.
    Commit {
        /// The group.
        group: String,
        /// The partition.
        tp: (String, i32),
        /// The offset.
        offset: i64,
    },
    /// Fetch a group's committed offset.
    Committed {
        /// The group.
        group: String,
        /// The partition.
        tp: (String, i32),
    },
    /// Join a share group, or join it again, as its only member.
    ShareJoin {
        /// The group.
        group: String,
        /// The subscription.
        topic: String,
    },
    /// Open that member's share session for a partition of its assignment.
    ShareFetch {
        /// The group.
        group: String,
        /// The partition.
        tp: (String, i32),
    },
}

impl Call {
    /// The partition whose leader must receive the call; `None` if any node will do.
    #[must_use]
    pub fn partition(&self) -> Option<&(String, i32)> {
        match self {
            Call::Produce { tp, .. }
            | Call::Read { tp, .. }
            | Call::OpenSession(tp)
            | Call::Offset { tp, .. }
            | Call::Trim { tp, .. }
            | Call::ShareFetch { tp, .. }
            | Call::Epoch { tp, .. } => Some(tp),
            Call::Create { .. }
            | Call::Delete(_)
            | Call::Grow(..)
            | Call::List
            | Call::Init(_)
            | Call::Describe(_)
            | Call::Configure(..)
            | Call::ConfigureBroker(..)
            | Call::LimitConsumers(_)
            | Call::Elect { .. }
            | Call::Move { .. }
            | Call::Relocate(..)
            | Call::Feature(..)
            | Call::Controller
            | Call::Coordinator(_)
            | Call::TransactionCoordinator(_)
            | Call::ShareJoin { .. }
            | Call::Commit { .. }
            | Call::Committed { .. } => None,
        }
    }
}

/// The client that makes a scenario's calls.
#[derive(Clone, Debug)]
pub struct Caller {
    session: Session<Call>,
    topics: BTreeMap<String, Uuid>,
    waiting: Option<Call>,
    output: Option<String>,
    /// Whether it calls only one node, and fails a call if it cannot connect to that node.
    is_pinned: bool,
}

impl Default for Caller {
    fn default() -> Caller {
        Caller::new()
    }
}

impl Caller {
    /// An idle caller.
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
            output: None,
            is_pinned: false,
        }
    }

    /// Makes a call as soon as there is a connection.
    pub fn call(&mut self, call: Call) {
        self.waiting = Some(call);
        self.output = None;
    }

    /// Pins the caller to the node with this id.
    pub fn pin_to(&mut self, cx: &mut Cx<'_>, node: i32) {
        self.is_pinned = true;
        self.session.connect_to(cx, node);
    }

    /// Whether a call is in flight.
    pub fn awaits_response(&self) -> bool {
        self.session.in_flight() > 0
    }

    /// Whether a call is waiting for a connection.
    pub fn has_unsent_call(&self) -> bool {
        self.waiting.is_some()
    }

    /// Learns the topics that another caller created.
    pub fn learn(&mut self, other: &Caller) {
        self.topics.clone_from(&other.topics);
    }

    /// Takes the response to the last call, as text.
    pub fn take_output(&mut self) -> Option<String> {
        self.output.take()
    }
}

impl Client for Caller {
    fn name(&self) -> String {
        "the caller".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for session_event in self.session.on_event(cx, event) {
            match session_event {
                SessionEvent::Up => {}
                SessionEvent::Response {
                    tag,
                    version,
                    frame,
                } => self.output = Some(self.response_text(cx, &tag, version, frame)),
                SessionEvent::Lost(calls) => {
                    if !calls.is_empty() {
                        self.output = Some("the connection was lost".to_owned());
                    } else if self.is_pinned && self.waiting.take().is_some() {
                        self.output = Some("no connection".to_owned());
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

    fn next_wake(&self) -> u64 {
        match self.waiting.is_some() && self.session.is_up() {
            true => 0,
            false => self.session.next_wake(),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }
}
