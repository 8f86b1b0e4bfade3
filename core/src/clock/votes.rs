//! What the clocks of the other brokers say about this node's.
//!
//! The median of all clocks is the node's own, limited to the middle ones of the others. So only
//! those are kept, and a step needs no sorting. With two clocks there is no majority: the earlier
//! one decides about expiry, and the later one about timestamps.

use trialog_wire::ids::NodeId;

use super::Offset;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Votes {
    expiry: ExpiryLimit,
    /// The present may be this late already: half of all clocks are at or after this clock, even if
    /// this node's clock is not.
    plausible: Option<Offset>,
    /// A majority of all clocks is at or after this clock, even if this node's clock is not.
    earliest: Option<Offset>,
    /// A majority of all clocks is at or before this clock, even if this node's clock is not.
    latest: Option<Offset>,
    /// The middle clock among the other brokers, and its broker. Half of all clocks are at or
    /// before this clock.
    middle: Option<(Offset, NodeId)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpiryLimit {
    /// Other brokers may have clocks, and none has reported yet.
    Awaited,
    /// No other broker has reported its clock for longer than a start takes.
    Overdue,
    /// The node has only its own clock.
    Alone,
    /// The latest time that a majority has reached, provided that this node's clock has reached it
    /// too.
    Majority(Offset),
}

/// What is wrong with the machine's clock. The numbers are positive milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Agrees,
    Ahead(i64),
    Behind(i64),
    /// The machine's clock is ahead of the given broker's clock, and neither clock has a majority.
    Disputed(i64, NodeId),
    /// The machine's clock is behind another broker's clock, and neither clock has a majority.
    Overtaken(i64),
    /// The machine's clock has jumped forward, and no other clock contradicts it.
    Jumped(i64),
    /// No other broker has responded since the start.
    Uncompared,
}

impl Votes {
    pub const AWAITED: Votes = Votes {
        expiry: ExpiryLimit::Awaited,
        plausible: None,
        earliest: None,
        latest: None,
        middle: None,
    };

    /// No other broker has reported yet. Until one does, the only other clock is that of the
    /// `recorded` timestamps in the metadata log.
    pub fn awaited(recorded: Option<Offset>, is_overdue: bool) -> Votes {
        Votes {
            expiry: if is_overdue {
                ExpiryLimit::Overdue
            } else {
                ExpiryLimit::Awaited
            },
            plausible: recorded,
            ..Votes::AWAITED
        }
    }

    /// Counts the other brokers' clocks: as they are, and without their recent jumps.
    ///
    /// The `lagging` ones were read before this node's clock jumped. If its machine has slept, they
    /// are behind by as much, so they show only that it is at least that late.
    pub fn count(
        mut walls: Vec<(Offset, NodeId)>,
        mut lagging: Vec<Offset>,
        mut steady: Vec<Offset>,
    ) -> Votes {
        lagging.extend(walls.iter().map(|(wall, _)| *wall));
        let mut all = lagging;
        all.sort_unstable();
        walls.sort_unstable();
        steady.sort_unstable();
        let nth = |count: usize| Some(all[count.checked_sub(1)?]);
        let majority = steady.get(steady.len() / 2).copied();
        Votes {
            expiry: majority.map_or(ExpiryLimit::Alone, ExpiryLimit::Majority),
            plausible: nth(all.len().div_ceil(2)),
            earliest: nth(all.len() / 2),
            latest: walls.get(walls.len().div_ceil(2)).map(|(wall, _)| *wall),
            middle: walls.get(walls.len() / 2).copied(),
        }
    }

    pub fn is_awaited(&self) -> bool {
        matches!(self.expiry, ExpiryLimit::Awaited | ExpiryLimit::Overdue)
    }

    /// The clock for timestamps, given the machine's.
    pub fn wall(&self, local: Offset) -> Offset {
        let later = self.plausible.filter(|it| it.lead_ms(local).is_some());
        let earlier = self.latest.filter(|it| local.lead_ms(*it).is_some());
        later.or(earlier).unwrap_or(local)
    }

    /// The votes without a later clock that has no majority.
    pub fn majority_only(&self) -> Votes {
        Votes {
            plausible: self.earliest,
            ..*self
        }
    }

    /// The clock for expiry. `steady` is the machine's clock without its recent jumps. The result
    /// is never ahead of `steady`, because the machine's clock also sets the times of the node's
    /// files.
    pub fn expiry(&self, steady: Offset) -> Option<Offset> {
        match self.expiry {
            ExpiryLimit::Awaited | ExpiryLimit::Overdue => None,
            ExpiryLimit::Alone => Some(steady),
            ExpiryLimit::Majority(majority) => Some(steady.min(majority)),
        }
    }

    pub fn verdict(&self, local: Offset, steady: Offset) -> Verdict {
        let wall = self.majority_only().wall(local);
        if self.expiry == ExpiryLimit::Overdue {
            Verdict::Uncompared
        } else if let Some(ms) = local.lead_ms(wall) {
            Verdict::Ahead(ms)
        } else if let Some(ms) = wall.lead_ms(local) {
            Verdict::Behind(ms)
        } else if let Some((middle, broker)) = self.middle
            && let Some(ms) = local.lead_ms(middle)
        {
            Verdict::Disputed(ms, broker)
        } else if !self.is_awaited()
            && let Some(ms) = self.wall(local).lead_ms(local)
        {
            Verdict::Overtaken(ms)
        } else {
            let jump_ms = local.lead_ms(steady);
            jump_ms.map_or(Verdict::Agrees, Verdict::Jumped)
        }
    }
}

impl Verdict {
    pub fn error_ms(self) -> i64 {
        match self {
            Verdict::Agrees | Verdict::Uncompared => 0,
            Verdict::Ahead(ms) | Verdict::Disputed(ms, _) | Verdict::Jumped(ms) => ms,
            Verdict::Behind(ms) | Verdict::Overtaken(ms) => -ms,
        }
    }

    pub fn warning(self, node: NodeId) -> Option<String> {
        let what = match self {
            Verdict::Agrees => return None,
            Verdict::Ahead(ms) => format!(
                "is {} ahead of the other brokers' clocks. The node uses their time instead",
                rounded(ms)
            ),
            Verdict::Behind(ms) => format!(
                "is {} behind the other brokers' clocks. The node uses their time for timestamps, and the partitions that it leads keep their data that much longer",
                rounded(ms)
            ),
            Verdict::Disputed(ms, other) => format!(
                "is {} ahead of that of node {other}, and no majority tells which is right. Data expires by the earlier one, and gets its timestamps from the later one",
                rounded(ms)
            ),
            Verdict::Overtaken(ms) => format!(
                "is {} behind that of another broker, and no majority tells which is right. The node uses the later one for timestamps",
                rounded(ms)
            ),
            Verdict::Uncompared => "has not been compared with another broker's. Nothing expires by age until one responds, or for trialog.clock.hold.ms. Retention by size and `trialog topic delete-records` still work".to_owned(),
            Verdict::Jumped(ms) => format!(
                "has jumped {} ahead. Expiry ignores that for trialog.clock.hold.ms, or until the node restarts",
                rounded(ms)
            ),
        };
        Some(format!("The clock of node {node} {what}."))
    }
}

/// Formats a duration in the largest unit that fits into it at least twice.
fn rounded(ms: i64) -> String {
    let units = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
    ];
    let unit = units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms);
    let (unit_ms, name) = unit.unwrap_or((1000, "seconds"));
    format!("{} {name}", ms.saturating_add(unit_ms / 2) / unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    /// The clocks for timestamps and for expiry, and the verdict. All clocks are in days.
    fn decide(local: i64, others: &[i64]) -> (i64, i64, Verdict) {
        let others = others.iter().map(|days| Offset(days * DAY));
        let walls = others.clone().zip((2..).map(NodeId));
        let votes = Votes::count(walls.collect(), Vec::new(), others.collect());
        let local = Offset(local * DAY);
        let expiry = votes.expiry(local).expect("counted");
        let verdict = votes.verdict(local, local);
        (votes.wall(local).0 / DAY, expiry.0 / DAY, verdict)
    }

    #[test]
    fn one_wrong_clock_among_three_or_more_is_outvoted() {
        for others in [&[0, 0][..], &[0, 0, 0], &[0, 0, 0, 0]] {
            assert_eq!(decide(8, others), (0, 0, Verdict::Ahead(8 * DAY)));
            assert_eq!(decide(-8, others), (0, -8, Verdict::Behind(8 * DAY)));
            for wrong in [8, -8] {
                let others = [&[wrong], &others[1..]].concat();
                assert_eq!(decide(0, &others), (0, 0, Verdict::Agrees));
            }
        }
        assert_eq!(decide(8, &[0, 8, 0, 0]), (0, 0, Verdict::Ahead(8 * DAY)));
    }

    #[test]
    fn without_a_majority_the_earlier_clock_expires_and_the_later_one_dates() {
        let disputed = Verdict::Disputed(8 * DAY, NodeId(2));
        assert_eq!(decide(8, &[0]), (8, 0, disputed));
        assert_eq!(decide(0, &[8]), (8, 0, Verdict::Overtaken(8 * DAY)));
        assert_eq!(decide(-8, &[0]), (0, -8, Verdict::Overtaken(8 * DAY)));
        assert_eq!(decide(8, &[0, 8, -1]), (8, 0, disputed));
    }

    #[test]
    fn only_a_node_that_awaits_no_other_trusts_its_own_clock() {
        assert_eq!(decide(8, &[]), (8, 8, Verdict::Agrees));
        assert_eq!(Votes::AWAITED.expiry(Offset(DAY)), None);
    }

    #[test]
    fn an_outdated_clock_moves_timestamps_only_forward() {
        let lagging = Votes::count(Vec::new(), vec![Offset(0); 2], vec![Offset(0); 2]);
        for votes in [lagging, Votes::awaited(Some(Offset(0)), false)] {
            assert_eq!(votes.wall(Offset(-DAY)), Offset(0));
            assert_eq!(votes.wall(Offset(DAY)), Offset(DAY));
        }
    }

    #[test]
    fn a_difference_is_rounded() {
        let texts = [61_000, 3_599_990, 8 * DAY - 5].map(rounded);
        assert_eq!(texts, ["61 seconds", "60 minutes", "8 days"]);
    }
}
