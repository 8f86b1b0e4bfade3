//! Each test is a confusion of two incarnations that has caused a false alarm, or could hide a bug.

use trialog_metadata::{Delta, Image};
use trialog_sim_base::ids::{TopicPartition, next_of_name};
use trialog_sim_base::net::MachineId;
use trialog_wire::ids::{LeaderEpoch, Offset, Uuid};
use trialog_wire::wire::{MetadataRecord, PartitionRecord, TopicRecord};

use super::changes::Sighting;
use super::partition::Files;
use super::{ReplicaHistory, ReplicaId, ReplicaState};
use crate::rollback::Cause;
use crate::topics::TopicRules;
use crate::{Log, Model};

const DIR: &str = "orders-0";
const TP: TopicPartition = TopicPartition { topic: 0, index: 0 };
const LOG: Log = Log {
    topic: Uuid([1; 16]),
    index: 0,
};
/// The partition of the next topic with the same name.
const NAMESAKE: Log = Log {
    topic: Uuid([2; 16]),
    index: 0,
};
const NAMESAKE_TP: TopicPartition = TopicPartition {
    topic: 1000,
    index: 0,
};

/// A cluster whose only topic is `orders`. The tests move the replica of broker 2, on machine 1.
struct Cluster {
    model: Model,
    image: Image,
}

impl Cluster {
    /// Both brokers have synced three records in leader epoch 6.
    fn new() -> Cluster {
        let mut cluster = Cluster {
            model: Model::default(),
            image: Image::default(),
        };
        let topics = &mut cluster.model.topics;
        topics.creating(TP.topic, "orders", 1, TopicRules::default());
        cluster.assign(LOG, (6, 10), &[1, 2], &[]);
        for machine in [0, 1] {
            cluster.history().process(machine, 0, Uuid([7; 16]));
            cluster.sync(machine, LOG, 6, Files::Kept, 3);
        }
        cluster
    }

    fn history(&mut self) -> &mut ReplicaHistory {
        &mut self.model.replicas
    }

    /// Publishes an image with only this partition, in this leader epoch and partition epoch.
    fn assign(&mut self, log: Log, epochs: (i32, i32), isr: &[i32], adding: &[i32]) {
        let topic = TopicRecord {
            name: "orders".into(),
            topic_id: log.topic,
            ..Default::default()
        };
        let partition = PartitionRecord {
            topic_id: log.topic,
            partition_id: log.index,
            replicas: [isr, adding].concat(),
            isr: isr.to_vec(),
            adding_replicas: adding.to_vec(),
            leader: isr[0],
            leader_epoch: epochs.0,
            partition_epoch: epochs.1,
            ..Default::default()
        };
        self.publish(vec![
            MetadataRecord::Topic(topic),
            MetadataRecord::Partition(partition),
        ]);
    }

    fn publish(&mut self, records: Vec<MetadataRecord>) {
        let offset = Offset(self.image.offset.0 + 1);
        self.image = Image::default();
        for record in records {
            let applied = self.image.apply(record, &mut Delta::default());
            applied.expect("the records fit");
        }
        self.image.offset = offset;
        self.model.now += 1;
        self.model.observe_assignments(&self.image);
    }

    fn remove_and_add(&mut self) {
        self.assign(LOG, (7, 11), &[1], &[]);
        self.assign(LOG, (7, 12), &[1], &[2]);
    }

    fn request_namesake(&mut self) {
        assert_eq!(next_of_name(TP.topic), NAMESAKE_TP.topic);
        let topics = &mut self.model.topics;
        topics.creating(NAMESAKE_TP.topic, "orders", 1, TopicRules::default());
    }

    /// A broker has synced and committed the records below `end`.
    fn sync(
        &mut self,
        machine: MachineId,
        log: Log,
        epoch: i32,
        files: Files,
        end: i64,
    ) -> ReplicaId {
        let sighting = Sighting {
            log,
            topic: "orders",
            files,
            state: ReplicaState {
                high_watermark: Offset(end),
                written: Offset(end),
                durable: Offset(end),
                epoch: LeaderEpoch(epoch),
                is_truncating: false,
            },
            synced: Some(Offset(end)),
        };
        let now = self.model.now;
        self.history().observe_replica(machine, &sighting, now)
    }

    /// The incarnation of the assigned replica, the end of its synced records, and whether it has returned.
    fn assigned(&self, machine: MachineId) -> Option<(usize, i64, bool)> {
        let replica = self.model.replicas().assigned_to(machine, LOG)?;
        Some((
            replica.id.incarnation,
            replica.synced_end,
            replica.is_returned,
        ))
    }
}

#[test]
fn the_log_of_a_previous_assignment_does_not_count() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.assigned(1), Some((0, 3, false)));
    cluster.remove_and_add();
    assert_eq!(cluster.sync(1, LOG, 6, Files::Kept, 5).incarnation, 0);
    assert_eq!(cluster.assigned(1), Some((1, 0, true)));
    assert_eq!(cluster.history().held_by(1, LOG).incarnation, 0);
    assert_eq!(cluster.sync(1, LOG, 7, Files::Kept, 2).incarnation, 1);
    assert_eq!(cluster.assigned(1), Some((1, 2, true)));
    assert_eq!(cluster.history().held_by(1, LOG).incarnation, 1);
    assert_eq!(cluster.assigned(0), Some((0, 3, false)));
}

#[test]
fn one_image_can_remove_a_replica_and_add_it_again() {
    let mut cluster = Cluster::new();
    cluster.assign(LOG, (7, 12), &[1], &[2]);
    assert_eq!(cluster.assigned(1), Some((1, 0, true)));
}

#[test]
fn one_image_can_cancel_a_reassignment_and_repeat_it() {
    let mut cluster = Cluster::new();
    cluster.assign(LOG, (6, 11), &[1, 2], &[3]);
    let added_at = cluster.history().renewed_at(2, LOG);
    cluster.sync(2, LOG, 6, Files::Kept, 3);
    // One change, such as an election, hides nothing.
    cluster.assign(LOG, (7, 12), &[2, 1], &[3]);
    assert_eq!(cluster.assigned(2), Some((0, 3, false)));
    cluster.assign(LOG, (8, 14), &[2, 1], &[3]);
    assert_eq!(cluster.assigned(2), Some((1, 0, false)));
    assert_eq!(cluster.history().renewed_at(2, LOG), added_at);
}

#[test]
fn a_late_response_may_describe_the_log_before_a_removal() {
    let mut cluster = Cluster::new();
    let arrived = cluster.model.now;
    cluster.assign(LOG, (7, 11), &[1], &[]);
    let (image, removed_at) = (cluster.image.clone(), cluster.model.now);
    let process = cluster.history().process(1, 0, Uuid([7; 16]));
    process.discards.observe_image(1, &image, removed_at);
    cluster.assign(LOG, (7, 12), &[1], &[2]);
    cluster.sync(1, LOG, 7, Files::New, 0);
    let history = cluster.history();
    assert!(history.has_discarded(1, LOG, 3, arrived));
    assert!(!history.has_discarded(1, LOG, 3, removed_at + 1));
    assert!(!history.has_discarded(0, LOG, 3, arrived));
    history.process(1, 1, Uuid([7; 16]));
    assert!(!history.has_discarded(1, LOG, 3, arrived));
}

#[test]
fn a_rollback_of_a_deleted_topic_voids_no_offset_of_its_namesake() {
    let mut cluster = Cluster::new();
    cluster.model.roll_back_log(LOG, Cause::Flush, 2..3);
    assert!(cluster.model.partitions.is_void(TP, 2));
    // No node has created the namesake yet.
    cluster.request_namesake();
    cluster.model.roll_back_log(LOG, Cause::Flush, 1..3);
    assert!(cluster.model.partitions.get(&NAMESAKE_TP).is_none());
    cluster.assign(NAMESAKE, (0, 0), &[1], &[]);
    cluster.model.roll_back_log(LOG, Cause::Flush, 1..3);
    assert!(cluster.model.partitions.get(&NAMESAKE_TP).is_none());
    cluster.model.roll_back_log(NAMESAKE, Cause::Flush, 1..3);
    assert!(cluster.model.partitions.is_void(NAMESAKE_TP, 1));
}

#[test]
fn a_name_means_the_topic_that_the_metadata_has() {
    let mut cluster = Cluster::new();
    cluster.request_namesake();
    cluster.assign(LOG, (6, 11), &[1, 2], &[]);
    assert_eq!(cluster.history().log_named(DIR), Some(LOG));
    assert_eq!(cluster.history().partition_of(LOG), Some(TP));
    cluster.publish(Vec::new());
    assert_eq!(cluster.history().log_named(DIR), None);
    assert_eq!(cluster.assigned(1), None);
    cluster.assign(NAMESAKE, (0, 0), &[2], &[]);
    let history = cluster.history();
    assert_eq!(history.log_named(DIR), Some(NAMESAKE));
    assert_eq!(history.partition_of(LOG), None);
    assert_eq!(history.partition_of(NAMESAKE), Some(NAMESAKE_TP));
    assert!(history.is_only_elsewhere(0, DIR));
    assert!(!history.is_only_elsewhere(1, DIR));
}

#[test]
fn a_fault_stays_with_a_deleted_topic_and_spares_its_namesake() {
    let mut cluster = Cluster::new();
    cluster.history().file_corrupted(1, DIR, "0.log");
    cluster.history().damaged(1, DIR, 0);
    cluster.request_namesake();
    cluster.assign(NAMESAKE, (0, 0), &[1, 2], &[]);
    assert!(cluster.history().is_faulty(1, LOG));
    assert!(!cluster.history().is_faulty(1, NAMESAKE));
    assert!(!cluster.history().is_corrupt(NAMESAKE_TP));
    assert!(cluster.model.is_dir_corrupt(1, DIR));
    // A leader may have records by the time that its log is first seen.
    cluster.sync(1, NAMESAKE, 0, Files::Kept, 1);
    assert!(!cluster.model.is_dir_corrupt(1, DIR));
    assert!(!cluster.history().was_file_corrupted(1, DIR, "0.log"));
}

#[test]
fn a_returned_replica_is_corrupt_only_if_its_broker_keeps_the_files() {
    for (files, is_corrupt) in [(Files::New, false), (Files::Kept, true)] {
        let mut cluster = Cluster::new();
        cluster.history().file_corrupted(1, DIR, "0.log");
        cluster.remove_and_add();
        assert!(cluster.history().is_faulty(1, LOG));
        cluster.sync(1, LOG, 7, files, 0);
        assert_eq!(cluster.history().is_faulty(1, LOG), is_corrupt);
        assert_eq!(cluster.history().is_corrupt_on(1, TP), is_corrupt);
        assert!(!cluster.history().is_faulty(0, LOG));
    }
}

#[test]
fn a_repair_ends_a_corruption_unless_the_new_log_has_one_too() {
    let mut cluster = Cluster::new();
    cluster.history().file_corrupted(1, DIR, "0.log");
    cluster.model.repair_started(1, DIR);
    assert!(cluster.history().is_faulty(1, LOG));
    cluster.history().file_corrupted(1, DIR, "2.log");
    assert_eq!(cluster.model.complete_repair(1, DIR), None);
    cluster.model.repair_started(1, DIR);
    assert_eq!(cluster.model.complete_repair(1, DIR), Some(TP));
    assert!(!cluster.history().is_corrupt(TP));
}

#[test]
fn new_disks_end_a_corruption_but_not_the_damage() {
    let mut cluster = Cluster::new();
    cluster.history().file_corrupted(1, DIR, "0.log");
    cluster.history().damaged(1, DIR, 0);
    cluster.history().process(1, 1, Uuid([7; 16]));
    assert_eq!(cluster.assigned(1), Some((0, 3, false)));
    cluster.history().process(1, 2, Uuid([8; 16]));
    assert_eq!(cluster.assigned(1), Some((1, 0, false)));
    let history = cluster.history();
    assert!(!history.is_replica_corrupt(1, LOG));
    assert!(!history.end_damage(|_, _| false));
    assert!(history.is_replica_damaged(1, LOG));
    assert!(history.end_damage(|_, _| true));
    assert!(!history.is_faulty(1, LOG));
}
