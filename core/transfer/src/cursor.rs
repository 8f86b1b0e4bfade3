//! How far a partition is copied, and whether a response of its source continues that copy.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_base::mutate;
use trialog_wire::batch::{self, BatchError, BatchView};
use trialog_wire::ids::Uuid;

use crate::exposure::{Exposure, Removals};
use crate::fingerprint::{Fingerprint, has_all_records};
use crate::io::{Error, Fetch, Fetched, Leader, Mutants, Response, TopicPartition};
use crate::{Mutant, Run, Stop};

/// Without topic ids, the last batch is compared again after this time without a fetch.
const UNOBSERVED_MAX_MS: i64 = 1000;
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
    /// The CRC that the source's batch before `position` had, also if a cleaner had rewritten it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_crc: Option<u32>,
    /// The source's leader epoch of the last batch, if it is known.
    epoch: Option<i32>,
    /// The present leader of the source has been seen to have `last`.
    #[serde(skip)]
    is_compared: bool,
    /// See [`Cursor::has_every_key`].
    has_every_key_at: i64,
    #[serde(default)]
    exposure: Exposure,
    /// The copy is an empty log, which may end inside a batch of the source.
    #[serde(skip)]
    is_emptied: bool,
    /// A fetch below `position` has found the source's high watermark. So the next is at `position`,
    /// which a truncated log rejects, unlike a new leader whose high watermark only lags.
    #[serde(skip)]
    is_probing: bool,
    /// The sender of the last response.
    #[serde(skip)]
    leader: Option<Leader>,
    /// When its request was created, because a response may wait for a suspended process. `None` if
    /// it only repeated the last batch.
    #[serde(skip)]
    fetched_ms: Option<i64>,
    /// Only in format 1: the first offset of each open transaction, by producer id.
    #[serde(default, skip_serializing)]
    pub(crate) open_transactions: BTreeMap<i64, i64>,
}

/// What a response means for a copy that can continue.
pub(crate) enum Step {
    /// Its request is outdated.
    Ignored,
    Failed(Error),
    /// The leader's log continues the copy, perhaps with new batches.
    Continued(Option<Run>),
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
            is_compared: tail.is_empty(),
            is_emptied: tail.is_empty(),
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
        let next = self.position.saturating_sub(is_repeated.into());
        self.exposure.audit_offset().unwrap_or(next)
    }

    /// The `last_fetched_epoch` of that fetch, with which a leader detects a truncation itself.
    #[must_use]
    pub fn last_epoch(&self) -> Option<i32> {
        self.epoch
            .filter(|_| self.exposure.audit_offset().is_none())
    }

    /// Whether the copy ends with a batch of the source, and not with a gap.
    #[must_use]
    pub fn has_last_batch(&self) -> bool {
        self.last.is_some()
    }

    /// Whether the offsets below `offset` are copied, and the source still has that history.
    #[must_use]
    pub fn has_reached(&self, offset: i64) -> bool {
        self.end >= offset && self.fetch_offset() == self.end && !self.exposure.is_in_doubt()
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

    /// The least end at which the copy [has every key](Cursor::has_every_key).
    pub(crate) fn has_every_key_at(&self) -> i64 {
        self.has_every_key_at
    }

    /// Continues a copy with records that began at `started_ms`, and has all from before `covers_ms`.
    pub(crate) fn resume_exposure(&mut self, started_ms: i64, covers_ms: Option<i64>) {
        self.exposure = Exposure::resumed(started_ms, covers_ms);
    }

    /// Continues after [`Stop::Unverified`].
    pub(crate) fn trust_source(&mut self) {
        self.is_compared = true;
        self.fetched_ms = None;
    }

    /// The next request.
    pub(crate) fn fetch(&self, partition: TopicPartition, topic_id: Uuid, now_ms: i64) -> Fetch {
        let is_repeated = self.needs_proof(topic_id)
            && (!self.is_compared || self.is_unobserved(topic_id, now_ms));
        Fetch {
            partition,
            topic_id,
            offset: if self.is_probing {
                self.position
            } else if is_repeated {
                self.position - 1
            } else {
                self.fetch_offset()
            },
            last_epoch: self.last_epoch(),
            created_ms: now_ms,
            survey: 0,
        }
    }

    /// Takes the result of a [`Cursor::fetch`]. `window_ms` is the topic's tombstone window.
    pub(crate) fn on_fetched(
        &mut self,
        fetched: &Fetched,
        window_ms: i64,
        mutants: &mut Mutants,
    ) -> Result<Step, Stop> {
        let fetch = &fetched.fetch;
        let response = match &fetched.result {
            Ok(response) => response,
            // A broker that returns from a snapshot of its disk can have the same leader epoch.
            Err(error) => {
                self.on_leader_change();
                return Ok(Step::Failed(error.clone()));
            }
        };
        let previous = self.leader.replace(fetched.leader);
        if previous.is_some_and(|previous| previous != fetched.leader)
            || self.is_unobserved(fetch.topic_id, fetch.created_ms)
        {
            self.on_leader_change();
        }
        let is_proof = self.needs_proof(fetch.topic_id) && !self.is_compared;
        let offset = if self.is_probing {
            self.position
        } else if is_proof {
            self.position - 1
        } else {
            self.fetch_offset()
        };
        if (fetch.offset, fetch.last_epoch) != (offset, self.last_epoch()) {
            return Ok(Step::Ignored);
        }
        let is_probe = std::mem::take(&mut self.is_probing);
        match *response {
            Response::Records { .. } if is_probe => Ok(Step::Ignored),
            Response::Diverged { end } => Err(Stop::Truncated {
                offset: end.min(self.end.saturating_sub(1)),
            }),
            Response::OutOfRange {
                start,
                high_watermark,
            } => {
                let had_batch = self.last.is_some() || self.last_crc.is_some();
                self.on_out_of_range(start, high_watermark)?;
                if is_proof && !is_probe && start == self.position {
                    if had_batch {
                        return Err(Stop::Unverified { offset: self.end });
                    }
                    // The log still starts where it did, so no other topic has records below.
                    self.trust_source();
                    return Ok(Step::Ignored);
                }
                Ok(Step::Failed(Error::retriable(format_args!(
                    "the source rejects the fetch offset of {}",
                    fetch.partition
                ))))
            }
            Response::Records {
                ref block,
                high_watermark,
            } => {
                let is_auditing = self.exposure.audit_offset().is_some();
                let needs_identity = fetch.topic_id == Uuid::ZERO && !is_auditing;
                mutate!(mutants, Mutant::TrustTopicWithoutId => let needs_identity = false);
                if needs_identity {
                    self.check_identity(block, fetched.leader)?;
                }
                let removals = self.exposure.removals(fetched.received_ms, window_ms);
                mutate!(mutants, Mutant::TrustCleanedOffsets => let removals = Removals::Harmless);
                let is_repeat = fetch.offset < self.position;
                let run = self.advance(block, high_watermark, removals)?;
                self.is_probing = is_repeat && high_watermark <= fetch.offset;
                self.fetched_ms = (run.is_some() || !is_repeat).then_some(fetch.created_ms);
                if !is_auditing && self.fetch_offset() == self.position {
                    self.exposure.on_response(
                        self.position,
                        high_watermark,
                        fetch.created_ms,
                        window_ms,
                    );
                }
                Ok(Step::Continued(run))
            }
        }
    }

    /// Whether the offset before `position` must show that a topic without an id is the same.
    fn needs_proof(&self, topic_id: Uuid) -> bool {
        topic_id == Uuid::ZERO
            && self.exposure.audit_offset().is_none()
            && self.position > 0
            && !self.is_emptied
    }

    /// Whether a topic without an id may have been created again since the last fetch.
    fn is_unobserved(&self, topic_id: Uuid, now_ms: i64) -> bool {
        let is_recent = |ms: i64| (0..=UNOBSERVED_MAX_MS).contains(&now_ms.saturating_sub(ms));
        topic_id == Uuid::ZERO
            && self.exposure.audit_offset().is_none()
            && !self.fetched_ms.is_none_or(is_recent)
    }

    /// Without topic ids, only the leader epochs and the last batch show that a topic is the same.
    fn check_identity(&mut self, block: &Bytes, leader: Leader) -> Result<(), Stop> {
        let first = batch::batches(block).next().and_then(Result::ok);
        let batch_epoch = first.as_ref().map(|batch| batch.header.leader_epoch.0);
        let mut epochs = batch_epoch.into_iter().chain([leader.epoch]);
        if epochs.any(|epoch| (0..self.epoch.unwrap_or(0)).contains(&epoch)) {
            return Err(Stop::Truncated {
                offset: self.end.saturating_sub(1),
            });
        }
        if self.is_compared || self.position == 0 || self.is_emptied {
            self.is_compared = true;
            return Ok(());
        }
        let is_unchanged = first.as_ref().is_some_and(|batch| {
            batch.header.next_offset().0 == self.position && Some(batch.header.crc) == self.last_crc
        });
        if is_unchanged {
            return Ok(());
        }
        let unverified = Stop::Unverified { offset: self.end };
        let last = self.last.ok_or(unverified)?;
        let Some(first) = first else {
            return Ok(());
        };
        self.clone().compare(&first)?;
        let is_proven = Fingerprint::of_source(&first).is_some_and(|found| last.proves(found));
        is_proven.then_some(()).ok_or(unverified)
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
        if let Some(offset) = self.exposure.audit_offset() {
            return Err(Stop::Compacted { offset });
        }
        if start == self.position {
            self.last = None;
            self.last_crc = None;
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
                is_compared: true,
                is_emptied: self.is_emptied,
                leader: self.leader,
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
        if self.exposure.audit_offset().is_some() {
            return self.exposure.audit(block).map(|()| None);
        }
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
                && header.count.saturating_sub(1) <= header.last_offset_delta
                && header.compression().is_some()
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
                match removals {
                    Removals::Harmless => {}
                    Removals::Doubtful => next.exposure.on_doubtful_removal(),
                    Removals::Suspect => return Err(Stop::Compacted { offset }),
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
            let is_across = found.to > self.end && !self.is_emptied;
            if is_across || overlapped.is_some_and(|last| !last.is_of(batch)) {
                return Err(Stop::Truncated { offset: found.from });
            }
        }
        self.is_compared |= batch.header.next_offset().0 >= self.end;
        Ok(())
    }

    fn pass(&mut self, batch: &BatchView) {
        let header = &batch.header;
        self.last = Fingerprint::of_source(batch);
        self.last_crc = Some(header.crc);
        if self.last.is_some() {
            self.exposure.on_batch(header, self.position);
        }
        self.end = header.next_offset().0;
        self.position = self.end;
        self.epoch = Some(header.leader_epoch.0).filter(|epoch| *epoch >= 0);
        self.is_emptied = false;
    }
}

#[cfg(test)]
mod tests;
