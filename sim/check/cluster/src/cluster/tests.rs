//! The rules for single records, each with a change that passes and one that does not.

use trialog_metadata::Partition;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::{BrokerRegistrationChangeRecord, PartitionRecord, RegisterBrokerRecord};

use super::assignments::check_reassignment;
use super::metadata::{Metadata, created};
use super::partitions::{Change, check_idle, check_shape};

/// Brokers 1 to 3 are active, and broker 4 is fenced.
pub(super) fn cluster() -> Metadata {
    let mut metadata = Metadata::default();
    for broker_id in 1..=4 {
        metadata.apply(
            &RegisterBrokerRecord {
                broker_id,
                fenced: broker_id == 4,
                ..Default::default()
            }
            .into(),
        );
    }
    metadata.has_elr = true;
    metadata
}

/// The first member of the ISR leads.
pub(super) fn partition(replicas: &[i32], isr: &[i32], elr: &[i32]) -> Partition {
    created(&PartitionRecord {
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        eligible_leader_replicas: Some(elr.to_vec()),
        leader: isr.first().copied().unwrap_or(-1),
        ..Default::default()
    })
}

fn change<'a>(metadata: &'a Metadata, before: &'a Partition, after: &'a Partition) -> Change<'a> {
    Change {
        metadata,
        before,
        after,
        min_isr: 2,
        proposals: &[],
        allows_preferred: false,
        allows_unclean: false,
    }
}

#[test]
fn a_healthy_leader_yields_only_to_a_preferred_election() {
    let (metadata, before, after) = (
        cluster(),
        partition(&[1, 2], &[2, 1], &[]),
        partition(&[1, 2], &[1, 2], &[]),
    );
    let mut election = change(&metadata, &before, &after);
    assert!(election.check().is_err());
    election.allows_preferred = true;
    assert!(election.check().is_ok());
}

#[test]
fn only_an_active_and_complete_replica_is_elected() {
    let (metadata, before) = (cluster(), partition(&[1, 2, 4], &[], &[2, 4]));
    let elects = |leader, elr: &[i32]| {
        change(&metadata, &before, &partition(&[1, 2, 4], &[leader], elr))
            .check()
            .is_ok()
    };
    assert_eq!(
        [elects(2, &[4]), elects(4, &[2]), elects(1, &[])],
        [true, false, false]
    );
    assert!(check_idle(&metadata, &before, &[]).is_err());
    assert!(check_idle(&metadata, &partition(&[1, 4], &[], &[4]), &[]).is_ok());
}

#[test]
fn removals_from_the_isr_and_elr_need_a_cause() {
    let (metadata, before, after) = (
        cluster(),
        partition(&[1, 2, 4], &[1, 2, 4], &[]),
        partition(&[1, 2, 4], &[1], &[2]),
    );
    let proposals = [vec![1]];
    let mut shrink = change(&metadata, &before, &after);
    assert_eq!(
        (shrink.evicted(), shrink.disqualified()),
        (vec![2], vec![4])
    );
    shrink.proposals = &proposals;
    assert!(shrink.evicted().is_empty() && shrink.check().is_ok());
    shrink.min_isr = 1;
    assert!(shrink.check().is_err(), "at min ISR the ELR must be empty");
}

#[test]
fn a_failed_directory_explains_only_the_removal_of_replicas_in_it() {
    let [source, destination] = [1, 2].map(|byte| Uuid([byte; 16]));
    let (mut metadata, id) = (cluster(), (Uuid::ZERO, 0));
    for broker in metadata.brokers.values_mut() {
        broker.log_dirs = vec![source, destination];
    }
    let state = Partition {
        directories: vec![destination, source],
        ..partition(&[1, 2], &[2], &[])
    };
    metadata.partitions.insert(id, state);
    let explains = |broker_id: i32, online: &[Uuid]| {
        let record = BrokerRegistrationChangeRecord {
            broker_id,
            log_dirs: online.to_vec(),
            ..Default::default()
        };
        metadata.takes_offline(&record, 1, id)
    };
    assert!(explains(1, &[source]));
    assert!(!explains(1, &[destination]), "another directory failed");
    assert!(!explains(2, &[source]), "another broker's directory failed");
    assert!(!explains(1, &[]), "the directories are unchanged");
}

#[test]
fn a_reassignment_ends_at_its_target_or_is_cancelled_to_its_origin() {
    let moving = Partition {
        adding_replicas: vec![3],
        removing_replicas: vec![2],
        ..partition(&[1, 3, 2], &[1, 2], &[])
    };
    let ends = |replicas: &[i32], isr: &[i32], requested: &[Option<Vec<i32>>]| {
        check_reassignment(&moving, &partition(replicas, isr, &[]), requested).is_ok()
    };
    assert!(ends(&[1, 3], &[1, 3], &[]));
    assert!(!ends(&[1, 3], &[1], &[]), "too early");
    assert!(ends(&[1, 2], &[1, 2], &[None]));
    assert!(!ends(&[1, 2], &[1, 2], &[]), "no request cancelled it");
    assert!(!ends(&[1], &[1], &[None]), "too few replicas");
    assert!(check_shape(&partition(&[1, 1], &[1], &[])).is_err());
}

#[test]
fn only_an_unclean_cancellation_puts_a_fenced_broker_in_the_isr() {
    let metadata = cluster();
    let before = Partition {
        adding_replicas: vec![1, 2],
        ..partition(&[1, 2, 4], &[1], &[])
    };
    let after = Partition {
        leader: NodeId::NONE,
        last_known_elr: vec![1],
        ..partition(&[4], &[4], &[])
    };
    let mut cancellation = change(&metadata, &before, &after);
    assert!(cancellation.check().is_err());
    cancellation.allows_unclean = true;
    assert!(cancellation.check().is_ok());
}

#[test]
fn only_an_overdue_reassignment_completes_together_with_a_directory_assignment() {
    let [old, new] = [1, 2].map(|byte| Uuid([byte; 16]));
    let completes = |isr: &[i32], directories: [Uuid; 2]| {
        let before = Partition {
            adding_replicas: vec![3],
            removing_replicas: vec![2],
            directories: vec![old; 3],
            ..partition(&[1, 3, 2], isr, &[])
        };
        let after = Partition {
            directories: directories.to_vec(),
            ..partition(&[1, 3], &[1, 3], &[])
        };
        check_reassignment(&before, &after, &[]).is_ok()
    };
    assert!(completes(&[1, 3], [new, old]));
    assert!(!completes(&[1, 3], [new, new]), "one broker reports");
    assert!(completes(&[1, 2], [old, old]));
    assert!(
        !completes(&[1, 2], [new, old]),
        "the ISR change completed it"
    );
}
