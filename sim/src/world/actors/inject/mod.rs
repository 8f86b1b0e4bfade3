//! Injects the faults of a plan that need the simulated clients, the checkers or an actor. The
//! environment has the others.

mod cloned;
mod corruption;
pub mod damage;
pub mod directories;
mod disasters;
mod late_partitions;
mod lost_metadata;
mod process;
mod rehearsal;
mod second_quorum;
mod store;
mod targeted;
mod voters;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::faults::Fault;
use trialog_sim_env::inject::{Active, FaultHost, apply_basic, inject_after, repair};

use super::tiering::Tiering;
use crate::plan::{Plan, PlannedFault};
use crate::world::host::{Env, Simulation};
use cloned::register_clone;
pub use damage::FileDamage;
pub use disasters::Disasters;
pub use late_partitions::LatePartitions;
pub use lost_metadata::LostMetadata;
pub use process::ProcessFaults;
pub use second_quorum::SecondQuorum;
pub use targeted::TargetedFaults;
pub use targeted::trigger::FileChanges;

impl FaultHost for Simulation {
    fn postpones_faults(env: &Env) -> bool {
        !env.host.clients.held.is_empty()
    }

    fn rules_out(env: &Env, fault: &PlannedFault) -> bool {
        env.actor::<FileDamage>().rules_out(fault)
    }

    fn apply(env: &mut Env, fault: Active) {
        match fault.planned.trigger {
            Some(trigger) => targeted::trigger::arm(env, fault, trigger),
            None => apply(env, fault),
        }
    }
}

/// Schedules the faults of the first phase. Call before the run's first event.
pub fn schedule_timed_faults(env: &mut Env, plan: &Plan) {
    for fault in &plan.faults {
        if let Some(at) = fault.time() {
            inject_after(env, at, *fault);
        }
    }
}

/// Disarms the targeted faults and repairs everything.
pub fn end_timed_faults(env: &mut Env) {
    env.with(|targeted: &mut TargetedFaults, _| targeted.disarm());
    repair(
        env,
        Draws::new(env.seed, "dropped connections", 0).one_in(4),
    );
}

fn apply(env: &mut Env, fault: Active) {
    use Fault::*;
    let inject: fn(&mut Env, Active) = match fault.planned.kind {
        ProcessCrash | PowerCut | PowerCuts | CleanRestart | Pause | SlowWork | Clog | Reset
        | LinkReset | LinkClog | SlowLink | SlowConnect | DistantRestart | Isolation | SlowDisk
        | DiskError | DiskFull | FirewallRejects | ProxyRestarts | CrashBehindProxy
        | ConnectionLimit | CrashLoop | CrashCascade | CleanRestarts => apply_basic,
        ClockJump => process::set_clock,
        WrongClock => process::set_wrong_clock,
        ClockLeap => process::leap_clocks,
        MemberDies => process::kill_member,
        ClientVanishes => process::restart_client,
        ControllerLoss => process::lose_controller,
        StoreOutage | StoreErrors => |env, fault| {
            env.with(|tiering: &mut Tiering, env| {
                tiering.disturb(env, fault.planned.kind, fault.duration)
            })
        },
        ObjectsLost | ObjectsCorrupted | ObjectsExpired => store::damage,
        WrongStore => store::misconfigure,
        StoreUnmounted => store::unmount,
        TieringToggled => store::toggle,
        Rot | LatentError | MisdirectedWrite => corruption::of_segment,
        RotBeside | LatentErrorBeside => corruption::of_derived_file,
        RotOfNode | LatentErrorOfNode => corruption::of_node_file,
        RotOfNumber => corruption::of_number,
        ClonedBroker => |env, mut fault| register_clone(env, fault.machine, fault.draws.one_in(2)),
        DisksWiped | DisksRestored | DisksRolledBack => |env, fault| {
            env.with(|disasters: &mut Disasters, env| {
                disasters.plan_disaster(env, fault.machine, fault.planned.kind)
            })
        },
        DirectoryMove => directories::move_replicas,
        CorruptReplica => corruption::of_fetched_segment,
        FilesDamaged => damage::begin,
        DeathInRename => targeted::rename::arm,
        DisksReplaced => targeted::new_disks::arm,
        DuplicateLog => targeted::duplicate_log::arm,
        QuorumStateDeleted => targeted::start_script::arm,
        UnreadableLeftover => targeted::leftover::arm,
        WorstMajority => targeted::worst_majority::arm,
        LateExpansion => targeted::late_expansion::arm,
        LateVerification => targeted::late_verification::arm,
        LateRequest => targeted::late_request::arm,
        LostIsrResponse => targeted::lost_isr_response::arm,
        BlankVoter => targeted::blank_voter::arm,
        UnsafeCancellation => targeted::unsafe_cancellation::arm,
        DivergedUploads => targeted::diverged_uploads::arm,
        ForkedUpload => targeted::forked_upload::arm,
        OverlappingUploads => targeted::overlapping_uploads::arm,
        CoordinatorReturns => targeted::returning_coordinator::arm,
        LateCopyFinish => targeted::late_copy_finish::arm,
        WrongSuspicion => targeted::wrong_suspicion::arm,
        LongAbsence => targeted::long_absence::arm,
        InternalWriteFails => targeted::internal_write::arm,
        InterruptedOperation => targeted::interruption::arm,
        LoadDuringCompaction => targeted::load_during_compaction::arm,
        HeldOperation => targeted::held_operation::arm,
        RejectedMarker => targeted::rejected_marker::arm,
        FileWriteFails => targeted::file_write::arm,
        TwoElections => targeted::two_elections::arm,
        CrashAfterElection => targeted::crash_after_election::arm,
        LaterBatch => targeted::later_batch::arm,
        DeathInTruncation => targeted::trigger::arm_for_truncation,
        AddVoter => voters::add,
        RemoveVoter => voters::remove,
        UpgradeQuorum => voters::upgrade,
        MoveVoter => voters::move_endpoint,
        UnknownLeader => voters::hide_new_leader,
        EarlyVoterChange => targeted::voter_changes::arm_early,
        OverlappingVoterChanges => targeted::voter_changes::arm_overlapping,
        LastingCrash | LastingPowerCut | LastingIsolation | LastingSlowness | LastingDiskFull
        | LastingReserveGone | LastingDiskFreeze | LastingDiskHang | LastingStop | QuickReboot => {
            unreachable!("the liveness phase injects lasting faults")
        }
    };
    inject(env, fault);
}
