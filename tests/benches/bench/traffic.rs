//! Produce and fetch beside Apache Kafka, and what a recording adds: the broker on one core, the load on another.
//!
//! The load is lean: prepared frames out, whole frames in, nothing decoded that need not be. It never judges content; the tests of clients do.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::Encodable;
use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, FETCH, PLAIN, PRODUCE, batch, produce_request, text};

use crate::Line;

const BROKER_CORE: usize = 0;
const LOAD_CORE: usize = 1;
pub const GIB: u64 = 1 << 30;
/// What moves before the clock starts, and on it.
const WARM: u64 = GIB / 2;
const BYTES: u64 = 2 * GIB;
/// The longest that either may take; what has moved until then counts.
const LONGEST: Duration = Duration::from_secs(30);
/// Each with a partition of its own.
const CONNECTIONS: i32 = 4;
/// `max.in.flight.requests.per.connection`
const IN_FLIGHT: usize = 5;

/// One run of the load generator. It ends after `bytes` or `time_max`, whichever comes first.
#[derive(Clone, Copy)]
pub struct Load {
    pub bytes: u64,
    pub time_max: Duration,
    /// The core that the generator is pinned to, if any.
    pub core: Option<usize>,
}

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Produce, 64 KiB batches, acks=1.
    ProduceWritten,
    /// Produce, 64 KiB batches, acks=all and durable (Apache Kafka: `flush.messages=1`).
    ProduceDurable,
    /// Fetch of 64 KiB a request from warm memory.
    Fetch,
}

const WORKS: [(Work, &str); 3] = [
    (Work::ProduceWritten, "produce, acks=1"),
    (Work::ProduceDurable, "produce, acks=all and synced"),
    (Work::Fetch, "fetch"),
];

/// Figures of one work, in the order of [`FIGURES`].
type Measured = [f64; 5];

const FIGURES: [&str; 5] = ["MB/s", "CPU s/GB", "p50 ms", "p99 ms", "RSS MB"];

/// Each work beside Apache Kafka, then with a recording.
pub fn measure() -> Vec<Line> {
    warm_memory().expect("write a large file");
    let (kafka, ours) = (works(Kind::Kafka, &[]), works(Kind::Trialog, &[]));
    let mut lines = Vec::new();
    for (((_, name), ours), kafka) in WORKS.iter().zip(ours).zip(kafka) {
        for ((unit, ours), kafka) in FIGURES.iter().zip(ours).zip(kafka) {
            lines.push(Line::beside(*name, unit, ours, kafka));
        }
    }
    for flags in [&["--record"][..], &["--record", "--record-payloads"]] {
        for ((_, name), measured) in WORKS.iter().zip(works(Kind::Trialog, flags)) {
            let what = format!("{name}, {}", flags.join(" "));
            lines.push(Line::new(what, FIGURES[1], measured[1]));
        }
    }
    lines
}

/// Writes and deletes a large file: a guest's memory is slow until it was touched once.
pub fn warm_memory() -> io::Result<()> {
    let mut file = tempfile::tempfile()?;
    let block = vec![0x5a; 1 << 20];
    for _ in 0..(6 * GIB) >> 20 {
        file.write_all(&block)?;
    }
    Ok(())
}

/// Starts a fresh broker on its core and measures each work in turn. `--record` is followed by a directory.
fn works(kind: Kind, flags: &[&str]) -> Vec<Measured> {
    let home = tempfile::tempdir().expect("a home");
    let recordings = home.path().join("recordings");
    let recordings = recordings.to_str().expect("text");
    let mut arguments = flags.to_vec();
    if !flags.is_empty() {
        arguments.insert(1, recordings);
    }
    let setup = Setup::new(kind, home.path(), &home.path().join("data"))
        .on_core(BROKER_CORE)
        .with_arguments(&arguments)
        .measured();
    setup.format();
    let broker = setup.start();
    let works = WORKS.iter();
    works.map(|(work, _)| one(kind, &broker, *work)).collect()
}

fn one(kind: Kind, broker: &Broker, work: Work) -> Measured {
    let topic = format!("{work:?}");
    let durable: &[(&str, &str)] = if work == Work::ProduceDurable && kind == Kind::Kafka {
        &[("flush.messages", "1")]
    } else {
        &[]
    };
    let created = broker.client().create_topic(&topic, CONNECTIONS, durable);
    created.expect("a topic");
    let leaders = vec![broker.bootstrap(); CONNECTIONS as usize];
    let load = |work, bytes| {
        let load = Load {
            bytes,
            time_max: LONGEST,
            core: Some(LOAD_CORE),
        };
        run(&leaders, work, &topic, load).expect("the load runs to its end")
    };
    if work == Work::Fetch {
        load(Work::ProduceWritten, WARM);
    }
    load(work, WARM);
    let (cpu, began) = (broker.cpu_seconds(), Instant::now());
    let (bytes, mut latencies) = load(work, BYTES);
    let (seconds, cpu) = (began.elapsed().as_secs_f64(), broker.cpu_seconds() - cpu);
    latencies.sort_by(f64::total_cmp);
    let at = |share: f64| latencies[((latencies.len() - 1) as f64 * share) as usize];
    let gigabytes = bytes as f64 / 1e9;
    [
        gigabytes * 1e3 / seconds,
        cpu / gigabytes,
        at(0.5),
        at(0.99),
        broker.resident_bytes() as f64 / 1e6,
    ]
}

/// Runs `load` over all connections together, one to the leader of each partition; payload that moved, and the latencies.
pub fn run(leaders: &[String], work: Work, topic: &str, load: Load) -> io::Result<(u64, Vec<f64>)> {
    let share = load.bytes / leaders.len() as u64;
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..)
            .zip(leaders)
            .map(|(partition, leader)| {
                scope.spawn(move || {
                    if let Some(core) = load.core {
                        pin(core);
                    }
                    Lane::open(leader, work, topic, partition)?.run(share, load.time_max)
                })
            })
            .collect();
        let mut total = (0, Vec::new());
        for thread in threads {
            let (moved, latencies) = thread.join().expect("a lane")?;
            total.0 += moved;
            total.1.extend(latencies);
        }
        Ok(total)
    })
}

fn pin(core: usize) {
    let mut set = rustix::thread::CpuSet::new();
    set.set(core);
    // On a machine with one core the load runs beside the broker, and the figures say little.
    let _ = rustix::thread::sched_setaffinity(None, &set);
}

/// One connection and the frame that it repeats.
struct Lane {
    stream: TcpStream,
    frame: Vec<u8>,
    /// Where the fetch offset stands in the frame.
    offset_at: Option<usize>,
    payload: u64,
    end: i64,
}

impl Lane {
    fn open(leader: &str, work: Work, topic: &str, partition: i32) -> io::Result<Lane> {
        let mut frame = BytesMut::from(&[0; 4][..]);
        let values = vec![vec![0x61; 1000]; 65];
        let payload = batch(&values, PLAIN, Compression::None);
        let (mut offset_at, mut end) = (None, 0);
        match work {
            Work::ProduceWritten | Work::ProduceDurable => {
                let acks = if work == Work::ProduceWritten { 1 } else { -1 };
                header(ApiKey::Produce, PRODUCE)
                    .encode(&mut frame, 2)
                    .map_err(io::Error::other)?;
                produce_request(topic, partition, acks, payload.clone())
                    .encode(&mut frame, PRODUCE)
                    .map_err(io::Error::other)?;
            }
            Work::Fetch => {
                end = Client::connect(leader)?.offset_of(topic, partition, -1)?.1;
                header(ApiKey::Fetch, FETCH)
                    .encode(&mut frame, 2)
                    .map_err(io::Error::other)?;
                const MARK: i64 = 0x1122_3344_5566_7788;
                fetch_request(topic, partition, MARK)
                    .encode(&mut frame, FETCH)
                    .map_err(io::Error::other)?;
                offset_at = frame
                    .windows(8)
                    .position(|window| window == MARK.to_be_bytes());
            }
        }
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let stream = TcpStream::connect(leader)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        Ok(Lane {
            stream,
            frame: frame.to_vec(),
            offset_at,
            payload: payload.len() as u64,
            end,
        })
    }

    fn run(mut self, bytes: u64, time_max: Duration) -> io::Result<(u64, Vec<f64>)> {
        let until = Instant::now() + time_max;
        let mut sent: VecDeque<Instant> = VecDeque::new();
        let (mut asked, mut moved, mut latencies) = (0, 0, Vec::new());
        let mut next = 0i64;
        let mut answer = vec![0; 256 << 10];
        loop {
            while sent.len() < IN_FLIGHT && asked < bytes && Instant::now() < until {
                if let Some(at) = self.offset_at {
                    // 65 records a batch: every request names the start of one.
                    next = if next + 65 > self.end { 0 } else { next };
                    self.frame[at..at + 8].copy_from_slice(&next.to_be_bytes());
                    next += 65;
                }
                sent.push_back(Instant::now());
                self.stream.write_all(&self.frame)?;
                asked += self.payload;
            }
            let Some(since) = sent.pop_front() else {
                return Ok((moved, latencies));
            };
            let mut length = [0; 4];
            self.stream.read_exact(&mut length)?;
            let length = u32::from_be_bytes(length) as usize;
            if length > answer.len() {
                return Err(io::Error::other(format!("an answer of {length} bytes")));
            }
            self.stream.read_exact(&mut answer[..length])?;
            latencies.push(since.elapsed().as_secs_f64() * 1e3);
            moved += self.judged(&answer[..length])?;
        }
    }

    /// Payload that one answer is worth; an error code in it ends the run.
    fn judged(&self, answer: &[u8]) -> io::Result<u64> {
        if self.offset_at.is_some() {
            return Ok(answer.len() as u64);
        }
        // Correlation, tags, one topic of one name, one partition, its index: then the error code.
        let name = answer.get(6).copied().unwrap_or(1) as usize - 1;
        match answer.get(7 + name + 1 + 4..7 + name + 1 + 6) {
            Some([0, 0]) => Ok(self.payload),
            other => Err(io::Error::other(format!(
                "a batch was answered with error {other:?}"
            ))),
        }
    }
}

fn header(key: ApiKey, version: i16) -> RequestHeader {
    RequestHeader::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_correlation_id(7)
        .with_client_id(Some(text("bench")))
}

fn fetch_request(topic: &str, partition: i32, offset: i64) -> FetchRequest {
    let part = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(64 << 10);
    FetchRequest::default()
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(64 << 10)
        .with_session_epoch(-1)
        .with_topics(vec![
            FetchTopic::default()
                .with_topic(TopicName(text(topic)))
                .with_partitions(vec![part]),
        ])
}
