//! A consumer reads data that is not in the page cache, while a producer measures its latency.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Buf;
use kafka_protocol::records::Compression;
use trialog_tests::broker::Broker;
use trialog_tests::client::{PLAIN, batch};

use super::meter::Sample;
use super::settings::Settings;
use crate::generator::quantile;

const LIVE_TOPIC: &str = "live";

/// `topic` has four filled partitions, with their files below `home`.
pub fn measure(settings: &Settings, broker: &Broker, home: &Path, topic: &str) -> Vec<Sample> {
    broker
        .client()
        .create_topic(LIVE_TOPIC, 1, &[])
        .expect("a topic");
    let time = settings.round().time_max;
    let round = || {
        evict(home);
        let started = Instant::now();
        let alone = producer_p99(broker, || started.elapsed() > time / 2);
        std::thread::scope(|scope| {
            let consumer = scope.spawn(|| consume(broker, topic, time));
            let beside = producer_p99(broker, || consumer.is_finished());
            vec![
                (
                    "consumer MB/s",
                    consumer.join().expect("every fetch succeeds"),
                ),
                ("producer p99 ms, alone", alone),
                ("producer p99 ms, with the consumer", beside),
                ("producer p99, with / alone", beside / alone),
            ]
        })
    };
    // A warm-up.
    round();
    settings.repeat(round)
}

/// Drops the files below `dir` from the page cache.
pub fn evict(dir: &Path) {
    rustix::fs::sync();
    let mut paths = vec![dir.to_owned()];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.flatten().map(|entry| entry.path()));
        } else if let Ok(file) = File::open(&path) {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)
                .expect("a regular file");
        }
    }
}

/// Sends one 16 KiB batch at a time with `acks=all`, a millisecond apart.
fn producer_p99(broker: &Broker, is_done: impl Fn() -> bool) -> f64 {
    let batch = batch(&vec![vec![b'a'; 1000]; 16], PLAIN, Compression::None);
    let (mut client, mut latencies) = (broker.client(), Vec::new());
    while latencies.is_empty() || !is_done() {
        let sent = Instant::now();
        assert_eq!(
            client
                .produce(LIVE_TOPIC, 0, -1, batch.clone())
                .expect("a response")
                .0,
            0
        );
        latencies.push(sent.elapsed().as_secs_f64() * 1e3);
        std::thread::sleep(Duration::from_millis(1));
    }
    quantile(&latencies, 0.99)
}

/// Reads the partitions one after another in fetches of 1 MiB. Returns MB/s.
fn consume(broker: &Broker, topic: &str, time_max: Duration) -> f64 {
    let (mut client, started, mut bytes) = (broker.client(), Instant::now(), 0);
    for partition in 0..4 {
        let (mut offset, mut end) = (0, 1);
        while offset < end && started.elapsed() < time_max {
            let fetched = client.fetch(topic, partition, offset).expect("a response");
            assert_eq!(fetched.error_code, 0);
            end = fetched.high_watermark;
            let mut records = fetched.records.unwrap_or_default();
            while let (Ok(base), Ok(length)) = (records.try_get_i64(), records.try_get_u32())
                && records.len() >= length as usize
            {
                let last_offset_delta = records.split_to(length as usize).slice(11..).get_i32();
                offset = base + i64::from(last_offset_delta) + 1;
                bytes += 12 + u64::from(length);
            }
        }
    }
    bytes as f64 / 1e6 / started.elapsed().as_secs_f64()
}
