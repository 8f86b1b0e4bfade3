//! Behaviour of Apache Kafka's voters that Trialog must accept but never shows itself.

use trialog_base::peer::{Failure, Reply};
use trialog_wire::FetchResponse;
use trialog_wire::fetch_response::{FetchableTopicResponse, PartitionData};

use super::*;

#[test]
fn a_batch_fragment_at_the_end_of_a_fetch_is_dropped() {
    let mut world = World::new(&[1, 2, 3]);
    world.with(|quorum, cx, store| {
        quorum.log.open(LOG_ID);
        quorum.phase = Phase::Voting;
        quorum.epoch_check.on_report(NodeId(3), LeaderEpoch(1));
        quorum.follow(cx, store, LeaderEpoch(1), NodeId(2));
        quorum.state.on_caught_up();
    });
    let log = bytes(LOG);
    let response = FetchResponse {
        responses: vec![FetchableTopicResponse {
            partitions: vec![PartitionData {
                high_watermark: 4,
                records: Some(Parts::from(log.slice(..log.len() - 5))),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    world.with(|quorum, cx, store| {
        quorum.on_fetch_response(cx, store, LeaderEpoch(1), Offset(0), Some(response))
    });
    let quorum = &world.quorum;
    assert_eq!(
        (quorum.next_offset(), quorum.high_watermark()),
        (Offset(1), Offset(1))
    );
}

#[test]
fn voters_without_pre_vote_get_a_real_election() {
    let mut world = World::new(&[1, 2, 3]);
    world.with(|quorum, cx, store| {
        quorum.log.open(LOG_ID);
        quorum.phase = Phase::Voting;
        quorum.start_election(cx, store, true);
        for voter in [2, 3] {
            let reply = Reply {
                from: NodeId(voter),
                waiter: SentRequest::Vote {
                    epoch: LeaderEpoch(0),
                    pre: true,
                },
                outcome: Err(Failure::NotSent),
            };
            quorum.on_reply(cx, store, &reply);
        }
    });
    let status = world.quorum.status();
    assert_eq!((status.state, status.epoch), ("candidate", LeaderEpoch(1)));
}

#[test]
fn the_records_of_the_snapshot_at_offset_0_are_bootstrap_records() {
    let records = vec![MetadataRecord::from(NoOpRecord::default()); 2];
    let checkpoint = Checkpoint {
        records: records.clone(),
        ..Checkpoint::default()
    };
    let mut world = World::new(&[1]);
    let file = checkpoint.encode(LeaderEpoch(0), 7, |_| 0);
    world
        .store
        .files
        .insert(SnapshotId::BOOTSTRAP.file_name(), file);
    world.start();
    assert_eq!(world.quorum.bootstrap(), records);
    assert_eq!(world.events, []);
}
