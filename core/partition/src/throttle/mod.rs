//! Replication throttles (KIP-73): which replicas are throttled on this broker, and how many bytes they may transfer now.
//!
//! Kafka lets entire fetches pass while the average of its windows is below the rate, which overshoots by the size of a fetch. Here each
//! transfer is limited to the credit of a token bucket, so the rate also holds when one fetch is worth many seconds.

mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::collect::set_of;
use trialog_base::config::Config;
use trialog_base::time::Instant;
use trialog_metadata::{Delta, Image, Resource};
use trialog_wire::Str;
use trialog_wire::ids::PartitionIndex;

use super::Partition;
pub use queue::WaitQueue;

/// Held replicas resume when the credit of this much time has accrued. Transfers continue down to half of that.
pub(crate) const RESUME_INTERVAL: Duration = Duration::from_millis(100);
/// The credit of one byte. A rate times nanoseconds has this scale.
const BYTE: i128 = 1_000_000_000;

/// The side of replication that a throttle limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Bytes that this broker sends to followers.
    Leader,
    /// Bytes that it fetches from leaders.
    Follower,
}

impl Side {
    /// The prefix of the side's properties.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Side::Leader => "leader",
            Side::Follower => "follower",
        }
    }

    fn replicas_property(self) -> &'static str {
        match self {
            Side::Leader => "leader.replication.throttled.replicas",
            Side::Follower => "follower.replication.throttled.replicas",
        }
    }
}

/// The partitions of one topic that are throttled on this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Listed {
    All,
    Some(BTreeSet<PartitionIndex>),
}

impl Listed {
    /// Parses `*` or a list of `PARTITION:BROKER`. `None` if it names no replica of `broker`.
    fn parse(text: &str, broker: i32) -> Option<Listed> {
        let items = || text.split(',').map(str::trim);
        if items().any(|item| item == "*") {
            return Some(Listed::All);
        }
        let local = items().filter_map(|item| {
            let (partition, id) = item.split_once(':')?;
            (id.parse() == Ok(broker)).then_some(PartitionIndex(partition.parse().ok()?))
        });
        let local: BTreeSet<PartitionIndex> = set_of(local);
        (!local.is_empty()).then_some(Listed::Some(local))
    }
}

/// One side's throttle on this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Throttle {
    side: Side,
    /// Bytes per second. `None` limits nothing, and 0 pauses the throttled replicas.
    rate: Option<u64>,
    /// Credit accrues for this long: one quota window.
    burst: Duration,
    /// Traffic of in-sync replicas delays the others by at most this: all quota windows.
    memory: Duration,
    /// In [`BYTE`]s, at the time `at`. Negative after a transfer that exceeded it.
    credit: i128,
    at: Instant,
    /// The part of the open reservations that a refund may return, in [`BYTE`]s, at the time `at`. It counts towards the limit of one window.
    /// Otherwise each reservation that waits in a long poll would add a window to the next burst.
    refundable: i128,
    /// Counts the changes of the rate.
    generation: u64,
    /// By topic name.
    listed: BTreeMap<Str, Listed>,
}

impl Throttle {
    /// A throttle without a rate.
    pub fn new(side: Side, config: &Config) -> Throttle {
        let window = config.replication_quota_window_size_seconds();
        let windows = config.replication_quota_window_num();
        Throttle {
            side,
            rate: None,
            burst: Duration::from_secs(window.unsigned_abs()),
            memory: Duration::from_secs(window.saturating_mul(windows).unsigned_abs()),
            credit: 0,
            at: Instant(0),
            refundable: 0,
            generation: 0,
            listed: BTreeMap::new(),
        }
    }

    /// Applies changed metadata. True if the rate or the throttled replicas have changed.
    pub fn update(&mut self, now: Instant, config: &Config, image: &Image, delta: &Delta) -> bool {
        let mut has_changed = false;
        if delta.configures_brokers() {
            let property = format!("{}.replication.throttled.rate", self.side.name());
            let rate = config.set().get(&property);
            has_changed = self.set_rate(now, rate.and_then(|text| text.trim().parse().ok()));
        }
        let configured = delta.configs.iter();
        let configured = configured.filter(|resource| resource.kind == Resource::TOPIC);
        let removed = delta.topics_removed.iter().map(|topic| &topic.name);
        for topic in configured.map(|resource| &resource.name).chain(removed) {
            let properties = image.config(&Resource::topic(topic.clone()));
            let text = properties.get(self.side.replicas_property());
            let listed = text.and_then(|text| Listed::parse(text, config.node_id()));
            has_changed |= self.listed.get(topic) != listed.as_ref();
            match listed {
                Some(listed) => self.listed.insert(topic.detached(), listed),
                None => self.listed.remove(topic),
            };
        }
        has_changed
    }

    /// A new rate inherits neither credit nor debt, which could be worth hours at a lower rate.
    fn set_rate(&mut self, now: Instant, rate: Option<u64>) -> bool {
        let is_new = self.rate != rate;
        if is_new {
            self.rate = rate;
            self.credit = 0;
            self.at = now;
            self.refundable = 0;
            self.generation += 1;
        }
        is_new
    }

    /// Bytes per second, if a rate is set.
    pub fn rate(&self) -> Option<u64> {
        self.rate
    }

    /// True if the partition's traffic counts towards a rate.
    pub fn applies_to(&self, partition: &Partition) -> bool {
        self.rate.is_some()
            && match self.listed.get(&partition.topic) {
                Some(Listed::All) => true,
                Some(Listed::Some(indexes)) => indexes.contains(&partition.index),
                None => false,
            }
    }

    /// The bytes that throttled replicas may transfer now. 0 until [`Throttle::resumes_at`], if too few to be worth a fetch.
    pub fn allowance(&self, now: Instant) -> u64 {
        let credit = self.credit(now);
        match credit >= self.resume_credit() / 2 {
            true => u64::try_from(credit / BYTE).unwrap_or(u64::MAX),
            false => 0,
        }
    }

    /// When held replicas should resume; `None` while they are paused.
    pub fn resumes_at(&self) -> Option<Instant> {
        let rate = self.rate.filter(|rate| *rate > 0)?;
        let missing = self.resume_credit().saturating_sub(self.credit).max(0);
        let nanos = missing.unsigned_abs().div_ceil(rate.into());
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
        Some(Instant(self.at.0.saturating_add(nanos)))
    }

    /// Charges a transfer that the throttle controls. Its debt is paid in full, however large a batch is.
    fn charge(&mut self, now: Instant, bytes: u64) {
        self.advance(now);
        self.credit = self.credit.saturating_sub(i128::from(bytes) * BYTE);
    }

    /// Charges a transfer to an in-sync replica. Its debt is bounded, because nothing slows such a replica down.
    pub fn charge_in_sync(&mut self, now: Instant, bytes: u64) {
        self.advance(now);
        let debt_max = self.accrued(self.memory).saturating_add(self.refundable);
        let min = self.credit.min(-debt_max);
        self.charge(now, bytes);
        self.credit = self.credit.max(min);
    }

    /// Charges bytes in advance. The caller must refund them, after it has charged what was transferred.
    pub fn reserve(&mut self, now: Instant, bytes: u64) -> Reservation {
        self.charge(now, bytes);
        self.refundable += i128::from(bytes) * BYTE;
        Reservation {
            bytes,
            generation: self.generation,
        }
    }

    /// Charges the transfer that `reservation` has permitted.
    pub fn charge_reserved(&mut self, now: Instant, reservation: Reservation, bytes: u64) {
        if reservation.generation == self.generation {
            self.charge(now, bytes);
        } else {
            self.charge(now, bytes.saturating_sub(reservation.bytes));
        }
    }

    /// Ends a reservation, and returns its bytes unless new credit has displaced them.
    pub fn refund(&mut self, reservation: Reservation) {
        if reservation.generation == self.generation {
            let refund = self.refundable.min(i128::from(reservation.bytes) * BYTE);
            self.refundable -= refund;
            self.credit = self.credit.saturating_add(refund);
        }
    }

    fn advance(&mut self, now: Instant) {
        let accrued = self.accrued(now.since(self.at));
        let total = (self.credit + self.refundable).saturating_add(accrued);
        let overflow = total.saturating_sub(self.accrued(self.burst));
        // Only new credit displaces a reservation.
        self.refundable -= overflow.clamp(0, accrued.min(self.refundable));
        (self.credit, self.at) = (self.credit(now), now);
    }

    fn credit(&self, now: Instant) -> i128 {
        let credit = self.credit.saturating_add(self.accrued(now.since(self.at)));
        credit.min(self.accrued(self.burst))
    }

    fn resume_credit(&self) -> i128 {
        self.accrued(RESUME_INTERVAL).max(BYTE)
    }

    fn accrued(&self, time: Duration) -> i128 {
        let rate = i128::from(self.rate.unwrap_or(0));
        rate.saturating_mul(i128::try_from(time.as_nanos()).unwrap_or(i128::MAX))
    }
}

/// Bytes that a [`Throttle`] has charged in advance. After a change of the rate they pay only for
/// their own transfer: a refund could be worth minutes of a lower rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    bytes: u64,
    generation: u64,
}

impl Reservation {
    /// The reserved bytes.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.bytes
    }
}

/// The state of one side's throttle, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThrottleStatus {
    /// The side.
    pub side: Side,
    /// Bytes per second, if a rate is set.
    pub rate: Option<u64>,
    /// The replicas that wait for the throttle.
    pub held: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant(0) + Duration::from_millis(millis)
    }

    fn throttle(rate: u64) -> Throttle {
        let config = Config::single(1, &["/a"], &[]).expect("valid");
        let mut throttle = Throttle::new(Side::Leader, &config);
        throttle.set_rate(at(0), Some(rate));
        throttle
    }

    #[test]
    fn a_list_names_the_partitions_of_this_broker() {
        let indexes = |all: &[i32]| Listed::Some(all.iter().copied().map(PartitionIndex).collect());
        assert_eq!(Listed::parse("0:1, 1:2,7:1", 1), Some(indexes(&[0, 7])));
        assert_eq!(Listed::parse(" * ", 1), Some(Listed::All));
        for text in ["", "1:2", "99999999999:1"] {
            assert_eq!(Listed::parse(text, 1), None, "{text}");
        }
    }

    #[test]
    fn credit_accrues_for_one_window_and_a_large_batch_is_paid_in_full() {
        let mut throttle = throttle(1_000);
        let allowances = [0, 49, 50, 60_000].map(|millis| throttle.allowance(at(millis)));
        assert_eq!(allowances, [0, 0, 50, 1_000]);
        throttle.charge(at(60_000), 101_000);
        assert_eq!(throttle.resumes_at(), Some(at(160_100)));
        assert_eq!(throttle.allowance(at(160_100)), 100);
    }

    #[test]
    fn in_sync_traffic_is_forgotten_after_all_windows() {
        let mut throttle = throttle(1_000);
        throttle.charge_in_sync(at(0), 2_000);
        assert_eq!(throttle.resumes_at(), Some(at(2_100)));
        throttle.charge_in_sync(at(0), 1 << 40);
        assert_eq!(throttle.resumes_at(), Some(at(11_100)));
    }

    #[test]
    fn a_reservation_that_waits_adds_nothing_to_the_burst() {
        let mut throttle = throttle(1_000);
        let reservation = throttle.reserve(at(1_000), 1_000);
        assert_eq!(throttle.allowance(at(1_600)), 600, "others continue");
        throttle.charge(at(1_600), 600);
        throttle.refund(reservation);
        assert_eq!(throttle.allowance(at(1_600)), 400);
    }

    #[test]
    fn a_reservation_pays_only_for_its_transfer_after_the_rate_is_lowered() {
        for transferred in [0, 1_000_000] {
            let mut throttle = throttle(1_000_000);
            let reservation = throttle.reserve(at(1_000), 1_000_000);
            throttle.set_rate(at(1_000), Some(1_000));
            throttle.charge_in_sync(at(1_000), 5_000);
            throttle.charge_reserved(at(1_010), reservation, transferred);
            throttle.refund(reservation);
            assert_eq!(throttle.resumes_at(), Some(at(6_100)));
        }
    }

    #[test]
    fn only_a_new_rate_clears_the_debt() {
        let mut throttle = throttle(1_000_000);
        throttle.charge(at(0), 5_000_000);
        assert!(!throttle.set_rate(at(10), Some(1_000_000)));
        assert_eq!(throttle.resumes_at(), Some(at(5_100)));
        assert!(throttle.set_rate(at(10), Some(1_000)));
        assert_eq!(throttle.resumes_at(), Some(at(110)));
    }

    #[test]
    fn extreme_rates_neither_overflow_nor_spin() {
        assert_eq!(throttle(0).resumes_at(), None);
        assert_eq!(throttle(0).allowance(Instant(u64::MAX)), 0);
        for rate in [1, u64::MAX] {
            let mut throttle = throttle(rate);
            throttle.charge(at(0), 1 << 30);
            let resumes_at = throttle.resumes_at().expect("not paused");
            assert!(throttle.allowance(resumes_at) > 0, "{rate}");
            assert!(throttle.allowance(Instant(u64::MAX)) >= rate, "{rate}");
        }
    }
}
