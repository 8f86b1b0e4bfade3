//! The model of one partition: the batches that it was given, and the bounds that the store has guaranteed for them.

use std::fmt;

use bytes::Bytes;
use trialog_base::time::WallMs;
use trialog_log::{Epochs, LogConfig, LogView};
use trialog_sim_base::damage::Outcome;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, ProducerId, Uuid};
use trialog_wire::wire::batch::BatchHeader;

use crate::{Checked, require};

#[derive(Clone, Debug)]
pub struct Batch {
    /// With the offset and leader epoch that the store has assigned.
    pub header: BatchHeader,
    /// The bytes after the leader epoch.
    pub body: Bytes,
    pub content: Content,
    /// When the batch was appended; `None` after a crash, which may leave a file with an older time.
    pub arrival: Option<WallMs>,
    /// The marker of its transaction when the store last loaded the producers' state.
    ///
    /// A snapshot does not say whether a marker is committed, so the cleaner may act on one that is
    /// truncated later. Kafka's `ProducerStateManager.loadProducerEntry` too restores only the open
    /// transactions. A coordinator writes the same marker again, but this world may not.
    pub loaded_outcome: Option<Content>,
    /// A read has found that compaction removed this marker.
    pub is_removed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Records with this key. In a compacted log there is only one.
    Key(u8),
    Commit,
    Abort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// `may_return`: only the replica was removed, so the next log may have the same topic id.
    Absent {
        may_return: bool,
    },
    /// A crash may leave an empty log, or none.
    Creating,
    Exists,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncation {
    /// The log will end at this batch boundary.
    To(Offset),
    /// The log will be empty at this offset, which is outside it.
    All(Offset),
}

/// `proven <= synced <= written <= end`, and `durable_start <= start`.
#[derive(Clone, Debug)]
pub struct Partition {
    pub topic: &'static str,
    pub topic_id: Uuid,
    pub config: LogConfig,
    pub state: State,
    /// The log in the running store.
    pub id: Option<LogId>,
    pub dir: usize,
    /// The trace has taken the log offline in this incarnation.
    pub is_taken_offline: bool,
    /// What the table of damage permits for this log.
    pub damage: Outcome,
    pub epoch: LeaderEpoch,
    /// Includes deleted batches. Those from `end` on were rolled back; a crash may restore them until the next append.
    pub batches: Vec<Batch>,
    pub truncation: Option<Truncation>,
    pub durable_start: Offset,
    pub start: Offset,
    pub high_watermark: Offset,
    /// Two later commits have completed in the log's directory, so corruption below this offset cannot pass for a torn write.
    pub proven: Offset,
    /// The next two values of `proven`.
    provable: [Offset; 2],
    /// The first batch since the directory's last commit. It completes the next one when it is durable.
    next_commit: Option<Offset>,
    pub synced: Offset,
    pub written: Offset,
    pub end: Offset,
}

impl Partition {
    pub fn new(topic: &'static str, topic_id: Uuid, config: LogConfig, state: State) -> Partition {
        Partition {
            topic,
            topic_id,
            config,
            state,
            id: None,
            dir: 0,
            is_taken_offline: false,
            damage: Outcome::Unaffected,
            epoch: LeaderEpoch(0),
            batches: Vec::new(),
            truncation: None,
            durable_start: Offset(0),
            start: Offset(0),
            high_watermark: Offset(0),
            proven: Offset(0),
            provable: [Offset(0); 2],
            next_commit: None,
            synced: Offset(0),
            written: Offset(0),
            end: Offset(0),
        }
    }

    pub fn is_metadata(&self) -> bool {
        self.topic_id == Uuid::METADATA_TOPIC
    }

    /// The batches with a record from `from` up to the log end.
    pub fn batches_from(&self, from: Offset) -> impl DoubleEndedIterator<Item = &Batch> {
        let all = self.batches.iter();
        all.filter(move |batch| (from..self.end).contains(&batch.header.last_offset()))
    }

    pub fn batches_of(&self, producer: ProducerId) -> impl DoubleEndedIterator<Item = &Batch> {
        (self.batches_from(Offset(0))).filter(move |batch| batch.header.producer_id == producer)
    }

    /// The sequence of the producer's last record, or -1.
    pub fn last_sequence(&self, producer: ProducerId) -> i32 {
        let last = self
            .batches_of(producer)
            .rfind(|batch| !batch.header.is_control());
        last.map_or(-1, |batch| batch.header.last_sequence())
    }

    pub fn next_sequence(&self, producer: ProducerId) -> i32 {
        match self.last_sequence(producer) {
            -1 if producer == crate::actions::OLD_PRODUCER => crate::actions::OLD_SEQUENCE,
            last => last.checked_add(1).unwrap_or(0),
        }
    }

    pub fn open_transaction(&self, producer: ProducerId) -> Option<Offset> {
        let headers = self.batches_of(producer).rev().map(|batch| &batch.header);
        let open = headers.take_while(|header| header.is_transactional() && !header.is_control());
        open.last().map(|header| header.base_offset)
    }

    /// The marker that decides a data batch. A batch outside a transaction counts as committed.
    pub fn outcome(&self, header: &BatchHeader) -> Option<Content> {
        if !header.is_transactional() {
            return Some(Content::Commit);
        }
        self.marker_of(header).map(|marker| marker.content)
    }

    /// Whether the batch may lack its records, for a consumer that reads up to `high_watermark`.
    pub fn may_be_removed(&self, batch: &Batch, high_watermark: Offset) -> bool {
        let may_have = |batch: &Batch, marker| {
            [self.outcome(&batch.header), batch.loaded_outcome].contains(&Some(marker))
        };
        let replaces = |later: &Batch| {
            later.content == batch.content
                && later.header.base_offset < high_watermark
                && may_have(later, Content::Commit)
        };
        if self.config.compact && batch.header.is_control() {
            // `transactions` checks that its records went first.
            return batch.header.base_offset < high_watermark.max(self.start);
        }
        batch.header.last_offset() < self.start
            || (self.config.compact
                && (may_have(batch, Content::Abort)
                    || self.batches_from(batch.header.next_offset()).any(replaces)))
    }

    pub fn append(&mut self, batch: Batch) -> Checked {
        let (base, end) = (batch.header.base_offset, self.end);
        require!(
            base == end,
            InconsistentOffset,
            "{self} ends at {end}, but appends at {base}"
        );
        self.batches.retain(|old| old.header.base_offset < end);
        self.end = batch.header.next_offset();
        self.next_commit.get_or_insert(base);
        self.batches.push(batch);
        Ok(())
    }

    pub fn on_written(&mut self, offset: Offset) {
        self.written = self.written.max(self.kept_below(offset));
    }

    pub fn on_synced(&mut self, offset: Offset) {
        self.on_written(offset);
        self.synced = self.synced.max(self.kept_below(offset));
    }

    fn kept_below(&self, offset: Offset) -> Offset {
        match self.truncation {
            Some(Truncation::To(end)) => offset.min(end),
            Some(Truncation::All(_)) | None => offset,
        }
    }

    pub fn on_appends_lost(&mut self, from: Offset) -> Checked {
        let written = self.written;
        require!(
            from >= written,
            Lost,
            "{self} rolls back to {from}, but was reported as written to {written}"
        );
        self.end = self.end.min(from);
        Ok(())
    }

    pub fn completes_commit(&self) -> bool {
        self.next_commit.is_some_and(|base| base < self.synced)
    }

    pub fn on_commit(&mut self) {
        self.proven = self.proven.max(self.provable[0]);
        (self.provable, self.next_commit) = ([self.provable[1], self.synced], None);
    }

    /// The commits so far will prove nothing more.
    pub fn cancel_proofs(&mut self) {
        (self.provable, self.next_commit) = ([Offset(0); 2], None);
    }

    /// The offset at which the log was last empty.
    pub fn origin(&self) -> Offset {
        self.batches
            .first()
            .map_or(self.end, |batch| batch.header.base_offset)
    }

    /// Withdraws the guarantees for the records from `offset` on.
    pub fn permit_loss_from(&mut self, offset: Offset) {
        self.cancel_proofs();
        for bound in [&mut self.proven, &mut self.synced, &mut self.written] {
            *bound = offset.min(*bound);
        }
    }

    pub fn on_truncated(&mut self, end: Offset) -> Checked {
        match self.truncation.take() {
            Some(Truncation::To(to)) if to < self.end => {
                self.batches.retain(|batch| batch.header.base_offset < to);
                (self.end, self.high_watermark) = (to, self.high_watermark.min(to));
                self.on_synced(to);
                self.note_loaded_outcomes();
            }
            Some(Truncation::All(start)) => self.clear(start),
            Some(Truncation::To(_)) | None => {}
        }
        require!(
            end == self.end,
            InconsistentOffset,
            "{self} is truncated to {end} instead of {}",
            self.end
        );
        Ok(())
    }

    fn clear(&mut self, start: Offset) {
        self.batches.clear();
        [self.durable_start, self.start, self.high_watermark] = [start; 3];
        [self.proven, self.synced, self.written, self.end] = [start; 4];
        self.cancel_proofs();
    }

    /// Takes over the guarantees in the view of an online log that is not being truncated.
    pub fn observe(&mut self, view: &LogView<'_>) -> Checked {
        let has_retention = self.config.retention_ms >= 0 || self.config.retention_bytes >= 0;
        require!(
            view.start <= self.start || (has_retention && view.start <= self.high_watermark),
            Lost,
            "{self} starts at {}, but only the records below {} were deleted",
            view.start,
            self.start
        );
        require!(
            view.start >= self.durable_start,
            Undeleted,
            "{self} starts at {}, but the deletion below {} was reported as durable",
            view.start,
            self.durable_start
        );
        self.start = view.start;
        self.durable_start = self.durable_start.max(view.durable_start);
        self.on_synced(view.durable);
        Ok(())
    }

    /// Retention by time may move the log's start to `start` only past batches that are old enough.
    pub fn check_expired(&self, start: Offset, now: WallMs) -> Checked {
        let deleted = self.batches_from(self.start);
        let mut deleted = deleted.filter(|batch| batch.header.last_offset() < start);
        let last_arrival = deleted.next_back().and_then(|batch| batch.arrival);
        let age_ms = last_arrival.map_or(i64::MAX, |arrival| now.0 - arrival.0);
        require!(
            age_ms >= self.config.retention_ms,
            Lost,
            "{self} starts at {start}, although the batch before that arrived only {age_ms} ms ago"
        );
        Ok(())
    }

    /// A record whose deletion is not durable may come back, so the log must still know its epoch.
    pub fn check_first_epoch(&self, epochs: &Epochs) -> Checked {
        let first = self.batches_from(self.durable_start).next();
        if let Some(Batch { header, .. }) = first.filter(|_| self.durable_start < self.start) {
            let offset = header.base_offset.max(self.durable_start);
            require!(
                epochs.at(offset) == header.leader_epoch,
                Derived,
                "{self} has dropped the leader epoch of offset {offset}, whose deletion is not durable"
            );
        }
        Ok(())
    }

    /// Checks the bounds of a recovered log, and continues from them.
    pub fn on_recovered(&mut self, view: &LogView<'_>) -> Checked {
        let end = view.end;
        if self.truncation.take() == Some(Truncation::All(end)) && view.start == end {
            self.clear(end);
        }
        require!(
            end >= self.written,
            Lost,
            "{self} ends at {end} after recovery, but everything below {} had to survive",
            self.written
        );
        require!(
            end == self.written
                || self
                    .batches
                    .iter()
                    .any(|batch| batch.header.next_offset() == end),
            Undeleted,
            "{self} ends at {end} after recovery, where none of its batches ends; it ended at {}",
            self.end
        );
        // Retention had left only an empty segment, whose name was the last trace of the offsets
        // that the damage may take. Kafka's `LogLoader.recoverLog` also starts over at the checkpoint.
        let may_lack_tail = matches!(self.damage, Outcome::TornWrite | Outcome::ShortTail);
        if may_lack_tail && view.start == end {
            self.durable_start = self.durable_start.min(end);
        }
        (self.dir, self.end) = (view.dir, end);
        self.high_watermark = self.high_watermark.max(view.high_watermark).min(end);
        self.note_loaded_outcomes();
        self.observe(view)
    }

    fn note_loaded_outcomes(&mut self) {
        for index in 0..self.batches.len() {
            let outcome = self.outcome(&self.batches[index].header);
            let loaded = &mut self.batches[index].loaded_outcome;
            *loaded = outcome.or(*loaded);
        }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-0", self.topic)
    }
}
