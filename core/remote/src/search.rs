//! Looks in the object store for intact copies that cover a range of offsets.
//!
//! A copy is intact if its manifest is readable, and its other two objects have the recorded
//! sizes. The search reads no records. It reads the marker last, so both of its verdicts are about
//! the cluster's store.

use std::ops::Range;

use trialog_base::invariant;
use trialog_base::mutate;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};
use trialog_log::LogView;
use trialog_wire::ids::{Offset, Uuid};

use crate::binding::Marker;
use crate::catalog::PartitionKey;
use crate::checks::{Checks, bytes_of, is_conclusive};
use crate::context::{Context, Ticket};
use crate::instrumentation::Mutant;
use crate::layout::{Manifest, ObjectNames, UNSUPPORTED};
use crate::segment::Segment;

/// A copy that the catalog lists.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub id: Uuid,
    pub offsets: Range<Offset>,
    size: u32,
    names: ObjectNames,
}

impl Candidate {
    pub fn of(view: &LogView, segment: &Segment) -> Candidate {
        Candidate::new(view.topic, (view.topic_id, view.partition), segment)
    }

    pub fn new(topic: &str, key: PartitionKey, segment: &Segment) -> Candidate {
        Candidate {
            id: segment.id,
            offsets: segment.start..segment.end,
            size: segment.size,
            names: ObjectNames::new(topic, key, segment),
        }
    }

    pub fn inspect(&self, ctx: &mut Context) -> Checks {
        let requests = [
            (self.names.manifest(), ObjectOp::Get(0..1 << 20)),
            (self.names.indexes(), ObjectOp::Head),
            (self.names.log(), ObjectOp::Head),
        ];
        Checks::start(ctx, requests)
    }

    pub fn is_intact(&self, ctx: &mut Context, results: &[ObjectResult]) -> bool {
        let is_intact = Manifest::decode(bytes_of(&results[0])).is_ok_and(|manifest| {
            let sizes = [manifest.indexes_bytes() as u64, self.size.into()];
            results[1..] == sizes.map(|size| Ok(ObjectDone::Size(size)))
        });
        mutate!(ctx.cx.mutants, Mutant::IgnoreObjectSizes
            => let is_intact = results.iter().all(Result::is_ok));
        is_intact
    }
}

/// Whether the results of [`Candidate::inspect`] show a denied, compressed or encrypted copy.
pub fn is_inaccessible(results: &[ObjectResult]) -> bool {
    results.contains(&Err(ObjectError::Denied))
        || Manifest::decode(bytes_of(&results[0])).err() == Some(UNSUPPORTED)
}

pub enum Verdict {
    /// These intact copies cover the range, in this order.
    Covered(Vec<Candidate>),
    /// No intact copy has this offset.
    Missing(Offset),
    /// A request has failed, or the store is not the cluster's.
    Unknown,
}

#[derive(Clone, Debug)]
enum Stage {
    Inspecting(Candidate, Checks),
    ReadingMarker(Ticket),
}

#[derive(Clone, Debug)]
pub struct Search {
    pub range: Range<Offset>,
    /// A copy that is not found may still be intact: it is denied, compressed or encrypted.
    pub has_inaccessible: bool,
    untried: Vec<Candidate>,
    found: Vec<Candidate>,
    stage: Stage,
}

impl Search {
    /// `None` if this broker has no access to the cluster's store.
    pub fn start(
        ctx: &mut Context,
        range: Range<Offset>,
        mut untried: Vec<Candidate>,
    ) -> Option<Search> {
        Some(Search {
            stage: next_stage(ctx, range.clone(), &mut untried)?,
            range,
            has_inaccessible: false,
            untried,
            found: Vec::new(),
        })
    }

    pub fn poll(&mut self, ctx: &mut Context) -> Option<Verdict> {
        match &mut self.stage {
            Stage::Inspecting(candidate, checks) => {
                let results = checks.poll(ctx)?;
                if !results.iter().all(is_conclusive) {
                    return Some(Verdict::Unknown);
                }
                if candidate.is_intact(ctx, &results) {
                    self.found.push(candidate.clone());
                } else {
                    self.has_inaccessible |= is_inaccessible(&results);
                }
                let Some(stage) = next_stage(ctx, self.uncovered(), &mut self.untried) else {
                    return Some(Verdict::Unknown);
                };
                self.stage = stage;
                None
            }
            Stage::ReadingMarker(ticket) => {
                let result = ctx.take_object(*ticket)?;
                if Marker::is_found(ctx, &result) && ctx.marker().is_some() {
                    Some(self.verdict(ctx))
                } else {
                    Some(Verdict::Unknown)
                }
            }
        }
    }

    fn uncovered(&self) -> Range<Offset> {
        let covered_end = self.found.last().map(|copy| copy.offsets.end);
        covered_end.unwrap_or(self.range.start)..self.range.end
    }

    fn verdict(&mut self, ctx: &Context) -> Verdict {
        if !self.uncovered().is_empty() {
            return Verdict::Missing(self.uncovered().start);
        }
        let end = self.found.iter().try_fold(self.range.start, |next, copy| {
            copy.offsets.contains(&next).then_some(copy.offsets.end)
        });
        invariant!(
            ctx.cx.mutants,
            end >= Some(self.range.end),
            "the copies {:?} leave a gap in the offsets {:?}",
            self.found,
            self.range
        );
        Verdict::Covered(std::mem::take(&mut self.found))
    }
}

fn next_stage(
    ctx: &mut Context,
    uncovered: Range<Offset>,
    untried: &mut Vec<Candidate>,
) -> Option<Stage> {
    let marker = ctx.marker()?;
    let is_next = |copy: &Candidate| copy.offsets.contains(&uncovered.start);
    Some(match untried.iter().rposition(is_next) {
        Some(index) if !uncovered.is_empty() => {
            let candidate = untried.remove(index);
            let checks = candidate.inspect(ctx);
            Stage::Inspecting(candidate, checks)
        }
        _ => Stage::ReadingMarker(marker.read(ctx)),
    })
}
