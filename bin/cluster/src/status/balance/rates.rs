//! Finds the targets whose new replicas get more writes than the throttle lets them fetch.
//!
//! A throttled target fetches in bursts, so this measures how fast the leaders' logs grow instead.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use indicatif::DecimalBytes;
use trialog_client::{Connection, TopicPartition, log_dirs};

use super::RunningMove;
use crate::status::cluster::{Problem, address};
use crate::status::{PROBE_TIMEOUT, Responses};

/// Younger moves are not worth the wait for a measurement.
const MEASURED_AGE_MS: i64 = 5_000;
const SAMPLE_TIME: Duration = Duration::from_secs(1);

/// Bytes a second, by partition.
type Writes = BTreeMap<TopicPartition, u64>;

/// Omits the partitions whose leader does not respond.
pub(super) fn measure_writes(responses: &Responses, running: &[RunningMove]) -> Writes {
    if running.iter().all(|each| each.age_ms < MEASURED_AGE_MS) {
        return Writes::new();
    }
    let mut led: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for name in running.iter().map(name_of) {
        if let Some(leader) = leader_of(responses, &name) {
            led.entry(leader).or_default().push(name);
        }
    }
    thread::scope(|scope| {
        let samples = Vec::from_iter(responses.cluster.brokers.iter().filter_map(|broker| {
            let partitions = led.get(&broker.broker_id)?;
            Some(scope.spawn(move || sample(responses, &address(broker), partitions)))
        }));
        let results = samples.into_iter().filter_map(|sample| sample.join().ok()?);
        results.flatten().collect()
    })
}

/// One note for each target that gains no ground.
pub(super) fn note_outpaced(running: &[RunningMove], writes: &Writes) -> Vec<Problem> {
    let mut totals: BTreeMap<(i32, u64), u64> = BTreeMap::new();
    for each in running {
        if let Some((key, bytes)) = each.target().zip(each.rate).zip(writes.get(&name_of(each))) {
            let total = totals.entry(key).or_default();
            *total = total.saturating_add(*bytes);
        }
    }
    totals.retain(|(_, rate), written| *written >= *rate);
    let notes = totals.into_iter().map(|((target, rate), written)| Problem {
        what: format!(
            "The moves to broker {target} cannot keep up: their partitions have just grown by {}, and the throttle allows {}.",
            per_second(written),
            per_second(rate)
        ),
        to_do: "Raise trialog.balance.rate above the writes with `trialog cluster config`, or an operator's follower.replication.throttled.rate if that applies. Or lower trialog.balance.moves.per.broker.".to_owned(),
    });
    notes.collect()
}

pub(super) fn per_second(bytes: u64) -> String {
    format!("{}/s", DecimalBytes(bytes))
}

/// A log that retention has just shortened counts as idle.
fn sample(responses: &Responses, address: &str, partitions: &[TopicPartition]) -> Option<Writes> {
    let mut leader = Connection::open(address, &responses.connector, PROBE_TIMEOUT).ok()?;
    let request = log_dirs::request(Some(partitions));
    let before = log_dirs::sizes(&leader.call(&request).ok()?.results);
    let started = Instant::now();
    thread::sleep(SAMPLE_TIME);
    let after = log_dirs::sizes(&leader.call(&request).ok()?.results);
    let elapsed_ms = u64::try_from(started.elapsed().as_millis()).ok()?;
    let writes = after.into_iter().filter_map(|(name, size)| {
        let growth = size.saturating_sub(*before.get(&name)?);
        Some((name, growth.saturating_mul(1000) / elapsed_ms))
    });
    Some(writes.collect())
}

fn leader_of(responses: &Responses, name: &TopicPartition) -> Option<i32> {
    let mut topics = responses.metadata.topics.iter();
    let topic = topics.find(|topic| topic.name.as_ref() == Some(&name.topic))?;
    let mut partitions = topic.partitions.iter();
    let partition = partitions.find(|each| each.partition_index == name.index)?;
    Some(partition.leader_id)
}

fn name_of(running: &RunningMove) -> TopicPartition {
    TopicPartition::new(&running.topic.clone().into(), running.partition)
}
