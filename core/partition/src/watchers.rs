//! The delayed operations, coordinators and fetch sessions that wait for one partition.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use trialog_base::io::Component;
use trialog_wire::Str;
use trialog_wire::ids::{Offset, PartitionIndex, RequestId, Uuid};

/// The progress of a partition that a waiter needs. A watch with an offset ends when the partition reaches it. The others stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watch {
    /// The log is written up to this offset, so it survives a process crash.
    Written(Offset),
    /// The high watermark reaches this offset.
    Committed(Offset),
    /// The log start offset of every live replica is durable at this offset.
    Deleted(Offset),
    /// This node's log has acknowledged the records below this offset.
    Acknowledged(Offset),
    /// Every batch that followers may read.
    Writes,
    /// Every move of the high watermark. Consumers read up to it.
    Commits,
}

/// The owner of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiter {
    /// The delayed operation of a request.
    Request(RequestId),
    /// The coordinator whose state the partition holds.
    Coordinator(Component),
    /// The transaction coordinator of this broker, for its markers.
    Markers,
    /// The broker's own producer.
    Producer,
    /// A fetch session.
    Session(i32),
}

/// The waiters to wake after a partition has failed, been removed, or changed its leader epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wakeups {
    /// Each waiter with its watch.
    pub waiters: Vec<(Watch, Waiter)>,
    /// The topic name, topic id and index of the partition; `None` if only its high watermark has moved.
    pub partition: Option<(Str, Uuid, PartitionIndex)>,
}

/// The watches of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watchers {
    /// The watches that have an offset, sorted. Most are added at the back and leave at the front.
    writers: VecDeque<(Watch, Waiter)>,
    /// The other watches, except those of sessions.
    readers: BTreeSet<(Watch, Waiter)>,
    /// Sorted. Each batch reads them several times, and they seldom change.
    sessions: Vec<(Watch, i32)>,
}

/// The capacity that a partition without waiting writers keeps.
const IDLE_WRITERS_MAX: usize = 16;
const FIRST: Waiter = Waiter::Request(RequestId(0));
const LAST: Waiter = Waiter::Session(i32::MAX);
const MIN: Offset = Offset(i64::MIN);
const MAX: Offset = Offset(i64::MAX);

impl Watch {
    /// The watch of a fetch or a fetch session.
    #[must_use]
    pub fn of_reader(is_follower: bool) -> Watch {
        match is_follower {
            true => Watch::Writes,
            false => Watch::Commits,
        }
    }

    fn has_offset(self) -> bool {
        self < Watch::Writes
    }
}

impl Watchers {
    /// Adds a watch.
    pub fn insert(&mut self, watch: Watch, waiter: Waiter) {
        let entry = (watch, waiter);
        if let Waiter::Session(id) = waiter {
            if let Err(index) = self.sessions.binary_search(&(watch, id)) {
                self.sessions.insert(index, (watch, id));
            }
        } else if !watch.has_offset() {
            self.readers.insert(entry);
        } else if self.writers.back().is_none_or(|last| *last < entry) {
            self.writers.push_back(entry);
        } else if let Err(index) = self.writers.binary_search(&entry) {
            self.writers.insert(index, entry);
        }
    }

    /// Removes a watch, if it is there.
    pub fn remove(&mut self, watch: Watch, waiter: Waiter) {
        if let Waiter::Session(id) = waiter {
            if let Ok(index) = self.sessions.binary_search(&(watch, id)) {
                self.sessions.remove(index);
            }
            if self.sessions.capacity() > 4 * self.sessions.len().max(1) {
                self.sessions.shrink_to_fit();
            }
        } else if !watch.has_offset() {
            self.readers.remove(&(watch, waiter));
        } else if let Ok(index) = self.writers.binary_search(&(watch, waiter)) {
            self.writers.remove(index);
            self.shrink_writers();
        }
    }

    /// Removes the watch of a fetch session.
    pub fn remove_session(&mut self, id: i32) {
        self.remove(Watch::Writes, Waiter::Session(id));
        self.remove(Watch::Commits, Waiter::Session(id));
    }

    /// The requests that have this watch of a reader.
    #[must_use]
    #[inline]
    pub fn requests(&self, watch: Watch) -> Vec<RequestId> {
        if self.readers.is_empty() {
            return Vec::new();
        }
        let readers = self.readers.range((watch, FIRST)..=(watch, LAST));
        Vec::from_iter(readers.map_while(|(_, waiter)| match waiter {
            Waiter::Request(id) => Some(*id),
            Waiter::Coordinator(_) | Waiter::Markers | Waiter::Producer | Waiter::Session(_) => {
                None
            }
        }))
    }

    /// The fetch sessions that have this watch.
    pub fn sessions(&self, watch: Watch) -> impl Iterator<Item = i32> {
        let sessions = self.sessions.iter();
        sessions.filter_map(move |(watched, id)| (*watched == watch).then_some(*id))
    }

    /// Visits the fetch sessions that have this watch, and removes those that `keep` rejects.
    pub fn retain_sessions(&mut self, watch: Watch, mut keep: impl FnMut(i32) -> bool) {
        self.sessions
            .retain(|(watched, id)| *watched != watch || keep(*id));
    }

    pub(super) fn has_deletions(&self) -> bool {
        let (first, last) = (Watch::Deleted(MIN), Watch::Deleted(MAX));
        !self.range(first, last).is_empty()
    }

    /// Removes the watches of one kind up to the offset `reached`, and returns them in order of offset.
    pub(super) fn take_reached(
        &mut self,
        kind: impl Fn(Offset) -> Watch,
        reached: Offset,
    ) -> Vec<(Watch, Waiter)> {
        let mut taken = Vec::new();
        self.remove_reached(kind, reached, |watch, waiter| taken.push((watch, waiter)));
        taken
    }

    /// As [`Watchers::take_reached`], but passes each watch to `visit`.
    pub(super) fn remove_reached(
        &mut self,
        kind: impl Fn(Offset) -> Watch,
        reached: Offset,
        mut visit: impl FnMut(Watch, Waiter),
    ) {
        let range = self.range(kind(MIN), kind(reached));
        if !range.is_empty() {
            let removed = self.writers.drain(range);
            removed.for_each(|(watch, waiter)| visit(watch, waiter));
            self.shrink_writers();
        }
    }

    /// Removes the watches of the appends that are lost from offset `from` on, and returns each waiter once.
    pub(super) fn take_lost(&mut self, from: Offset) -> BTreeSet<Waiter> {
        let lost = [Watch::Written, Watch::Committed, Watch::Acknowledged].into_iter();
        let lost = lost.flat_map(|kind| self.take(kind(from.next()), kind(MAX)));
        lost.map(|(_, waiter)| waiter).collect()
    }

    /// Removes and returns every watch that has an offset.
    pub(super) fn take_writers(&mut self) -> Vec<(Watch, Waiter)> {
        self.take(Watch::Written(MIN), Watch::Acknowledged(MAX))
    }

    /// The watches of fetches and fetch sessions.
    pub(super) fn readers(&self) -> Vec<(Watch, Waiter)> {
        let sessions = self
            .sessions
            .iter()
            .map(|(watch, id)| (*watch, Waiter::Session(*id)));
        let mut readers = Vec::from_iter(self.readers.iter().copied().chain(sessions));
        readers.sort_unstable();
        readers
    }

    fn take(&mut self, first: Watch, last: Watch) -> Vec<(Watch, Waiter)> {
        let taken = self.writers.drain(self.range(first, last)).collect();
        self.shrink_writers();
        taken
    }

    /// Returns the memory of a burst.
    #[inline]
    fn shrink_writers(&mut self) {
        if self.writers.is_empty() && self.writers.capacity() > IDLE_WRITERS_MAX {
            self.writers = VecDeque::new();
        }
    }

    /// The indexes in `writers` of the watches from `first` to `last`, where `first <= last`.
    #[inline]
    fn range(&self, first: Watch, last: Watch) -> Range<usize> {
        let Some((front, back)) = self.writers.front().zip(self.writers.back()) else {
            return 0..0;
        };
        if back.0 < first || last < front.0 {
            return 0..0;
        }
        if first <= front.0 && back.0 <= last {
            return 0..self.writers.len();
        }
        let start = self.writers.partition_point(|(watch, _)| *watch < first);
        start..self.writers.partition_point(|(watch, _)| *watch <= last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: u64) -> Waiter {
        Waiter::Request(RequestId(id))
    }

    #[test]
    fn an_offset_releases_only_the_watches_of_its_kind_up_to_it() {
        let mut watchers = Watchers::default();
        watchers.insert(Watch::Written(Offset(1)), request(1));
        watchers.insert(Watch::Committed(Offset(5)), request(2));
        watchers.insert(Watch::Committed(Offset(3)), Waiter::Markers);
        watchers.insert(Watch::Committed(Offset(6)), request(3));
        watchers.insert(Watch::Acknowledged(Offset(1)), request(4));
        let expected = [
            (Watch::Committed(Offset(3)), Waiter::Markers),
            (Watch::Committed(Offset(5)), request(2)),
        ];
        assert_eq!(watchers.take_reached(Watch::Committed, Offset(5)), expected);
        assert_eq!(watchers.take_writers().len(), 3);
    }

    #[test]
    fn readers_stay_when_the_writers_are_released() {
        let mut watchers = Watchers::default();
        watchers.insert(Watch::Deleted(Offset(9)), request(1));
        watchers.insert(Watch::Writes, Waiter::Session(7));
        assert!(watchers.has_deletions());
        watchers.insert(Watch::Commits, request(2));
        assert!(watchers.take_lost(Offset(0)).is_empty());
        assert_eq!(watchers.take_writers().len(), 1);
        assert!(!watchers.has_deletions());
        assert_eq!(watchers.requests(Watch::Commits), [RequestId(2)]);
        let expected = [
            (Watch::Writes, Waiter::Session(7)),
            (Watch::Commits, request(2)),
        ];
        assert_eq!(watchers.readers(), expected);
    }
}
