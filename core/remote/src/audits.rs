//! Finds the offsets that a leader has in neither tier, because the store has lost their objects.
//!
//! An audit looks at the oldest copy, which a lifecycle rule removes first, and at one that a
//! reader could not load. From a missing copy it continues to the next intact one. It only
//! reports: the operator may be able to restore the objects.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};

use crate::binding::check_interval;
use crate::catalog::Catalog;
use crate::context::Context;
use crate::queue::LogQueue;
use crate::search::{Candidate, Search, Verdict};

const IN_FLIGHT_MAX: usize = 4;

/// An intact partition is audited at one of so many periodic checks. Requests cost money.
const CHECKS_PER_AUDIT: i64 = 20;

#[derive(Clone, Debug, Default)]
pub struct Audits {
    /// The first run of missing offsets of each log.
    missing: BTreeMap<LogId, Finding>,
    schedules: BTreeMap<LogId, Schedule>,
    queued: LogQueue,
    running: BTreeMap<LogId, (Audit, Search)>,
}

#[derive(Clone, Debug)]
pub struct Finding {
    pub offsets: Range<Offset>,
    /// See [`Search::has_inaccessible`]. The operator must not be advised to skip such records.
    pub has_inaccessible: bool,
}

#[derive(Clone, Debug, Default)]
struct Schedule {
    periodic_at: Instant,
    /// A failed read starts no audit before this time.
    suspect_at: Instant,
    suspect: Range<Offset>,
    /// A failed request has stopped this audit until the next check.
    interrupted: Option<Audit>,
}

#[derive(Clone, Debug)]
struct Audit {
    log: LogId,
    suspect: Range<Offset>,
    /// Ends at the next offset to look at.
    missing: Range<Offset>,
    has_inaccessible: bool,
}

impl Audits {
    /// The missing offsets that the leaders on this broker still offer.
    pub fn missing<'a>(&'a self, ctx: &'a Context) -> impl Iterator<Item = (LogId, Finding)> + 'a {
        self.missing.iter().filter_map(|(&log, finding)| {
            let start = remote_offsets(ctx, log)?.start.max(finding.offsets.start);
            let offsets = start..finding.offsets.end;
            (!offsets.is_empty()).then_some((
                log,
                Finding {
                    offsets,
                    ..*finding
                },
            ))
        })
    }

    /// The periodic check of a log.
    pub fn review(&mut self, ctx: &Context, log: LogId) {
        if remote_offsets(ctx, log).is_none() {
            self.schedules.remove(&log);
            self.missing.remove(&log);
        } else if self.schedules.entry(log).or_default().periodic_at <= ctx.now()
            || self.missing.contains_key(&log)
        {
            self.queued.push(log);
        }
    }

    /// A reader could not load the copy of these offsets.
    pub fn suspect(&mut self, ctx: &Context, log: LogId, offsets: Range<Offset>) {
        let schedule = self.schedules.entry(log).or_default();
        if schedule.suspect_at <= ctx.now() && !self.missing.contains_key(&log) {
            schedule.suspect_at = ctx.now() + check_interval(ctx);
            schedule.suspect = offsets;
            self.queued.push(log);
        }
    }

    pub fn poll(&mut self, ctx: &mut Context, catalog: &Catalog) {
        self.running.retain(|log, (audit, search)| {
            let next = match search.poll(ctx) {
                None => return true,
                Some(Verdict::Unknown) => {
                    let schedule = self.schedules.entry(*log).or_default();
                    (schedule.interrupted, schedule.periodic_at) = (Some(audit.clone()), ctx.now());
                    return false;
                }
                Some(Verdict::Covered(found)) => audit.pass_intact(&found),
                Some(Verdict::Missing(offset)) => {
                    audit.has_inaccessible |= search.has_inaccessible;
                    audit.pass_missing(ctx, catalog, offset)
                }
            };
            let next = next.and_then(|()| audit.search(ctx, catalog));
            if next.is_none() {
                self.missing.remove(log);
            }
            // A long run takes minutes, so its first copy is reported at once.
            if !audit.missing.is_empty() {
                self.missing.entry(*log).or_insert(Finding {
                    offsets: audit.missing.clone(),
                    has_inaccessible: audit.has_inaccessible,
                });
            }
            next.map(|next| *search = next).is_some()
        });
        while self.running.len() < IN_FLIGHT_MAX
            && ctx.may_write()
            && let Some(log) = self.queued.pop()
        {
            self.start(ctx, catalog, log);
        }
    }

    fn start(&mut self, ctx: &mut Context, catalog: &Catalog, log: LogId) -> Option<()> {
        let offsets = remote_offsets(ctx, log).filter(|_| !self.running.contains_key(&log))?;
        let schedule = self.schedules.get_mut(&log)?;
        let suspect = std::mem::take(&mut schedule.suspect);
        let known = self.missing.get(&log).map(|known| known.offsets.clone());
        let interrupted = schedule.interrupted.take();
        let interrupted = interrupted.filter(|audit| offsets.contains(&audit.missing.end));
        let audit = interrupted.unwrap_or(Audit {
            log,
            suspect: known.unwrap_or(suspect),
            missing: offsets.start..offsets.start,
            has_inaccessible: false,
        });
        let search = audit.search(ctx, catalog)?;
        let interval_ms = ctx.logs.config.remote_log_manager_task_interval_ms();
        schedule.periodic_at = ctx.after_ms(interval_ms.saturating_mul(CHECKS_PER_AUDIT));
        self.running.insert(log, (audit, search));
        Some(())
    }
}

/// Each method returns `None` if the audit ends there.
impl Audit {
    fn search(&self, ctx: &mut Context, catalog: &Catalog) -> Option<Search> {
        let offset = self.missing.end;
        remote_offsets(ctx, self.log).filter(|offsets| offset < offsets.end)?;
        let (view, epochs) = (ctx.view(self.log)?, ctx.logs.store.epochs(self.log)?);
        let copies = catalog.of(&view)?.readable(epochs, offset);
        let copies = Vec::from_iter(copies.map(|(copy, _)| Candidate::of(&view, copy)));
        copies.first()?;
        Search::start(ctx, offset..offset.next(), copies)
    }

    fn pass_intact(&mut self, found: &[Candidate]) -> Option<()> {
        let next = found.last()?.offsets.end.max(self.suspect.start);
        (self.missing.is_empty() && next < self.suspect.end).then(|| self.missing = next..next)
    }

    /// Moves to the next offset at which a copy starts or ends.
    fn pass_missing(&mut self, ctx: &Context, catalog: &Catalog, offset: Offset) -> Option<()> {
        let view = ctx.view(self.log)?;
        let remote = catalog.of(&view)?;
        let end = remote.above(offset).next()?.end.min(view.start);
        let starts = remote.overlapping(offset..end).map(|copy| copy.start);
        self.missing.end = starts
            .filter(|start| *start > offset)
            .fold(end, Offset::min);
        Some(())
    }
}

/// The offsets that this broker serves from the store as the leader, if there are any.
fn remote_offsets(ctx: &Context, log: LogId) -> Option<Range<Offset>> {
    ctx.leader_epoch(log)?;
    let view = ctx.view(log)?;
    (view.log_start < view.start).then_some(view.log_start..view.start)
}
