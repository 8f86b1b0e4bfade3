//! The ends of a lock: an acknowledgement, the close of its session, or its expiry.

use std::ops::Range;

use trialog_base::event::Delivery;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_metadata::ShareSettings;
use trialog_wire::{ErrorCode, Str};

use super::{Exhausted, Run, Status, Window, report};
use crate::Mutant;

/// The offset has no record.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// An acknowledgement batch of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// One type for all offsets, or one for each.
    pub types: Vec<i8>,
}

impl Acknowledgement {
    /// Whether the batches of one partition are well-formed and in order. `may_renew` is the request's `is_renew_ack`.
    #[must_use]
    pub fn are_valid(batches: &[Acknowledgement], may_renew: bool) -> bool {
        let known = GAP..=if may_renew { RENEW } else { REJECT };
        let bounds = batches.iter().flat_map(|batch| [batch.first, batch.last]);
        std::iter::once(-1).chain(bounds).is_sorted()
            && batches
                .iter()
                .all(|Acknowledgement { first, last, types }| {
                    (types.len() == 1 || types.len() as u64 == last.abs_diff(*first) + 1)
                        && types.iter().all(|kind| known.contains(kind))
                })
    }

    pub(crate) fn only_renews(&self) -> bool {
        self.types.iter().all(|kind| *kind == RENEW)
    }

    /// The stretches of offsets with the same type.
    fn stretches(&self) -> impl Iterator<Item = (Range<i64>, i8)> {
        let mut next = self.first;
        self.types.chunk_by(|a, b| a == b).map(move |same| {
            let end = if self.types.len() == 1 {
                self.last.saturating_add(1)
            } else {
                next + same.len() as i64
            };
            (std::mem::replace(&mut next, end)..end, same[0])
        })
    }
}

impl Window {
    /// Applies all of the valid `batches`, or none. As in Kafka, offsets below the start offset are ignored.
    pub fn acknowledge(
        &mut self,
        cx: &mut Cx,
        settings: &ShareSettings,
        member: &Str,
        batches: &[Acknowledgement],
    ) -> Result<(), ErrorCode> {
        let mut stretches = Vec::new();
        let checked = batches
            .iter()
            .try_for_each(|batch| self.check_batch(cx, settings, member, batch, &mut stretches));
        let is_valid = checked.is_ok();
        mutate!(cx.mutants, Mutant::ApplyPartOfAcknowledgements if !stretches.is_empty()
            => let is_valid = true);
        if is_valid {
            for (offsets, kind) in stretches {
                for index in self.split(offsets) {
                    self.apply(cx, settings, index, kind);
                }
            }
            self.compact();
        }
        checked
    }

    /// Checks that the member holds the batch's records, and adds them to `stretches`.
    fn check_batch(
        &self,
        cx: &mut Cx,
        settings: &ShareSettings,
        member: &Str,
        batch: &Acknowledgement,
        stretches: &mut Vec<(Range<i64>, i8)>,
    ) -> Result<(), ErrorCode> {
        if batch.last >= self.end() {
            return Err(if self.runs.is_empty() {
                ErrorCode::INVALID_RECORD_STATE
            } else {
                ErrorCode::INVALID_REQUEST
            });
        }
        for (offsets, kind) in batch
            .stretches()
            .filter(|(offsets, _)| offsets.end > self.start)
        {
            let is_repeated = stretches
                .last()
                .is_some_and(|(previous, kind)| *kind != RENEW && previous.end > offsets.start);
            let is_held = self
                .overlapping(offsets.clone())
                .all(|run| run.is_held_by(member));
            mutate!(cx.mutants, Mutant::AcknowledgeWithoutLock
                => let is_held =
                    self.overlapping(offsets.clone()).all(|run| run.expiry().is_some()));
            if is_repeated || !is_held || (kind == RENEW && !settings.allows_renewal) {
                return Err(ErrorCode::INVALID_RECORD_STATE);
            }
            stretches.push((offsets, kind));
        }
        Ok(())
    }

    fn apply(&mut self, cx: &mut Cx, settings: &ShareSettings, index: usize, kind: i8) {
        let records = self.runs[index].len();
        match kind {
            ACCEPT => {
                report(cx, Delivery::Accepted, records);
                self.change(index, Status::Accepted);
            }
            RELEASE => self.unlock(cx, settings, index, Delivery::Released),
            REJECT => {
                report(cx, Delivery::Rejected, records);
                self.change(index, unprocessable(settings, true));
            }
            RENEW => {
                report(cx, Delivery::Renewed, records);
                if let Status::Acquired { until, .. } = &mut self.runs[index].status {
                    mutate!(cx.mutants, Mutant::IgnoreLockRenewal => return);
                    *until = cx.now.mono + settings.lock_duration;
                }
            }
            GAP => self.change(index, Status::Archived),
            _ => unreachable!("the type {kind} was not validated"),
        }
    }

    /// Releases the records of a member whose session has ended.
    pub fn release(&mut self, cx: &mut Cx, settings: &ShareSettings, member: &Str) {
        self.unlock_all(cx, settings, Delivery::Released, |run| {
            run.is_held_by(member)
        });
    }

    /// Releases the records whose locks have expired.
    pub fn expire(&mut self, cx: &mut Cx, settings: &ShareSettings) {
        let now = cx.now.mono;
        self.unlock_all(cx, settings, Delivery::Expired, |run| {
            run.expiry().is_some_and(|until| until <= now)
        });
    }

    fn unlock_all(
        &mut self,
        cx: &mut Cx,
        settings: &ShareSettings,
        cause: Delivery,
        is_due: impl Fn(&Run) -> bool,
    ) {
        for index in 0..self.runs.len() {
            if is_due(&self.runs[index]) {
                self.unlock(cx, settings, index, cause);
            }
        }
        self.compact();
    }

    fn unlock(&mut self, cx: &mut Cx, settings: &ShareSettings, index: usize, cause: Delivery) {
        let run = &self.runs[index];
        report(cx, cause, run.len());
        if run.count < settings.delivery_limit {
            self.change(index, Status::Available);
        } else {
            report(cx, Delivery::Exhausted, run.len());
            if settings.uses_default_dead_letter_topic {
                self.exhausted.push(Exhausted {
                    offsets: run.first..run.end,
                    delivery_count: run.count,
                });
            }
            self.change(index, unprocessable(settings, false));
        }
    }
}

fn unprocessable(settings: &ShareSettings, is_rejected: bool) -> Status {
    match settings.dead_letter_topic {
        Some(_) => Status::Archiving { is_rejected },
        None => Status::Archived,
    }
}
