//! Votes in unusual epochs: outdated ones, forgotten ones, and those at the end of the range.

use trialog_wire::{
    BeginQuorumEpochRequest, VoteRequest, begin_quorum_epoch_request, vote_request,
};

use super::*;

fn voter() -> World {
    let mut world = World::new(&[1, 2, 3]);
    world.quorum.log.open(LOG_ID);
    world.quorum.phase = Phase::Voting;
    world
}

fn vote(world: &mut World, replica_epoch: i32) -> ErrorCode {
    let request = VoteRequest {
        voter_id: 1,
        topics: vec![vote_request::TopicData {
            partitions: vec![vote_request::PartitionData {
                replica_epoch,
                replica_id: 2,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = world.with(|quorum, cx, store| quorum.on_vote(cx, store, &request));
    response.topics[0].partitions[0].error_code
}

#[test]
fn no_request_or_response_moves_a_voter_to_the_highest_epoch() {
    let mut world = voter();
    assert_eq!(vote(&mut world, i32::MAX), ErrorCode::INVALID_REQUEST);
    let request = BeginQuorumEpochRequest {
        voter_id: 1,
        topics: vec![begin_quorum_epoch_request::TopicData {
            partitions: vec![begin_quorum_epoch_request::PartitionData {
                leader_id: 2,
                leader_epoch: i32::MAX,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    world.with(|quorum, cx, store| {
        let response = quorum.on_begin_epoch(cx, store, &request);
        assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST);
        assert!(!quorum.on_epoch_report(cx, store, LeaderEpoch(i32::MAX), NodeId(2), None));
        quorum.start_election(cx, store, false);
    });
    assert_eq!(world.quorum.epoch(), LeaderEpoch(1));
}

#[test]
fn a_voter_in_the_last_epoch_starts_no_election() {
    let mut world = voter();
    assert_eq!(vote(&mut world, i32::MAX - 1), ErrorCode::NONE);
    world.with(|quorum, cx, store| quorum.start_election(cx, store, false));
    assert_eq!(world.quorum.epoch(), LeaderEpoch(i32::MAX - 1));
    assert!(matches!(world.quorum.role, Role::Unattached { .. }));
}

#[test]
fn the_only_voter_reports_that_it_has_no_epoch_left() {
    let mut world = World::new(&[1]);
    world.store.epoch = i32::MAX;
    world.start();
    assert!(
        matches!(&world.events[..], [QuorumEvent::Fatal(why)] if why.contains("no epoch follows"))
    );
}

fn unsent_votes(world: &mut World) -> usize {
    let mut count = 0;
    world.quorum.peers.withdraw(|sent| {
        count += usize::from(matches!(sent, SentRequest::Vote { .. }));
        false
    });
    count
}

#[test]
fn the_winner_of_an_election_withdraws_its_unsent_vote_requests() {
    let mut world = voter();
    world.with(|quorum, cx, store| quorum.start_election(cx, store, false));
    while let Some(write) = world.store.replaced.pop() {
        world.with(|quorum, cx, store| quorum.on_saved(cx, store, write));
    }
    assert_eq!(unsent_votes(&mut world), 2);
    world.with(|quorum, cx, store| quorum.lead(cx, store, vec![NodeId(1), NodeId(2)]));
    assert_eq!(unsent_votes(&mut world), 0);
}

#[test]
fn a_vote_withdraws_the_unsent_pre_votes_of_earlier_epochs() {
    let mut world = voter();
    world.with(|quorum, cx, store| quorum.start_election(cx, store, true));
    assert_eq!(unsent_votes(&mut world), 2);
    assert_eq!(vote(&mut world, 3), ErrorCode::NONE);
    while let Some(write) = world.store.replaced.pop() {
        world.with(|quorum, cx, store| quorum.on_saved(cx, store, write));
    }
    assert_eq!(unsent_votes(&mut world), 0);
}

#[test]
fn the_only_voter_stands_without_ending_its_survey() {
    let mut world = World::new(&[1]);
    world.quorum.log.open(LOG_ID);
    world.quorum.phase = Phase::Voting;
    world.with(|quorum, cx, store| {
        let (state, log, membership) = (&mut quorum.state, &quorum.log, &quorum.membership);
        state
            .load(None, membership)
            .expect("a missing file is no error");
        state.assess_vote_record(cx, store, log, membership, Offset(3));
        assert!(quorum.is_surveying());
        quorum.start_election(cx, store, false);
    });
    assert_eq!(world.quorum.epoch(), LeaderEpoch(1));
}

#[test]
fn a_voter_whose_log_a_truncation_has_emptied_begins_no_cluster() {
    for (end_at_startup, is_suspended) in [(0, false), (3, true)] {
        voter().with(|quorum, cx, store| {
            let (state, log, membership) = (&mut quorum.state, &quorum.log, &quorum.membership);
            state
                .load(None, membership)
                .expect("a missing file is no error");
            state.assess_vote_record(cx, store, log, membership, Offset(end_at_startup));
            assert_eq!(log.end(), Offset(0));
            let empty = quorum.log_end(store);
            assert_eq!(quorum.is_vote_suspended(cx, empty), is_suspended);
        });
    }
}

#[test]
fn an_early_candidate_that_grants_a_pre_vote_does_not_win_its_own() {
    for has_granted in [false, true] {
        voter().with(|quorum, cx, store| {
            quorum.start_election(cx, store, true);
            if let Role::Candidate(campaign) = &mut quorum.role {
                campaign.is_early = true;
            }
            if has_granted {
                quorum.postpone_candidacy(cx, NodeId(2));
            }
            assert_eq!(quorum.head_start.delays(cx, NodeId(3)), has_granted);
            let epoch = quorum.epoch();
            for voter in [2, 3] {
                quorum.count_vote(cx, store, NodeId(voter), (epoch, true), true);
            }
            assert_eq!(quorum.epoch() == epoch, has_granted);
        });
    }
}

#[test]
fn a_campaign_counts_only_its_own_responses_from_voters() {
    for (from, epoch, pre, state) in [
        (3, 1, false, "candidate"),
        (3, 2, true, "candidate"),
        (4, 2, false, "candidate"),
        (3, 2, false, "leader"),
    ] {
        voter().with(|quorum, cx, store| {
            quorum.start_election(cx, store, false);
            quorum.start_election(cx, store, false);
            assert_eq!(quorum.epoch(), LeaderEpoch(2));
            // A candidate with an empty log needs every vote.
            quorum.count_vote(cx, store, NodeId(2), (LeaderEpoch(2), false), true);
            quorum.count_vote(cx, store, NodeId(from), (LeaderEpoch(epoch), pre), true);
            assert_eq!(quorum.status().state, state);
        });
    }
}

#[test]
fn a_log_has_no_synced_end_until_all_of_it_is_synced() {
    voter().with(|quorum, _, store| {
        quorum.log.on_replayed(Offset(3));
        quorum.log.on_synced(Offset(2));
        assert_eq!(quorum.synced_log_end(store), None);
        quorum.log.on_synced(Offset(3));
        let synced = quorum.synced_log_end(store).map(|end| end.get());
        assert_eq!(synced, Some(quorum.log_end(store)));
    });
}
