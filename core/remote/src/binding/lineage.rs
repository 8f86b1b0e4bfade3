//! Holds the deletions of a cluster that runs entirely on copied log directories.
//!
//! Its original may still need the objects, and [`ownership`](super::ownership) misses an original
//! that is down. So each stamp is signed with its broker's directory and [`Standing`]:
//!
//! 1. A broker starts in another directory than that of its last stamp. It commits a held stamp.
//! 2. A broker that has kept its directory responds with a confirmed stamp. So the first broker has
//!    rejoined the original, and is confirmed from then on.
//! 3. In a copy of the cluster no broker can respond. A rebind commits the first confirmed stamp.
//!
//! Step 2 needs a broker that can prove that it has kept its directory. A broker without a signed
//! stamp may not confirm itself before the wait of its claim ends, so it commits a pending stamp at
//! once, and a confirmed broker responds to that too. For example, broker 1 binds the store, and its
//! disk is replaced ten seconds later. Without their pending stamps, brokers 2 and 3 would look like
//! brokers that were added to a copy, and the cluster would hold its deletions until a rebind.
//! That still happens if broker 1 loses its disk before it has responded, and returns within the wait.
//!
//! The difference between a signed stamp and the disk survives a restart. The log store's own
//! evidence does not, so a copy of a cluster without confirmed signatures must commit a held stamp in
//! its first run. A block-level snapshot leaves no evidence.

use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::batch::crc32c;

use super::{STAMP_SHARD, Stamp, Stamps, check_interval};
use crate::consumer::Consumer;
use crate::context::Context;
use crate::instrumentation::Mutant;

/// A signed nonce has one of the [`TAGS`], the directory and a random number. The last two have this
/// many bits.
const FIELD_BITS: u32 = 21;
const FIELD_MASK: u64 = (1 << FIELD_BITS) - 1;
/// Up to release 0.6.0, the entire nonce is random.
const TAGS: [(Standing, u64); 3] = [
    (Standing::Confirmed, 0x2A_39DA),
    (Standing::Held, 0x2A_39DB),
    (Standing::Pending, 0x2A_39DC),
];

/// Whether a broker may delete objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Confirmed,
    Held,
    /// Only in a stamp. It counts as its broker's signature once a confirmed stamp follows it.
    Pending,
}

/// What a stamp says about its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature {
    standing: Standing,
    /// A hash of the fingerprint of the metadata log's directory.
    directory: u64,
}

impl Signature {
    pub fn new(ctx: &Context, standing: Standing) -> Signature {
        let fingerprint = ctx.logs.store.metadata_fingerprint();
        Signature {
            standing,
            directory: u64::from(crc32c(&fingerprint.to_be_bytes())) & FIELD_MASK,
        }
    }

    pub fn of_nonce(nonce: u64) -> Option<Signature> {
        let head = nonce >> (2 * FIELD_BITS);
        let (standing, _) = TAGS.into_iter().find(|(_, tag)| *tag == head)?;
        Some(Signature {
            standing,
            directory: (nonce >> FIELD_BITS) & FIELD_MASK,
        })
    }

    pub fn nonce(self, random: u64) -> u64 {
        let mut tags = TAGS.into_iter();
        let (_, head) = tags
            .find(|(standing, _)| *standing == self.standing)
            .expect("each standing has a tag");
        (head << (2 * FIELD_BITS)) | (self.directory << FIELD_BITS) | (random & FIELD_MASK)
    }
}

/// What the stamps say about this broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// It must commit a held stamp.
    #[default]
    Suspected,
    /// No confirmed stamp follows its held one.
    Held,
    /// It has no signed stamp, and nothing suggests a copy. It confirms itself only after the wait of
    /// its claim, so that a broker which is added to a copy sees the held stamps of the others first.
    Unlisted,
    /// No confirmed stamp follows its pending one. It waits like an unlisted broker.
    Pending,
    Confirmed,
}

impl Position {
    /// `copied_at` is the sequence at this broker's start, if the log store has found a copy then.
    fn of(stamps: &Stamps, broker: i32, directory: u64, copied_at: Option<i32>) -> Position {
        let mut is_confirmed = false;
        let mut unlisted = Position::Unlisted;
        for stamp in stamps.newest_first() {
            is_confirmed |= standing_of(stamp) == Standing::Confirmed;
            let is_waiting = standing_of(stamp) == Standing::Pending && !is_confirmed;
            match stamp.signature().filter(|_| stamp.broker == broker) {
                None => {}
                Some(own) if is_waiting && own.directory == directory => {
                    unlisted = Position::Pending;
                }
                // A hold would be permanent just after an upgrade, when no broker is confirmed yet.
                Some(_) if is_waiting => {}
                Some(own) if own.directory != directory => return Position::Suspected,
                // rsync can keep the fingerprint, and the data directories can be the only copies.
                Some(_) if Some(stamp.sequence) <= copied_at => return Position::Suspected,
                Some(_) if is_confirmed => return Position::Confirmed,
                Some(_) => return Position::Held,
            }
        }
        if copied_at.is_some() || stamps.latest().map(standing_of) == Some(Standing::Held) {
            Position::Suspected
        } else {
            unlisted
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Lineage {
    position: Position,
    /// The sequence of the latest stamp at the first poll.
    started_at: Option<i32>,
    /// The sequence of the last stamp that was written here, and when to write it again.
    attempt: Option<(i32, Instant)>,
}

impl Lineage {
    pub fn standing(&self) -> Standing {
        match self.position {
            Position::Suspected | Position::Held => Standing::Held,
            Position::Unlisted | Position::Pending | Position::Confirmed => Standing::Confirmed,
        }
    }

    /// Needs no access to the store, which a restored broker often lacks at its first start.
    /// `owns_store`: this broker's claim has succeeded.
    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer, owns_store: bool) -> Option<()> {
        let stamps = &consumer.catalog.stamps;
        let directory = Signature::new(ctx, Standing::Held).directory;
        let is_copy = ctx.logs.store.has_copied_directory();
        let started_at = *self.started_at.get_or_insert(stamps.sequence());
        let copied_at = is_copy.then_some(started_at);
        self.position = Position::of(stamps, ctx.logs.config.node_id(), directory, copied_at);
        mutate!(ctx.cx.mutants, Mutant::ForgetCopyAtRestart
            if !is_copy && self.standing() == Standing::Held
            => self.position = Position::Pending);

        let latest = stamps.latest()?;
        let standing = match self.position {
            Position::Suspected => Standing::Held,
            Position::Unlisted | Position::Pending if owns_store => Standing::Confirmed,
            Position::Unlisted => Standing::Pending,
            Position::Confirmed if standing_of(latest) != Standing::Confirmed => {
                Standing::Confirmed
            }
            Position::Held | Position::Pending | Position::Confirmed => return None,
        };
        mutate!(ctx.cx.mutants, Mutant::SkipPendingStamp
            if standing == Standing::Pending => return None);
        consumer.is_current(ctx, STAMP_SHARD).then_some(())?;
        // The stamp counts only if no other one has its sequence, so it follows the very stamps
        // that were just assessed.
        let sequence = latest.sequence.saturating_add(1);
        let repeated = self.attempt.filter(|(last, _)| *last == sequence);
        if repeated.is_none_or(|(_, retry_at)| ctx.has_reached(retry_at)) {
            let retry_at = ctx.now() + check_interval(ctx);
            self.attempt = Some((sequence, retry_at));
            ctx.wake_at(retry_at);
            Stamp::new(ctx, latest.store, sequence, standing).commit(ctx);
        }
        Some(())
    }
}

/// A broker of an earlier release deletes in any case, so its stamps count as confirmed.
fn standing_of(stamp: Stamp) -> Standing {
    stamp
        .signature()
        .map_or(Standing::Confirmed, |signature| signature.standing)
}

#[cfg(test)]
mod tests {
    use super::Standing::{Confirmed, Held, Pending};
    use super::*;

    /// The position of broker 1 in directory 7. A stamp without a directory is unsigned.
    fn position(history: &[(i32, Option<u64>, Standing)], is_copy: bool) -> Position {
        let mut stamps = Stamps::default();
        for (&(broker, directory, standing), sequence) in history.iter().zip(1..) {
            let nonce = directory.map_or(5, |directory| {
                let signature = Signature {
                    standing,
                    directory,
                };
                signature.nonce(u64::MAX)
            });
            stamps.apply(Stamp::for_test(broker, sequence, nonce));
        }
        Position::of(&stamps, 1, 7, is_copy.then_some(0))
    }

    #[test]
    fn a_broker_in_another_directory_is_held_until_a_confirmed_stamp_follows_its_own() {
        let history = [
            (1, Some(6), Confirmed),
            (2, Some(8), Confirmed),
            (1, Some(7), Held),
            (3, Some(9), Held),
            (2, Some(8), Confirmed),
        ];
        assert_eq!(position(&history[..2], false), Position::Suspected);
        assert_eq!(position(&history[..4], false), Position::Held);
        assert_eq!(position(&history, true), Position::Confirmed);
    }

    #[test]
    fn a_pending_stamp_counts_only_after_a_confirmed_one_follows_it() {
        let (bound, own) = ((2, Some(8), Confirmed), (1, Some(7), Pending));
        let (other, held) = ((3, Some(9), Pending), (2, Some(5), Held));
        assert_eq!(position(&[bound, own, other], false), Position::Pending);
        let added_to_a_copy = [bound, own, held];
        assert_eq!(position(&added_to_a_copy, false), Position::Suspected);
        let replaced_binder = [bound, own, bound, held];
        assert_eq!(position(&replaced_binder, false), Position::Confirmed);
        let elsewhere = [bound, (1, Some(6), Pending), bound];
        assert_eq!(position(&elsewhere[..2], false), Position::Unlisted);
        assert_eq!(position(&elsewhere, false), Position::Suspected);
    }

    #[test]
    fn a_copy_with_the_same_fingerprint_is_held() {
        let signature = Signature {
            standing: Confirmed,
            directory: 7,
        };
        let mut stamps = Stamps::default();
        stamps.apply(Stamp::for_test(1, 1, signature.nonce(0)));
        assert_eq!(Position::of(&stamps, 1, 7, None), Position::Confirmed);
        assert_eq!(Position::of(&stamps, 1, 7, Some(1)), Position::Suspected);
    }

    #[test]
    fn a_broker_without_a_signed_stamp_follows_the_other_evidence() {
        let upgraded = [(1, None, Confirmed)];
        assert_eq!(position(&upgraded, false), Position::Unlisted);
        assert_eq!(position(&upgraded, true), Position::Suspected);
        let added_to_copy = [(2, Some(6), Confirmed), (2, Some(8), Held)];
        assert_eq!(position(&added_to_copy, false), Position::Suspected);
        let among_older_brokers = [(1, Some(7), Held), (2, None, Confirmed)];
        assert_eq!(position(&among_older_brokers, true), Position::Confirmed);
    }
}
