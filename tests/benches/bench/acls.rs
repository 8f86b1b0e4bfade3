//! The cost of an authorizer with 10,000 ACLs, in broker CPU per request. Small requests are the worst case.

use std::time::{Duration, Instant};

use kafka_protocol::records::Compression;
use trialog_core::wire::create_acls_request::AclCreation;
use trialog_core::wire::fetch_request::{FetchPartition, FetchTopic};
use trialog_core::wire::{CreateAclsRequest, ErrorCode, FetchRequest};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::{Client, PLAIN, PRODUCE, batch, produce_request};
use trialog_tests::transactional::call;

use crate::Line;
use crate::metrics::{precise_cpu_seconds, quantile};

/// Many short rounds alternate between two brokers, so that noise from the machine affects both alike.
const ROUNDS: usize = 401;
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

/// Takes about 35 s.
pub fn measure() -> Vec<Line> {
    let (_open_home, open) = Setup::serve(Kind::Trialog);
    let (_home, secured) = Setup::serve_with(Kind::Trialog, &AUTHORIZER);
    for (broker, number) in [&open, &secured]
        .into_iter()
        .flat_map(|broker| (0..TOPICS).map(move |number| (broker, number)))
    {
        broker
            .client()
            .create_topic(&topic(number), 1, &[])
            .expect("a topic");
    }
    create_acls(&mut secured.client());
    let mut lines = Vec::new();
    for (name, send) in [
        (
            "100-byte produce",
            produce as fn(&mut Client, &str) -> usize,
        ),
        ("fetch of one record", fetch),
    ] {
        let rounds = Vec::from_iter(
            (0..ROUNDS).map(|_| [&open, &secured].map(|broker| cpu_per_request(broker, send))),
        );
        let base = rounds.iter().map(|[without, _]| without * 1e6);
        lines.push(Line::new(
            format!("{name} without an authorizer"),
            "CPU µs",
            quantile(base.collect(), 0.5),
        ));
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
        let (other, own) = (format!("User:user-{number}"), "User:ANONYMOUS".to_owned());
        let (resource_pattern_type, name, principal) = match number % 4 {
            _ if number == 0 => (PREFIXED, "team-".to_owned(), own),
            0 => (LITERAL, topic(number / 4 % TOPICS), other),
            1 => (PREFIXED, format!("team-{}.", number / 4 % TOPICS), other),
            2 => (LITERAL, topic(number + TOPICS), own),
            _ => (PREFIXED, format!("team-{}.", number + TOPICS), own),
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

/// `send` returns the number of its requests.
fn cpu_per_request(broker: &Broker, send: fn(&mut Client, &str) -> usize) -> f64 {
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
