//! The rates of clients and partitions between two samples, summed over the brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use trialog_client::TopicPartition;
use trialog_extension::report::activity::{
    ActivityReport, ClientCounters, ClientName, PartitionCounters,
};

use super::per_second;
use super::sample::Sample;

/// In the order of rows, a request counts as this many bytes besides its own.
const REQUEST_BYTES: f64 = 25_000.0;

#[derive(Clone, Copy, Default, Serialize)]
pub struct Rates {
    pub requests_per_second: f64,
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
}

/// A name is `None` in a row for many clients.
#[derive(Serialize)]
pub struct ClientRow {
    pub user: Option<String>,
    pub client_id: Option<String>,
    pub host: Option<String>,
    #[serde(flatten)]
    pub rates: Rates,
    /// The part of the time in which a quota paused it, on the broker that did so the most.
    pub throttled: f64,
}

#[derive(Serialize)]
pub struct PartitionRow {
    pub topic: String,
    pub partition: i32,
    pub leader: i32,
    pub end_offset: Option<i64>,
    pub records_per_second: Option<f64>,
    /// Absent unless its leader reports them.
    #[serde(flatten)]
    pub rates: Option<Rates>,
}

impl Rates {
    pub fn add(&mut self, other: Rates) {
        self.requests_per_second += other.requests_per_second;
        self.bytes_in_per_second += other.bytes_in_per_second;
        self.bytes_out_per_second += other.bytes_out_per_second;
    }

    fn of(requests: u64, bytes_in: u64, bytes_out: u64, time: Duration) -> Rates {
        Rates {
            requests_per_second: per_second(requests, time),
            bytes_in_per_second: per_second(bytes_in, time),
            bytes_out_per_second: per_second(bytes_out, time),
        }
    }

    fn load(self) -> f64 {
        let bytes = self.bytes_in_per_second + self.bytes_out_per_second;
        bytes + self.requests_per_second * REQUEST_BYTES
    }
}

/// The clients that were active or throttled. `None` if no broker reports its clients.
pub fn clients(before: &Sample, after: &Sample) -> Option<Vec<ClientRow>> {
    report_pairs(before, after).next()?;
    let mut totals: BTreeMap<&ClientName, (Rates, f64)> = BTreeMap::new();
    for (_, before, after, time) in report_pairs(before, after) {
        let earlier = before.clients.iter();
        let earlier =
            BTreeMap::from_iter(earlier.map(|row| ((row.serial, &row.name), row.counters)));
        for row in &after.clients {
            let earlier = earlier.get(&(row.serial, &row.name)).copied();
            let counted = row.counters.since(earlier.unwrap_or_default());
            if counted != ClientCounters::default() {
                let (rates, throttled) = totals.entry(&row.name).or_default();
                rates.add(Rates::of(
                    counted.requests,
                    counted.bytes_in,
                    counted.bytes_out,
                    time,
                ));
                let part = counted.throttled_us as f64 / time.as_micros() as f64;
                *throttled = throttled.max((part.min(1.0) * 1000.0).ceil() / 1000.0);
            }
        }
    }
    let mut rows = Vec::from_iter(
        totals
            .into_iter()
            .map(|(name, (rates, throttled))| ClientRow {
                user: name.user.as_deref().map(str::to_owned),
                client_id: name.client_id.as_deref().map(str::to_owned),
                host: name.host.as_deref().map(str::to_owned),
                rates,
                throttled,
            }),
    );
    // A throttled client has low rates, and must not drop off the screen for that.
    let key = |row: &ClientRow| (row.throttled > 0.0, row.rates.load() as u64);
    rows.sort_by_key(|row| std::cmp::Reverse(key(row)));
    Some(rows)
}

/// All partitions, except idle internal ones. `own_fetches` are those of this command.
pub fn partitions(
    before: &Sample,
    after: &Sample,
    own_fetches: &BTreeMap<TopicPartition, PartitionCounters>,
) -> Vec<PartitionRow> {
    let mut totals: BTreeMap<TopicPartition, Rates> = BTreeMap::new();
    // The brokers whose reports omit only partitions without traffic.
    let mut complete = BTreeSet::new();
    for (broker, old, new, time) in report_pairs(before, after) {
        let earlier = old.partitions.iter();
        let earlier =
            BTreeMap::from_iter(earlier.map(|(topic, index, old)| ((topic, index), *old)));
        let unlisted = (old.omitted_partitions == 0).then(PartitionCounters::default);
        if new.omitted_partitions == 0 {
            complete.insert(broker);
        }
        for (topic, index, counters) in &new.partitions {
            let Some(earlier) = earlier.get(&(topic, index)).copied().or(unlisted) else {
                continue;
            };
            let key = TopicPartition::new(topic, *index);
            let is_leader = before.leaders.get(&(topic.clone(), *index)) == Some(&broker);
            let own = own_fetches.get(&key).filter(|_| is_leader).copied();
            let own = own.unwrap_or_default();
            let growth =
                |now: u64, then: u64, own: u64| now.saturating_sub(then).saturating_sub(own);
            totals.entry(key).or_default().add(Rates::of(
                growth(counters.requests, earlier.requests, own.requests),
                growth(counters.bytes_in, earlier.bytes_in, own.bytes_in),
                growth(counters.bytes_out, earlier.bytes_out, own.bytes_out),
                time,
            ));
        }
    }
    let time = after.time - before.time;
    let rows = after.leaders.iter().filter_map(|((topic, index), leader)| {
        let key = TopicPartition::new(topic, *index);
        let end_offset = after.ends.get(&key).copied();
        let is_new = !before.leaders.contains_key(&(topic.clone(), *index));
        let earlier_end = before.ends.get(&key).copied().or(is_new.then_some(0));
        let growth = end_offset
            .zip(earlier_end)
            .map(|(new, old)| new.saturating_sub(old));
        let idle = complete.contains(leader).then(Rates::default);
        let row = PartitionRow {
            topic: topic.to_string(),
            partition: *index,
            leader: *leader,
            end_offset,
            records_per_second: growth.map(|growth| per_second(growth.max(0).unsigned_abs(), time)),
            rates: totals.get(&key).copied().or(idle),
        };
        (row.activity() > (0, 0) || !after.internal_topics.contains(topic)).then_some(row)
    });
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| std::cmp::Reverse((row.activity(), row.end_offset)));
    rows
}

impl PartitionRow {
    fn activity(&self) -> (u64, u64) {
        let rates = self.rates.unwrap_or_default();
        let bytes = rates.bytes_in_per_second + rates.bytes_out_per_second;
        let records = self.records_per_second.unwrap_or_default();
        (bytes.ceil() as u64, records.ceil() as u64)
    }
}

/// The id of each broker that has a report in both samples, those reports, and the time between them.
fn report_pairs<'a>(
    before: &'a Sample,
    after: &'a Sample,
) -> impl Iterator<Item = (i32, &'a ActivityReport, &'a ActivityReport, Duration)> {
    after.reports.iter().filter_map(|(id, new)| {
        let old = before.reports.get(id)?;
        // The clock starts again with the broker.
        let ms = new.time_ms.checked_sub(old.time_ms).filter(|ms| *ms > 0)?;
        Some((*id, old, new, Duration::from_millis(ms)))
    })
}
