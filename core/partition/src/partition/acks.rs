//! When a partition acknowledges an append, and the order in which it releases waiting requests.

use std::collections::BTreeSet;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::Partition;
use crate::watchers::{Waiter, Wakeups, Watch};

/// When a produce request gets its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 0: never.
    None,
    /// 1: when the leader's append survives a process crash.
    Leader,
    /// -1: when the high watermark has passed it.
    All,
}

impl Acks {
    /// Parses the `acks` field; `None` unless it is -1, 0 or 1.
    #[must_use]
    pub fn from_wire(acks: i16) -> Option<Acks> {
        match acks {
            -1 => Some(Acks::All),
            0 => Some(Acks::None),
            1 => Some(Acks::Leader),
            _ => None,
        }
    }
}

impl Partition {
    /// The watch that fires when everything below `end` is acknowledged according to `acks`; `None` if it already is.
    #[must_use]
    pub fn watch_for_acks(&self, acks: Acks, end: Offset, mutants: &mut Mutants) -> Option<Watch> {
        if self.is_acknowledged(acks, end, mutants) {
            return None;
        }
        // Waiting for less than the high watermark would acknowledge records that a power loss can remove.
        let awaits_commit = acks == Acks::All;
        mutate!(mutants, trialog_log::Mutant::AckBeforeSync => let awaits_commit = false);
        if awaits_commit {
            Some(Watch::Committed(end))
        } else {
            Some(Watch::Written(end))
        }
    }

    /// Registers `waiter` until everything below `end` is acknowledged according to `acks`. False if it already is.
    pub fn await_acks(
        &mut self,
        acks: Acks,
        end: Offset,
        waiter: Waiter,
        mutants: &mut Mutants,
    ) -> bool {
        let watch = self.watch_for_acks(acks, end, mutants);
        watch
            .inspect(|watch| self.watchers.insert(*watch, waiter))
            .is_some()
    }

    /// Is everything below `end` acknowledged according to `acks`?
    #[must_use]
    pub fn is_acknowledged(&self, acks: Acks, end: Offset, mutants: &mut Mutants) -> bool {
        let (committed, written) = (end <= self.high_watermark, end <= self.written);
        mutate!(mutants, trialog_log::Mutant::AckBeforeSync if acks == Acks::All
            => let committed = written);
        match acks {
            Acks::All => committed,
            Acks::None | Acks::Leader => written,
        }
    }

    /// True if the log has not acknowledged all records below `end`, and no other member of the ISR is needed to commit that far.
    #[must_use]
    pub fn commits_at_sync(&self, end: Offset) -> bool {
        self.acknowledged < end
            && self.usable(None).is_ok()
            && self.assignment.isr == [self.node]
            && self.has_enough_replicas()
    }

    /// Removes the waiters whose appends are below the high watermark, and passes each to `visit`.
    pub fn remove_committed(&mut self, visit: impl FnMut(Watch, Waiter)) {
        self.watchers
            .remove_reached(Watch::Committed, self.high_watermark, visit);
    }

    /// Removes and returns the requests whose records the log has acknowledged.
    pub fn take_acknowledged(&mut self) -> Vec<(Watch, Waiter)> {
        self.watchers
            .take_reached(Watch::Acknowledged, self.acknowledged)
    }

    /// The appends at `from` and above are lost. Removes and returns their waiters.
    pub fn take_lost(&mut self, from: Offset) -> BTreeSet<Waiter> {
        self.watchers.take_lost(from)
    }

    /// Releases all waiters and readers, because the partition is deleted, is offline or has another leader.
    pub fn release_all(&mut self) -> Wakeups {
        let mut wakeups = self.readers();
        wakeups.waiters.splice(..0, self.watchers.take_writers());
        wakeups
    }

    /// The fetches and fetch sessions that must read the partition again after its leader epoch has changed.
    #[must_use]
    pub fn readers(&self) -> Wakeups {
        Wakeups {
            waiters: self.watchers.readers(),
            partition: Some((self.topic.clone(), self.topic_id, self.index)),
        }
    }
}
