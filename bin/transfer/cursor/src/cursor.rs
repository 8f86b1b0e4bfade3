//! How far a partition is copied, and whether a response of its source continues that copy.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_core::wire::batch::{self, BatchError, BatchView};

use crate::fingerprint::{Fingerprint, has_all_records};
use crate::{Run, Stop};

/// A larger gap is taken for a corrupt offset, which no CRC covers. It would need 8,192 segments.
const GAP_MAX: i64 = 1 << 44;

/// The state of one partition's copy. The default has copied nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The end of the last run. It is never inside a batch that has records.
    end: i64,
    /// The next offset to read: `end`, or a later log start of the source.
    position: i64,
    /// The last batch, if it ends at `position`.
    last: Option<Fingerprint>,
    /// The source's leader epoch of the last batch, if it is known.
    epoch: Option<i32>,
    /// The present leader of the source has been seen to have `last`.
    #[serde(skip)]
    is_compared: bool,
    /// See [`Cursor::has_every_key`].
    has_every_key_at: i64,
    /// The first offset of each transaction that this cursor has seen begin but not end.
    open_transactions: BTreeMap<i64, i64>,
}

impl Cursor {
    /// Continues an import whose log ends at `end`. `tail` has the batches that the target returns
    /// for offset `end - 1`, or nothing if that offset is deleted.
    #[must_use]
    pub fn after_import(end: i64, tail: &Bytes) -> Cursor {
        let mut batches = batch::batches(tail).map_while(Result::ok);
        let last = batches.find(|batch| batch.header.next_offset().0 == end);
        Cursor {
            end,
            position: end,
            last: last.as_ref().and_then(Fingerprint::of_imported),
            ..Cursor::default()
        }
    }

    /// The offsets below are copied.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// The first offset that the copy still needs.
    #[must_use]
    pub fn position(&self) -> i64 {
        self.position
    }

    /// Where the next fetch starts. It repeats the last batch until that has been compared.
    #[must_use]
    pub fn fetch_offset(&self) -> i64 {
        let is_repeated = self.last.is_some() && !self.is_compared;
        self.position.saturating_sub(is_repeated.into())
    }

    /// The `last_fetched_epoch` of that fetch, with which a leader detects a truncation itself.
    #[must_use]
    pub fn last_epoch(&self) -> Option<i32> {
        self.epoch
    }

    /// Whether the copy ends with a batch of the source, and not with a gap.
    #[must_use]
    pub fn has_last_batch(&self) -> bool {
        self.last.is_some()
    }

    /// Whether the offsets below `offset` are copied, and the source still has that history.
    #[must_use]
    pub fn has_reached(&self, offset: i64) -> bool {
        self.end >= offset && self.fetch_offset() == self.end
    }

    /// Whether the copy has a successor of each record that compaction removed.
    ///
    /// Suppose that a key was written at offsets 5 and 90, and the cleaner removed offset 5. A copy
    /// that ends at 50 lacks the key, although the topic never did. So the copy must reach the high
    /// watermark of the last response in which records were missing.
    #[must_use]
    pub fn has_every_key(&self) -> bool {
        self.end >= self.has_every_key_at
    }

    /// The first offset of the oldest transaction whose marker is not copied yet.
    #[must_use]
    pub fn first_unstable(&self) -> Option<i64> {
        self.open_transactions.values().min().copied()
    }

    /// The source has another leader, which may have another history.
    pub fn on_leader_change(&mut self) {
        self.is_compared = false;
    }

    /// Explains an OFFSET_OUT_OF_RANGE by the source's present log start and high watermark. After
    /// `Ok`, the next fetch may succeed.
    pub fn on_out_of_range(&mut self, start: i64, high_watermark: i64) -> Result<(), Stop> {
        if start > self.position {
            return Err(Stop::Overtaken {
                from: self.position,
                to: start,
            });
        }
        if high_watermark < self.position {
            return Err(Stop::Truncated {
                offset: high_watermark,
            });
        }
        if start == self.position {
            self.last = None;
        }
        // Kafka also returns the error for an epoch that its log no longer knows.
        self.epoch = None;
        Ok(())
    }

    /// Gives up the offsets below the source's log start.
    pub fn skip_to(&mut self, start: i64) {
        if start > self.position {
            *self = Cursor {
                end: self.end,
                position: start,
                ..Cursor::default()
            };
        }
    }

    /// Takes a response to a fetch at [`Cursor::fetch_offset`] or below, and returns its new part.
    /// An error changes nothing.
    ///
    /// With [`Removals::Suspect`], a missing record is an error.
    pub fn advance(
        &mut self,
        block: &Bytes,
        high_watermark: i64,
        removals: Removals,
    ) -> Result<Option<Run>, Stop> {
        let mut next = self.clone();
        let mut range = 0..0;
        for batch in batch::batches(block) {
            let offset = next.position;
            let batch = match batch {
                Ok(batch) => batch,
                // A response may end inside a batch.
                Err(BatchError::Short { .. }) => break,
                Err(BatchError::Magic(0 | 1)) => return Err(Stop::OldFormat { offset }),
                Err(BatchError::Magic(_) | BatchError::Length(_)) => {
                    return Err(Stop::Corrupt { offset });
                }
            };
            let header = &batch.header;
            let is_new = header.next_offset().0 > offset;
            let is_plausible = header.base_offset.0 >= 0
                && (0..i32::MAX).contains(&header.last_offset_delta)
                && header.next_offset().0.saturating_sub(next.end) <= GAP_MAX
                && (is_new || range.is_empty());
            if !is_plausible || !batch.crc_holds() {
                return Err(Stop::Corrupt { offset });
            }
            next.compare(&batch)?;
            range.end = batch.at + batch.bytes.len();
            if !is_new {
                range.start = range.end;
                continue;
            }
            if header.base_offset.0 > offset || !has_all_records(header) {
                if removals == Removals::Suspect {
                    return Err(Stop::Compacted { offset });
                }
                next.has_every_key_at = next.has_every_key_at.max(high_watermark);
            }
            next.pass(&batch);
        }
        // A partition without records still has offsets.
        if next.position == high_watermark && high_watermark.saturating_sub(next.end) <= GAP_MAX {
            next.end = high_watermark;
        }
        let run = (next.end > self.end).then(|| Run {
            from: self.end,
            to: next.end,
            batches: block.slice(range),
        });
        *self = next;
        Ok(run)
    }

    /// Checks that `batch` does not contradict the copy. Compaction may have removed the last batch.
    fn compare(&mut self, batch: &BatchView) -> Result<(), Stop> {
        if let Some(found) = Fingerprint::of_source(batch)
            && found.from < self.end
        {
            let overlapped = self.last.filter(|last| found.to > last.from);
            if found.to > self.end || overlapped.is_some_and(|last| !last.matches(found)) {
                return Err(Stop::Truncated { offset: found.from });
            }
        }
        self.is_compared |= batch.header.next_offset().0 >= self.end;
        Ok(())
    }

    fn pass(&mut self, batch: &BatchView) {
        let header = &batch.header;
        self.end = header.next_offset().0;
        self.position = self.end;
        self.last = Fingerprint::of_source(batch);
        self.epoch = Some(header.leader_epoch.0).filter(|epoch| *epoch >= 0);
        let producer = header.producer_id.0;
        if header.is_control() && self.last.is_some() {
            self.open_transactions.remove(&producer);
        } else if header.is_transactional() && !header.is_control() {
            self.open_transactions
                .entry(producer)
                .or_insert(header.base_offset.0);
        }
    }
}

/// What it means if compaction has removed records that are not copied yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removals {
    /// They were overwritten or aborted.
    Harmless,
    /// The copy is so far behind that they may be tombstones or markers of its own records.
    Suspect,
}

#[cfg(test)]
mod tests;
