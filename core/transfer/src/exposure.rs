//! Decides whether the source's cleaner may have removed a tombstone or marker that a copy needs.
//!
//! Suppose that a copy has key K from offset 5, and the cleaner removes K's tombstone at offset 90
//! before the copy gets there. K would return. The cleaner keeps a tombstone for
//! `delete.retention.ms`, so missing records are harmless while the copy is less far behind.
//!
//! A first copy always meets missing records, and may take longer than that. The cleaner removes a
//! value before its tombstone, and aborted records before their marker. So an audit reads the
//! copied offsets again: if the source still has all their records, the copy lacks nothing.

use serde::{Deserialize, Serialize};
use trialog_base::rng::keyed;
use trialog_wire::batch::{self, BatchHeader};

use crate::Stop;
use crate::run::is_filler;

/// What it means if compaction has removed records that are not copied yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removals {
    /// They were overwritten or aborted.
    Harmless,
    /// A first copy has taken so long that it needs an audit.
    Doubtful,
    /// The copy is so far behind that they may be tombstones or markers of its own records.
    Suspect,
}

/// The default belongs to a copy without records. Times are in ms since the epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Exposure {
    /// The copy has all records from before this time, or began then.
    since_ms: Option<i64>,
    /// The topic's `delete.retention.ms` at that time.
    window_ms: i64,
    is_caught_up: bool,
    /// A high watermark that the copy has not reached, and a time before it was read.
    goal: Option<(i64, i64)>,
    /// The batches of a first copy. `None` if they are unknown.
    copied: Option<Digest>,
    /// The batches before the last doubtful removal.
    doubted: Option<Digest>,
    /// What the audit has read again.
    audited: Option<Digest>,
}

/// Identifies the records among the offsets `from..to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Digest {
    from: i64,
    to: i64,
    sum: u64,
}

impl Digest {
    fn empty(at: i64) -> Digest {
        Digest {
            from: at,
            to: at,
            sum: 0,
        }
    }

    fn add(&mut self, header: &BatchHeader) {
        let words = [header.base_offset.0 as u64, header.count as u64];
        self.sum = self.sum.wrapping_add(keyed(0, 0, words));
    }
}

impl Exposure {
    /// Of a copy whose batches are unknown.
    pub fn resumed(started_ms: i64, covers_ms: Option<i64>) -> Exposure {
        Exposure {
            since_ms: Some(covers_ms.unwrap_or(started_ms)),
            window_ms: i64::MAX,
            is_caught_up: covers_ms.is_some(),
            ..Exposure::default()
        }
    }

    pub fn removals(&self, now_ms: i64, window_ms: i64) -> Removals {
        let window_ms = window_ms.min(self.window_ms);
        let Some(since_ms) = self.since_ms.filter(|_| window_ms < i64::MAX) else {
            return Removals::Harmless;
        };
        // A cleaner may have begun to count before the first copy read the value.
        let allowed_ms = window_ms / if self.is_caught_up { 1 } else { 2 };
        // A negative age means that one of the two clocks was wrong.
        if (0..allowed_ms).contains(&now_ms.saturating_sub(since_ms)) {
            Removals::Harmless
        } else if self.copied.is_some() {
            Removals::Doubtful
        } else {
            Removals::Suspect
        }
    }

    /// The copy takes a batch with records or a marker, which has or follows `position`.
    pub fn on_batch(&mut self, header: &BatchHeader, position: i64) {
        if self.since_ms.is_none() {
            self.copied.get_or_insert(Digest::empty(position));
        }
        if let Some(copied) = &mut self.copied {
            copied.add(header);
            copied.to = header.next_offset().0;
        }
    }

    pub fn on_doubtful_removal(&mut self) {
        self.doubted = self.copied;
    }

    /// A request from `sent_ms` has brought the copy to `position`.
    pub fn on_response(
        &mut self,
        position: i64,
        high_watermark: i64,
        sent_ms: i64,
        window_ms: i64,
    ) {
        if self.since_ms.is_none() {
            if self.copied.is_none() {
                return;
            }
            self.since_ms = Some(sent_ms);
            self.window_ms = window_ms;
        }
        let present = (high_watermark, sent_ms);
        let mut goals = [Some(present), self.goal].into_iter().flatten();
        let Some((_, time_ms)) = goals.find(|(end, _)| position >= *end) else {
            self.goal.get_or_insert(present);
            return;
        };
        if let Some(doubted) = self.doubted {
            self.audited = Some(Digest::empty(doubted.from));
            return;
        }
        *self = Exposure {
            since_ms: Some(time_ms),
            window_ms,
            is_caught_up: true,
            goal: (position < high_watermark).then_some(present),
            ..Exposure::default()
        };
    }

    pub fn is_in_doubt(&self) -> bool {
        self.doubted.is_some()
    }

    /// Where a running audit reads next.
    pub fn audit_offset(&self) -> Option<i64> {
        self.audited.map(|audited| audited.to)
    }

    /// Takes the response to a fetch at [`Exposure::audit_offset`].
    pub fn audit(&mut self, block: &bytes::Bytes) -> Result<(), Stop> {
        let (Some(doubted), Some(audited)) = (self.doubted, &mut self.audited) else {
            return Ok(());
        };
        for batch in batch::batches(block).map_while(Result::ok) {
            let next = batch.header.next_offset().0;
            if next > audited.to && next <= doubted.to && !is_filler(&batch) {
                audited.add(&batch.header);
            }
            audited.to = audited.to.max(next);
        }
        if audited.to < doubted.to {
            return Ok(());
        }
        if audited.sum != doubted.sum {
            return Err(Stop::Compacted { offset: doubted.to });
        }
        self.doubted = None;
        self.audited = None;
        Ok(())
    }
}
