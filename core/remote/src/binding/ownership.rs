//! Detects that this cluster is a restored copy of another one that uses the same store.
//!
//! Brokers write only committed stamps to the owner object. So a stamp there that the metadata
//! topic lacks is from another history. The original commits a stamp after uploads, and whenever a
//! broker starts, in either cluster:
//!
//! 1. The original is idle at stamp 7, and a copy of it starts. Both know the owner's stamp.
//! 2. The copy's broker changes the claim object, and waits. It deletes nothing yet.
//! 3. The original sees the claim, commits stamp 8, and writes it to the owner object.
//! 4. The copy lacks stamp 8, and stops writing.
//!
//! If the original is down, the copy commits its own stamp 8 after the wait, and owns the store.
//! Then only [`lineage`](super::lineage) keeps it from deleting.

use trialog_base::object::{ObjectError, ObjectResult};
use trialog_base::time::Instant;
use trialog_extension::report::store::{ObservedClaim, Obstacle};
use trialog_wire::ids::Uuid;

use super::lineage::Standing;
use super::objects::{GET, Names, stamp_of, write_stamp};
use super::{STAMP_SHARD, Stamp, Stamps};
use crate::checks::{Checks, is_conclusive};
use crate::consumer::Consumer;
use crate::context::{Context, Ticket};

/// A claim waits for so many request timeouts. The original needs two of its six checks meanwhile.
const CLAIM_TIMEOUTS: u32 = 2;

#[derive(Clone, Copy, Debug, Default)]
enum Claim {
    #[default]
    Unwritten,
    Writing(Ticket),
    WaitsUntil(Instant),
    /// A stamp above this sequence in the owner object proves that this cluster owns the store.
    Unopposed(i32),
}

#[derive(Clone, Debug, Default)]
pub struct Ownership {
    /// The store id that the other fields refer to.
    store: Option<Uuid>,
    claim: Claim,
    /// The reads of the owner and the claim, and when they started.
    reading: Option<(Checks, Instant)>,
    /// The start of the last conclusive reads.
    checked_at: Option<Instant>,
    /// The last stamp in the owner object, and since when the object has had known stamps, or
    /// unknown ones. It stays if the object expires.
    owner: Option<(Stamp, Instant)>,
    /// The content of the claim object at the last check, and when it was first read.
    observed_claim: Option<(Option<Stamp>, Instant)>,
    /// The last claim that this broker has responded to with a stamp.
    last_claim: Option<Stamp>,
    /// A stamp above this sequence has to be committed.
    outdated: i32,
}

impl Ownership {
    pub fn may_write(&self, stamps: &Stamps) -> bool {
        self.store == stamps.store() && self.checked_at.is_some() && !self.is_foreign(stamps)
    }

    /// Whether a broker that may write may also delete.
    pub fn may_delete(&self, ctx: &Context) -> bool {
        match (self.claim, self.owner, self.checked_at) {
            (Claim::Unopposed(sequence), Some((owner, _)), Some(checked_at)) => {
                owner.sequence > sequence && ctx.now().since(checked_at) < 2 * ctx.timeout()
            }
            _ => false,
        }
    }

    /// A replay that is older than the stamp lacks it too, and proves nothing.
    pub fn obstacle(&self, consumer: &Consumer) -> Option<Obstacle> {
        let (_, since) = self.owner?;
        (self.is_foreign(&consumer.catalog.stamps) && consumer.replayed_at(STAMP_SHARD)? > since)
            .then_some(Obstacle::RestoredCopy)
    }

    pub fn observed_claim(&self, ctx: &Context) -> Option<ObservedClaim> {
        let (claim, since) = self.observed_claim?;
        let wall_ms = |at: Instant| ctx.cx.now.wall.0 - ctx.now().since(at).as_millis() as i64;
        Some(ObservedClaim {
            fingerprint: claim.map(Stamp::fingerprint),
            from_ms: wall_ms(since),
            until_ms: wall_ms(self.checked_at?),
        })
    }

    pub fn request_stamp(&mut self, stamps: &Stamps) {
        self.outdated = stamps.sequence();
    }

    /// The marker of `store` was just read. The broker that has bound it needs no claim.
    pub fn start_check(&mut self, ctx: &mut Context, names: &Names, store: Uuid, is_binder: bool) {
        if self.store != Some(store) {
            *self = Ownership::default();
            self.store = Some(store);
            if is_binder {
                self.claim = Claim::WaitsUntil(ctx.now());
            }
        }
        if self.reading.is_none() {
            let checks = Checks::start(ctx, [(names.owner(), GET), (names.claim(), GET)]);
            self.reading = Some((checks, ctx.now()));
        }
    }

    pub fn poll(
        &mut self,
        ctx: &mut Context,
        consumer: &Consumer,
        names: &Names,
        standing: Standing,
    ) -> Option<()> {
        if let Claim::Writing(ticket) = self.claim
            && let Some(result) = ctx.take_object(ticket)
        {
            let deadline = ctx.now() + CLAIM_TIMEOUTS * ctx.timeout();
            self.claim = result.map_or(Claim::Unwritten, |_| Claim::WaitsUntil(deadline));
        }
        let results = self.reading.as_mut()?.0.poll(ctx)?;
        let (_, started_at) = self.reading.take()?;
        let stamps = &consumer.catalog.stamps;
        (results.iter().all(is_conclusive) && self.store == stamps.store()).then_some(())?;
        self.checked_at = Some(started_at);
        self.observe_claim(ctx.now(), &results[1]);
        if let Some(owner) = stamp_of(&results[0]) {
            let earlier = self.owner.filter(|_| self.is_foreign(stamps));
            self.owner = Some((owner, earlier.map_or(ctx.now(), |(_, since)| since)));
        }
        if !self.is_foreign(stamps) && consumer.is_current(ctx, STAMP_SHARD) {
            self.assert_claim(ctx, stamps, names, standing, results.first_chunk()?)?;
        }
        Some(())
    }

    fn observe_claim(&mut self, now: Instant, result: &ObjectResult) {
        let claim = stamp_of(result);
        if *result == Err(ObjectError::Denied) {
            self.observed_claim = None;
        } else if self.observed_claim.is_none_or(|(last, _)| last != claim) {
            self.observed_claim = Some((claim, now));
        }
    }

    fn is_foreign(&self, stamps: &Stamps) -> bool {
        self.owner.is_some_and(|(owner, _)| stamps.lack(owner))
    }

    /// A write that fails is repeated after the next check.
    fn assert_claim(
        &mut self,
        ctx: &mut Context,
        stamps: &Stamps,
        names: &Names,
        standing: Standing,
        [owner, claim]: &[ObjectResult; 2],
    ) -> Option<()> {
        let latest = stamps.latest()?;
        let next = Stamp::new(
            ctx,
            latest.store,
            latest.sequence.saturating_add(1),
            standing,
        );
        match self.claim {
            Claim::Unwritten => {
                self.claim = Claim::Writing(write_stamp(ctx, names.claim(), next));
                return None;
            }
            Claim::WaitsUntil(deadline) if self.checked_at >= Some(deadline) => {
                self.claim = Claim::Unopposed(latest.sequence);
                self.request_stamp(stamps);
            }
            Claim::Writing(_) | Claim::WaitsUntil(_) => return None,
            Claim::Unopposed(_) => {}
        }
        if std::mem::replace(&mut self.last_claim, stamp_of(claim)) != self.last_claim {
            self.request_stamp(stamps);
        }
        if latest.sequence <= self.outdated {
            next.commit(ctx);
        }
        if stamp_of(owner) != Some(latest) {
            write_stamp(ctx, names.owner(), latest);
        }
        Some(())
    }
}
