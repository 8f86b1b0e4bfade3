//! An observer compares one of its batches, the witness, with the leader's before it fetches.

use trialog_wire::FetchResponse;
use trialog_wire::fetch_response::{FetchableTopicResponse, PartitionData};

use super::*;
use crate::follower::Fetching;

fn response_with(partition: PartitionData) -> FetchResponse {
    FetchResponse {
        responses: vec![FetchableTopicResponse {
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn rejects_leader(leader_batch: &Bytes, mutants: Mutants) -> bool {
    after_comparison(leader_batch, mutants).quorum.phase == Phase::Failed
}

/// An observer requests the leader's first batch, and applies its own second batch before the response arrives.
fn after_comparison(leader_batch: &Bytes, mutants: Mutants) -> World {
    let mut world = World::new(&[2]);
    world.mutants = mutants;
    let log = bytes(LOG);
    let views = Vec::from_iter(batches(&log).map(|view| view.expect("a batch")));
    let chunk = |nth: usize| Records {
        buffer: None,
        parts: Parts::from(views[nth].bytes.clone()),
        first: views[nth].header.base_offset,
        next: views[nth].header.last_offset().next(),
    };
    let response = response_with(PartitionData {
        records: Some(Parts::from(leader_batch.clone())),
        ..Default::default()
    });
    world.with(|quorum, cx, store| {
        quorum.log.open(LOG_ID);
        quorum.phase = Phase::Voting;
        quorum.log.on_replayed(Offset(4));
        quorum.log.on_synced(Offset(4));
        quorum.log.commit(Offset(4));
        quorum.on_committed_chunk(cx, Ok(chunk(0)));
        quorum.follow(cx, store, LeaderEpoch(1), NodeId(2));
        assert!(matches!(&quorum.role, Role::Follower(following)
            if matches!(following.fetching, Fetching::Verifying(witness) if witness.base == Offset(0))));
        quorum.on_committed_chunk(cx, Ok(chunk(1)));
        quorum.on_witness(cx, store, LeaderEpoch(1), Some(response));
    });
    world
}

/// The first batch with another maximum timestamp, but its old checksum.
fn with_flipped_timestamp() -> Vec<u8> {
    let first = batches(&bytes(LOG)).flatten().next();
    let mut batch = first.expect("a batch").bytes.to_vec();
    batch[42] ^= 1;
    batch
}

#[test]
fn a_corrupt_batch_is_no_evidence_of_another_history() {
    let corrupt = Bytes::from(with_flipped_timestamp());
    assert!(!rejects_leader(&corrupt, Mutants::NONE));
}

#[test]
fn a_corrupt_body_does_not_delay_the_observer() {
    let intact = batches(&bytes(LOG))
        .flatten()
        .next()
        .expect("a batch")
        .bytes;
    let mut corrupt = intact.to_vec();
    *corrupt.last_mut().expect("a body") ^= 1;
    let role = |batch: Bytes| after_comparison(&batch, Mutants::NONE).quorum.role;
    assert_eq!(role(corrupt.into()), role(intact.clone()));
    assert_ne!(role(with_flipped_timestamp().into()), role(intact));
}

#[test]
fn the_response_is_compared_with_the_batch_that_was_requested() {
    let same = bytes(LOG);
    assert!(!rejects_leader(&same, Mutants::NONE));
    let mutant = Mutants::only(crate::instrumentation::Mutant::CompareLatestWitness);
    assert!(rejects_leader(&same, mutant));
    let mut other = with_flipped_timestamp();
    let crc = trialog_wire::batch::checksum(&other);
    other[17..21].copy_from_slice(&crc.to_be_bytes());
    assert!(
        rejects_leader(&Bytes::from(other), Mutants::NONE),
        "another history has other timestamps"
    );
}

#[test]
fn the_last_batch_replaces_a_witness_that_the_leader_has_trimmed() {
    let mutant = Mutants::only(crate::instrumentation::Mutant::TrustTrimmedWitness);
    for (mutants, compares_again) in [(Mutants::NONE, true), (mutant, false)] {
        let mut world = World::new(&[2]);
        world.mutants = mutants;
        let mut trimmed = PartitionData::default();
        trimmed.snapshot_id.end_offset = 1;
        world.with(|quorum, cx, store| {
            quorum.log.open(LOG_ID);
            quorum.phase = Phase::Voting;
            quorum.log.on_replayed(Offset(4));
            quorum.log.on_synced(Offset(4));
            for view in batches(&bytes(LOG)).take(2) {
                quorum.divergence.scan(&view.expect("a batch"), &[]);
            }
            quorum.follow(cx, store, LeaderEpoch(1), NodeId(2));
            quorum.on_witness(cx, store, LeaderEpoch(1), Some(response_with(trimmed)));
        });
        let is_comparing = matches!(&world.quorum.role, Role::Follower(following)
            if matches!(following.fetching, Fetching::Verifying(witness) if witness.base > Offset(0)));
        assert_eq!(is_comparing, compares_again);
    }
}
