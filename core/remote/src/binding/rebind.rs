//! Carries out `trialog.remote.rebind`: the operator's request to check or bind one broker's store.

use trialog_base::config::tiering::{REBIND, requested_rebind};
use trialog_base::event::{Event, Level};
use trialog_base::time::Instant;
use trialog_wire::ids::Uuid;

use super::check::StoreCheck;
use super::lineage::Standing;
use super::objects::Names;
use super::survey::{Findings, Sample, Survey};
use super::{Stamp, Stamps, check_interval};
use crate::backoff::Backoff;
use crate::consumer::Consumer;
use crate::context::{Context, Ticket};

/// A rebind skips so many sequences, because the previous owner may still be writing stamps.
const REBIND_STEP: i32 = 1000;

/// What the broker does after it has sampled the copies in its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebindMode {
    /// Only reports the sample.
    DryRun = 0,
    /// Binds the store, unless it lacks all sampled copies.
    RequireCopies = 1,
    /// Binds the store whatever it holds.
    AllowEmpty = 2,
    /// Starts a check of every segment.
    Check = 3,
}

impl RebindMode {
    /// Whether the request may change the cluster's store.
    #[must_use]
    pub fn binds(self) -> bool {
        matches!(self, RebindMode::RequireCopies | RebindMode::AllowEmpty)
    }
}

/// The value of `trialog.remote.rebind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebindRequest {
    /// The broker that has the store.
    pub broker: i32,
    /// Becomes the id of the store. It has six bytes of the deadline, one of the mode, and nine
    /// random ones.
    pub id: Uuid,
}

impl RebindRequest {
    /// The request expires when the broker's wall clock reaches `deadline_ms`.
    #[must_use]
    pub fn new(broker: i32, mode: RebindMode, deadline_ms: i64, random: u128) -> RebindRequest {
        let mut id = random.to_be_bytes();
        id[..6].copy_from_slice(&deadline_ms.clamp(0, (1 << 48) - 1).to_be_bytes()[2..]);
        id[6] = mode as u8;
        RebindRequest {
            broker,
            id: Uuid(id),
        }
    }

    /// The text of the property.
    #[must_use]
    pub fn encode(self) -> String {
        format!("{}:{}", self.broker, self.id)
    }

    /// In milliseconds since the Unix epoch.
    #[must_use]
    pub fn deadline_ms(self) -> i64 {
        (u128::from_be_bytes(self.id.0) >> 80) as i64
    }

    /// An unknown mode changes nothing.
    #[must_use]
    pub fn mode(self) -> RebindMode {
        [
            RebindMode::RequireCopies,
            RebindMode::AllowEmpty,
            RebindMode::Check,
        ]
        .into_iter()
        .find(|mode| *mode as u8 == self.id.0[6])
        .unwrap_or(RebindMode::DryRun)
    }

    /// The request for any broker that is neither carried out nor expired.
    pub(super) fn pending(ctx: &Context, stamps: &Stamps) -> Option<RebindRequest> {
        RebindRequest::unfulfilled(ctx, stamps).filter(|request| !request.is_expired(ctx))
    }

    fn unfulfilled(ctx: &Context, stamps: &Stamps) -> Option<RebindRequest> {
        let (broker, id) = requested_rebind(ctx.logs.config)?;
        (!stamps.has_ever_bound(id)).then_some(RebindRequest { broker, id })
    }

    fn is_expired(self, ctx: &Context) -> bool {
        self.deadline_ms() <= ctx.cx.now.wall.0
    }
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
        let request = RebindRequest::unfulfilled(ctx, stamps)
            .filter(|request| request.broker == ctx.logs.config.node_id());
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
            _ if request.is_expired(ctx) => {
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
