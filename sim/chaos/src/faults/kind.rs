//! The catalogue of a chaos run's faults.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_sim_base::faults::{Fault, Scope};
use trialog_sim_hosted as hosted;

use crate::history::Action;

/// A kind of fault. All but [`Kind::Cluster`] wait for a request of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The leader that receives a write is isolated from the other nodes until they have replaced it.
    LeaderIsolation,
    /// The leader that receives a write loses power before its followers have the records.
    LeaderPowerCut,
    /// The leader that receives a fetch is killed.
    LeaderCrash,
    /// The broker that receives a commit, or the end of a transaction, is killed while it writes that.
    CoordinatorCrash,
    /// A write, a commit or the end of a transaction takes effect, but its connection is reset before the response.
    LostResponse,
    /// A member is removed from its group, as if its session had expired.
    ForcedRebalance,
    /// A fault of the application's process.
    Instance(Disruption),
    /// A fault of `trialog sim`.
    Cluster(Fault),
    /// A fault between the application and a service that it calls.
    Dependency(CallFault),
}

/// A fault of a dependency. The proxy in front of the service carries it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallFault {
    /// The service handles a call, but the client's connection is reset before the reply.
    LostReply,
    /// A call or its reply arrives late, even if the client has given up by then.
    HeldCall,
    /// All connections are reset, and new ones are refused.
    Outage,
}

/// A fault of an instance of the application. The driver carries it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disruption {
    /// SIGKILL, and a new start.
    Kill,
    /// SIGSTOP, and later SIGCONT.
    Pause,
    /// SIGTERM, and a new start.
    Restart,
}

const TARGETED: [Kind; 6] = [
    Kind::LeaderIsolation,
    Kind::LeaderPowerCut,
    Kind::LeaderCrash,
    Kind::CoordinatorCrash,
    Kind::LostResponse,
    Kind::ForcedRebalance,
];

impl Kind {
    /// The kinds that a run with a dependency adds to [`Kind::defaults`].
    pub const OF_DEPENDENCIES: [Kind; 3] = [
        Kind::Dependency(CallFault::LostReply),
        Kind::Dependency(CallFault::HeldCall),
        Kind::Dependency(CallFault::Outage),
    ];

    /// Every kind.
    pub fn all() -> impl Iterator<Item = Kind> {
        let disruptions = [Disruption::Kill, Disruption::Pause, Disruption::Restart];
        TARGETED
            .into_iter()
            .chain(disruptions.map(Kind::Instance))
            .chain(Kind::OF_DEPENDENCIES)
            .chain(hosted::FAULTS.map(Kind::Cluster))
    }

    /// The kinds of a run that selects none. Each affects one node, so a cluster with three replicas stays available.
    #[must_use]
    pub fn defaults() -> BTreeSet<Kind> {
        let cluster = [
            Fault::ProcessCrash,
            Fault::PowerCut,
            Fault::CleanRestart,
            Fault::Pause,
            Fault::SlowDisk,
        ];
        TARGETED
            .into_iter()
            .chain(cluster.map(Kind::Cluster))
            .collect()
    }

    /// The kind of this name, or all kinds of this family.
    ///
    /// # Errors
    /// The name is neither. The message lists the valid ones.
    pub fn select(name: &str) -> Result<BTreeSet<Kind>, String> {
        let name = name.trim();
        let kinds = set_of(Kind::all().filter(|kind| kind.name() == name || kind.family() == name));
        if !kinds.is_empty() {
            return Ok(kinds);
        }
        let problem = if Fault::select(name).is_ok() {
            "only `trialog sim` has"
        } else {
            "unknown fault"
        };
        let names = Vec::from_iter(Kind::all().map(Kind::name)).join(", ");
        let families = Vec::from_iter(set_of(Kind::all().map(Kind::family))).join(", ");
        Err(format!(
            "{problem} {name:?}; expected one of {names}; or a family: {families}"
        ))
    }

    /// Its name in options, plans and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::LeaderIsolation => "leader-isolation",
            Kind::LeaderPowerCut => "leader-power-cut",
            Kind::LeaderCrash => "leader-crash",
            Kind::CoordinatorCrash => "coordinator-crash",
            Kind::LostResponse => "lost-response",
            Kind::ForcedRebalance => "forced-rebalance",
            Kind::Instance(Disruption::Kill) => "instance-kill",
            Kind::Instance(Disruption::Pause) => "instance-pause",
            Kind::Instance(Disruption::Restart) => "instance-restart",
            Kind::Cluster(fault) => fault.name(),
            Kind::Dependency(CallFault::LostReply) => "lost-reply",
            Kind::Dependency(CallFault::HeldCall) => "held-call",
            Kind::Dependency(CallFault::Outage) => "dependency-outage",
        }
    }

    fn family(self) -> &'static str {
        match self {
            Kind::Instance(_) => "application",
            Kind::Dependency(_) => "dependency",
            Kind::Cluster(fault) => fault.spec().family.name(),
            _ => "targeted",
        }
    }

    /// Whether it is one of `kinds`, or has one of them as a step.
    #[must_use]
    pub fn involves(self, kinds: &BTreeSet<Kind>) -> bool {
        let steps: &[Fault] = match self {
            Kind::LeaderIsolation => &[Fault::Isolation],
            Kind::LeaderPowerCut => &[Fault::Isolation, Fault::PowerCut],
            Kind::LeaderCrash | Kind::CoordinatorCrash => &[Fault::ProcessCrash],
            Kind::LostResponse => &[Fault::Reset],
            Kind::ForcedRebalance | Kind::Instance(_) | Kind::Dependency(_) => &[],
            Kind::Cluster(fault) => fault.spec().involves,
        };
        kinds.contains(&self)
            || steps
                .iter()
                .any(|step| kinds.contains(&Kind::Cluster(*step)))
    }

    pub(crate) fn is_of_instance(self) -> bool {
        matches!(self, Kind::Instance(_))
    }

    pub(super) fn nodes_min(self) -> usize {
        match self {
            Kind::LeaderIsolation => 2,
            Kind::Cluster(fault) => fault.spec().nodes_min,
            _ => 1,
        }
    }

    pub(crate) fn scope(self) -> Scope {
        match self {
            Kind::Cluster(fault) => fault.spec().scope,
            _ => Scope::Any,
        }
    }

    /// The requests that it can wait for.
    pub(super) fn actions(self) -> &'static [Action] {
        use Action::{Commit, EndTransaction, Heartbeat, Read, Write};
        match self {
            Kind::LeaderIsolation | Kind::LeaderPowerCut => &[Write],
            Kind::LeaderCrash => &[Read],
            Kind::CoordinatorCrash => &[Commit, EndTransaction],
            Kind::LostResponse => &[Write, Commit, EndTransaction],
            Kind::ForcedRebalance => &[Heartbeat],
            Kind::Instance(Disruption::Kill) => &[Read, Write, Commit, EndTransaction],
            Kind::Instance(Disruption::Pause | Disruption::Restart) => &[Read, Write],
            Kind::Cluster(_) => &[],
            Kind::Dependency(_) => &[Action::Call],
        }
    }

    /// Whether an anchor that names no kind of request waits for this one.
    pub(crate) fn waits_for(self, action: Action) -> bool {
        (matches!(self, Kind::Cluster(_)) && !action.is_external())
            || self.actions().contains(&action)
    }

    /// Whether an anchor may name this kind of request.
    pub(crate) fn accepts(self, action: Action) -> bool {
        match self {
            Kind::Dependency(CallFault::LostReply | CallFault::HeldCall) => action == Action::Call,
            Kind::Dependency(CallFault::Outage) | Kind::Instance(_) => true,
            _ => action.is_external() || self.waits_for(action),
        }
    }

    /// Whether its drawn duration is added to the broker session, so that the cluster fails over.
    pub(crate) fn outlasts_session(self) -> bool {
        matches!(self, Kind::LeaderIsolation | Kind::LeaderPowerCut)
    }

    /// The range of drawn durations, if it has one.
    pub(crate) fn duration_ms(self) -> Option<(u64, u64)> {
        match self {
            // The leader may be the active controller too, whose election comes first.
            Kind::LeaderIsolation | Kind::LeaderPowerCut => Some((4000, 5000)),
            Kind::LeaderCrash | Kind::CoordinatorCrash => Some((300, 4000)),
            Kind::LostResponse | Kind::ForcedRebalance => None,
            Kind::Instance(Disruption::Kill | Disruption::Restart) => Some((200, 1500)),
            // The other members need a heartbeat interval to take over.
            Kind::Instance(Disruption::Pause) => Some((7000, 9000)),
            Kind::Cluster(fault) => fault.spec().duration_ms,
            Kind::Dependency(CallFault::LostReply) => None,
            // Common timeouts of clients are 1 to 5 s.
            Kind::Dependency(CallFault::HeldCall) => Some((3000, 6000)),
            Kind::Dependency(CallFault::Outage) => Some((2000, 4000)),
        }
    }
}
