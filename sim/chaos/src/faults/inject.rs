//! Carries out the cluster's part of a fault, and keeps the list of the injected faults.

use std::fmt;

use serde::{Deserialize, Serialize};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::{Fault, Scope};
use trialog_sim_env::plan::NodeTarget;
use trialog_sim_hosted::{Hosted, NodeFault};
use trialog_sim_trace as trace;
use trialog_sim_trace::{Event, Injection};
use trialog_wire::ids::NodeId;

use super::{Anchor, Disruption, Kind, Planned, Target, TimedFault};
use crate::report::seconds;

/// How long a leader acknowledges writes that its followers do not get, before it loses power.
const REPLICATION_LAG: u64 = 500 * MILLISECOND;

/// The request that a fault has waited for.
#[derive(Clone, Debug)]
pub struct Trigger {
    pub node: NodeId,
    pub client: String,
    pub instance: usize,
    /// The end of a description, such as ", at a write by shop".
    pub occasion: String,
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
    /// The entry of a plan that repeats it.
    #[serde(skip)]
    pub(crate) saved: Option<Box<TimedFault>>,
}

#[derive(Debug, Default)]
pub struct Injector {
    pub injected: Vec<Injected>,
}

impl Injector {
    /// Injects a fault of the simulator into each of its nodes. `occasion` ends its description.
    pub fn inject_untargeted(&mut self, cluster: &mut Hosted, fault: &Planned, occasion: &str) {
        let Kind::Cluster(kind) = fault.kind else {
            return;
        };
        let scope = kind.spec().scope;
        for node in fault.node.resolve(cluster.view()) {
            let peers = if scope == Scope::Link {
                let peers = fault.peer.resolve(cluster.view()).into_iter();
                peers.filter(|peer| *peer != node).map(Some).collect()
            } else {
                vec![None]
            };
            for peer in peers {
                let step = NodeFault {
                    kind,
                    node,
                    peer,
                    duration: fault.duration,
                };
                cluster.inject(step, 0);
                let node = matches!(scope, Scope::Node | Scope::Link).then_some(node);
                let mut target = String::from_iter(node.map(|node| format!(" of node {node}")));
                target.extend(peer.map(|peer| format!(" and node {peer}")));
                let saved = self.record(cluster.now(), fault, node, None, &target, occasion);
                let by_id = |id: NodeId| Target::Node(NodeTarget::Id(id.0.unsigned_abs() as usize));
                saved.node = node.map(by_id);
                saved.peer = peer.map(by_id);
            }
        }
    }

    /// Call before the request is relayed. The caller carries out the faults of connections, members and instances.
    pub fn inject_targeted(&mut self, cluster: &mut Hosted, fault: &Planned, trigger: &Trigger) {
        let Trigger {
            node,
            ref client,
            instance,
            ref occasion,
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
            Kind::LostResponse
            | Kind::ForcedRebalance
            | Kind::Instance(_)
            | Kind::Cluster(_)
            | Kind::Dependency(_) => {}
        }
        let (node, instance, target, occasion) = match fault.kind {
            Kind::ForcedRebalance => (None, Some(instance), format!(" of {client}"), ""),
            Kind::Instance(_) => (None, Some(instance), String::new(), occasion.as_str()),
            Kind::Dependency(_) => (
                None,
                Some(instance),
                " of every dependency".to_owned(),
                occasion.as_str(),
            ),
            _ => (
                Some(node),
                None,
                format!(" of node {node}"),
                occasion.as_str(),
            ),
        };
        self.record(cluster.now(), fault, node, instance, &target, occasion);
    }

    /// Gives the faults from this index on their time and their anchor in a plan.
    pub fn save_from(&mut self, first: usize, at: u64, anchor: Option<&Anchor>) {
        for saved in self.injected[first..]
            .iter_mut()
            .flat_map(|fault| &mut fault.saved)
        {
            saved.at = Some(at);
            saved.on = anchor.cloned();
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

    /// Returns its entry in a plan, which the caller completes.
    pub fn record(
        &mut self,
        now: u64,
        fault: &Planned,
        node: Option<NodeId>,
        instance: Option<usize>,
        target: &str,
        occasion: &str,
    ) -> &mut TimedFault {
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
            saved: None,
        });
        let last = self.injected.len() - 1;
        self.injected[last].saved.insert(Box::new(TimedFault {
            duration: fault.kind.duration_ms().map(|_| fault.duration),
            ..TimedFault::new(fault.kind)
        }))
    }
}

impl Injected {
    pub(crate) fn end(&self) -> u64 {
        self.at_ns + self.duration_ns
    }

    pub(crate) fn is_of_dependency(&self) -> bool {
        Kind::OF_DEPENDENCIES.map(Kind::name).contains(&&*self.kind)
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
