//! Selects the cleaning passes and recoveries of the affected log.

use super::{Selection, is_stop};
use crate::cleaning::Cleaning;
use crate::event::{Event, Kind};
use crate::injection::Injection;
use crate::recovery::Recovery;

impl Selection<'_> {
    /// Selects the last of each kind, and the rare ones that can lose records, with the faults that caused them.
    pub(super) fn storage(&mut self, acknowledgement: Option<usize>) {
        let offsets = self.focus.offsets;
        let mut swaps = self.last_in_log(1, &is_swap);
        swaps.extend(self.last_in_log(2, &|kind| {
            matches!(kind, Kind::Cleaning(Cleaning::SwapStarted { segment, end, .. })
                if offsets.iter().flatten().any(|offset| (segment..end).contains(&offset)))
        }));
        let passes = self.last_in_log(2, &|kind| {
            matches!(
                kind,
                Kind::Cleaning(Cleaning::PassCompleted { .. } | Cleaning::PassFailed { .. })
            )
        });
        let interruptions = self.last_in_log(2, &|kind| {
            matches!(kind, Kind::Cleaning(Cleaning::SwapInterrupted { .. }))
        });
        let mut recoveries = self.recoveries();
        for &index in acknowledgement.iter().chain(&interruptions) {
            recoveries.extend(self.next_in_log(index, &is_recovery));
        }
        for &index in interruptions.iter().chain(&recoveries) {
            let Event { node, kind, .. } = &self.events[index];
            // The node's last swap, if no other recovery has read its result yet.
            let earlier = (self.from..index)
                .rev()
                .filter(|earlier| self.is_in_log(*earlier) && self.events[*earlier].node == *node);
            let mut since = earlier.take_while(|earlier| !is_recovery(&self.events[*earlier].kind));
            swaps.extend(since.find(|earlier| is_swap(&self.events[*earlier].kind)));
            self.before(index, 1, &|event| {
                let fails_swap = matches!(event.kind, Kind::Fault(Injection::DiskError { .. }))
                    && !is_recovery(kind);
                event.node == *node && (is_stop(event) || fails_swap)
            });
            if matches!(kind, Kind::Recovery(Recovery::Failed { .. })) {
                let reason = self.next_in_log(index, &|kind| matches!(kind, Kind::Log { .. }));
                self.selected.extend(reason);
            }
        }
        for &index in &swaps {
            let end = self.next_in_log(index, &|kind| matches!(kind, Kind::Cleaning(_)));
            self.selected.extend(end);
        }
        self.selected
            .extend([swaps, passes, interruptions, recoveries].concat());
    }

    /// The last recovery that opened the log, and those that truncated it, completed a swap or failed.
    fn recoveries(&self) -> Vec<usize> {
        let mut found = self.last_in_log(1, &|kind| {
            matches!(kind, Kind::Recovery(Recovery::Opened { .. }))
        });
        // A log that cannot be opened fails again at every start, so the first failure matters.
        let failures = self.last_in_log(usize::MAX, &|kind| {
            matches!(kind, Kind::Recovery(Recovery::Failed { .. }))
        });
        let failure = failures.iter().rfind(|index| Some(*index) > found.first());
        found.extend(failure.or(failures.last()));
        found.extend(self.last_in_log(2, &|kind| {
            matches!(
                kind,
                Kind::Recovery(Recovery::Opened {
                    truncated_bytes: 1..,
                    ..
                })
            )
        }));
        found.extend(self.last_in_log(2, &|kind| {
            matches!(kind, Kind::Recovery(Recovery::SwapCompleted { .. }))
        }));
        found
    }

    fn is_in_log(&self, index: usize) -> bool {
        self.focus.has_log && self.events[index].partition.as_ref() == Some(&self.focus.partition)
    }

    /// The last `count` matching events of the affected log, the latest first.
    fn last_in_log(&self, count: usize, matches: &dyn Fn(&Kind) -> bool) -> Vec<usize> {
        let indexes = (self.from..self.events.len()).rev();
        indexes
            .filter(|index| matches(&self.events[*index].kind) && self.is_in_log(*index))
            .take(count)
            .collect()
    }

    /// The first matching event of the affected log after `index`, on the same node.
    fn next_in_log(&self, index: usize, matches: &dyn Fn(&Kind) -> bool) -> Option<usize> {
        (index + 1..self.events.len()).find(|later| {
            let event = &self.events[*later];
            event.node == self.events[index].node && matches(&event.kind) && self.is_in_log(*later)
        })
    }
}

fn is_swap(kind: &Kind) -> bool {
    matches!(kind, Kind::Cleaning(Cleaning::SwapStarted { .. }))
}

fn is_recovery(kind: &Kind) -> bool {
    matches!(kind, Kind::Recovery(_))
}
