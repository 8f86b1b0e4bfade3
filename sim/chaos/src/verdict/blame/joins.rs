//! Recognizes a join on an id's route, and a record that was lost while it waited for its partner.
//!
//! A group *joins* the topics in which an id ends if it reads all of them, and if each of them
//! leads to the results. That holds with or without `--join`, and at any stage.

use super::handovers::Receipt;
use super::{Blame, Case};
use crate::report::seconds;
use crate::verdict::route::Hop;

/// The time for which a record of a join had to be kept.
#[derive(Clone, Copy)]
pub struct Wait<'r, 'a> {
    /// The delivery of the record.
    pub since: Receipt,
    /// That of its partner.
    pub until: Receipt,
    partner: Hop<'r, 'a>,
}

impl<'r, 'a> Blame<'r, 'a> {
    /// Leaves a join one suspect: a record that was never delivered, or else the first if the
    /// work was handed over before the last came, or else the last, which was due to complete it.
    pub(super) fn narrow_to_side(&self, mut case: Case<'r, 'a>) -> Case<'r, 'a> {
        let Some(sides) = sides(&case.hops, &case.suspects) else {
            return case;
        };
        let mut receipts = Vec::from_iter(sides.iter().map(|side| (*side, self.receipt(side))));
        receipts.sort_by_key(|(_, receipt)| receipt.map(|(_, at)| at));
        let suspect = match receipts[..] {
            [(first, Some(early)), .., (last, Some(late))] if self.is_handed_over(early, late) => {
                case.wait = Some(Wait {
                    since: early,
                    until: late,
                    partner: last,
                });
                first
            }
            [(_, Some(_)), .., (last, _)] => last,
            _ => receipts[0].0,
        };
        case.suspects = vec![suspect];
        case.sides = sides;
        case
    }

    /// The group's last delivery of a side. If another group reads the topic with the same client
    /// id, a later delivery may be that group's, so the first one counts.
    fn receipt(&self, side: &Hop<'r, 'a>) -> Option<Receipt> {
        let [first, last] = self.trail(side).deliveries?;
        let groups = side.stage.workers.groups(side.record.partition);
        let groups = groups.filter(|(_, group)| group.readers.contains(&last.0));
        Some(if groups.count() > 1 { first } else { last })
    }
}

impl Wait<'_, '_> {
    pub fn describe(&self, waiting: &Hop<'_, '_>) -> String {
        format!(
            "The record at offset {} was received at {}. Its partner, at offset {} of {}, was last received at {}, by another process or after a rebalance.",
            waiting.record.record.offset,
            seconds(self.since.1),
            self.partner.record.record.offset,
            self.partner.record.log.name,
            seconds(self.until.1)
        )
    }
}

/// The records with one id that a group had to combine, at least two. Each names only that group.
fn sides<'r, 'a>(hops: &[Hop<'r, 'a>], ends: &[Hop<'r, 'a>]) -> Option<Vec<Hop<'r, 'a>>> {
    let group = sole_common_group(ends)?;
    // A second group explains how the id came from an earlier topic to a later one.
    let is_side = |hop: &&Hop<'_, '_>| {
        ends.iter().any(|end| end.stage.topic == hop.stage.topic)
            || (hop.leads_to_results() && hop.groups.len() > 1 && hop.groups.contains(&group[0]))
    };
    let mut sides = Vec::from_iter(hops.iter().filter(is_side).copied());
    for side in &mut sides {
        side.groups = group;
    }
    (sides.len() > 1 && sides.iter().all(Hop::leads_to_results)).then_some(sides)
}

/// The only group that reads all these topics, as a slice of one.
fn sole_common_group<'r, 'a>(hops: &[Hop<'r, 'a>]) -> Option<&'r [&'a str]> {
    let mut common = hops
        .first()?
        .groups
        .chunks(1)
        .filter(|group| hops.iter().all(|hop| hop.groups.contains(&group[0])));
    common.next().filter(|_| common.next().is_none())
}
