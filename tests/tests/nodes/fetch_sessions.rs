//! The limits of the fetch session cache, and the privileges of brokers' fetches, on a real process.

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::client::{Client, FETCH, text};
use trialog_tests::wait::until;

const AUTHORIZER: (&str, &str) = (
    "authorizer.class.name",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
);
const CONSUMER: i32 = -1;
const FOLLOWER: i32 = 2;

/// Requests a session with partition 0 of each topic. True if it gets one.
fn opens_session(client: &mut Client, replica_id: i32, topics: &[String]) -> bool {
    let topics = topics.iter().map(|name| {
        let topic = FetchTopic::default().with_topic(text(name).into());
        topic.with_partitions(vec![FetchPartition::default()])
    });
    let request = FetchRequest::default()
        .with_replica_id(replica_id.into())
        .with_session_epoch(0)
        .with_topics(topics.collect());
    let response = client.call(FETCH, &request).expect("a response");
    assert_eq!(response.error_code, 0);
    response.session_id != 0
}

#[test]
fn only_an_authorized_follower_takes_the_slot_of_a_consumer() {
    for is_authorized in [true, false] {
        let properties = [
            AUTHORIZER,
            ("allow.everyone.if.no.acl.found", &is_authorized.to_string()),
            ("max.incremental.fetch.session.cache.slots", "2"),
        ];
        let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
        let mut client = broker.client();
        let senders = [CONSUMER, CONSUMER, CONSUMER, FOLLOWER, FOLLOWER, CONSUMER];
        let opened = senders.map(|sender| opens_session(&mut client, sender, &["t".to_owned()]));
        assert_eq!(
            opened,
            [true, true, false, is_authorized, is_authorized, false]
        );
    }
}

#[test]
fn only_an_authorized_check_of_a_stray_is_exempt_from_quotas() {
    let properties = [AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    let cli = broker.cli();
    cli.text("quota set --default-user consumer_byte_rate=1");
    let is_throttled = |broker_epoch| {
        let mut client = broker.client().with_id("broker-2-fetcher");
        let state = ReplicaState::default().with_replica_epoch(broker_epoch);
        let request = FetchRequest::default().with_replica_state(state);
        (0..5).any(|_| {
            let response = client.call(15, &request);
            response.expect("a response").throttle_time_ms > 0
        })
    };
    until("a client id alone proves nothing", || is_throttled(-1));
    assert!(!is_throttled(7));
    cli.text("acl add --principal admin --operation all --cluster");
    until("the ACL applies", || is_throttled(7));
}

#[test]
fn a_user_without_rights_cannot_store_long_names_in_sessions() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[AUTHORIZER]);
    let (mut client, before) = (broker.client(), broker.resident_bytes());
    let names: Vec<String> = (0..100).map(|index| format!("{index:032000}")).collect();
    for _ in 0..60 {
        assert!(!opens_session(&mut client, CONSUMER, &names));
    }
    let kept_mib = broker.resident_bytes().saturating_sub(before) >> 20;
    assert!(kept_mib < 100, "{kept_mib} MiB remain of 183 MiB of names");
    assert!(opens_session(&mut client, CONSUMER, &["n".repeat(249)]));
}
