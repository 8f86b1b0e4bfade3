//! The totals of the topics that its reader may not describe, so that a command does not take them
//! for absent. It names no topic. It needs Describe on the cluster, with which DescribeLogDirs
//! already lists every replica.
//!
//! ```text
//! topics  METADATA_OFFSET TOPICS PARTITIONS LEADERLESS UNDER_MIN_ISR UNDER_REPLICATED
//! local   UNSERVED IMPAIRED
//! broker  ID LEADS REPLICAS IN_SYNC BEHIND
//! ```

use std::collections::BTreeMap;

use trialog_base::acl::{Access, Operation, ResourceType};
use trialog_base::config::{Config, topic_key};
use trialog_log::LogStore;
use trialog_metadata::{Image, Partition, Resource, Topic};
use trialog_partition::Partitions;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::{replica_report, report};

const KEY: &str = "trialog.hidden.report";

/// The hidden topics of the entire cluster, according to one broker. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HiddenReport {
    /// The position of that broker's metadata. The highest one belongs to the newest report.
    pub metadata_offset: i64,
    /// The number of topics.
    pub topics: usize,
    /// The number of their partitions.
    pub partitions: usize,
    /// Partitions without a leader.
    pub leaderless: usize,
    /// Partitions with fewer replicas in sync than `min.insync.replicas`.
    pub under_min_isr: usize,
    /// Partitions with a replica out of sync, other than one that self-healing is adding.
    pub under_replicated: usize,
    /// Partitions that the reporting broker leads, and cannot serve.
    pub unserved: usize,
    /// The reporting broker's corrupt or read-only replicas, of any topic. The report that names
    /// them needs DescribeConfigs.
    pub impaired: usize,
    /// By the id of each broker that has a hidden replica.
    pub brokers: BTreeMap<i32, HiddenReplicas>,
}

/// The hidden replicas that are assigned to one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HiddenReplicas {
    /// Those that lead.
    pub leads: usize,
    /// All of them.
    pub replicas: usize,
    /// Those in their ISR.
    pub in_sync: usize,
    /// Those that have a leader to catch up with, unless self-healing is adding them.
    pub behind: usize,
}

impl HiddenReport {
    /// The hidden replicas of `broker`.
    #[must_use]
    pub fn on(&self, broker: i32) -> HiddenReplicas {
        self.brokers.get(&broker).copied().unwrap_or_default()
    }

    /// Self-healing is adding a replica on `target`. Only a short ISR needs `min_isr`.
    fn add(&mut self, partition: &Partition, target: Option<i32>, min_isr: impl Fn() -> usize) {
        let has_leader = partition.leader.0 >= 0;
        let mut lacks_replica = false;
        for &id in &partition.replicas {
            let is_in_sync = partition.isr.contains(&id);
            let is_missing = !is_in_sync && Some(id) != target;
            let broker = self.brokers.entry(id).or_default();
            broker.replicas += 1;
            broker.leads += usize::from(partition.leader.0 == id);
            broker.in_sync += usize::from(is_in_sync);
            broker.behind += usize::from(is_missing && has_leader);
            lacks_replica |= is_missing;
        }
        let in_sync = partition.isr.len();
        self.partitions += 1;
        self.leaderless += usize::from(!has_leader);
        self.under_min_isr +=
            usize::from(in_sync < partition.replicas.len() && in_sync < min_isr());
        self.under_replicated += usize::from(lacks_replica);
    }

    fn encode(&self) -> String {
        let mut text = format!(
            "topics {} {} {} {} {} {}\nlocal {} {}\n",
            self.metadata_offset,
            self.topics,
            self.partitions,
            self.leaderless,
            self.under_min_isr,
            self.under_replicated,
            self.unserved,
            self.impaired
        );
        text.extend(self.brokers.iter().map(|(id, on)| {
            format!(
                "broker {id} {} {} {} {}\n",
                on.leads, on.replicas, on.in_sync, on.behind
            )
        }));
        text
    }
}

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// `None` from Apache Kafka and releases before 0.9.0, and without the right to the report.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Option<HiddenReport> {
    let mut lines = report::lines(response);
    let (offset, totals) = lines.next()?.strip_prefix("topics ")?.split_once(' ')?;
    let [
        topics,
        partitions,
        leaderless,
        under_min_isr,
        under_replicated,
    ] = counts(totals)?;
    let [unserved, impaired] = counts(lines.next()?.strip_prefix("local ")?)?;
    let brokers = lines.filter_map(|line| line.strip_prefix("broker "));
    let brokers = brokers.map(|line| {
        let (id, totals) = line.split_once(' ')?;
        let [leads, replicas, in_sync, behind] = counts(totals)?;
        let on = HiddenReplicas {
            leads,
            replicas,
            in_sync,
            behind,
        };
        Some((id.parse().ok()?, on))
    });
    Some(HiddenReport {
        metadata_offset: offset.parse().ok()?,
        topics,
        partitions,
        leaderless,
        under_min_isr,
        under_replicated,
        unserved,
        impaired,
        brokers: brokers.collect::<Option<_>>()?,
    })
}

pub(crate) fn is_requested(request: &DescribeConfigsRequest, node_id: i32) -> bool {
    report::handle(request, node_id, KEY, String::new).is_some()
}

/// `None` for any other request, and without Describe on the cluster, as for the activity report.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    config: &Config,
    access: Access,
    image: &Image,
    store: &LogStore,
    partitions: &Partitions,
) -> Option<DescribeConfigsResponse> {
    if !access.allows_on_cluster(Operation::Describe) {
        return None;
    }
    report::handle(request, config.node_id(), KEY, || {
        let mut report = HiddenReport {
            metadata_offset: image.offset.0,
            impaired: replica_report::count_impaired(store, partitions),
            ..HiddenReport::default()
        };
        let healing = image.balance_state();
        let steps = healing.running.iter().map(|running| &running.step);
        let steps = BTreeMap::from_iter(steps.map(|step| ((step.topic_id, step.index), step)));
        let hidden = (image.topics.iter())
            .filter(|topic| !access.allows(Operation::Describe, ResourceType::Topic, &topic.name));
        for topic in hidden {
            report.topics += 1;
            for (&index, partition) in &topic.partitions {
                let step = steps.get(&(topic.id, index));
                let step = step.filter(|step| partition.is_in_move(step));
                let target = step.and_then(|step| step.added());
                report.add(partition, target, || min_isr(topic, image, config));
                let is_unserved = partition.leader.0 == config.node_id()
                    && (partitions.outage(store, topic.id, PartitionIndex(index))).is_some();
                report.unserved += usize::from(is_unserved);
            }
        }
        report.encode()
    })
}

fn min_isr(topic: &Topic, image: &Image, config: &Config) -> usize {
    let overrides = image.config(&Resource::topic(topic.name.clone()));
    let of_topic = overrides.get(topic_key::MIN_INSYNC_REPLICAS.name);
    let of_topic = of_topic.and_then(|value| value.trim().parse().ok());
    usize::try_from(of_topic.unwrap_or(config.min_insync_replicas())).unwrap_or(1)
}

/// The first `N` numbers of `text`. They have 32 bits, so a reader's sums cannot overflow.
fn counts<const N: usize>(text: &str) -> Option<[usize; N]> {
    let numbers = text.split(' ').take(N);
    let numbers = numbers.map(|word| usize::try_from(word.parse::<u32>().ok()?).ok());
    numbers.collect::<Option<Vec<usize>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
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
        report.add(&partition(1, &[1, 2, 3], &[1, 2]), None, || 2);
        report.add(&partition(1, &[1, 3, 2], &[1, 2]), Some(3), || 2);
        report.add(&partition(-1, &[1, 3], &[1]), None, || 2);
        report.add(&partition(3, &[3], &[3]), None, || 2);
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

        let response = |text: &str| report::response(&request(1).resources[0], KEY, text);
        assert_eq!(read(&response(&report.encode())), Some(report));
        let truncated = "topics 0 1 1 0 0 0\nlocal 0 0\nbroker 1 1\n";
        assert_eq!(read(&response(truncated)), None);
    }
}
