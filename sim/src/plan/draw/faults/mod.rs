//! Draws the fault schedule. Each seed enables a subset of the kinds and draws their rates (swarm testing).
//!
//! The disruptive kinds mostly come in [`episodes`]. In a *storm*, and if the user selects the kinds,
//! each draws its times without regard to the others, as the mild kinds always do. A few
//! slow kinds form the [`opening`] of a seed.

mod companions;
mod episodes;
mod opening;

use std::collections::BTreeSet;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::{DISASTERS, Fault, Scope};
use trialog_sim_base::text::Nanos;
use trialog_sim_client::admin::TaskKind;
use trialog_sim_env::plan::MetadataVersion;

use super::properties::{producers_expire, trims_metadata};
use super::themes::{Emphasis, Theme, Themes};
use super::{Context, Ids, Scale};
use crate::plan::{NodeTarget, Plan, PlanError, PlannedFault, When, validate};
use companions::Combination;

type Kinds = BTreeSet<Fault>;

/// No drawn fault comes earlier, so that topics are created and clients connect.
const WARM_UP: u64 = SECOND;
/// A seed enables at least this many kinds.
const KINDS_MIN: usize = 4;
/// A cluster seed with a failover phase draws one of these.
const FAILOVERS: [Fault; 8] = [
    Fault::LastingCrash,
    Fault::LastingPowerCut,
    Fault::LastingIsolation,
    Fault::LastingSlowness,
    Fault::LastingDiskFull,
    Fault::LastingReserveGone,
    Fault::LastingDiskFreeze,
    Fault::LastingDiskHang,
];

/// The faults of `plan`, whose other parts are complete.
pub(in crate::plan) fn faults(
    cx: &Context<'_>,
    plan: &Plan,
    only: Option<&Kinds>,
    without: &Kinds,
) -> Result<Vec<PlannedFault>, PlanError> {
    let field = cx.root.get("faults");
    cx.root.require(
        "faults",
        field.value.is_none_or(serde_json::Value::is_array),
        "expected a list of faults, kinds or families",
    )?;
    let items = field.items(0)?;
    let mut ids = Ids::new(&items)?;
    // A user who names the loss of disks to test their own settings gets it, and not just a power cut. A saved plan states `force` itself.
    let is_forced = |kind| {
        kind == Fault::DisksReplaced
            && cx.is_custom()
            && !cx.root.get("release").is_written()
            && plan.clients.tolerate_loss()
    };
    let (mut faults, mut listed) = (Vec::new(), Kinds::new());
    for item in &items {
        if let Some(name) = item.value.and_then(serde_json::Value::as_str) {
            let kinds = Fault::select(name).map_err(|why| item.error(why))?;
            validate::possible(item, &kinds, plan.nodes)?;
            listed.extend(kinds);
            continue;
        }
        let kind: Fault = item.get("kind").read()?.ok_or_else(|| {
            item.get("kind")
                .error("missing field; `trialog sim faults` lists the kinds")
        })?;
        validate::possible(&item.get("kind"), &Kinds::from([kind]), plan.nodes)?;
        let id = ids.of(item, 1);
        let mut draws = cx.draws("fault", id);
        let last_ms = plan.duration.0 / MILLISECOND - 1;
        let at = When::required_by(kind).unwrap_or(When::At(
            draws.millis(last_ms.min(WARM_UP / MILLISECOND), last_ms),
        ));
        let fault = PlannedFault {
            node: item.get("node").read()?,
            force: is_forced(kind),
            ..PlannedFault::new(id, kind, at)
        };
        let fault = item.over(complete(plan, fault, &mut draws), &[])?;
        validate::fault(item, &fault, plan)?;
        faults.push(fault);
    }
    if let Some(only) = only {
        validate::possible(&field, only, plan.nodes)?;
    }
    let selected = if field.is_written() {
        Some(&listed)
    } else {
        only
    };
    // The choice of a whole family does not name any of its kinds.
    let is_named = |kind: Fault| {
        let is_relative = |other: &Fault| other.spec().family == kind.spec().family;
        let mut family = Fault::ALL.into_iter().filter(is_relative);
        selected.is_some_and(|kinds| !family.all(|other| kinds.contains(&other)))
    };
    let mut schedule = Schedule {
        plan,
        selected,
        themes: &cx.themes,
        scale: cx.scale,
        is_protected: cx.is_protected(&plan.cluster),
        faults: Vec::new(),
    };
    schedule.first_phase();
    schedule.later_phases();
    faults.extend(schedule.faults.into_iter().map(|fault| PlannedFault {
        id: ids.of(&Default::default(), fault.id),
        force: is_forced(fault.kind) && is_named(fault.kind),
        ..fault
    }));
    faults.retain(|fault| {
        let is_excluded = without.contains(&fault.kind)
            || fault
                .kind
                .spec()
                .involves
                .iter()
                .any(|step| without.contains(step));
        !is_excluded && only.is_none_or(|only| only.contains(&fault.kind))
    });
    faults.sort_by_key(|fault| fault.at);
    Ok(faults)
}

/// Draws the target and duration that the fault's kind needs.
fn complete(plan: &Plan, mut fault: PlannedFault, draws: &mut Draws) -> PlannedFault {
    let nodes = (1..=plan.nodes).map(NodeTarget::Id);
    let scope = fault.kind.spec().scope;
    match scope {
        Scope::Node | Scope::Link => fault.node = fault.node.or(draws.choose(nodes.clone())),
        Scope::Client if fault.kind == Fault::MemberDies => {
            fault.client = draws.choose(plan.clients.member_ids())
        }
        Scope::Client => fault.client = draws.choose(plan.clients.ids()),
        Scope::Any => {}
    }
    if scope == Scope::Link {
        fault.peer = draws.choose(nodes.filter(|peer| Some(*peer) != fault.node));
    }
    fault.duration = fault.kind.draw_duration(draws);
    fault
}

struct Schedule<'a> {
    plan: &'a Plan,
    /// The kinds that the user has chosen.
    selected: Option<&'a Kinds>,
    themes: &'a Themes,
    scale: Scale,
    /// See [`Context::is_protected`].
    is_protected: bool,
    faults: Vec<PlannedFault>,
}

impl Schedule<'_> {
    fn draws(&self, label: &str, id: u64) -> Draws {
        Draws::new(self.plan.seed, label, id)
    }

    fn allows(&self, kind: Fault) -> bool {
        let fits = match kind {
            Fault::ClockJump => !producers_expire(&self.plan.properties),
            Fault::WrongClock | Fault::ClockLeap => self.plan.tolerates_wrong_clock(),
            // Without directory ids (KIP-858) a broker cannot report a full disk.
            Fault::LastingDiskFull | Fault::LastingReserveGone => {
                self.plan.cluster.metadata_version != MetadataVersion::Kafka36
            }
            Fault::LoadDuringCompaction => self
                .plan
                .clients
                .admin
                .tasks
                .contains(&TaskKind::RollOffsets),
            Fault::CoordinatorReturns => !self.plan.clients.pipelines.is_empty(),
            Fault::RejectedMarker => (self.plan.clients.pipelines.iter())
                .any(|pipeline| pipeline.partitions > 1 && pipeline.replication_factor > 1),
            Fault::MemberDies => !self.plan.clients.groups.is_empty(),
            Fault::UpgradeQuorum => self
                .plan
                .cluster
                .dynamic_quorum
                .is_some_and(|quorum| quorum.starts_static),
            _ if kind.affects_store() => trialog_sim_env::plan::is_tiered(&self.plan.properties),
            _ if kind.changes_voters() => self.plan.cluster.dynamic_quorum.is_some(),
            _ => true,
        };
        fits && kind.spec().nodes_min <= self.plan.nodes
            && self.selected.is_none_or(|kinds| kinds.contains(&kind))
    }

    fn push(&mut self, fault: PlannedFault) {
        if self.allows(fault.kind) && fault.time().is_none_or(|time| time < self.plan.duration.0) {
            self.faults.push(fault);
        }
    }

    /// The `nth` fault of a kind, and its stream. The last digit of its id is left for companions.
    fn draw(&self, kind: Fault, nth: u64, at: When) -> (PlannedFault, Draws) {
        let id = (nth * 100 + kind as u64 + 1) * 10;
        let mut draws = self.draws("fault", id);
        (
            complete(self.plan, PlannedFault::new(id, kind, at), &mut draws),
            draws,
        )
    }

    fn enabled_kinds(&self) -> Kinds {
        let disaster = self
            .draws("disaster", 0)
            .choose(DISASTERS.into_iter().filter(|kind| self.allows(*kind)));
        let pipelines = &self.plan.clients.pipelines;
        let (mut enabled, mut others) = (Kinds::new(), Vec::new());
        for kind in Fault::ALL.into_iter().filter(|kind| {
            self.allows(*kind) && (!DISASTERS.contains(kind) || disaster == Some(*kind))
        }) {
            let Some((percent, _)) = kind.spec().rate else {
                continue;
            };
            let percent = match kind {
                // A node continues without its second log directory, which reaches more code.
                Fault::DiskError if self.plan.cluster.log_dirs > 1 => 65,
                // A third of these seeds allow no clock jumps.
                Fault::ClockJump if self.plan.nodes == 1 => 45,
                // The lost voter must be replaced.
                Fault::DisksReplaced if self.plan.cluster.dynamic_quorum.is_some() => 60,
                // The node returns to a metadata log that starts after its own ends.
                Fault::LongAbsence if trims_metadata(&self.plan.properties) => 75,
                Fault::LongAbsence if self.themes.includes(Theme::Healing) => 100,
                // The cleaner must keep the markers that the absent replica lacks.
                Fault::LongAbsence if pipelines.iter().any(|it| it.compacted) => 100,
                Fault::FilesDamaged if self.is_protected => 100,
                // A corrupt replica on a second broker would rule that fault out.
                Fault::Rot
                | Fault::RotBeside
                | Fault::LatentError
                | Fault::LatentErrorBeside
                | Fault::MisdirectedWrite
                | Fault::CorruptReplica
                    if self.is_protected =>
                {
                    0
                }
                _ => match self.themes.emphasis_of_fault(kind) {
                    Emphasis::On => (4 * percent).min(90),
                    Emphasis::Off => percent / 2,
                    Emphasis::Mixed => percent,
                },
            };
            match self.draws("enabled", kind as u64).below(100) < percent {
                true => enabled.extend([kind]),
                false => others.push((std::cmp::Reverse(percent), kind)),
            }
        }
        others.sort_unstable();
        let missing = KINDS_MIN.saturating_sub(enabled.len());
        enabled.extend(others.into_iter().take(missing).map(|(_, kind)| kind));
        enabled
    }

    fn first_phase(&mut self) {
        let storm_odds = if self.plan.nodes == 1 { 5 } else { 8 };
        let is_storm = self.selected.is_some() || self.draws("storm", 0).one_in(storm_odds);
        let kinds = self.enabled_kinds();
        let opening = self.opening_faults(&kinds);
        let (episodic, independent): (Kinds, Kinds) = kinds
            .iter()
            .copied()
            .partition(|kind| !is_storm && episodes::is_disruptive(*kind));
        self.episodes(&episodic);
        self.independent_faults(&independent);
        self.close(&kinds);
        self.open_with(opening);
    }

    fn independent_faults(&mut self, kinds: &Kinds) {
        let end = self.plan.duration.0;
        for &kind in kinds {
            let mut times = self.draws("times", kind as u64);
            let typical_ms = kind.spec().rate.map_or(0, |(_, seconds)| seconds * 1000);
            let mut gap_ms = times.between(typical_ms / 3, typical_ms * 2);
            let is_hastened = self.scale == Scale::Tiny && !DISASTERS.contains(&kind);
            let is_themed = self.themes.emphasis_of_fault(kind) == Emphasis::On;
            if is_hastened {
                gap_ms /= 2;
            }
            // A kind that the user has chosen, or that a tiny seed is about, occurs even in a short run.
            if self.selected.is_some() || (is_hastened && is_themed) {
                gap_ms = gap_ms
                    .min(end.saturating_sub(WARM_UP) / MILLISECOND / 2)
                    .max(4);
            }
            let mut at = WARM_UP;
            // Of several disasters, the first that finds a healthy broker counts.
            for nth in 1..if DISASTERS.contains(&kind) {
                5
            } else {
                u64::MAX
            } {
                at += times.millis(gap_ms / 4, gap_ms * 7 / 4);
                if at >= end {
                    break;
                }
                // Only a broker that starts with it can propose a wrong store as the first one.
                if kind == Fault::WrongStore && nth == 1 && times.one_in(2) {
                    at = WARM_UP;
                }
                let (fault, draws) = self.draw(kind, nth, When::At(at));
                self.push_with_companions(fault, at, draws);
            }
        }
    }

    fn push_with_companions(&mut self, main: PlannedFault, at: u64, draws: Draws) {
        for (part, fault) in (0..).zip(Combination { main, at, draws }.faults()) {
            self.push(PlannedFault {
                id: fault.id + part,
                ..fault
            });
        }
    }

    fn later_phases(&mut self) {
        let mut draws = self.draws("later phases", 0);
        let is_selected = self.selected.is_some();
        let fits = |kind: &Fault| {
            let involves = kind.spec().involves;
            let is_of_disk = involves == [Fault::DiskFull] || involves == [Fault::SlowDisk];
            self.allows(*kind) && (is_of_disk || !self.themes.includes(Theme::Disks))
        };
        let mut failovers = Vec::from_iter(draws.choose(FAILOVERS.into_iter().filter(fits)));
        if draws.one_in(2) || failovers.is_empty() {
            // The stop hands partitions back to a node that has just rebooted.
            failovers.extend([Fault::QuickReboot, Fault::LastingStop]);
        }
        // Each of these phases costs as much as several episodes.
        let is_off = self.themes.emphasis(&[Theme::Failover, Theme::Disks]) == Emphasis::Off;
        let odds = if is_off {
            self.scale.choose(16, 4)
        } else {
            self.scale.choose(3, 1)
        };
        if !self.draws("has failover", 0).one_in(odds) {
            failovers.clear();
        }
        for kind in failovers {
            let (mut fault, mut draws) = self.draw(kind, 0, When::Failover);
            let any = fault.node;
            let [controller, busiest] = [NodeTarget::Controller, NodeTarget::Busiest].map(Some);
            fault.node = draws.pick(&[controller, controller, busiest, busiest, any]);
            fault.peer = any.filter(|_| {
                self.plan.nodes > 3
                    && kind != Fault::LastingStop
                    && fault.node != any
                    && !draws.one_in(3)
            });
            self.push(fault);
        }
        self.push(self.draw(Fault::ControllerLoss, 0, When::Recovered).0);
        let odds = if self.themes.includes(Theme::Groups) {
            2
        } else {
            6
        };
        if draws.one_in(odds) || is_selected {
            self.push(self.draw(Fault::MemberDies, 0, When::Drained).0);
        }
        let at = draws.pick(&[When::Recovered, When::Drained, When::Drained]);
        if let Some(kind) = draws.pick(&[
            None,
            Some(Fault::ProcessCrash),
            Some(Fault::PowerCut),
            Some(Fault::PowerCut),
        ]) {
            self.push(PlannedFault {
                node: Some(NodeTarget::All),
                duration: Some(Nanos(500 * MILLISECOND)),
                ..self.draw(kind, 0, at).0
            });
        }
    }
}
