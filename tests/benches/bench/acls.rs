//! The cost of an authorizer with 10,000 ACLs, in broker CPU per request. Small requests are the worst case.

use std::time::{Duration, Instant};

use kafka_protocol::records::Compression;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::transactional::call;
use trialog_wire::wire::create_acls_request::AclCreation;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::{CreateAclsRequest, ErrorCode, FetchRequest};

use crate::Line;
use crate::metrics::{precise_cpu_seconds, quantile};

/// Many short rounds alternate between two brokers, so that noise from the machine affects both alike.
const ROUNDS: usize = 100;
/// Two processes of one binary can differ by several percent, so the rounds are spread over several pairs.
const PAIRS: usize = 6;
const ROUND_TIME: Duration = Duration::from_millis(20);
const IN_FLIGHT: usize = 5;
const ACLS: usize = 10_000;
/// The requests go to these in turn.
const TOPICS: usize = 10;
/// The second property lets the client create the ACLs. It does not apply to the topics, which have some.
const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("allow.everyone.if.no.acl.found", "true"),
];

/// Sends requests for a topic, and returns their number.
type Sender = fn(&mut Client, &str) -> usize;

/// Takes about 50 s.
pub fn measure() -> Vec<Line> {
    let (mut fetches, mut produces) = (Vec::new(), Vec::new());
    for _ in 0..PAIRS {
        let (_open_home, open) = start(&[]);
        let (_home, secured) = start(&AUTHORIZER);
        create_acls(&mut secured.client());
        // The fetches come first, while both brokers have the same records.
        on_separate_cores([&open, &secured], || {
            fetches.extend(alternate(&open, &secured, fetch));
            produces.extend(alternate(&open, &secured, produce));
        });
    }
    let mut lines = summarize("100-byte produce", &produces);
    lines.extend(summarize("fetch of one record", &fetches));
    lines
}

fn start(properties: &[(&str, &str)]) -> (tempfile::TempDir, Broker) {
    let (home, broker) = Setup::serve_with(Kind::Trialog, properties);
    let mut client = broker.client();
    for name in (0..TOPICS).map(topic) {
        client.create_topic(&name, 1, &[]).expect("a topic");
        produce(&mut client, &name);
    }
    (home, broker)
}

/// Runs the brokers on one core and `client` on another. A wakeup across cores costs more than the ACLs do, and the scheduler tends to
/// keep only one of the brokers on the client's core.
fn on_separate_cores(brokers: [&Broker; 2], client: impl FnOnce()) {
    let allowed = sched_getaffinity(None).expect("the cores of this thread");
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
    let pin = |thread, core| {
        let mut set = CpuSet::new();
        set.set(core);
        // The thread may have ended.
        let _ = sched_setaffinity(thread, &set);
    };
    for broker in brokers {
        let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid()));
        for thread in threads.expect("a process").flatten() {
            let id = thread.file_name().to_string_lossy().parse();
            pin(Pid::from_raw(id.expect("a thread id")), cores[0]);
        }
    }
    pin(None, cores[cores.len() - 1]);
    client();
    sched_setaffinity(None, &allowed).expect("the former cores");
}

/// Returns the CPU seconds per request of each round, without and with ACLs. The brokers take turns to go first.
fn alternate(open: &Broker, secured: &Broker, send: Sender) -> Vec<[f64; 2]> {
    let round = |number: usize| {
        let mut brokers = [open, secured];
        brokers.rotate_left(number % 2);
        let mut seconds = brokers.map(|broker| cpu_per_request(broker, send));
        seconds.rotate_left(number % 2);
        seconds
    };
    (0..ROUNDS).map(round).collect()
}

fn summarize(name: &str, rounds: &[[f64; 2]]) -> Vec<Line> {
    let base = rounds.iter().map(|[without, _]| without * 1e6);
    let what = format!("{name} without an authorizer");
    let mut lines = vec![Line::new(what, "CPU µs", quantile(base.collect(), 0.5))];
    for (which, share) in [
        ("median", 0.5),
        ("lower quartile", 0.25),
        ("upper quartile", 0.75),
    ] {
        let added = rounds
            .iter()
            .map(|[without, with]| (with / without - 1.0) * 100.0);
        lines.push(Line::new(
            format!("added by 10,000 ACLs, {which}"),
            "% CPU",
            quantile(added.collect(), share),
        ));
    }
    lines
}

fn topic(number: usize) -> String {
    format!("team-{number}.events")
}

/// A quarter each: other users on the topics, other users on their prefixes, and the client on other topics and on other prefixes.
/// The client's own right comes from one prefixed ACL.
fn create_acls(client: &mut Client) {
    const LITERAL: i8 = 3;
    const PREFIXED: i8 = 4;
    let acl = |number: usize| {
        let (other, anonymous) = (format!("User:user-{number}"), "User:ANONYMOUS".to_owned());
        let (resource_pattern_type, name, principal) = match number % 4 {
            _ if number == 0 => (PREFIXED, "team-".to_owned(), anonymous),
            0 => (LITERAL, topic(number / 4 % TOPICS), other),
            1 => (PREFIXED, format!("team-{}.", number / 4 % TOPICS), other),
            2 => (LITERAL, topic(number + TOPICS), anonymous),
            _ => (PREFIXED, format!("team-{}.", number + TOPICS), anonymous),
        };
        AclCreation {
            resource_type: 2,
            resource_name: name.into(),
            resource_pattern_type,
            principal: principal.into(),
            host: "*".into(),
            operation: 2,
            permission_type: 3,
            ..Default::default()
        }
    };
    for first in (0..ACLS).step_by(1000) {
        let request = CreateAclsRequest {
            creations: (first..first + 1000).map(acl).collect(),
            ..Default::default()
        };
        let results = call(client, 3, &request).results;
        assert!(
            results
                .iter()
                .all(|result| result.error_code == ErrorCode::NONE)
        );
    }
}

fn cpu_per_request(broker: &Broker, send: Sender) -> f64 {
    let mut client = broker.client();
    let (cpu, started, mut requests) = (precise_cpu_seconds(broker), Instant::now(), 0);
    for number in (0..TOPICS)
        .cycle()
        .take_while(|_| started.elapsed() < ROUND_TIME)
    {
        requests += send(&mut client, &topic(number));
    }
    (precise_cpu_seconds(broker) - cpu) / requests.max(1) as f64
}

fn produce(client: &mut Client, topic: &str) -> usize {
    let request = produce_request(
        topic,
        0,
        1,
        batch(&[vec![b'x'; 100]], PLAIN, Compression::None),
    );
    for id in [(); IN_FLIGHT].map(|()| client.send(PRODUCE, &request).expect("a connection")) {
        assert_eq!(client.produced(id).expect("a response").0, 0);
    }
    IN_FLIGHT
}

fn fetch(client: &mut Client, topic: &str) -> usize {
    let partitions = vec![FetchPartition {
        partition_max_bytes: 1,
        ..Default::default()
    }];
    let topics = vec![FetchTopic {
        topic: topic.to_owned().into(),
        partitions,
        ..Default::default()
    }];
    let response = call(
        client,
        12,
        &FetchRequest {
            topics,
            ..Default::default()
        },
    );
    assert_eq!(
        response.responses[0].partitions[0].error_code,
        ErrorCode::NONE
    );
    1
}
