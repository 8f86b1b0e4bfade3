//! The rejection messages and decisions with which the quorum explains itself.

use trialog_base::decision::Subject;
use trialog_wire::FetchResponse;
use trialog_wire::fetch_response::{FetchableTopicResponse, PartitionData};

use super::*;

#[test]
fn a_rejection_names_the_unknown_replica_and_the_voters() {
    let mut world = World::new(&[1]);
    world.start();
    let unknown = Voter {
        key: ReplicaKey::new(2, DIRECTORY),
        endpoints: Endpoints::new([("CONTROLLER", "node-2", 9093)]),
        versions: (0, 1),
    };
    let result =
        world.with(|quorum, cx, store| quorum.update_voter(cx, store, LeaderEpoch(1), unknown));
    let expected = format!(
        "Controller 2 with directory id {DIRECTORY} is not a voter. The voters are 1 with directory id {}.",
        Uuid::ZERO
    );
    assert_eq!(result.map_err(|rejection| rejection.message), Err(expected));
}

#[test]
fn a_follower_reports_a_commit_only_if_its_high_watermark_rises() {
    let first = Subject::records(TOPIC, 0, Offset(0)..Offset(1));
    for (high_watermark, expected) in [(0, None), (1, Some(first))] {
        let response = FetchResponse {
            responses: vec![FetchableTopicResponse {
                partitions: vec![PartitionData {
                    high_watermark,
                    records: Some(Parts::from(bytes(LOG))),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let decisions = World::new(&[1, 2, 3]).with(|quorum, cx, store| {
            quorum.log.open(LOG_ID);
            quorum.phase = Phase::Voting;
            quorum.epoch_check.on_report(NodeId(3), LeaderEpoch(1));
            quorum.follow(cx, store, LeaderEpoch(1), NodeId(2));
            quorum.state.on_caught_up();
            cx.out.decisions.enable();
            quorum.on_fetch_response(cx, store, LeaderEpoch(1), Offset(0), Some(response));
            cx.out.decisions.take()
        });
        let commit = decisions
            .into_iter()
            .find(|decision| decision.action == "takes records for committed");
        assert_eq!(commit.map(|decision| decision.subject), expected);
    }
}
