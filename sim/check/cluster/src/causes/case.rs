//! One rejection with the evidence that causes read, and that evidence as text.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::{Config, LogConfig, topic_key};
use trialog_core::node::Node;
use trialog_metadata::{Image, Partition, Resource};
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::{MachineId, is_probe};
use trialog_sim_base::text::plain;
use trialog_sim_machine::Machine;
use trialog_sim_model::Model;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::traffic::Call;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ApiKey, Request};

use super::connection::{Connection, Pending};
use super::history::{Condition, ReplicaCondition};
use super::targets::Target;
use super::{Process, fetches};

/// The node that has made a step.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub now: u64,
    pub at: MachineId,
    pub id: i32,
    pub machine: &'a Machine,
    pub node: &'a Node,
    pub model: &'a Model,
    /// Whether any disk of the run has had a fault.
    pub has_disk_faults: bool,
    /// The API and correlation id of each request of a probe that a broker may forward.
    pub probe_requests: &'a BTreeSet<(ApiKey, i32)>,
}

/// A rejected request, or one of its partitions. Its iterators cover the time since its arrival.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub cx: Context<'a>,
    pub process: &'a Process,
    pub connection: &'a Connection,
    pub pending: &'a Pending,
    /// For an Envelope, the request inside.
    pub call: &'a Call,
    pub target: Option<&'a Target>,
}

impl Context<'_> {
    /// Whether so much time may have passed on the node's clock, which drifts by less than 0.1%.
    pub fn has_elapsed(&self, start: u64, timeout_ms: i64) -> bool {
        let timeout_ms = timeout_ms.max(0).unsigned_abs();
        self.now - start >= timeout_ms.saturating_mul(MILLISECOND / 1000 * 999)
    }
}

impl<'a> Case<'a> {
    pub fn new(
        cx: Context<'a>,
        process: &'a Process,
        connection: &'a Connection,
        pending: &'a Pending,
    ) -> Case<'a> {
        Case {
            cx,
            process,
            connection,
            pending,
            call: &pending.call,
            target: None,
        }
    }

    pub fn about(self, target: &'a Target) -> Case<'a> {
        Case {
            target: Some(target),
            ..self
        }
    }

    /// Whether the request is an `R` that passes `test`.
    pub fn is<R: Request>(&self, test: impl FnOnce(R) -> bool) -> bool {
        self.call.decode::<R>().is_some_and(test)
    }

    /// Whether an entry of the request is for the rejected partition.
    pub fn is_target(&self, name: &str, id: Uuid, index: i32) -> bool {
        self.target.is_some_and(|target| {
            target.name.as_str() == name && target.id == id && target.index == index
        })
    }

    pub fn has_waited(&self, timeout_ms: i64) -> bool {
        self.cx.has_elapsed(self.call.at, timeout_ms)
    }

    pub fn was(&self, condition: Condition) -> bool {
        self.process.history.has_held(condition, self.pending.since)
    }

    pub fn replica_was(&self, condition: ReplicaCondition) -> bool {
        self.target.is_some_and(|target| {
            let mut topics = self.images().filter_map(|image| target.topic(image));
            topics.any(|topic| self.was(Condition::Replica(topic.id, target.index, condition)))
        })
    }

    /// The metadata that the listener decides on: the broker's, or the active controller's.
    pub fn images(&self) -> impl Iterator<Item = &'a Image> {
        let (process, since) = (self.process, self.pending.since);
        let images: Vec<&'a Image> = if self.connection.is_to_controller {
            process.history.controller.since(since).flatten().collect()
        } else {
            process
                .history
                .metadata
                .since(since)
                .map(|(image, _)| image)
                .collect()
        };
        images.into_iter()
    }

    /// The states of the rejected partition.
    pub fn states(&self) -> impl Iterator<Item = &'a Partition> {
        let target = self.target;
        self.images().filter_map(move |image| target?.state(image))
    }

    /// The properties of the rejected partition's topic.
    pub fn configs(&self) -> impl Iterator<Item = LogConfig> {
        self.resolve(LogConfig::resolve)
    }

    /// The highest `min.insync.replicas` that its topic has had.
    pub fn min_isr(&self) -> Option<usize> {
        self.resolve(|config, topic| {
            config.topic_value(topic_key::MIN_INSYNC_REPLICAS, topic) as usize
        })
        .max()
    }

    fn resolve<T>(
        &self,
        read: fn(&Config, &BTreeMap<String, String>) -> T,
    ) -> impl Iterator<Item = T> {
        let target = self.target;
        let metadata = self.process.history.metadata.since(self.pending.since);
        metadata.filter_map(move |(image, config)| {
            let topic = Resource::topic(target?.topic(image)?.name.clone());
            Some(read(config, image.config(&topic)))
        })
    }

    pub fn partition_name(&self) -> Option<String> {
        let target = self.target?;
        let topic = self.images().find_map(|image| target.topic(image))?;
        Some(format!("{}-{}", topic.name, target.index))
    }

    /// The evidence, for a violation's message.
    pub fn facts(&self) -> String {
        let (cx, call) = (self.cx, self.call);
        let conditions = self.process.history.conditions_since(self.pending.since);
        let conditions = Vec::from_iter(
            conditions
                .filter(|condition| match *condition {
                    Condition::Replica(id, index, _) => self.target.is_some_and(|target| {
                        let topic = target.topic(cx.node.image());
                        target.index == index && topic.is_none_or(|topic| topic.id == id)
                    }),
                    _ => true,
                })
                .map(Condition::describe),
        );
        let conditions = if conditions.is_empty() {
            "in no special state".to_owned()
        } else {
            conditions.join(", ")
        };
        let mut facts = vec![format!(
            "Version {} arrived {} ms ago on connection {}{}, and the node has since been {conditions}",
            call.version,
            (cx.now - call.at) / MILLISECOND,
            call.conn.0,
            if is_from_probe(self) {
                " of a probe"
            } else {
                ""
            },
        )];
        if cx.has_disk_faults {
            let has_failed = cx.machine.has_disk_failure;
            let state = if has_failed { "has" } else { "has not" };
            let space = match self.process.history.full_at {
                Some(at) => format!("was full {} ms ago", (cx.now - at) / MILLISECOND),
                None => "was never full".to_owned(),
            };
            facts.push(format!("Its disk {state} failed, and {space}"));
        }
        facts.extend(self.target.map(|target| self.partition_facts(target)));
        if self.connection.is_to_controller {
            facts.push(self.controller_facts());
        }
        facts.extend(fetches::facts(self));
        facts.join(". ")
    }

    fn partition_facts(&self, target: &Target) -> String {
        let mut states = Vec::from_iter(self.states().map(|state| {
            format!(
                "leader {} in epoch {}, ISR {:?} of {:?} in epoch {}",
                state.leader, state.leader_epoch, state.isr, state.replicas, state.partition_epoch
            )
        }));
        states.dedup();
        let log = target.view(self.cx.node).map(|view| {
            format!(
                "offsets {}..{}, local from {}, {}",
                view.log_start,
                view.end,
                view.start,
                view.health.offline_cause().unwrap_or("not offline")
            )
        });
        format!(
            "{} has had [{}], and a minimum ISR of {}. Its log: {}",
            self.partition_name().unwrap_or_else(|| format!(
                "Partition {} of the unknown topic {} with id {}",
                target.index,
                plain(&target.name),
                target.id
            )),
            states.join(", then "),
            self.min_isr().unwrap_or(0),
            log.as_deref().unwrap_or("none"),
        )
    }

    fn controller_facts(&self) -> String {
        let epochs = self.process.history.quorum_epochs.since(self.pending.since);
        let brokers = self.cx.node.controller().image().brokers.values();
        let brokers = Vec::from_iter(brokers.map(|broker| {
            let state = if broker.fenced { "fenced" } else { "unfenced" };
            format!(
                "{} is {state} in epoch {}",
                broker.broker_id, broker.broker_epoch
            )
        }));
        format!(
            "The quorum has had the epochs {}. Brokers: {}",
            plain(&Vec::from_iter(epochs)),
            plain(&brokers)
        )
    }
}

pub(super) fn always(_: &Case<'_>) -> bool {
    true
}

pub(super) fn is_from_probe(case: &Case<'_>) -> bool {
    let is_enveloped = case.pending.call.api != case.call.api;
    let request = (case.call.api, case.call.correlation_id);
    is_probe(case.call.conn) || is_enveloped && case.cx.probe_requests.contains(&request)
}

/// The node has handed over its roles, and closes its logs.
pub(super) fn is_stopping(case: &Case<'_>) -> bool {
    case.cx.machine.stopping && !case.cx.node.is_ready()
}

pub(super) fn has_disk_faults(case: &Case<'_>) -> bool {
    case.cx.has_disk_faults
}

/// A node notices free space when it retries its writes, once a second.
pub(super) fn is_disk_full(case: &Case<'_>) -> bool {
    case.process.history.full_at.is_some_and(|at| {
        let retry = Debtor::Node(case.cx.at).owes_since(at).within(SECOND);
        case.cx.model.ledger.overdue(retry, case.call.at).is_none()
    })
}

/// Only guests lack rights, and `authorization` checks their responses, also the forwarded ones.
pub(super) fn may_be_denied(case: &Case<'_>) -> bool {
    case.cx.machine.config().authorizer().is_some()
        && (is_from_probe(case) || case.was(Condition::NotReady))
}

pub(super) fn may_fail_login(case: &Case<'_>) -> bool {
    case.connection.needs_login || is_from_probe(case)
}
