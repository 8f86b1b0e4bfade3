//! Compares what the store serves with the model: batches, timestamp lookups, leader epochs, producers and transactions.

use std::fmt;
use std::time::Duration;

use trialog_base::io::Component;
use trialog_base::work::TimestampTarget;
use trialog_log::format::names::LOG;
use trialog_log::{
    FoundTimestamp, LookupOutcome, Read, ReadError, ReadId, ReadOutcome, Records, TimestampQuery,
};
use trialog_sim_base::Invariant;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::damage::Outcome;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};
use trialog_wire::wire::batch::{self, PREFIX_LEN};

use crate::actions::PRODUCERS;
use crate::model::Batch;
use crate::setup::RETENTION_MS;
use crate::world::{Phase, World};
use crate::{Checked, require};

/// The limits of a read's blocks: below a header, around a batch, a few batches, and none.
const BLOCK_BYTES: [u32; 6] = [15, 150, 1000, u32::MAX, u32::MAX, u32::MAX];

#[derive(Clone, Copy, Debug)]
pub enum Request {
    Read(Read),
    Lookup(TimestampQuery),
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Request::Read(read) => write!(f, "a read from offset {}", read.from),
            Request::Lookup(TimestampQuery { target, below }) => match target {
                TimestampTarget::AtLeast(timestamp) => {
                    write!(f, "a lookup of timestamp {timestamp} below offset {below}")
                }
                TimestampTarget::Max => {
                    write!(f, "a lookup of the maximum timestamp below offset {below}")
                }
            },
        }
    }
}

impl World {
    /// Checks everything that the logs serve.
    pub fn check_logs(&mut self) -> Checked {
        self.process.call(|store, _| store.check())?;
        for index in 0..self.partitions.len() {
            if let Some((id, view)) = self.serving(index) {
                let (start, below) = (view.start, view.acknowledged);
                self.check_epochs(index, id)?;
                self.check_producers(index, id)?;
                self.look_up_any(index, below)?;
                self.read(index, start, below)?;
            }
        }
        self.wait_for("the reads", |world| world.requests.is_empty())
    }

    /// Ends the faults, and checks that the store finishes its work.
    pub fn check_idle(&mut self) -> Checked {
        self.process
            .trace
            .note(|| "wait until the store is idle".to_owned());
        self.process.next_failure = None;
        self.free_disk();
        self.wait_for(
            "the creations, appends and truncations to be durable",
            |world| {
                world.partitions.iter().all(|partition| {
                    let view = partition.id.and_then(|id| world.process.store.view(id));
                    view.filter(|view| !view.health.is_offline())
                        .is_none_or(|view| {
                            view.health.is_online()
                                && view.durable == view.end
                                && partition.truncation.is_none()
                        })
                })
            },
        )?;
        if self.phase == Phase::Fatal {
            return Ok(());
        }
        self.check_logs()?;
        (0..self.partitions.len()).for_each(|index| self.commit(index));
        self.process
            .advance_clock(Duration::from_millis(2 * RETENTION_MS));
        self.wait_for("retention", |world| {
            let mut logs = (0..world.partitions.len()).filter_map(|index| world.serving(index));
            logs.all(|(_, view)| view.config.retention_ms < 0 || view.start == view.end)
        })
    }

    fn check_epochs(&self, index: usize, id: LogId) -> Checked {
        let partition = &self.partitions[index];
        for Batch { header, .. } in partition.batches_from(partition.start) {
            let (offset, expected) = (header.last_offset(), header.leader_epoch);
            let epoch = self.process.store.epoch_at(id, offset);
            // The epochs of deleted records are gone.
            let is_undeleted = partition.damage == Outcome::Undeleted && epoch == LeaderEpoch::NONE;
            require!(
                epoch == expected
                    || is_undeleted
                    || partition.damage == Outcome::WrongEpochs
                    || self.is_in_hole(index, id, header.base_offset),
                Derived,
                "{partition} reports leader epoch {epoch} at offset {offset}, instead of {expected}"
            );
        }
        Ok(())
    }

    /// Whether the log reports a hole, and no segment has this batch. Nothing shows its epoch if the
    /// checkpoint is behind: Kafka's `LogSegment.recover` too takes the epochs from the batches.
    fn is_in_hole(&self, index: usize, id: LogId, base: Offset) -> bool {
        let (disk, folder) = (&self.process.disk, self.partitions[index].to_string());
        let Some(view) = self
            .process
            .store
            .view(id)
            .filter(|view| view.health.has_hole())
        else {
            return false;
        };
        let files = disk.list(view.dir, &[&folder]).unwrap_or_default();
        let mut segments = files.iter().filter(|file| file.ends_with(LOG));
        !segments.any(|file| {
            let bytes = disk.content(view.dir, &[&folder], file).unwrap_or_default();
            let bytes = bytes.to_vec().into();
            let mut batches = batch::batches(&bytes).map_while(Result::ok);
            batches.any(|batch| batch.header.base_offset == base)
        })
    }

    pub fn check_producers(&self, index: usize, id: LogId) -> Checked {
        let (partition, store) = (&self.partitions[index], &self.process.store);
        // A segment whose records are all deleted is not missed, but its producers are.
        let is_emptied = partition.may_be_rejected() && partition.start == partition.end;
        if partition.damage == Outcome::WrongProducers || is_emptied {
            return Ok(());
        }
        for producer in PRODUCERS {
            let expected = (
                partition.last_sequence(producer),
                partition.open_transaction(producer),
            );
            let state = store.producer(id, producer);
            let state = state.map_or((-1, None), |state| (state.last_sequence, state.transaction));
            require!(
                state == expected,
                Derived,
                "in {partition}, producer {producer} has {}, instead of {}",
                describe_producer(state),
                describe_producer(expected)
            );
        }
        // At the log end, an open transaction also shows if none of its records is committed.
        [partition.high_watermark, partition.end]
            .into_iter()
            .try_for_each(|committed| self.check_stable_offset(index, id, committed))
    }

    /// Starts to read all acknowledged records, including the uncommitted ones, as a follower does.
    pub fn read_all(&mut self, index: usize) -> Checked {
        match self.serving(index) {
            Some((_, view)) => self.read(index, view.start, view.acknowledged),
            None => Ok(()),
        }
    }

    /// Starts to read a range. Each result is checked, and starts the next read.
    pub fn read(&mut self, index: usize, from: Offset, below: Offset) -> Checked {
        let mut draws = Draws::new(from.0 as u64, "block", below.0 as u64);
        let read = Read {
            from,
            max_bytes: 1 << 20,
            below,
            at_least_one: true,
            skips_empty: false,
            component: Component::Api,
            block_bytes_max: draws.pick(&BLOCK_BYTES),
            is_direct: false,
        };
        self.start_read(index, read)
    }

    pub fn start_read(&mut self, index: usize, read: Read) -> Checked {
        let Some((id, _)) = self.serving(index).filter(|_| read.from < read.below) else {
            return Ok(());
        };
        match self.process.call(|store, cx| store.read(cx, id, read))? {
            Ok(ReadOutcome::Ready(records)) => self.check_records(index, read, &records),
            Ok(ReadOutcome::Later(request)) => {
                self.add_request(request, index, Request::Read(read))
            }
            Err(error) => self.check_error(index, read.from, &error),
        }
    }

    /// An id gets one result, so one of two requests that shared it would never complete.
    fn add_request(&mut self, id: ReadId, index: usize, request: Request) -> Checked {
        let pending = self.requests.insert(id, (index, request));
        match pending {
            Some((other, pending)) => Err((
                Invariant::Progress,
                format!(
                    "{request} in {} gets the id of {pending} in {}, which is in flight",
                    self.partitions[index], self.partitions[other]
                ),
            )),
            None => Ok(()),
        }
    }

    pub fn on_read_done(&mut self, id: ReadId, result: Result<Records, ReadError>) -> Checked {
        match (self.requests.remove(&id), result) {
            (Some((index, Request::Read(read))), Ok(records)) => {
                self.check_records(index, read, &records)
            }
            (Some((index, Request::Read(mut read))), Err(ReadError::LargeBatch(bytes)))
                if bytes > read.block_bytes_max =>
            {
                read.block_bytes_max = bytes;
                self.start_read(index, read)
            }
            (Some((index, Request::Read(read))), Err(error)) => {
                self.check_error(index, read.from, &error)
            }
            _ => Ok(()),
        }
    }

    fn check_error(&self, index: usize, from: Offset, error: &ReadError) -> Checked {
        let partition = &self.partitions[index];
        let has_cause = match error {
            ReadError::OutOfRange { .. } => from < partition.start,
            ReadError::Damaged(_) => partition.may_be_rejected() || self.process.has_failed,
            // The event that takes a log offline is checked by itself.
            ReadError::Offline(_) | ReadError::Stopping => true,
            ReadError::Remote | ReadError::LargeBatch(_) => false,
            ReadError::NotCommitted => self
                .serving(index)
                .is_none_or(|(_, view)| view.high_watermark < view.end),
        };
        require!(
            has_cause,
            Damaged,
            "a read of {partition} at offset {from} fails: {}",
            describe_error(error)
        );
        let view = partition.id.and_then(|id| self.process.store.view(id));
        if let (ReadError::Damaged(cause), Some(view)) = (error, view) {
            require!(
                partition.is_metadata() || view.health.offline_cause() != Some(cause.as_str()),
                Progress,
                "one read of {partition} has taken all its records offline: {cause}"
            );
        }
        Ok(())
    }

    fn check_records(&mut self, index: usize, read: Read, records: &Records) -> Checked {
        let Some((id, view)) = self.serving(index) else {
            return Ok(());
        };
        let (partition, from) = (&self.partitions[index], read.from);
        let mut served = Vec::new();
        for found in batch::batches(&records.parts.to_bytes()) {
            let found = found.map_err(|_| {
                (
                    Invariant::Altered,
                    format!(
                        "{partition} serves bytes that are no complete batch after offset {from}"
                    ),
                )
            })?;
            let base = found.header.base_offset;
            // Compaction empties batches, and gives markers a delete horizon.
            let is_rewritten =
                partition.config.compact && (found.header.count == 0 || found.header.is_control());
            let is_known = partition.batches_from(base).next().is_some_and(|batch| {
                batch.header.base_offset == base
                    && (batch.header.leader_epoch == found.header.leader_epoch
                        || partition.damage == Outcome::WrongEpochs)
                    && (batch.body == found.bytes[PREFIX_LEN..]
                        || (is_rewritten && found.crc_holds()))
            });
            require!(
                is_known && served.last() < Some(&base),
                Altered,
                "{partition} serves a batch at offset {base} that was not appended there"
            );
            served.extend((found.header.count > 0).then_some(base));
        }
        let next = if records.next > from {
            records.next
        } else {
            read.below
        };
        let mut removed_markers = Vec::new();
        for batch in partition
            .batches_from(from)
            .take_while(|batch| batch.header.last_offset() < next)
        {
            let (header, base) = (&batch.header, batch.header.base_offset);
            if !served.contains(&base) {
                // Compaction may have relied on a high watermark that a damaged checkpoint had.
                let high_watermark = match self.damaged_dir {
                    Some(_) => partition.high_watermark,
                    None => view.high_watermark,
                };
                require!(
                    partition.may_be_removed(batch, high_watermark),
                    Lost,
                    "a read of {partition} from offset {from} lacks the batch at {base}; the high watermark is {}",
                    view.high_watermark
                );
                removed_markers.extend((header.is_control() && base >= view.start).then_some(base));
            } else if header.is_transactional() && !header.is_control() && base >= view.start {
                self.check_transactional(index, id, header)?;
            }
        }
        for offset in removed_markers {
            self.on_marker_removed(index, offset)?;
        }
        self.read(index, next, read.below)
    }

    /// Starts a lookup of the timestamp of a random batch.
    pub fn look_up_any(&mut self, index: usize, below: Offset) -> Checked {
        let partition = &self.partitions[index];
        let Some(batch) = self
            .process
            .draws
            .choose(partition.batches_from(partition.start))
        else {
            return Ok(());
        };
        let target = TimestampTarget::AtLeast(batch.header.max_timestamp);
        self.look_up(index, TimestampQuery { target, below })
    }

    pub fn look_up(&mut self, index: usize, query: TimestampQuery) -> Checked {
        let Some((id, _)) = self.serving(index) else {
            return Ok(());
        };
        match self
            .process
            .call(|store, cx| store.lookup_timestamp(cx, id, query))?
        {
            Ok(LookupOutcome::Ready(found)) => self.check_lookup(index, query, Ok(found)),
            Ok(LookupOutcome::Later(request)) => {
                self.add_request(request, index, Request::Lookup(query))?;
                self.take_events().map(drop)
            }
            Err(error) => self.check_lookup(index, query, Err(error)),
        }
    }

    pub fn on_lookup_done(
        &mut self,
        id: ReadId,
        result: Result<Option<FoundTimestamp>, ReadError>,
    ) -> Checked {
        match self.requests.remove(&id) {
            Some((index, Request::Lookup(query))) => self.check_lookup(index, query, result),
            _ => Ok(()),
        }
    }

    fn check_lookup(
        &self,
        index: usize,
        query: TimestampQuery,
        result: Result<Option<FoundTimestamp>, ReadError>,
    ) -> Checked {
        let partition = &self.partitions[index];
        let found = match result {
            Ok(found) => found,
            Err(error) => return self.check_error(index, partition.start, &error),
        };
        let is_better = |Batch { header, .. }: &Batch| match query.target {
            TimestampTarget::AtLeast(timestamp) => {
                header.max_timestamp >= timestamp
                    && found.is_none_or(|found| header.last_offset() < found.offset)
            }
            // As in Kafka, the maximum may belong to a batch that compaction has emptied.
            TimestampTarget::Max => {
                !partition.config.compact
                    && found.is_none_or(|found| header.max_timestamp > found.timestamp)
            }
        };
        let has_missed = partition.batches_from(partition.start).any(|batch| {
            batch.header.last_offset() < query.below
                && is_better(batch)
                && !partition.may_be_removed(batch, partition.end)
        });
        let exists = found.is_none_or(|found| {
            let batch = partition.batches_from(found.offset).next();
            batch.is_some_and(|batch| batch.header.max_timestamp == found.timestamp)
        });
        require!(
            (exists && !has_missed) || partition.damage == Outcome::WrongLookups,
            TimestampLookup,
            "{} in {partition} finds {}, but {}",
            Request::Lookup(query),
            found.map_or("nothing".to_owned(), |found| format!(
                "timestamp {} at offset {}",
                found.timestamp, found.offset
            )),
            if exists {
                "it misses a better match"
            } else {
                "no batch there has that timestamp"
            }
        );
        Ok(())
    }
}

pub fn describe_error(error: &ReadError) -> String {
    match error {
        ReadError::OutOfRange { start, end } => {
            format!("the offset is outside the range from {start} to {end}")
        }
        ReadError::NotCommitted => "the offset is not committed".to_owned(),
        ReadError::Offline(cause) => format!("the log is offline: {cause}"),
        ReadError::Stopping => "the store is stopping".to_owned(),
        ReadError::Damaged(cause) => format!("the log is damaged: {cause}"),
        ReadError::Remote => "the offset is in the object store".to_owned(),
        ReadError::LargeBatch(bytes) => format!("a batch of {bytes} bytes exceeds the block"),
    }
}

/// What a read or a deletion has done, after "it".
pub fn describe_result<T>(result: &Result<T, ReadError>) -> String {
    match result {
        Ok(_) => "succeeds".to_owned(),
        Err(error) => format!("fails because {}", describe_error(error)),
    }
}

fn describe_producer((last_sequence, transaction): (i32, Option<Offset>)) -> String {
    let transaction = transaction.map_or("no open transaction".to_owned(), |first| {
        format!("an open transaction from offset {first}")
    });
    format!("the last sequence {last_sequence} and {transaction}")
}
