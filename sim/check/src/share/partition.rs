//! The model of one share partition: what is known of each record, and the locks of each leader.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_base::time::Instant;
use trialog_share::state::State;
use trialog_sim_base::net::MachineId;
use trialog_wire::wire::share_fetch_response::PartitionData;
use trialog_wire::wire::{ErrorCode, Str, batch};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// The node that serves a request.
pub struct Leader<'a> {
    pub machine: MachineId,
    pub epoch: i32,
    /// The committed metadata of another node has a later leader epoch.
    pub is_superseded: bool,
    pub now: Instant,
    pub config: &'a Config,
    /// The group's properties in the node's metadata.
    pub overrides: &'a BTreeMap<String, String>,
    pub log_end: i64,
    /// The cleaner may remove a record that is not complete.
    pub is_compacted: bool,
    /// The share coordinator's state, or that it has none. Known on a single node, where it shows a missing write without a crash.
    pub stored: Option<Option<&'a State>>,
}

impl Leader<'_> {
    /// A `group.` property of the broker, unless the group overrides it.
    fn setting(&self, key: BrokerKey<i64>) -> i64 {
        let set = self.overrides.get(key.name.trim_start_matches("group."));
        set.and_then(|value| value.parse().ok())
            .unwrap_or_else(|| self.config.get(key))
    }

    fn lock_duration(&self) -> Duration {
        let ms = self.setting(broker_key::GROUP_SHARE_RECORD_LOCK_DURATION_MS);
        Duration::from_millis(ms.unsigned_abs())
    }

    /// True if the coordinator's state is known, and lacks something.
    fn has_not_stored(&self, has: impl FnOnce(&State) -> bool) -> bool {
        self.stored.is_some_and(|state| !state.is_some_and(has))
    }
}

/// The acknowledgements of one request for one partition.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The end of a lock that it renews.
    renewed_until: Instant,
    /// The leader epoch at its arrival; `None` if the node had no replica.
    epoch: Option<i32>,
    /// The offset, the type, and the delivery count of the sender's lock if it had one.
    offsets: Vec<(i64, i8, Option<i16>)>,
}

impl Attempt {
    pub fn new(received_at: Instant, types: impl Iterator<Item = (i64, i8)>) -> Attempt {
        Attempt {
            renewed_until: received_at,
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
    /// Whether it was delivered in a transactional batch.
    pub is_transactional: bool,
    /// The lowest leader epoch in which an accept or a reject was confirmed.
    confirmed_in: Option<i32>,
    /// The highest delivery count under any leader.
    deliveries: i16,
    /// The delivery count and the leader epoch of the last confirmed release.
    released: Option<(i16, i32)>,
}

impl Record {
    pub fn may_be_complete(&self) -> bool {
        self.accepts + self.rejects > 0 || self.is_exhausted
    }

    /// Counts a delivery. Locks are not stored, so a new leader may repeat a count, unless the
    /// release of that delivery was confirmed.
    fn deliver(&mut self, count: i16, epoch: i32) -> Result<(), String> {
        if let Some((released, released_in)) = self.released
            && released_in <= epoch
            && count <= released
        {
            return Err(format!(
                "follows the confirmed release of delivery {released} in leader epoch {released_in}"
            ));
        }
        if count > self.deliveries + 1 {
            return Err(format!("follows delivery {}", self.deliveries));
        }
        self.deliveries = self.deliveries.max(count);
        Ok(())
    }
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
    /// Whether a leader's log has been configured for compaction.
    pub is_compacted: bool,
    /// The last lock of each incomplete offset, by machine and leader epoch.
    locks: BTreeMap<(MachineId, i32), BTreeMap<i64, Lock>>,
    /// The most offsets in a delivered batch.
    batch_len_max: i64,
    /// The complete offsets that a deposed leader has delivered, until they are reported.
    pub stale_deliveries: Vec<i64>,
}

/// The greatest overrides that a group has had. An admin only raises these limits above the
/// broker's, and what a limit has allowed outlasts its removal.
#[derive(Clone, Copy, Debug, Default)]
pub struct RaisedLimits {
    deliveries: i64,
    locks: i64,
}

impl RaisedLimits {
    pub fn observe(&mut self, overrides: &BTreeMap<String, String>) {
        let number = |name: &str| {
            overrides
                .get(name)
                .and_then(|value| value.parse().ok())
                .unwrap_or(0)
        };
        self.deliveries = self.deliveries.max(number("share.delivery.count.limit"));
        self.locks = self.locks.max(number("share.partition.max.record.locks"));
    }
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
        attempt.renewed_until = leader.now + leader.lock_duration();
        for (offset, _, count) in &mut attempt.offsets {
            *count = locks
                .get(offset)
                .filter(|lock| lock.member == *member)
                .map(|lock| lock.count);
        }
        self.count(leader, attempt, 1);
    }

    /// Checks that the sender of successful acknowledgements has held their records. Only offsets
    /// below the start offset are ignored, and a request that waits may find the record there.
    fn check_holder(&self, leader: &Leader, member: &Str, offset: i64) -> Result<(), String> {
        let locks = self.locks.get(&(leader.machine, leader.epoch));
        let lock = locks.and_then(|locks| locks.get(&offset));
        let may_be_complete = leader.is_compacted
            || self
                .records
                .get(&offset)
                .is_none_or(Record::may_be_complete);
        let holder = match lock {
            Some(lock) if lock.member == *member => return Ok(()),
            Some(lock) if lock.is_held(leader.now) => format!("{} holds it", lock.member),
            _ if may_be_complete => return Ok(()),
            _ => format!(
                "the member has no lock on it in leader epoch {}",
                leader.epoch
            ),
        };
        Err(format!(
            "the acknowledgement of offset {offset} has succeeded, although {holder}"
        ))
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
        member: &Str,
        attempt: &Attempt,
        error: ErrorCode,
    ) -> Result<(), String> {
        match error {
            _ if attempt.epoch != Some(leader.epoch) => Ok(()),
            ErrorCode::NONE => {
                attempt
                    .offsets
                    .iter()
                    .try_for_each(|&entry @ (offset, _, count)| {
                        if count.is_none() {
                            self.check_holder(leader, member, offset)?;
                        }
                        self.confirm(leader, attempt.renewed_until, entry)
                    })
            }
            ErrorCode::INVALID_RECORD_STATE | ErrorCode::INVALID_REQUEST => {
                self.count(leader, attempt, -1);
                // The share coordinator fences a former leader, which then drops its locks. So does
                // Kafka's `SharePartitionManager.fencedSharePartitionHandler`, and the next
                // `SharePartition` rejects the acknowledgement of a batch that it lacks.
                if leader.is_superseded && error == ErrorCode::INVALID_RECORD_STATE {
                    return Ok(());
                }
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
        renewed_until: Instant,
        (offset, kind, count): (i64, i8, Option<i16>),
    ) -> Result<(), String> {
        if kind == RENEW
            && let Some(lock) = self
                .lock_of(leader, offset, count)
                .filter(|lock| lock.is_held(leader.now))
        {
            lock.until = renewed_until.min(leader.now + leader.lock_duration());
        }
        if kind == RELEASE
            && let Some(count) = count
            && let Some(record) = self.records.get_mut(&offset)
        {
            record.released = record.released.max(Some((count, leader.epoch)));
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
        raised: RaisedLimits,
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
        let batches = Vec::from_iter(headers.filter(|header| !header.is_control()).map(|header| {
            let offsets = header.base_offset.0..header.next_offset().0;
            (offsets, header.is_transactional())
        }));
        self.batch_len_max = batches
            .iter()
            .map(|(offsets, _)| offsets.end - offsets.start)
            .fold(self.batch_len_max, i64::max);
        let ranges = fetched.acquired_records.iter();
        let acquired = Vec::from_iter(ranges.flat_map(|range| {
            (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
        }));
        let limit = leader.setting(broker_key::GROUP_SHARE_DELIVERY_COUNT_LIMIT) as i16;
        let limit_min = leader.config.group_share_delivery_count_limit() as i16;
        for &(offset, count) in &acquired {
            let batch = batches
                .iter()
                .find(|(offsets, _)| offsets.contains(&offset));
            let checked = if batch.is_none() {
                Err("is not in the response".to_owned())
            } else if count > limit.max(raised.deliveries as i16) {
                Err(format!("exceeds the limit of {limit}"))
            } else if count == limit && limit > 2 && acquired.len() > 1 {
                Err("is its last, and is not alone".to_owned())
            } else {
                self.deliver(leader, member, offset, count)
            };
            checked.map_err(|why| format!("delivery {count} of offset {offset} {why}"))?;
            let record = self.records.entry(offset).or_default();
            record.is_exhausted |= count >= limit_min;
            record.is_transactional |= batch.is_some_and(|(_, is_transactional)| *is_transactional);
        }
        let locks = self
            .locks
            .entry((leader.machine, leader.epoch))
            .or_default();
        let held = locks
            .values()
            .filter(|lock| lock.is_held(leader.now))
            .count() as i64;
        let locks_max = leader
            .config
            .group_share_partition_max_record_locks()
            .max(raised.locks);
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
        let record = self.records.entry(offset).or_default();
        match record.confirmed_in {
            Some(epoch) if epoch <= leader.epoch => {
                return Err("follows its confirmed accept or reject".to_owned());
            }
            Some(_) => self.stale_deliveries.push(offset),
            None => {}
        }
        record.deliver(count, leader.epoch)?;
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
