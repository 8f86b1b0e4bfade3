//! The model of one share partition: what is known of each record, and the locks of each leader.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_core::config::Config;
use trialog_core::share::state::State;
use trialog_core::time::Instant;
use trialog_core::wire::share_fetch_response::PartitionData;
use trialog_core::wire::{ErrorCode, Str, batch};
use trialog_sim_base::net::MachineId;

const ACCEPT: i8 = 1;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// The node that serves a request.
pub struct Leader<'a> {
    pub machine: MachineId,
    pub epoch: i32,
    pub now: Instant,
    pub config: &'a Config,
    pub log_end: i64,
    /// The share coordinator's state, or that it has none. Known on a single node, where it shows a missing write without a crash.
    pub stored: Option<Option<&'a State>>,
}

impl Leader<'_> {
    fn lock_duration(&self) -> Duration {
        Duration::from_millis(
            self.config
                .group_share_record_lock_duration_ms()
                .unsigned_abs(),
        )
    }

    /// True if the coordinator's state is known, and lacks something.
    fn has_not_stored(&self, has: impl FnOnce(&State) -> bool) -> bool {
        self.stored.is_some_and(|state| !state.is_some_and(has))
    }
}

/// The acknowledgements of one request for one partition.
#[derive(Clone, Debug)]
pub struct Attempt {
    received_at: Instant,
    /// The leader epoch at its arrival; `None` if the node had no replica.
    epoch: Option<i32>,
    /// The offset, the type, and the delivery count of the sender's lock if it had one.
    offsets: Vec<(i64, i8, Option<i16>)>,
}

impl Attempt {
    pub fn new(received_at: Instant, types: impl Iterator<Item = (i64, i8)>) -> Attempt {
        Attempt {
            received_at,
            epoch: None,
            offsets: types.map(|(offset, kind)| (offset, kind, None)).collect(),
        }
    }
}

/// The history of a delivered record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Record {
    /// The accepts and the rejects of its holders that have succeeded, or may have.
    pub accepts: i32,
    pub rejects: i32,
    /// Whether it has had its last attempt.
    pub is_exhausted: bool,
    /// The lowest leader epoch in which an accept or a reject was confirmed.
    confirmed_in: Option<i32>,
}

#[derive(Clone, Debug)]
struct Lock {
    member: Str,
    count: i16,
    until: Instant,
    /// The acknowledgements and session ends that have ended it, or may have.
    endings: i32,
}

impl Lock {
    fn is_held(&self, now: Instant) -> bool {
        self.endings == 0 && now < self.until
    }
}

#[derive(Clone, Debug, Default)]
pub struct SharePartition {
    pub records: BTreeMap<i64, Record>,
    /// The log end at the first successful fetch. The start offset is not above it.
    pub first_end: Option<i64>,
    /// The last lock of each incomplete offset, by machine and leader epoch.
    locks: BTreeMap<(MachineId, i32), BTreeMap<i64, Lock>>,
    /// The most offsets in a delivered batch.
    batch_len_max: i64,
}

impl SharePartition {
    pub fn forget_locks(&mut self, machine: MachineId) {
        self.locks.retain(|(host, _), _| *host != machine);
    }

    pub fn end_session(&mut self, machine: MachineId, member: &Str) {
        let locks = self
            .locks
            .range_mut((machine, 0)..=(machine, i32::MAX))
            .flat_map(|(_, locks)| locks.values_mut());
        locks
            .filter(|lock| lock.member == *member)
            .for_each(|lock| lock.endings += 1);
    }

    /// Acknowledgements have arrived. They count as possibly applied until a response says otherwise.
    pub fn on_attempt(&mut self, leader: &Leader, member: &Str, attempt: &mut Attempt) {
        let locks = self
            .locks
            .entry((leader.machine, leader.epoch))
            .or_default();
        attempt.epoch = Some(leader.epoch);
        for (offset, _, count) in &mut attempt.offsets {
            *count = locks
                .get(offset)
                .filter(|lock| lock.member == *member)
                .map(|lock| lock.count);
        }
        self.count(leader, attempt, 1);
    }

    fn lock_of(&mut self, leader: &Leader, offset: i64, count: Option<i16>) -> Option<&mut Lock> {
        self.locks
            .get_mut(&(leader.machine, leader.epoch))?
            .get_mut(&offset)
            .filter(|lock| Some(lock.count) == count)
    }

    fn count(&mut self, leader: &Leader, attempt: &Attempt, change: i32) {
        for &(offset, kind, count) in &attempt.offsets {
            if let Some(lock) = self
                .lock_of(leader, offset, count)
                .filter(|_| kind != RENEW)
            {
                lock.endings += change;
            }
            match (
                self.records.get_mut(&offset).filter(|_| count.is_some()),
                kind,
            ) {
                (Some(record), ACCEPT) => record.accepts += change,
                (Some(record), REJECT) => record.rejects += change,
                _ => {}
            }
        }
    }

    pub fn on_result(
        &mut self,
        leader: &Leader,
        attempt: &Attempt,
        error: ErrorCode,
    ) -> Result<(), String> {
        match error {
            _ if attempt.epoch != Some(leader.epoch) => Ok(()),
            ErrorCode::NONE => attempt
                .offsets
                .iter()
                .try_for_each(|entry| self.confirm(leader, attempt.received_at, *entry)),
            ErrorCode::INVALID_RECORD_STATE | ErrorCode::INVALID_REQUEST => {
                self.count(leader, attempt, -1);
                let is_held = |&(offset, _, count): &_| {
                    self.lock_of(leader, offset, count)
                        .is_some_and(|lock| lock.is_held(leader.now))
                };
                match attempt.offsets.iter().all(is_held) {
                    true => Err(format!(
                        "the acknowledgements from offset {} on failed with {error}, although the member holds their locks",
                        attempt.offsets[0].0
                    )),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn confirm(
        &mut self,
        leader: &Leader,
        received_at: Instant,
        (offset, kind, count): (i64, i8, Option<i16>),
    ) -> Result<(), String> {
        if kind == RENEW
            && let Some(lock) = self
                .lock_of(leader, offset, count)
                .filter(|lock| lock.is_held(leader.now))
        {
            lock.until = received_at + leader.lock_duration();
        }
        if kind != ACCEPT && kind != REJECT {
            return Ok(());
        }
        if leader.has_not_stored(|state| {
            offset < state.start
                || state
                    .ranges
                    .iter()
                    .any(|range| (range.first..range.end).contains(&offset) && range.state != 0)
        }) {
            return Err(format!(
                "the acknowledgement of offset {offset} is confirmed, but the share coordinator does not have it"
            ));
        }
        if let Some(record) = self.records.get_mut(&offset) {
            record.confirmed_in = Some(
                record
                    .confirmed_in
                    .map_or(leader.epoch, |epoch| epoch.min(leader.epoch)),
            );
        }
        self.locks
            .entry((leader.machine, leader.epoch))
            .or_default()
            .remove(&offset);
        Ok(())
    }

    pub fn on_fetched(
        &mut self,
        leader: &Leader,
        member: &Str,
        fetched: &PartitionData,
    ) -> Result<(), String> {
        self.first_end.get_or_insert(leader.log_end);
        if leader.has_not_stored(|state| state.start >= 0) {
            return Err(
                "a fetch has succeeded, but the share coordinator has no start offset".to_owned(),
            );
        }
        let headers = batch::batches(&fetched.records.to_bytes())
            .flatten()
            .map(|view| view.header);
        let batches = Vec::from_iter(
            headers
                .filter(|header| !header.is_control())
                .map(|header| header.base_offset.0..header.next_offset().0),
        );
        self.batch_len_max = batches
            .iter()
            .map(|batch| batch.end - batch.start)
            .fold(self.batch_len_max, i64::max);
        let ranges = fetched.acquired_records.iter();
        let acquired = Vec::from_iter(ranges.flat_map(|range| {
            (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
        }));
        let limit = leader.config.group_share_delivery_count_limit() as i16;
        for &(offset, count) in &acquired {
            let checked = if !batches.iter().any(|batch| batch.contains(&offset)) {
                Err("is not in the response".to_owned())
            } else if count > limit {
                Err(format!("exceeds the limit of {limit}"))
            } else if count == limit && limit > 2 && acquired.len() > 1 {
                Err("is its last, and is not alone".to_owned())
            } else {
                self.deliver(leader, member, offset, count)
            };
            checked.map_err(|why| format!("delivery {count} of offset {offset} {why}"))?;
            self.records.entry(offset).or_default().is_exhausted |= count == limit;
        }
        let locks = self
            .locks
            .entry((leader.machine, leader.epoch))
            .or_default();
        let held = locks
            .values()
            .filter(|lock| lock.is_held(leader.now))
            .count() as i64;
        let locks_max = leader.config.group_share_partition_max_record_locks();
        match held > locks_max + self.batch_len_max {
            true => Err(format!(
                "{held} records are locked, which exceeds the limit of {locks_max} by more than a batch"
            )),
            false => Ok(()),
        }
    }

    fn deliver(
        &mut self,
        leader: &Leader,
        member: &Str,
        offset: i64,
        count: i16,
    ) -> Result<(), String> {
        // Kafka's `SharePartition.acquire` does not contact the coordinator either, so a former leader cannot know of later accepts.
        if self
            .records
            .get(&offset)
            .and_then(|record| record.confirmed_in)
            .is_some_and(|epoch| epoch <= leader.epoch)
        {
            return Err("follows its confirmed accept or reject".to_owned());
        }
        let lock = Lock {
            member: member.clone(),
            count,
            until: leader.now + leader.lock_duration(),
            endings: 0,
        };
        match self
            .locks
            .entry((leader.machine, leader.epoch))
            .or_default()
            .insert(offset, lock)
        {
            Some(last) if last.is_held(leader.now) => {
                Err(format!("comes while {} holds its lock", last.member))
            }
            Some(last) if count != last.count + 1 => {
                Err(format!("follows delivery {}", last.count))
            }
            _ => Ok(()),
        }
    }
}
