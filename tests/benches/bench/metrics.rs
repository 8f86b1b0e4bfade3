//! The cost of `--metrics`: broker CPU per request, and request latency during scrapes of 10,000 partitions.

use std::time::{Duration, Instant};

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::metrics::start_monitored_node;

use crate::Line;

/// Many short rounds alternate between two brokers, so that noise from the machine affects both alike.
const ROUNDS: usize = 601;
const ROUND_TIME: Duration = Duration::from_millis(20);
const IN_FLIGHT: u32 = 5;
const SCRAPES: u32 = 20;

/// Takes about 40 s.
pub fn measure() -> Vec<Line> {
    let node = start_monitored_node();
    let mut lines = counting(&node);
    lines.extend(scraping(&node));
    lines
}

/// Counting costs the same for every request, so requests with one small record are the worst case.
fn counting(monitored: &Broker) -> Vec<Line> {
    let (_home, plain) = Setup::serve(Kind::Trialog);
    for broker in [&plain, monitored] {
        broker.client().create_topic("t", 1, &[]).expect("a topic");
    }
    let rounds: Vec<[f64; 2]> = (0..ROUNDS)
        .map(|_| [&plain, monitored].map(cpu_per_request))
        .collect();
    let overheads = || {
        rounds
            .iter()
            .map(|[without, with]| (with / without - 1.0) * 100.0)
            .collect()
    };
    let mut lines = vec![Line::new(
        "100-byte produce without metrics",
        "CPU µs",
        quantile(rounds.iter().map(|round| round[0] * 1e6).collect(), 0.5),
    )];
    for (name, share) in [
        ("median", 0.5),
        ("lower quartile", 0.25),
        ("upper quartile", 0.75),
    ] {
        lines.push(Line::new(
            format!("added by metrics, {name}"),
            "% CPU",
            quantile(overheads(), share),
        ));
    }
    lines
}

fn cpu_per_request(broker: &Broker) -> f64 {
    let mut client = broker.client();
    let request = produce_request(
        "t",
        0,
        1,
        batch(&[vec![b'x'; 100]], PLAIN, Compression::None),
    );
    let (cpu, started, mut requests) = (precise_cpu_seconds(broker), Instant::now(), 0);
    while started.elapsed() < ROUND_TIME {
        let ids: Vec<i32> = (0..IN_FLIGHT)
            .map(|_| client.send(PRODUCE, &request).expect("a connection"))
            .collect();
        for id in ids {
            assert_eq!(client.produced(id).expect("a response").0, 0);
        }
        requests += IN_FLIGHT;
    }
    (precise_cpu_seconds(broker) - cpu) / f64::from(requests)
}

/// The run time of all live threads. `Broker::cpu_seconds` counts in steps of 10 ms, which is too coarse for a round.
pub fn precise_cpu_seconds(broker: &Broker) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("a process");
    let nanoseconds = threads.filter_map(|thread| {
        let stat = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        stat.split(' ').next()?.parse::<f64>().ok()
    });
    nanoseconds.sum::<f64>() / 1e9
}

fn scraping(node: &Broker) -> Vec<Line> {
    let mut client = node.client();
    for topic in 0..10 {
        client
            .create_topic(&format!("wide-{topic}"), 1000, &[])
            .expect("a topic");
    }
    let idle = latencies_during(&mut client, || std::thread::sleep(Duration::from_secs(2)));
    let scrape_all = || (0..SCRAPES).for_each(|_| drop(node.scrape()));
    let scraped = latencies_during(&mut client, scrape_all);
    let cpu = node.cpu_seconds();
    scrape_all();
    let cpu_ms = (node.cpu_seconds() - cpu) * 1e3 / f64::from(SCRAPES);
    let mut lines = vec![
        Line::new("scrape of 10,000 partitions", "CPU ms", cpu_ms),
        Line::new(
            "scrape of 10,000 partitions",
            "MB",
            node.scrape().len() as f64 / 1e6,
        ),
    ];
    for (name, latencies) in [
        ("ListOffsets without scrapes", idle),
        ("ListOffsets during continuous scrapes", scraped),
    ] {
        lines.push(Line::new(name, "p99 ms", quantile(latencies.clone(), 0.99)));
        lines.push(Line::new(name, "max ms", quantile(latencies, 1.0)));
    }
    lines
}

/// The latencies of back-to-back requests while `work` runs, in milliseconds.
fn latencies_during(client: &mut Client, work: impl FnOnce() + Send) -> Vec<f64> {
    std::thread::scope(|scope| {
        let (worker, mut latencies) = (scope.spawn(work), Vec::new());
        while !worker.is_finished() {
            let started = Instant::now();
            client.offset_of("t", 0, -1).expect("a response");
            latencies.push(started.elapsed().as_secs_f64() * 1e3);
        }
        latencies
    })
}

pub fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[((values.len() - 1) as f64 * share) as usize]
}
