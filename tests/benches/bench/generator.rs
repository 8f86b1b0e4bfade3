//! The load generator: pipelines prepared requests, and decodes only enough of each response to see that it succeeded.

use std::collections::VecDeque;
use std::io::{self, BufReader, Read, Write};
use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::{Encodable, Request};
use kafka_protocol::records::Compression;
use trialog_tests::client::{Client, FETCH, PLAIN, PRODUCE, batch, produce_request, text};
use trialog_tests::tls::{self, Socket};

pub const GIB: u64 = 1 << 30;
/// Marks the field of a prepared request that changes: the partition of a produce, or the low half of a fetch offset.
const PLACEHOLDER: i32 = 0x1122_3344;

/// The requests to send. Each carries or fetches one uncompressed batch.
#[derive(Clone, Copy)]
pub struct Workload {
    /// `None` fetches.
    pub acks: Option<i16>,
    pub records: usize,
    pub record_bytes: usize,
    /// For each connection.
    pub in_flight: usize,
}

impl Workload {
    /// Batches of 64 KiB, with the default `max.in.flight.requests.per.connection`.
    pub const PRODUCE: Workload = Workload {
        acks: Some(1),
        records: 65,
        record_bytes: 1000,
        in_flight: 5,
    };
    pub const PRODUCE_ALL: Workload = Workload {
        acks: Some(-1),
        ..Workload::PRODUCE
    };
    pub const FETCH: Workload = Workload {
        acks: None,
        ..Workload::PRODUCE
    };
}

/// One run. It ends after `bytes` or `time_max`, whichever comes first.
#[derive(Clone, Copy)]
pub struct Load {
    pub bytes: u64,
    pub time_max: Duration,
    /// The core that the generator is pinned to, if any.
    pub core: Option<usize>,
}

/// One connection. It produces to its partitions in turn, or fetches from the first.
pub struct Route {
    pub leader: String,
    pub has_tls: bool,
    pub partitions: Vec<i32>,
}

impl Route {
    /// Deals `partitions` out to one connection for each of `leaders`.
    pub fn deal(leaders: &[String], partitions: i32) -> Vec<Route> {
        let route = |(first, leader): (i32, &String)| Route {
            leader: leader.clone(),
            has_tls: false,
            partitions: (first..partitions).step_by(leaders.len()).collect(),
        };
        (0..partitions).zip(leaders).map(route).collect()
    }
}

/// Runs `load` over all routes together. Returns the bytes of batches that were transferred, and the latencies in ms.
pub fn run(routes: &[Route], workload: Workload, topic: &str, load: Load) -> (u64, Vec<f64>) {
    let share = Load {
        bytes: load.bytes / routes.len() as u64,
        ..load
    };
    std::thread::scope(|scope| {
        let threads = routes
            .iter()
            .map(|route| scope.spawn(move || run_route(route, workload, topic, share)));
        let mut total = (0, Vec::new());
        for thread in threads.collect::<Vec<_>>() {
            let (bytes, latencies) = thread
                .join()
                .expect("no panic")
                .expect("every request succeeds");
            total.0 += bytes;
            total.1.extend(latencies);
        }
        total
    })
}

/// The value that `share` of `values` do not exceed.
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[((sorted.len() - 1) as f64 * share) as usize]
}

/// Writes and deletes a large file. A virtual machine may return free memory to its host within seconds, and the next write to such
/// a page costs several times as much as the broker's own work.
pub fn warm_memory(bytes: u64) {
    let mut file = tempfile::tempfile().expect("a temporary file");
    let block = vec![0x5a; 1 << 20];
    for _ in 0..bytes >> 20 {
        file.write_all(&block).expect("free disk space");
    }
}

fn run_route(
    route: &Route,
    workload: Workload,
    topic: &str,
    load: Load,
) -> io::Result<(u64, Vec<f64>)> {
    if let Some(core) = load.core {
        let mut cores = rustix::thread::CpuSet::new();
        cores.set(core);
        // A machine with one core runs the generator beside the broker.
        let _ = rustix::thread::sched_setaffinity(None, &cores);
    }
    let batch = batch(
        &vec![vec![b'a'; workload.record_bytes]; workload.records],
        PLAIN,
        Compression::None,
    );
    let context = route.has_tls.then(|| tls::context(None));
    let (mut frame, values) = match workload.acks {
        Some(acks) => (
            frame(
                PRODUCE,
                &produce_request(topic, PLACEHOLDER, acks, batch.clone()),
            ),
            route.partitions.clone(),
        ),
        None => {
            let mut client = Client::over(Socket::connect(&route.leader, context.as_ref())?);
            let (_, end) = client.offset_of(topic, route.partitions[0], -1)?;
            (
                frame(FETCH, &fetch_request(topic, route.partitions[0])),
                (0..end as i32).step_by(workload.records).collect(),
            )
        }
    };
    let field = frame
        .windows(4)
        .position(|bytes| bytes == PLACEHOLDER.to_be_bytes())
        .expect("the placeholder");
    let mut values = values.iter().cycle();
    let mut socket = Socket::connect(&route.leader, context.as_ref())?;
    socket
        .tcp()
        .set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut stream = BufReader::new(socket);
    let deadline = Instant::now() + load.time_max;
    let (mut in_flight, mut bytes, mut latencies, mut response) =
        (VecDeque::new(), 0, Vec::new(), Vec::new());
    loop {
        while in_flight.len() < workload.in_flight
            && bytes < load.bytes
            && Instant::now() < deadline
        {
            frame[field..field + 4]
                .copy_from_slice(&values.next().expect("a batch to fetch").to_be_bytes());
            in_flight.push_back(Instant::now());
            stream.get_mut().write_all(&frame)?;
            bytes += batch.len() as u64;
        }
        let Some(sent) = in_flight.pop_front() else {
            return Ok((bytes, latencies));
        };
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        response.resize(u32::from_be_bytes(length) as usize, 0);
        stream.read_exact(&mut response)?;
        latencies.push(sent.elapsed().as_secs_f64() * 1e3);
        let succeeded = match workload.acks {
            // The error code follows the header, one topic name and one partition index.
            Some(_) => response[12 + topic.len()..].starts_with(&[0, 0]),
            None => response.len() > batch.len(),
        };
        if !succeeded {
            return Err(io::Error::other(format!(
                "unexpected response {response:?}"
            )));
        }
    }
}

fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_client_id(Some(text("bench")));
    let mut body = Vec::new();
    header
        .encode(&mut body, 2)
        .and_then(|()| request.encode(&mut body, version))
        .expect("a valid request");
    [&(body.len() as u32).to_be_bytes(), &body[..]].concat()
}

fn fetch_request(topic: &str, partition: i32) -> FetchRequest {
    let part = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(PLACEHOLDER.into())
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
