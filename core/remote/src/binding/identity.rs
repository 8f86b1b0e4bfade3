//! Finds the cluster's marker in this broker's store, or decides whether to write it there.
//!
//! A wrong prefix, a new store, a store of release 0.4.0 and a store whose marker has expired all
//! lack the marker. [`Evidence::obstacle`] separates them by three signs: known copies in the
//! store, its owner object, and a proposal that another broker has left there.

use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_extension::report::store::{Obstacle, Sample};
use trialog_wire::ids::Uuid;

use super::lineage::Standing;
use super::objects::{Marker, Names, write_stamp};
use super::survey::{Findings, Survey};
use super::{Stamp, Stamps, check_interval};
use crate::backoff::Backoff;
use crate::checks::is_conclusive;
use crate::consumer::Consumer;
use crate::context::{Context, Ticket};
use crate::instrumentation::Mutant;

/// A lifecycle rule expires an object a day after its last write at the earliest.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    ReadingMarker(Ticket),
    Surveying(Survey),
    /// The stamp is committed after the marker is written.
    Writing(Ticket, Option<Stamp>),
}

#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// The committed store id. A change restarts the stage.
    bound: Option<Uuid>,
    stage: Stage,
    due_at: Instant,
    backoff: Backoff,
    /// When to write the marker again. `None` unless the last conclusive read has found it.
    refresh_at: Option<Instant>,
    obstacle: Option<Obstacle>,
    /// The last stamp with which this process has tried to bind a store.
    binding: Option<Stamp>,
}

impl Identity {
    pub fn has_found(&self, store: Uuid) -> bool {
        self.bound == Some(store) && self.refresh_at.is_some()
    }

    pub fn has_bound(&self, stamps: &Stamps) -> bool {
        self.binding.is_some_and(|stamp| stamps.contain(stamp))
    }

    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// Returns the id of the store if its marker was just read.
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer, names: &Names) -> Option<Uuid> {
        let stamps = &consumer.catalog.stamps;
        if self.bound != stamps.store() {
            *self = Identity {
                bound: stamps.store(),
                binding: self.binding,
                ..Identity::default()
            };
        }
        let mut found = None;
        let next = match &mut self.stage {
            Stage::Idle if !ctx.has_reached(self.due_at) => return None,
            Stage::Idle => match self.bound {
                Some(store) => Some(Stage::ReadingMarker(names.marker(store).read(ctx))),
                None => Survey::start(ctx, consumer, names).map(Stage::Surveying),
            },
            Stage::ReadingMarker(ticket) => {
                let result = ctx.take_object(*ticket)?;
                if Marker::is_found(ctx, &result) {
                    found = self.bound;
                    Some(self.on_found(ctx, names.marker(found?)))
                } else if is_conclusive(&result) {
                    self.refresh_at = None;
                    Survey::start(ctx, consumer, names).map(Stage::Surveying)
                } else {
                    None
                }
            }
            Stage::Surveying(survey) => {
                let findings = survey.poll(ctx)?;
                self.on_survey(ctx, names, &findings)
            }
            Stage::Writing(ticket, stamp) => {
                if let (Ok(_), Some(stamp)) = (ctx.take_object(*ticket)?, *stamp) {
                    self.binding = Some(stamp);
                    stamp.commit(ctx);
                }
                None
            }
        };
        self.stage = next.unwrap_or_else(|| {
            let retry_at = self.backoff.after_failure(ctx);
            self.due_at = retry_at.min(ctx.now() + check_interval(ctx));
            Stage::Idle
        });
        if matches!(self.stage, Stage::Idle) {
            ctx.wake_at(self.due_at);
        }
        found
    }

    fn on_found(&mut self, ctx: &mut Context, marker: Marker) -> Stage {
        self.obstacle = None;
        self.backoff.reset();
        self.due_at = ctx.now() + check_interval(ctx);
        let next_refresh = ctx.now() + REFRESH_INTERVAL;
        if ctx.now() < *self.refresh_at.get_or_insert(next_refresh) {
            return Stage::Idle;
        }
        self.refresh_at = Some(next_refresh);
        Stage::Writing(marker.write(ctx), None)
    }

    /// Returns the write that follows, if any.
    fn on_survey(
        &mut self,
        ctx: &mut Context,
        names: &Names,
        findings: &Findings,
    ) -> Option<Stage> {
        self.obstacle = None;
        findings.is_conclusive.then_some(())?;
        let proposal = findings.proposal;
        let is_shared =
            proposal.is_some_and(|proposal| proposal.broker != ctx.logs.config.node_id());
        let is_lone = ctx.logs.image.brokers.len() == 1;
        mutate!(ctx.cx.mutants, Mutant::BindFirstStoreAlone if !is_shared => let is_lone = true);
        let evidence = Evidence {
            bound: self.bound,
            owner: findings.owner.map(|owner| owner.store),
            sample: findings.sample,
            is_shared,
            is_lone,
        };
        let random = Uuid::random_from(ctx.cx.rng.bits(Purpose::StoreId, 0, 0));
        let store = self.bound.or(proposal.map(|proposal| proposal.store));
        // Release 0.4.0 has left segments without a stamp.
        let standing = if findings.sample.found > 0 && ctx.logs.store.has_copied_directory() {
            Standing::Held
        } else {
            Standing::Confirmed
        };
        let first = Stamp::new(ctx, store.unwrap_or(random), 1, standing);
        let obstacle = evidence.obstacle();
        match obstacle {
            None => {
                decision!(
                    ctx.cx.out,
                    Subject::Quorum,
                    "writes the cluster's marker to its object store",
                    "the store lacks it, and seems to be the cluster's",
                    is_first_store = self.bound.is_none(),
                    has_owner = evidence.owner.is_some(),
                    sampled_copies = evidence.sample.sampled,
                    found_copies = evidence.sample.found,
                    seen_by_second_broker = is_shared,
                    is_only_broker = is_lone
                );
                let stamp = self.bound.is_none().then_some(first);
                Some(Stage::Writing(names.marker(first.store).write(ctx), stamp))
            }
            Some(Obstacle::Unconfirmed | Obstacle::LostMarker) if proposal.is_none() => Some(
                Stage::Writing(write_stamp(ctx, names.proposal(), first), None),
            ),
            // Wrong credentials are reported as failed requests.
            Some(_) if findings.is_denied => None,
            obstacle => {
                self.obstacle = obstacle;
                None
            }
        }
    }
}

/// What a broker knows about a store without the marker.
#[derive(Clone, Copy)]
struct Evidence {
    bound: Option<Uuid>,
    /// The store id in the owner object.
    owner: Option<Uuid>,
    sample: Sample,
    /// Another broker has seen this store.
    is_shared: bool,
    /// The cluster has no other broker.
    is_lone: bool,
}

impl Evidence {
    /// `None` if the marker belongs in this store.
    fn obstacle(self) -> Option<Obstacle> {
        let Sample { sampled, found } = self.sample;
        let needs_second_broker = !self.is_shared && !self.is_lone;
        match (self.bound, self.owner) {
            (None, Some(_)) => Some(Obstacle::RestoredCopy),
            // The cluster has moved from this store, which still has its copies.
            (Some(bound), Some(owner)) if bound != owner => Some(Obstacle::WrongStore),
            _ if self.sample.lacks_all() => Some(Obstacle::WrongStore),
            (Some(_), None) if sampled == 0 => Some(Obstacle::WrongStore),
            // Objects prove nothing to a lone broker. While a mount is missing, its writes land in
            // the directory below it. If a write times out there and its retry reaches the store,
            // that directory has a known copy.
            (Some(_), _) => (!self.is_shared).then_some(Obstacle::LostMarker),
            // The first broker of a rolling upgrade has no second one.
            (None, None) if found > 0 && found == sampled => None,
            // Release 0.4.0 may have uploaded some copies to a wrong store.
            (None, None) => needs_second_broker.then_some(Obstacle::Unconfirmed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Obstacle::{LostMarker, RestoredCopy, Unconfirmed, WrongStore};
    use super::*;

    #[test]
    fn only_the_right_store_gets_a_marker() {
        let (id, old) = (Some(Uuid([1; 16])), Some(Uuid([2; 16])));
        // The case, the bound id, the owner's, the copies found and sampled, and the results
        // without and with a second broker.
        let cases = [
            ("first store", None, None, (0, 0), [Some(Unconfirmed), None]),
            ("upgrade", None, None, (4, 4), [None; 2]),
            (
                "split upgrade",
                None,
                None,
                (1, 4),
                [Some(Unconfirmed), None],
            ),
            ("wrong upgrade", None, None, (0, 4), [Some(WrongStore); 2]),
            ("old backup", None, id, (4, 4), [Some(RestoredCopy); 2]),
            ("expired", id, None, (4, 4), [Some(LostMarker), None]),
            ("no upload yet", id, id, (0, 0), [Some(LostMarker), None]),
            ("only an owner", id, id, (0, 4), [Some(WrongStore); 2]),
            ("wrong prefix", id, None, (0, 0), [Some(WrongStore); 2]),
            ("former store", id, old, (4, 4), [Some(WrongStore); 2]),
        ];
        for (case, bound, owner, (found, sampled), expected) in cases {
            let evidence = [false, true].map(|is_shared| Evidence {
                bound,
                owner,
                sample: Sample { sampled, found },
                is_shared,
                is_lone: false,
            });
            assert_eq!(evidence.map(Evidence::obstacle), expected, "{case}");
        }
    }

    #[test]
    fn a_lone_broker_writes_only_the_first_marker() {
        let lone = |bound, found| Evidence {
            bound,
            owner: None,
            sample: Sample {
                sampled: found,
                found,
            },
            is_shared: false,
            is_lone: true,
        };
        assert_eq!(lone(None, 0).obstacle(), None);
        assert_eq!(lone(Some(Uuid([1; 16])), 1).obstacle(), Some(LostMarker));
    }
}
