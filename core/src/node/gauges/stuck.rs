//! Finds the groups that are stuck at a record, by comparing one scrape with the next.
//!
//! A group with members is a suspect in a partition while it has a lag there and commits no other
//! offset. That lag may be only transaction markers and aborted records, so a query searches for
//! the next record. The wait counts from the scrape that has found one. It depends on no wall clock
//! and on no record's timestamp, so it is never too long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::io::{OffsetQuery, OffsetTarget};
use trialog_group::offsets::OffsetKey;
use trialog_wire::Str;
use trialog_wire::ids::{Offset, Uuid};

use super::{Gauges, Node};
use crate::leader_offsets::Finding;

/// The least time before a suspect's first search, and between two searches. By default, consumers
/// commit this often.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The most searches of one scrape. Those that are most overdue come first.
const SEARCHES_MAX: usize = 500;

/// What one scrape remembers for the next. Its times count from any fixed moment.
#[derive(Debug, Default)]
pub struct StuckGroups {
    /// At most one for each row of [`Gauges::offsets`].
    suspects: BTreeMap<OffsetKey, Suspect>,
    /// The suspects that the last queries were for.
    searched: Vec<OffsetKey>,
}

#[derive(Debug)]
struct Suspect {
    topic: Uuid,
    committed: Offset,
    high_watermark: Offset,
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// No record lies between the committed offset and `next`.
    Searching { next: Offset, due: Duration },
    /// A record has waited since this time.
    Waiting(Duration),
}

impl StuckGroups {
    /// Takes a complete scan. Returns the queries whose results [`StuckGroups::on_results`] needs.
    pub fn observe(&mut self, now: Duration, gauges: &Gauges) -> Vec<OffsetQuery> {
        let mut previous = std::mem::take(&mut self.suspects);
        // Skips the partitions without a commit: there, a healthy consumer that has started at the
        // end looks like a stuck consumer.
        let rows = gauges.offsets.iter();
        for row in rows.filter(|row| row.is_consumed && row.offset >= 0 && row.lag != Some(0)) {
            let Some(topic) = row.topic_id else { continue };
            let committed = Offset(row.offset);
            let known = previous.remove(&row.key);
            let known = known.filter(|it| (it.topic, it.committed) == (topic, committed));
            let unexamined = State::Searching {
                next: committed,
                due: now + SEARCH_INTERVAL,
            };
            let suspect = Suspect {
                topic,
                committed,
                high_watermark: Offset(row.offset.saturating_add(row.lag.unwrap_or(0))),
                state: known.map_or(unexamined, |it| it.state),
            };
            self.suspects.insert(row.key.clone(), suspect);
        }
        self.plan_searches(now)
    }

    /// Takes the results that the node has for the queries that `observe` has returned.
    pub fn on_results(&mut self, now: Duration, node: &Node) {
        for key in std::mem::take(&mut self.searched) {
            let Some(suspect) = self.suspects.get_mut(&key) else {
                continue;
            };
            let State::Searching { next, .. } = suspect.state else {
                continue;
            };
            let finding = |target| node.leader_offsets.finding(&suspect.query(&key, target));
            let log_start = match finding(OffsetTarget::LogStart) {
                Some(Finding::At(start)) => start,
                Some(Finding::NoRecordBelow(_)) | None => next,
            };
            suspect.state = match finding(OffsetTarget::NextRecord(next)) {
                Some(Finding::At(_)) => State::Waiting(now),
                Some(Finding::NoRecordBelow(end)) => State::Searching {
                    next: end.max(log_start),
                    due: now + SEARCH_INTERVAL,
                },
                // The scrape has run out of time or budget, so this suspect's search stays overdue.
                None => suspect.state,
            };
        }
    }

    /// The longest wait of each group in which a record waits.
    #[must_use]
    pub fn waits(&self, now: Duration) -> BTreeMap<Str, Duration> {
        let mut waits = BTreeMap::new();
        for ((group, ..), suspect) in &self.suspects {
            if let State::Waiting(since) = suspect.state {
                let longest = waits.entry(group.clone()).or_insert(Duration::ZERO);
                *longest = now.saturating_sub(since).max(*longest);
            }
        }
        waits
    }

    fn plan_searches(&mut self, now: Duration) -> Vec<OffsetQuery> {
        let due = self
            .suspects
            .iter()
            .filter_map(|(key, suspect)| match suspect.state {
                State::Searching { next, due } if due <= now && next < suspect.high_watermark => {
                    Some((due, key, suspect, next))
                }
                State::Searching { .. } | State::Waiting(_) => None,
            });
        let mut due = Vec::from_iter(due);
        due.sort_by_key(|(due, ..)| *due);
        due.truncate(SEARCHES_MAX);
        self.searched = due.iter().map(|(_, key, ..)| (*key).clone()).collect();
        // Retention may have passed the offset. The next search then begins at the log start.
        let starts =
            (due.iter()).map(|(_, key, suspect, _)| suspect.query(key, OffsetTarget::LogStart));
        let searches = (due.iter())
            .map(|(_, key, suspect, next)| suspect.query(key, OffsetTarget::NextRecord(*next)));
        BTreeSet::from_iter(starts)
            .into_iter()
            .chain(searches)
            .collect()
    }
}

impl Suspect {
    fn query(&self, (_, _, partition): &OffsetKey, target: OffsetTarget) -> OffsetQuery {
        OffsetQuery {
            target,
            topic: self.topic,
            partition: *partition,
        }
    }
}
