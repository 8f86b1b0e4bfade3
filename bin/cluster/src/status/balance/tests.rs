//! Tests of the report, on four brokers and one topic. Only broker 4 reports its settings.

use trialog_extension::balance::{Reason, State};
use trialog_wire::wire::metadata_response::MetadataResponsePartition;

use super::*;

const TOPIC_ID: Uuid = Uuid([7; 16]);

fn report(settings: Settings, fenced: Option<i32>, replicas: &[&[i32]]) -> Balance {
    let brokers = [1, 2, 3, 4].map(|broker_id| DescribeClusterBroker {
        broker_id,
        is_fenced: fenced == Some(broker_id),
        ..Default::default()
    });
    let partitions =
        replicas
            .iter()
            .zip(0..)
            .map(|(ids, partition_index)| MetadataResponsePartition {
                partition_index,
                leader_id: ids[0],
                replica_nodes: ids.to_vec(),
                isr_nodes: ids
                    .iter()
                    .copied()
                    .filter(|id| fenced != Some(*id))
                    .collect(),
                ..Default::default()
            });
    let topics = [MetadataResponseTopic {
        name: Some("t".into()),
        topic_id: TOPIC_ID,
        partitions: partitions.collect(),
        ..Default::default()
    }];
    let probe = Probe {
        clock: None,
        min_isr: None,
        state_topics: Default::default(),
        log_dirs: Vec::new(),
        software: Some(trialog_client::Software::Trialog),
        hidden: None,
        is_denied_reports: false,
        budgets: Vec::new(),
        limits: Vec::new(),
        replica_usage: None,
        disks: Vec::new(),
        concerns: Vec::new(),
        balance: Some(settings),
        imports: None,
        suspensions: Vec::new(),
        strays: Default::default(),
        omissions: Vec::new(),
    };
    let probes = Probes::from([(4, Ok(probe))]);
    let observed = Observed {
        brokers: &brokers,
        topics: &topics,
        probes: &probes,
        active_controller: Some(4),
        now_ms: 2 * OLD_MOVE_MS,
    };
    observed.balance().unwrap()
}

#[test]
fn a_kind_that_is_off_is_mentioned_only_if_something_would_move() {
    let text =
        |fenced, replicas: &[&[i32]]| report(Settings::default(), fenced, replicas).status_text();
    assert_eq!(text(None, &[&[1, 2, 3]]), "");
    assert_eq!(text(Some(3), &[&[1, 2, 3, 4]]), "");
    assert_eq!(
        text(Some(3), &[&[1, 2, 3]]),
        "Self-healing would move 1 partition with `trialog cluster config -X trialog.balance=dead-brokers`."
    );
    assert!(text(None, &[&[1], &[1], &[2], &[3]]).ends_with("=new-brokers`."));
}

#[test]
fn only_the_moves_that_the_metadata_confirms_are_running() {
    let state = format!(
        "enabled=dead-brokers enabled=new-brokers dead=3 move=dead-brokers:{TOPIC_ID}:0:1,3:1,4:0 \
        move=dead-brokers:{TOPIC_ID}:1:1,3:1,4:0 wait=dead-brokers:racks:1:{TOPIC_ID}:2"
    );
    let settings = Settings {
        state: State::parse(&state),
        has_operator_rate: true,
        ..Default::default()
    };
    let text = report(settings, Some(3), &[&[1, 4, 3], &[1, 4], &[2, 3]]).status_text();
    for expected in [
        "1 move running, 1 waiting.",
        "Dead: broker 3.",
        "t-0",
        "such as t-2) waits because the replicas would span fewer racks.",
        "On broker 4, an operator's throttle rate applies",
        "1 move started over an hour ago.",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn a_property_that_the_controller_lacks_gets_a_warning() {
    let settings = Settings {
        enabled: [Reason::DeadBroker].into(),
        ..Default::default()
    };
    let text = report(settings, None, &[&[1]]).status_text();
    assert!(
        text.starts_with("Warning: trialog.balance is set on broker 4,"),
        "{text}"
    );
}
