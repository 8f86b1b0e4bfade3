//! Carries out `trialog.remote.rebind`: the operator's request to check or bind one broker's store.

use trialog_base::config::tiering::requested_rebind;
use trialog_base::event::{Event, Level};
use trialog_base::time::Instant;
use trialog_extension::command::{REBIND, RebindMode, RebindRequest};
use trialog_extension::report::store::Sample;

use super::check::StoreCheck;
use super::lineage::Standing;
use super::objects::Names;
use super::survey::{Findings, Survey};
use super::{Stamp, Stamps, check_interval};
use crate::backoff::Backoff;
use crate::consumer::Consumer;
use crate::context::{Context, Ticket};

/// A rebind skips so many sequences, because the previous owner may still be writing stamps.
const REBIND_STEP: i32 = 1000;

/// The request for any broker that is neither carried out nor expired.
pub fn pending(ctx: &Context, stamps: &Stamps) -> Option<RebindRequest> {
    unfulfilled(ctx, stamps).filter(|request| !is_expired(*request, ctx))
}

fn unfulfilled(ctx: &Context, stamps: &Stamps) -> Option<RebindRequest> {
    requested_rebind(ctx.logs.config).filter(|request| !stamps.has_ever_bound(request.id))
}

fn is_expired(request: RebindRequest, ctx: &Context) -> bool {
    request.deadline_ms() <= ctx.cx.now.wall.0
}

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Surveying(Survey),
    /// The stamp is committed after the marker is written.
    Writing(Ticket, Stamp),
    /// The request has expired, or its mode forbids the binding.
    Ended,
}

#[derive(Clone, Debug, Default)]
pub struct Rebind {
    /// The request for this broker. A change restarts the stage.
    request: Option<RebindRequest>,
    stage: Stage,
    due_at: Instant,
    backoff: Backoff,
    sample: Option<Sample>,
    /// The last stamp with which this process has tried to rebind its store.
    binding: Option<Stamp>,
}

impl Rebind {
    pub fn has_bound(&self, stamps: &Stamps) -> bool {
        self.binding.is_some_and(|stamp| stamps.contain(stamp))
    }

    /// The last sample for `request`.
    pub fn sample(&self, request: RebindRequest) -> Option<Sample> {
        self.sample.filter(|_| self.request == Some(request))
    }

    pub fn poll(
        &mut self,
        ctx: &mut Context,
        consumer: &Consumer,
        names: &Names,
        check: &mut StoreCheck,
    ) -> Option<()> {
        let stamps = &consumer.catalog.stamps;
        let request =
            unfulfilled(ctx, stamps).filter(|request| request.broker == ctx.logs.config.node_id());
        if self.request != request {
            *self = Rebind {
                request,
                binding: self.binding,
                ..Rebind::default()
            };
        }
        let request = request?;
        let next = match &mut self.stage {
            Stage::Ended => return None,
            _ if is_expired(request, ctx) => {
                ctx.cx.out.event(Event::Note {
                    level: Level::Warn,
                    message: format!("Tiered storage: the request in {REBIND} has expired, and has no effect. Remove it with `trialog cluster config --delete-config {REBIND}`"),
                });
                Some(Stage::Ended)
            }
            Stage::Idle if !ctx.has_reached(self.due_at) => return None,
            Stage::Idle => Survey::start(ctx, consumer, names).map(Stage::Surveying),
            Stage::Surveying(survey) => {
                let findings = survey.poll(ctx)?;
                // The command expects the check in the same report as the sample.
                if findings.is_conclusive && request.mode() == RebindMode::Check {
                    check.start(ctx, &consumer.catalog);
                }
                self.on_survey(ctx, stamps, names, &findings)
            }
            Stage::Writing(ticket, stamp) => {
                if ctx.take_object(*ticket)?.is_ok() {
                    self.binding = Some(*stamp);
                    stamp.commit(ctx);
                }
                None
            }
        };
        self.stage = next.unwrap_or_else(|| {
            let retry_at = self.backoff.after_failure(ctx);
            self.due_at = retry_at.min(ctx.now() + check_interval(ctx));
            ctx.wake_at(self.due_at);
            Stage::Idle
        });
        Some(())
    }

    /// `None` if the survey has to be repeated.
    fn on_survey(
        &mut self,
        ctx: &mut Context,
        stamps: &Stamps,
        names: &Names,
        findings: &Findings,
    ) -> Option<Stage> {
        let request = self.request.filter(|_| findings.is_conclusive)?;
        self.sample = Some(findings.sample);
        Some(match request.mode() {
            RebindMode::DryRun | RebindMode::Check => Stage::Ended,
            RebindMode::RequireCopies if findings.sample.lacks_all() => Stage::Ended,
            RebindMode::RequireCopies | RebindMode::AllowEmpty => {
                let owned = findings.owner.map_or(0, |owner| owner.sequence);
                let sequence = owned.max(stamps.sequence()).saturating_add(REBIND_STEP);
                let stamp = Stamp::new(ctx, request.id, sequence, Standing::Confirmed);
                Stage::Writing(names.marker(request.id).write(ctx), stamp)
            }
        })
    }
}
