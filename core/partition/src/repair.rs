//! The repairs of a broker: a damaged replica gives up its log, and is replicated again.
//!
//! [`Repairs`] owns their progress, and [`Repair`] names the phases. None of it is stored. The log
//! store's `repairing` directory shows that a log is incomplete, and after a restart that log
//! catches up once more.
//!
//! The replica is *lost* in the metadata (KIP-858) from before it gives up its log until it has
//! caught up. A Kafka controller may keep a lost replica in the ELR, but it elects none.

mod space;

use std::collections::BTreeMap;

use trialog_base::time::Instant;
use trialog_log::{LogStore, StrayId};
use trialog_metadata::{Image, Partition};
use trialog_wire::ids::{LogId, NodeId, Offset, Uuid};

use crate::LocalLogs;

use space::RepairSpace;
pub use space::fits_beside;
pub(crate) use space::known_usage;

/// The phase of a repair, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The log is damaged. It is kept until the replica is lost, and an in-sync replica leads.
    LeavingIsr,
    /// The store sets the files aside, and the broker creates an empty log.
    SettingAside,
    /// The rest of the new log does not fit on its disk.
    AwaitingSpace {
        /// The free space that it lacks.
        missing_bytes: u64,
        /// The corrupt log, whose segments could free that space.
        stray: StrayId,
    },
    /// The new log fetches from the leader.
    Copying,
    /// The new log is damaged before it has caught up. The store deletes it, and the broker creates
    /// another.
    Restarting,
    /// The new log has all committed records. The repair ends when the metadata has its directory.
    CaughtUp,
}

impl Repair {
    /// Whether the replica may lack committed records, because it has given up its log.
    #[must_use]
    pub fn is_incomplete(self) -> bool {
        match self {
            Repair::AwaitingSpace { .. } | Repair::Copying | Repair::Restarting => true,
            Repair::LeavingIsr | Repair::SettingAside | Repair::CaughtUp => false,
        }
    }

    /// Whether the replica may give up its present log now.
    #[must_use]
    pub fn replaces_log(self) -> bool {
        matches!(self, Repair::SettingAside | Repair::Restarting)
    }

    /// `of_new_log` is the phase of a log that replaces a damaged one, apart from its own damage.
    fn of(of_new_log: Option<Repair>, damage: Damage) -> Option<Repair> {
        match (of_new_log, damage) {
            (Some(phase), Damage::Replaceable) if phase.is_incomplete() => Some(Repair::Restarting),
            (_, Damage::Replaceable) => Some(Repair::SettingAside),
            (None, Damage::Kept) => Some(Repair::LeavingIsr),
            (Some(_), Damage::Kept) | (_, Damage::None) => of_new_log,
        }
    }
}

/// Whether a log is damaged, and whether the metadata lets the replica give it up.
#[derive(Clone, Copy, Debug)]
enum Damage {
    None,
    Kept,
    Replaceable,
}

/// The progress of the unfinished repairs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repairs {
    /// The new logs that have had a target.
    progress: BTreeMap<LogId, Progress>,
    /// The logs that have caught up since [`Repairs::take_caught_up`].
    caught_up: Vec<LogId>,
    /// The disk space that each new log may take.
    pub(crate) space: RepairSpace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The target is the leader's log end, as reported after the old log was gone.
    ///
    /// The high watermark would not do: the leader may still remember a higher fetch offset of the
    /// old log, and a new leader's high watermark may lag behind the committed records.
    Copying(Offset),
    CaughtUp,
    /// It has caught up with an earlier leader, which suffices. When it reaches this target of the
    /// present one, the broker reviews its report.
    CaughtUpEarlier(Option<Offset>),
}

impl LocalLogs<'_> {
    /// The phase of the repair of `log`, whose metadata is `state`; `None` if it needs none.
    #[must_use]
    pub fn repair_of(&self, log: LogId, state: &Partition) -> Option<Repair> {
        let damage = if !self.store.view(log)?.health.is_damaged() {
            Damage::None
        } else if may_start(self.image, state, NodeId(self.config.node_id())) {
            Damage::Replaceable
        } else {
            Damage::Kept
        };
        let is_new = self.store.is_repairing(log);
        let of_new_log = is_new.then(|| self.partitions.repairs.phase_of_new_log(log));
        Repair::of(of_new_log, damage)
    }
}

impl Repairs {
    /// The logs that have caught up since the last call.
    pub fn take_caught_up(&mut self) -> Vec<LogId> {
        std::mem::take(&mut self.caught_up)
    }

    /// The phases of the new logs that the last review of the disk space has found.
    pub fn new_logs(&self) -> impl Iterator<Item = (LogId, Repair)> {
        self.space
            .logs()
            .map(|log| (log, self.phase_of_new_log(log)))
    }

    /// The least free space that a repair lacks; `None` if all fit.
    #[must_use]
    pub fn shortfall_bytes(&self) -> Option<u64> {
        let waiting = self.space.waiting();
        waiting.map(|(_, repair)| repair.missing_bytes).min()
    }

    /// The driver has reported the free space of `dir`.
    pub fn on_usage(&mut self, now: Instant, store: &LogStore, dir: usize) {
        self.space.on_usage(now, store, dir);
    }

    /// The metadata has the directory of `log`, which ends its repair.
    ///
    /// That also happens during the copy, if the controller counts on the replica as it is. Such a
    /// log is reviewed once more at its target.
    pub fn on_finished(&mut self, log: LogId) {
        if let Some(target) = self.progress.remove(&log).and_then(Progress::target) {
            self.progress.insert(log, Progress::Copying(target));
        }
    }

    /// Whether the fetcher must request the leader's log end.
    pub(crate) fn needs_target(&self, store: &LogStore, log: LogId) -> bool {
        store.is_repairing(log)
            && matches!(
                self.progress.get(&log),
                None | Some(Progress::CaughtUpEarlier(None))
            )
    }

    pub(crate) fn on_leader_end(&mut self, store: &LogStore, log: LogId, end: Offset) {
        if self.needs_target(store, log) {
            self.progress
                .entry(log)
                .and_modify(|progress| *progress = Progress::CaughtUpEarlier(Some(end)))
                .or_insert(Progress::Copying(end));
        }
    }

    /// The replica fetches from `offset`, so it has synced everything below.
    pub(crate) fn on_fetch(&mut self, log: LogId, offset: Offset) {
        if let Some(progress) = self.progress.get_mut(&log)
            && progress.target().is_some_and(|target| target <= offset)
        {
            *progress = Progress::CaughtUp;
            self.caught_up.push(log);
        }
    }

    /// The replica has another leader, or none. A target holds only in its leader epoch.
    pub(crate) fn on_leader_changed(&mut self, log: LogId) {
        if let Some(Progress::CaughtUp | Progress::CaughtUpEarlier(_)) = self.progress.remove(&log)
        {
            self.progress.insert(log, Progress::CaughtUpEarlier(None));
        }
    }

    pub(crate) fn on_removed(&mut self, log: LogId) {
        self.progress.remove(&log);
    }

    fn phase_of_new_log(&self, log: LogId) -> Repair {
        if let Some(Progress::CaughtUp | Progress::CaughtUpEarlier(_)) = self.progress.get(&log) {
            return Repair::CaughtUp;
        }
        match self.space.allocation(log) {
            Some(repair) if repair.missing_bytes > 0 => Repair::AwaitingSpace {
                missing_bytes: repair.missing_bytes,
                stray: repair.stray,
            },
            Some(_) | None => Repair::Copying,
        }
    }
}

impl Progress {
    fn target(self) -> Option<Offset> {
        match self {
            Progress::Copying(target) => Some(target),
            Progress::CaughtUpEarlier(target) => target,
            Progress::CaughtUp => None,
        }
    }
}

/// Whether the replica of `node` may give up its log: the controller counts on it no more, and an in-sync replica leads.
///
/// An uncleanly elected leader counts too. It stays RECOVERING in the metadata until its next ISR change, which may need this replica.
fn may_start(image: &Image, state: &Partition, node: NodeId) -> bool {
    state.directory(node) == Some(Uuid::LOST)
        && !state.isr.contains(&node.0)
        && state.isr.contains(&state.leader.0)
        && state.directory(state.leader) != Some(Uuid::LOST)
        && image.is_unfenced(state.leader.0)
}

#[cfg(test)]
mod tests {
    use trialog_wire::RegisterBrokerRecord;
    use trialog_wire::ids::LeaderEpoch;

    use super::*;

    #[test]
    fn a_new_leader_discards_a_target_but_not_a_reached_one() {
        let (mut repairs, log) = (Repairs::default(), LogId(0));
        repairs.progress.insert(log, Progress::Copying(Offset(9)));
        repairs.on_fetch(log, Offset(8));
        assert_eq!(repairs.phase_of_new_log(log), Repair::Copying);
        repairs.on_leader_changed(log);
        repairs.on_fetch(log, Offset(9));
        assert_eq!(repairs.phase_of_new_log(log), Repair::Copying);
        assert_eq!(repairs.take_caught_up(), []);

        repairs.progress.insert(log, Progress::Copying(Offset(12)));
        repairs.on_fetch(log, Offset(12));
        repairs.on_leader_changed(log);
        assert_eq!(repairs.phase_of_new_log(log), Repair::CaughtUp);
        assert_eq!(repairs.take_caught_up(), [log]);
        repairs.on_finished(log);
        assert_eq!(repairs, Repairs::default());
    }

    #[test]
    fn damage_does_not_hide_that_a_new_log_is_incomplete() {
        use Repair::*;
        let waiting = AwaitingSpace {
            missing_bytes: 1,
            stray: StrayId::default(),
        };
        for (of_new_log, expected) in [
            (None, [None, Some(LeavingIsr), Some(SettingAside)]),
            (Some(waiting), [waiting, waiting, Restarting].map(Some)),
            (Some(Copying), [Copying, Copying, Restarting].map(Some)),
            (Some(CaughtUp), [CaughtUp, CaughtUp, SettingAside].map(Some)),
        ] {
            let damages = [Damage::None, Damage::Kept, Damage::Replaceable];
            assert_eq!(
                damages.map(|damage| Repair::of(of_new_log, damage)),
                expected
            );
        }
    }

    #[test]
    fn a_repair_needs_a_lost_replica_outside_the_isr_and_a_healthy_leader() {
        let mut image = Image::default();
        let leader = RegisterBrokerRecord {
            fenced: false,
            ..Default::default()
        };
        image.brokers.insert(1, leader);
        let ready = Partition {
            replicas: vec![1, 2],
            directories: vec![Uuid([7; 16]), Uuid::LOST],
            isr: vec![1],
            leader: NodeId(1),
            leader_recovery_state: 0,
            leader_epoch: LeaderEpoch(1),
            partition_epoch: 2,
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
        };
        assert!(may_start(&image, &ready, NodeId(2)));
        let mut recovering = ready.clone();
        recovering.leader_recovery_state = 1;
        assert!(may_start(&image, &recovering, NodeId(2)));
        let obstacles: [fn(&mut Partition); 4] = [
            |state| state.directories[1] = Uuid([8; 16]),
            |state| state.directories[0] = Uuid::LOST,
            |state| state.isr.push(2),
            |state| state.leader = NodeId::NONE,
        ];
        for obstacle in obstacles {
            let mut state = ready.clone();
            obstacle(&mut state);
            assert!(!may_start(&image, &state, NodeId(2)), "{state:?}");
        }
        assert!(!may_start(&Image::default(), &ready, NodeId(2)));
    }
}
