//! Counts the topics that the reader of a report may not describe.

use std::collections::BTreeMap;

use trialog_base::config::{Config, topic_key};
use trialog_extension::report::hidden::HiddenReport;
use trialog_metadata::{Image, Partition, Resource, Topic};
use trialog_wire::ids::PartitionIndex;

use super::{Node, Query, replicas};

pub(super) fn collect(node: &Node, query: Query) -> HiddenReport {
    let Node {
        config,
        image,
        store,
        partitions,
        ..
    } = node;
    let mut report = HiddenReport {
        metadata_offset: image.offset.0,
        impaired: replicas::count_impaired(node),
        ..HiddenReport::default()
    };
    let healing = image.balance_state();
    let steps = healing.running.iter().map(|running| &running.step);
    let steps = BTreeMap::from_iter(steps.map(|step| ((step.topic_id, step.index), step)));
    let hidden = (image.topics.iter()).filter(|topic| !query.may_describe(&topic.name));
    for topic in hidden {
        report.topics += 1;
        for (&index, partition) in &topic.partitions {
            let step = steps.get(&(topic.id, index));
            let step = step.filter(|step| partition.is_in_move(step));
            let target = step.and_then(|step| step.added());
            add(&mut report, partition, target, || {
                min_isr(topic, image, config)
            });
            let is_unserved = partition.leader.0 == config.node_id()
                && (partitions.outage(store, topic.id, PartitionIndex(index))).is_some();
            report.unserved += usize::from(is_unserved);
        }
    }
    report
}

/// Self-healing is adding a replica on `target`. Only a short ISR needs `min_isr`.
fn add(
    report: &mut HiddenReport,
    partition: &Partition,
    target: Option<i32>,
    min_isr: impl Fn() -> usize,
) {
    let has_leader = partition.leader.0 >= 0;
    let mut lacks_replica = false;
    for &id in &partition.replicas {
        let is_in_sync = partition.isr.contains(&id);
        let is_missing = !is_in_sync && Some(id) != target;
        let broker = report.brokers.entry(id).or_default();
        broker.replicas += 1;
        broker.leads += usize::from(partition.leader.0 == id);
        broker.in_sync += usize::from(is_in_sync);
        broker.behind += usize::from(is_missing && has_leader);
        lacks_replica |= is_missing;
    }
    let in_sync = partition.isr.len();
    report.partitions += 1;
    report.leaderless += usize::from(!has_leader);
    report.under_min_isr += usize::from(in_sync < partition.replicas.len() && in_sync < min_isr());
    report.under_replicated += usize::from(lacks_replica);
}

fn min_isr(topic: &Topic, image: &Image, config: &Config) -> usize {
    let overrides = image.config(&Resource::topic(topic.name.clone()));
    let of_topic = overrides.get(topic_key::MIN_INSYNC_REPLICAS.name);
    let of_topic = of_topic.and_then(|value| value.trim().parse().ok());
    usize::try_from(of_topic.unwrap_or(config.min_insync_replicas())).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use trialog_extension::report::hidden::HiddenReplicas;
    use trialog_wire::PartitionRecord;

    use super::*;

    fn partition(leader: i32, replicas: &[i32], isr: &[i32]) -> Partition {
        Partition::of(&PartitionRecord {
            leader,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            ..Default::default()
        })
    }

    #[test]
    fn a_replica_is_behind_only_if_it_has_a_leader_and_is_not_being_added() {
        let mut report = HiddenReport::default();
        add(&mut report, &partition(1, &[1, 2, 3], &[1, 2]), None, || 2);
        add(
            &mut report,
            &partition(1, &[1, 3, 2], &[1, 2]),
            Some(3),
            || 2,
        );
        add(&mut report, &partition(-1, &[1, 3], &[1]), None, || 2);
        add(&mut report, &partition(3, &[3], &[3]), None, || 2);
        let expected = HiddenReplicas {
            leads: 1,
            replicas: 4,
            in_sync: 1,
            behind: 1,
        };
        assert_eq!(report.on(3), expected);
        assert_eq!(report.leaderless, 1);
        assert_eq!(report.under_min_isr, 1);
        assert_eq!(report.under_replicated, 2);
    }
}
