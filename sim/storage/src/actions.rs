//! The actions of a trace. Each seed enables a subset, so that the rare ones meet each other often.

mod races;

use std::time::Duration;

use bytes::Bytes;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_log::{Append, AppendError, NewLog, Origin, TimestampQuery};
use trialog_sim_base::Invariant;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::disk::PowerLoss;
use trialog_sim_harness::enabled_actions;
use trialog_wire::ids::{LogId, Offset, PartitionIndex, ProducerId, Uuid};
use trialog_wire::wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchHeader, BatchOptions, RecordToWrite,
    encode_batch,
};

use crate::model::{Batch, Content, Partition, State, Truncation};
use crate::process::Crash;
use crate::world::{Phase, World};
use crate::{Checked, require};

const TRANSACTIONAL: [ProducerId; 2] = [ProducerId(3), ProducerId(4)];
/// Its sequence wraps within a few batches, and the low 32 bits of its id are those of another.
pub const OLD_PRODUCER: ProducerId = ProducerId((1 << 32) + 1);
/// The first sequence of that producer.
pub const OLD_SEQUENCE: i32 = i32::MAX - 2;
pub const PRODUCERS: [ProducerId; 4] = [
    ProducerId(1),
    OLD_PRODUCER,
    TRANSACTIONAL[0],
    TRANSACTIONAL[1],
];

/// It gets the index of a partition that is in service, and its log.
type Action = fn(&mut World, usize, LogId) -> Checked;

/// See [`enabled_actions`].
const ACTIONS: [(Action, usize, u64); 18] = [
    (World::append_some, 12, 1),
    (|world, _, _| world.sleep(), 4, 1),
    (World::run_maintenance, 2, 1),
    (World::consume, 4, 2),
    (World::truncate, 3, 2),
    (World::delete_records, 2, 2),
    (World::move_log, 4, 2),
    (World::delete_log, 1, 3),
    (World::take_offline, 1, 4),
    (World::fill_disk, 2, 3),
    (World::fail_disk, 1, 4),
    (World::stall_disk, 2, 2),
    (World::stall_read, 2, 3),
    (World::replace_stalled, 1, 3),
    (World::rework_transactions, 3, 2),
    (World::race, 1, 1),
    (|world, _, _| world.restart(), 1, 2),
    (World::replace_read_records, 1, 2),
];

impl World {
    /// Creates the logs of all topics.
    pub fn create_logs(&mut self) -> Checked {
        (1..self.partitions.len()).try_for_each(|index| self.create_log(index))?;
        self.wait_for("the new logs", |world| {
            world
                .partitions
                .iter()
                .all(|partition| partition.state == State::Exists)
        })
    }

    /// Takes a random action, and then some steps.
    pub fn act(&mut self) -> Checked {
        let actions = enabled_actions(self.setup.seed, &ACTIONS);
        let draws = &mut self.process.draws;
        let (action, steps) = (
            draws.pick(&actions),
            draws.pick(&[0, 2, 5, 12, 40, 200, 200]),
        );
        let index = if draws.one_in(12) {
            0
        } else {
            1 + draws.index(self.partitions.len() - 1)
        };
        let (commits, restarts) = (draws.one_in(2), draws.one_in(8));
        let partition = &self.partitions[index];
        let view = partition.id.and_then(|id| self.process.store.view(id));
        let is_offline = view.is_some_and(|view| view.health.is_offline());
        match self.serving(index) {
            Some((id, _)) => action(self, index, id)?,
            None if partition.id.is_none() => self.create_log(index)?,
            None if is_offline && restarts => self.restart()?,
            None if is_offline => self.append(0)?,
            None => {}
        }
        self.steps(steps)?;
        if commits {
            self.commit(index);
        }
        self.process.shorten_holds();
        match self.full_for {
            0 | 1 => self.free_disk(),
            _ => self.full_for -= 1,
        }
        if self.phase == Phase::Fatal {
            self.crash(Crash::Kill);
            self.start()?;
        }
        Ok(())
    }

    fn note(&mut self, index: usize, action: std::fmt::Arguments<'_>) {
        self.process
            .trace
            .note(|| format!("{}: {action}", self.partitions[index]));
    }

    /// Raises the high watermark as far as possible.
    pub fn commit(&mut self, index: usize) {
        if let Some((id, view)) = self.serving(index)
            && view.acknowledged > view.high_watermark
        {
            let offset = view.acknowledged;
            self.note(index, format_args!("commit up to {offset}"));
            self.partitions[index].high_watermark = offset;
            self.process.store.note_high_watermark(id, offset);
        }
    }

    fn create_log(&mut self, index: usize) -> Checked {
        let (old, draws) = (&self.partitions[index], &mut self.process.draws);
        let may_return = old.state == State::Absent { may_return: true };
        let topic_id = match may_return && self.deleted.remove(&old.topic_id) {
            true => old.topic_id,
            false => Uuid((u128::from(draws.word()) << 56).to_be_bytes()),
        };
        // The store survives the failure of the last directory only, unless that has the metadata log.
        let dir = draws.index(3).min(self.setup.dirs - 1);
        let dir = if self.process.store.directory_online(dir) {
            dir
        } else {
            0
        };
        let new = NewLog {
            topic: old.topic.to_owned(),
            topic_id,
            partition: PartitionIndex(0),
            config: old.config.clone(),
            dir: Some(dir),
        };
        self.partitions[index] =
            Partition::new(old.topic, topic_id, old.config.clone(), State::Creating);
        self.note(
            index,
            format_args!("create in /d{dir} with topic id {topic_id}"),
        );
        self.partitions[index].id = Some(self.process.call(|store, cx| store.create(cx, new))?);
        self.take_events().map(drop)
    }

    fn delete_log(&mut self, index: usize, id: LogId) -> Checked {
        let (partition, way) = (&mut self.partitions[index], self.process.draws.below(4));
        if partition.is_metadata() {
            return Ok(());
        }
        (partition.state, partition.id) = (
            State::Absent {
                may_return: way > 0,
            },
            None,
        );
        self.deleting.insert(id, partition.topic_id);
        self.requests.retain(|_, (other, _)| *other != index);
        match way {
            0 => {
                self.note(index, format_args!("delete the topic"));
                self.call(|store, cx| store.delete(cx, id))
            }
            1 => self.set_aside(index, id),
            _ => {
                self.note(index, format_args!("delete the replica"));
                self.call(|store, cx| store.delete_moved(cx, id))
            }
        }
    }

    fn set_aside(&mut self, index: usize, id: LogId) -> Checked {
        self.note(index, format_args!("set aside"));
        self.call(|store, cx| drop(store.set_aside(cx, id)))?;
        self.wait_for("the log to be set aside", |world| {
            !world.deleting.contains_key(&id) || world.process.has_failed
        })?;
        let partition = &self.partitions[index];
        let names = self
            .process
            .disk
            .list(partition.dir, &[])
            .unwrap_or_default();
        let is_kept = names
            .iter()
            .any(|name| name.starts_with(partition.topic) && name.ends_with("-stray"));
        require!(
            is_kept || self.process.has_failed,
            Lost,
            "{partition} was deleted instead of set aside"
        );
        Ok(())
    }

    fn append_some(&mut self, index: usize, _: LogId) -> Checked {
        (0..self.process.draws.pick(&[1, 1, 2, 4])).try_for_each(|_| self.append(index))
    }

    pub fn append(&mut self, index: usize) -> Checked {
        self.append_aged(index, 0)
    }

    /// Appends a batch whose timestamp is about `age_ms` old.
    fn append_aged(&mut self, index: usize, age_ms: i64) -> Checked {
        let Some((id, _)) = self.serving(index).filter(|_| self.phase == Phase::Running) else {
            return Ok(());
        };
        let (partition, draws) = (&mut self.partitions[index], &mut self.process.draws);
        partition.epoch.0 += i32::from(draws.one_in(6));
        let now = self.process.now.wall;
        let timestamp = now.0 - age_ms + 3 * self.appends as i64 + draws.around_zero(5);
        let (append, content) =
            draw_batch(draws, partition, timestamp, self.setup.has_transactions);
        let (mut header, body) = (append.batch.header, append.batch.body.clone());
        if header.base_sequence == OLD_SEQUENCE {
            // The broker has rejected a later batch of this producer, before it became the leader.
            let mut later = header;
            later.base_sequence = 0;
            self.process
                .call(|store, _| store.note_rejected(id, &later))?;
        }

        match self
            .process
            .call(|store, cx| store.append(cx, id, append))?
        {
            Ok(appended) => {
                (header.base_offset, header.leader_epoch) = (appended.base, partition.epoch);
                partition.append(Batch {
                    header,
                    body,
                    content,
                    arrival: Some(now),
                    loaded_outcome: None,
                    is_removed: false,
                })?;
                self.appends += 1;
                self.note(
                    index,
                    format_args!(
                        "append {} to {}: {} bytes, epoch {}, producer {}, {content:?}",
                        appended.base,
                        appended.last,
                        header.size(),
                        header.leader_epoch,
                        header.producer_id
                    ),
                );
            }
            Err(AppendError::Full(_)) if self.process.was_full => {}
            Err(error) => {
                return Err((
                    Invariant::Order,
                    format!("{partition} rejects a valid batch: {error}"),
                ));
            }
        }
        self.take_events().map(drop)
    }

    pub fn sleep(&mut self) -> Checked {
        let ms = self.process.draws.pick(&[30, 110, 110, 1_100]);
        self.process.trace.note(|| format!("{ms} ms pass"));
        self.process.advance_clock(Duration::from_millis(ms));
        Ok(())
    }

    /// Gives retention, the cleaner and the writeback their turn.
    fn run_maintenance(&mut self, index: usize, _: LogId) -> Checked {
        self.commit(index);
        self.sleep()?;
        self.overtake()
    }

    fn consume(&mut self, index: usize, _: LogId) -> Checked {
        let Some((_, view)) = self.serving(index) else {
            return Ok(());
        };
        let (start, below) = (view.start, view.high_watermark);
        let from = self.offset_between(start, below);
        self.note(
            index,
            format_args!("read from {from}, and look up timestamps"),
        );
        self.look_up(
            index,
            TimestampQuery {
                target: TimestampTarget::Max,
                below,
            },
        )?;
        self.look_up_any(index, below)?;
        self.read(index, from, below)
    }

    fn offset_between(&mut self, low: Offset, high: Offset) -> Offset {
        Offset(
            self.process
                .draws
                .between(low.0 as u64, high.0.max(low.0) as u64) as i64,
        )
    }

    fn truncate(&mut self, index: usize, id: LogId) -> Checked {
        self.requests.retain(|_, (other, _)| *other != index);
        let (partition, draws) = (&mut self.partitions[index], &mut self.process.draws);
        if draws.one_in(8) {
            let start = match partition.durable_start.0 {
                start @ 1.. if draws.one_in(2) => Offset(start - 1),
                _ => Offset(partition.end.0 + 100),
            };
            partition.truncation = Some(Truncation::All(start));
            self.note(index, format_args!("truncate fully, and start at {start}"));
            return self.call(|store, cx| store.truncate_fully(cx, id, start));
        }
        // A committed record of a compacted log may have replaced an earlier one.
        let min = if partition.config.compact {
            partition.high_watermark
        } else {
            partition.start
        };
        let headers = partition.batches_from(min).rev().map(|batch| batch.header);
        let depth = draws.pick(&[1, 3, 8]);
        let Some(first) = draws.choose(
            headers
                .filter(|header| header.base_offset >= min)
                .take(depth),
        ) else {
            return Ok(());
        };
        self.truncate_from(index, id, &first)
    }

    /// Removes the batch `first` and all later ones.
    fn truncate_from(&mut self, index: usize, id: LogId, first: &BatchHeader) -> Checked {
        self.requests.retain(|_, (other, _)| *other != index);
        let partition = &mut self.partitions[index];
        partition.truncation = Some(Truncation::To(first.base_offset));
        partition.permit_loss_from(first.base_offset);
        let to = self.offset_between(first.base_offset, first.last_offset());
        self.note(index, format_args!("truncate to {to}"));
        self.call(|store, cx| store.truncate(cx, id, to))
    }

    fn delete_records(&mut self, index: usize, id: LogId) -> Checked {
        self.commit(index);
        let Partition {
            start,
            high_watermark,
            ..
        } = self.partitions[index];
        let to = self.offset_between(start, high_watermark);
        self.delete_records_below(index, id, to)
    }

    pub fn delete_records_below(&mut self, index: usize, id: LogId, to: Offset) -> Checked {
        self.note(index, format_args!("delete the records below {to}"));
        self.partitions[index].start = to;
        let result = self
            .process
            .call(|store, cx| store.delete_records(cx, id, to))?;
        require!(
            result.is_ok(),
            Protocol,
            "the deletion of committed records {}",
            crate::reads::describe_result(&result)
        );
        self.take_events().map(drop)
    }

    /// Starts a move to the other log directory, or completes or cancels the one in progress.
    fn move_log(&mut self, index: usize, id: LogId) -> Checked {
        let dir = self.partitions[index].dir;
        match self.process.store.move_of(id) {
            _ if self.setup.dirs == 1 || self.partitions[index].is_metadata() => Ok(()),
            None => {
                self.note(index, format_args!("move to /d{}", 1 - dir));
                self.call(|store, cx| store.move_log(cx, id, 1 - dir))?;
                self.overtake()
            }
            Some(_) if self.process.draws.one_in(8) => {
                self.note(index, format_args!("cancel the move"));
                self.call(|store, cx| store.move_log(cx, id, dir))
            }
            Some(_) => {
                self.note(index, format_args!("commit the move if it has caught up"));
                self.call(|store, cx| store.commit_move(cx, id))?;
                self.append(index)
            }
        }
    }

    /// Takes an intact log offline. The next start must find all its records.
    fn take_offline(&mut self, index: usize, id: LogId) -> Checked {
        if self.partitions[index].is_metadata() {
            return Ok(());
        }
        self.note(index, format_args!("take offline"));
        self.partitions[index].is_taken_offline = true;
        self.call(|store, cx| store.reject_duplicates(cx, [id, id]))
    }

    fn fill_disk(&mut self, index: usize, id: LogId) -> Checked {
        self.limit_space();
        self.append_some(index, id)
    }

    pub fn limit_space(&mut self) {
        let process = &mut self.process;
        let free = process.draws.pick(&[0, 0, 300, 800, 1_500]);
        process.disk.set_full(true);
        if process.draws.one_in(2) {
            process.disk.set_contended();
        }
        process.disk.set_free_bytes(Some(free));
        process
            .trace
            .note(|| format!("the disk has {free} bytes left"));
        self.full_for = process.draws.between(1, 4);
        self.limit_journal_volume(free);
    }

    pub fn free_disk(&mut self) {
        if std::mem::take(&mut self.full_for) > 0 {
            self.process
                .trace
                .note(|| "the disk has space again".to_owned());
            self.process.disk.set_full(false);
        }
    }

    fn fail_disk(&mut self, index: usize, _: LogId) -> Checked {
        let kind = self.process.draws.pick(&["sync", "sync", "write", ""]);
        self.process.next_failure = Some((self.partitions[index].dir, kind));
        Ok(())
    }

    /// Holds back the write or the sync of an append, and all else that is in flight then.
    fn stall_disk(&mut self, index: usize, _: LogId) -> Checked {
        self.append(index)?;
        self.stall_soon(3)
    }

    /// Lets the cleaner and retention overtake a read.
    fn stall_read(&mut self, index: usize, id: LogId) -> Checked {
        self.consume(index, id)?;
        self.stall_soon(8)?;
        self.run_maintenance(index, id)
    }

    /// Lets a truncation and the next appends overtake a sync.
    fn replace_stalled(&mut self, index: usize, id: LogId) -> Checked {
        self.stall_disk(index, id)?;
        if self.serving(index).is_some() {
            self.truncate(index, id)?;
        }
        self.overtake()?;
        self.append_some(index, id)
    }

    /// Replaces records that a read has brought into the caches, and reads again. The first round
    /// drops the recent batches from memory, so the second reads from disk.
    fn replace_read_records(&mut self, index: usize, id: LogId) -> Checked {
        for _ in 0..2 {
            self.read_all(index)?;
            self.overtake()?;
            if self.serving(index).is_none() || self.phase != Phase::Running {
                return Ok(());
            }
            self.truncate(index, id)?;
            self.overtake()?;
            self.append_some(index, id)?;
            self.overtake()?;
        }
        self.read_all(index)
    }

    fn stall_soon(&mut self, steps_max: u64) -> Checked {
        let (steps, actions) = (
            self.process.draws.between(0, steps_max),
            self.process.draws.between(2, 10),
        );
        self.steps(steps)?;
        self.process
            .trace
            .note(|| "the operations in flight stall".to_owned());
        self.process.hold_all(actions);
        Ok(())
    }

    fn restart(&mut self) -> Checked {
        if self.process.draws.one_in(3) {
            self.stop()?;
        }
        self.crash_somehow();
        self.start()
    }

    pub fn crash_somehow(&mut self) {
        let crash = self
            .process
            .draws
            .pick(&[Crash::Kill, Crash::Power(PowerLoss::Drawn)]);
        self.crash(crash);
    }
}

/// A batch that the log must accept next.
fn draw_batch(
    draws: &mut Draws,
    partition: &Partition,
    timestamp: i64,
    has_transactions: bool,
) -> (Append, Content) {
    let mut options = BatchOptions::default();
    let mut origin = draws.pick(&[Origin::Client, Origin::Client, Origin::Coordinator]);
    if partition.is_metadata() {
        origin = Origin::Coordinator;
    }
    if origin == Origin::Client {
        let producer = if has_transactions && draws.one_in(2) {
            draws.pick(&TRANSACTIONAL)
        } else {
            draws.pick(&PRODUCERS)
        };
        options = BatchOptions {
            attributes: if TRANSACTIONAL.contains(&producer) && has_transactions {
                ATTRIBUTE_TRANSACTIONAL
            } else {
                0
            },
            producer_id: producer,
            producer_epoch: 0,
            base_sequence: partition.next_sequence(producer),
        };
    }
    let (content, key, value, count);
    if partition.open_transaction(options.producer_id).is_some() && !draws.one_in(4) {
        content = draws.pick(&[Content::Commit, Content::Abort]);
        (key, value, count) = (
            vec![0, 0, 0, u8::from(content == Content::Commit)],
            vec![0; 6],
            1,
        );
        options.attributes |= ATTRIBUTE_CONTROL;
        (options.base_sequence, origin) = (-1, Origin::Marker { version: 1 });
    } else {
        key = vec![draws.below(4) as u8];
        content = Content::Key(key[0]);
        count = if partition.config.compact {
            1
        } else {
            draws.pick(&[1, 1, 2, 3])
        };
        // Few sizes, so that an outdated batch often fits exactly where a new one is.
        value = draws
            .word()
            .to_be_bytes()
            .repeat(draws.pick(&[3, 3, 18, 42, 96]) / count);
    }
    let record = RecordToWrite {
        timestamp,
        key: Some(Bytes::from(key)),
        value: Some(Bytes::from(value)),
        headers: Vec::new(),
    };
    let batch = ValidBatch::trusted(&encode_batch(options, &vec![record; count]))
        .expect("one complete batch");
    (
        Append {
            batch,
            epoch: partition.epoch,
            origin,
        },
        content,
    )
}
