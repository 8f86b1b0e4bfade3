//! Finds the cluster's marker in this broker's store, or decides whether to write it there.
//!
//! A wrong prefix, a new store, a store of release 0.4.0 and a store whose marker has expired all
//! lack the marker. [`Evidence::obstacle`] separates them by two signs: known copies in the store,
//! and a proposal that another broker has left there.

use std::cmp::Reverse;
use std::time::Duration;

use trialog_base::config::tiering::requested_rebind;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};
use trialog_base::rng::Purpose;
use trialog_base::time::Instant;
use trialog_wire::ids::Uuid;

use super::objects::{GET, Marker, Names, stamp_of, write_stamp};
use super::{Obstacle, Stamp, Stamps, check_interval};
use crate::backoff::Backoff;
use crate::catalog::Catalog;
use crate::checks::{Checks, is_conclusive};
use crate::consumer::Consumer;
use crate::context::{Context, Ticket};
use crate::instrumentation::Mutant;
use crate::layout::ObjectNames;

/// A lifecycle rule expires an object a day after its last write at the earliest.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

const SAMPLED_PARTITIONS: usize = 8;

/// A rebind skips so many sequences, because the previous owner may still be writing stamps.
const REBIND_STEP: i32 = 1000;

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    ReadingMarker(Ticket),
    /// Reads the owner, the proposal, and the sizes of the sampled copies, which should be these.
    Surveying(Checks, Vec<u32>),
    /// The stamp is committed after the marker is written.
    Writing(Ticket, Option<Stamp>),
}

#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// The committed store id, and the one that the operator requests for this broker's store. A
    /// change restarts the stage.
    bound: Option<Uuid>,
    requested: Option<Uuid>,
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
        self.binding.is_some() && self.binding == stamps.latest()
    }

    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle
    }

    /// Returns the id of the store if its marker was just read.
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer, names: &Names) -> Option<Uuid> {
        let stamps = &consumer.catalog.stamps;
        let requested = requested_rebind(ctx.logs.config)
            .filter(|(broker, _)| *broker == ctx.logs.config.node_id())
            .map(|(_, store)| store)
            .filter(|store| !stamps.has_ever_bound(*store));
        if (self.bound, self.requested) != (stamps.store(), requested) {
            *self = Identity {
                bound: stamps.store(),
                requested,
                binding: self.binding,
                ..Identity::default()
            };
        }
        let mut found = None;
        let next = match &mut self.stage {
            Stage::Idle if !ctx.has_reached(self.due_at) => return None,
            Stage::Idle => match self.bound.filter(|_| requested.is_none()) {
                Some(store) => Some(Stage::ReadingMarker(names.marker(store).read(ctx))),
                None => start_survey(ctx, consumer, names),
            },
            Stage::ReadingMarker(ticket) => {
                let result = ctx.take_object(*ticket)?;
                if Marker::is_found(ctx, &result) {
                    found = self.bound;
                    Some(self.on_found(ctx, names.marker(found?)))
                } else if is_conclusive(&result) {
                    self.refresh_at = None;
                    start_survey(ctx, consumer, names)
                } else {
                    None
                }
            }
            Stage::Surveying(checks, sizes) => {
                let results = checks.poll(ctx)?;
                let sizes = std::mem::take(sizes);
                self.on_survey(ctx, stamps, names, &results, &sizes)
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
        stamps: &Stamps,
        names: &Names,
        results: &[ObjectResult],
        sizes: &[u32],
    ) -> Option<Stage> {
        self.obstacle = None;
        results.iter().all(is_conclusive).then_some(())?;
        let ([owner, proposal], sample) = results.split_first_chunk()?;
        let (owner, proposal) = (stamp_of(owner), stamp_of(proposal));
        if let Some(store) = self.requested {
            let last = owner
                .map_or(0, |owner| owner.sequence)
                .max(stamps.sequence());
            let stamp = Stamp::new(ctx, store, last.saturating_add(REBIND_STEP));
            return Some(Stage::Writing(names.marker(store).write(ctx), Some(stamp)));
        }
        let is_found = |(result, size): &(&ObjectResult, &u32)| {
            **result == Ok(ObjectDone::Size((**size).into()))
        };
        let is_shared = ctx.logs.image.brokers.len() == 1
            || proposal.is_some_and(|proposal| proposal.broker != ctx.logs.config.node_id());
        let evidence = Evidence {
            bound: self.bound,
            owner: owner.map(|owner| owner.store),
            sampled: sizes.len(),
            found: sample.iter().zip(sizes).filter(is_found).count(),
            is_shared: is_shared || ctx.cx.mutants.has(Mutant::BindFirstStoreAlone),
        };
        let random = Uuid::random_from(ctx.cx.rng.bits(Purpose::StoreId, 0, 0));
        let store = self.bound.or(proposal.map(|proposal| proposal.store));
        let first = Stamp::new(ctx, store.unwrap_or(random), 1);
        match evidence.obstacle() {
            None => {
                let stamp = self.bound.is_none().then_some(first);
                Some(Stage::Writing(names.marker(first.store).write(ctx), stamp))
            }
            Some(Obstacle::Unconfirmed) if proposal.is_none() => Some(Stage::Writing(
                write_stamp(ctx, names.proposal(), first),
                None,
            )),
            // Wrong credentials are reported as failed requests.
            Some(_)
                if results
                    .iter()
                    .all(|result| *result == Err(ObjectError::Denied)) =>
            {
                None
            }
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
    /// The known copies that were looked for, and those that were found.
    sampled: usize,
    found: usize,
    /// Another broker has seen this store, or the cluster has no other broker.
    is_shared: bool,
}

impl Evidence {
    /// `None` if the marker belongs in this store.
    fn obstacle(self) -> Option<Obstacle> {
        match (self.bound, self.owner) {
            (None, Some(_)) => Some(Obstacle::RestoredCopy),
            // The cluster has moved from this store, which still has its copies.
            (Some(bound), Some(owner)) if bound != owner => Some(Obstacle::WrongStore),
            (Some(_), _) if self.found == 0 => Some(Obstacle::WrongStore),
            (None, _) if self.found == 0 && self.sampled > 0 => Some(Obstacle::WrongStore),
            // The first broker of a rolling upgrade has no second one.
            (None, _) if self.found > 0 && self.found == self.sampled => None,
            // Release 0.4.0 may have uploaded some copies to a wrong store.
            _ => (!self.is_shared).then_some(Obstacle::Unconfirmed),
        }
    }
}

/// `None` while the catalog may lack copies.
fn start_survey(ctx: &mut Context, consumer: &Consumer, names: &Names) -> Option<Stage> {
    (consumer.lagging(ctx) == 0 && ctx.is_connected).then_some(())?;
    let (keys, sizes): (Vec<String>, Vec<u32>) = sample(&consumer.catalog).unzip();
    let heads = keys.into_iter().map(|key| (key, ObjectOp::Head));
    let stamps = [(names.owner(), GET), (names.proposal(), GET)];
    let checks = Checks::start(ctx, stamps.into_iter().chain(heads));
    Some(Stage::Surveying(checks, sizes))
}

/// The keys and sizes of the first and the last copy of the partitions with the newest records.
fn sample(catalog: &Catalog) -> impl Iterator<Item = (String, u32)> {
    let mut partitions = Vec::from_iter(catalog.logs.iter().filter_map(|(key, log)| {
        let finished = || log.segments().filter(|segment| segment.is_finished());
        Some((*key, log, [finished().next()?, finished().next_back()?]))
    }));
    partitions.sort_by_key(|(.., [_, last])| Reverse(last.max_timestamp));
    partitions.truncate(SAMPLED_PARTITIONS);
    partitions.into_iter().flat_map(|(key, log, copies)| {
        copies.map(|copy| (ObjectNames::new(&log.topic, key, copy).log(), copy.size))
    })
}

#[cfg(test)]
mod tests {
    use super::Obstacle::{RestoredCopy, Unconfirmed, WrongStore};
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
            ("expired", id, None, (4, 4), [Some(Unconfirmed), None]),
            ("wrong prefix", id, None, (0, 0), [Some(WrongStore); 2]),
            ("former store", id, old, (4, 4), [Some(WrongStore); 2]),
        ];
        for (case, bound, owner, (found, sampled), expected) in cases {
            let evidence = [false, true].map(|is_shared| Evidence {
                bound,
                owner,
                sampled,
                found,
                is_shared,
            });
            assert_eq!(evidence.map(Evidence::obstacle), expected, "{case}");
        }
    }
}
