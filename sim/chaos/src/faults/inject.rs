//! Carries out the cluster's part of a fault, and keeps the list of the injected faults.

use std::fmt;

use serde::{Deserialize, Serialize};
use trialog_core::ids::NodeId;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::{Fault, Scope};
use trialog_sim_hosted::{Hosted, NodeFault};
use trialog_sim_trace as trace;
use trialog_sim_trace::{Event, Injection};

use super::{Disruption, Kind, Planned};
use crate::history::Action;
use crate::report::seconds;

/// How long a leader acknowledges writes that its followers do not get, before it loses power.
const REPLICATION_LAG: u64 = 500 * MILLISECOND;

/// The request that a fault has waited for.
#[derive(Clone, Debug)]
pub struct Trigger {
    pub action: Action,
    pub node: NodeId,
    pub client: String,
    pub instance: usize,
}

/// A fault that was injected. A saved run has these fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Injected {
    /// The name of its kind.
    pub kind: String,
    /// The time since the start of the cluster.
    pub at_ns: u64,
    /// How long it lasted, unless the end of the faults repaired it sooner.
    pub duration_ns: u64,
    /// The node that it targeted.
    pub node: Option<i32>,
    /// The instance of the application that it targeted, from 1.
    pub instance: Option<usize>,
    /// Its target and its occasion, in words.
    pub description: String,
}

#[derive(Debug, Default)]
pub struct Injector {
    pub injected: Vec<Injected>,
}

impl Injector {
    pub fn inject_untargeted(&mut self, cluster: &mut Hosted, fault: &Planned) {
        let Kind::Cluster(kind) = fault.kind else {
            return;
        };
        for node in fault.node.resolve(cluster.view()) {
            let step = NodeFault {
                kind,
                node,
                peer: None,
                duration: fault.duration,
            };
            let scope = kind.spec().scope;
            if scope == Scope::Link {
                for peer in fault
                    .peer
                    .resolve(cluster.view())
                    .into_iter()
                    .filter(|peer| *peer != node)
                {
                    cluster.inject(
                        NodeFault {
                            peer: Some(peer),
                            ..step
                        },
                        0,
                    );
                    self.record(
                        cluster.now(),
                        fault,
                        Some(node),
                        None,
                        &format!(" of node {node} and node {peer}"),
                        "",
                    );
                }
            } else {
                cluster.inject(step, 0);
                let node = (scope == Scope::Node).then_some(node);
                self.record(
                    cluster.now(),
                    fault,
                    node,
                    None,
                    &node
                        .map(|node| format!(" of node {node}"))
                        .unwrap_or_default(),
                    "",
                );
            }
        }
    }

    /// Call before the request is relayed. The caller carries out the faults of connections, members and instances.
    pub fn inject_targeted(&mut self, cluster: &mut Hosted, fault: &Planned, trigger: &Trigger) {
        let Trigger {
            action,
            node,
            ref client,
            instance,
        } = *trigger;
        let mut step = |kind, duration, delay| {
            cluster.inject(
                NodeFault {
                    kind,
                    node,
                    peer: None,
                    duration,
                },
                delay,
            )
        };
        match fault.kind {
            Kind::LeaderIsolation => step(Fault::Isolation, fault.duration, 0),
            Kind::LeaderPowerCut => {
                step(Fault::Isolation, REPLICATION_LAG + MILLISECOND, 0);
                step(Fault::PowerCut, fault.duration, REPLICATION_LAG);
            }
            Kind::LeaderCrash | Kind::CoordinatorCrash => {
                step(Fault::ProcessCrash, fault.duration, fault.delay)
            }
            Kind::LostResponse | Kind::ForcedRebalance | Kind::Instance(_) | Kind::Cluster(_) => {}
        }
        let (now, occasion) = (
            cluster.now(),
            format!(", at {} by {client}", action.describe()),
        );
        match fault.kind {
            Kind::ForcedRebalance => self.record(
                now,
                fault,
                None,
                Some(instance),
                &format!(" of {client}"),
                "",
            ),
            Kind::Instance(_) => self.record(now, fault, None, Some(instance), "", &occasion),
            _ => self.record(
                now,
                fault,
                Some(node),
                None,
                &format!(" of node {node}"),
                &occasion,
            ),
        }
    }

    /// When the last paused instance resumes.
    pub fn pauses_end(&self) -> u64 {
        let pauses = self
            .injected
            .iter()
            .filter(|fault| fault.kind == Kind::Instance(Disruption::Pause).name());
        pauses.map(Injected::end).max().unwrap_or(0)
    }

    fn record(
        &mut self,
        now: u64,
        fault: &Planned,
        node: Option<NodeId>,
        instance: Option<usize>,
        target: &str,
        occasion: &str,
    ) {
        let duration = if fault.duration > 0 {
            format!(" for {}", seconds(fault.duration))
        } else {
            String::new()
        };
        self.injected.push(Injected {
            kind: fault.kind.name().to_owned(),
            at_ns: now,
            duration_ns: fault.duration,
            node: node.map(|node| node.0),
            instance,
            description: format!("{}{target}{duration}{occasion}", fault.kind.name()),
        });
    }
}

impl Injected {
    pub(crate) fn end(&self) -> u64 {
        self.at_ns + self.duration_ns
    }

    /// The fault as an event of a trace.
    #[must_use]
    pub fn event(&self) -> Event {
        let fault = Injection::Chaos {
            fault: self.kind.clone(),
            description: self.description.clone(),
            duration_ns: self.duration_ns,
        };
        Event {
            client: self.instance.map(|instance| format!("instance {instance}")),
            ..Event::new(self.at_ns, self.node, trace::Kind::Fault(fault))
        }
    }
}

impl fmt::Display for Injected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", seconds(self.at_ns), self.description)
    }
}
