//! Reads throttles, cordons and racks from the metadata, without the node's code.

use std::collections::{BTreeMap, BTreeSet};

use trialog_extension::Owner;
use trialog_metadata::{Image, Resource};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::RegisterBrokerRecord;

/// The prefix of the leaders' throttle properties.
pub const LEADER: &str = "leader";
/// The prefix of the followers' throttle properties.
pub const FOLLOWER: &str = "follower";

/// One throttle of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottleConfig {
    /// Bytes per second.
    pub rate: Option<u64>,
    /// The broker's replicas that the rate applies to, by topic id and partition index.
    pub replicas: BTreeSet<(Uuid, i32)>,
}

impl ThrottleConfig {
    /// A broker's throttle for one side.
    pub fn of(image: &Image, broker: i32, side: &str) -> ThrottleConfig {
        let levels = [Resource::broker(broker), Resource::all_brokers()];
        let mut set = levels.iter().flat_map(|level| image.config(level));
        let is_rate = |name: &str| name.strip_prefix(side) == Some(".replication.throttled.rate");
        let rate = set.find(|(name, _)| is_rate(name));
        let Some(rate) = rate.and_then(|(_, rate)| rate.parse().ok()) else {
            return ThrottleConfig::default();
        };
        let property = format!("{side}.replication.throttled.replicas");
        let mut replicas = BTreeSet::new();
        for topic in image.topics.iter() {
            let configs = image.config(&Resource::topic(topic.name.clone()));
            let Some(list) = configs.get(&property) else {
                continue;
            };
            for index in topic.partitions.keys() {
                if lists(list, *index, broker) {
                    replicas.insert((topic.id, *index));
                }
            }
        }
        let rate = Some(rate);
        ThrottleConfig { rate, replicas }
    }
}

/// Whether a list of throttled replicas includes this one. Its numbers may have leading zeros.
pub fn lists(list: &str, index: i32, broker: i32) -> bool {
    let is = |text: &str, number: i32| text.trim().parse::<i32>() == Ok(number);
    let mut entries = list.split(',').filter_map(|entry| entry.split_once(':'));
    list.trim() == "*" || entries.any(|(left, right)| is(left, index) && is(right, broker))
}

/// Whether a property is a replication throttle's rate or list of replicas.
pub fn is_throttle(name: &str) -> bool {
    name.contains(".replication.throttled.")
}

/// The parts of such a property that lack the mark of self-healing.
pub fn operator_entries(value: Option<&str>) -> Vec<&str> {
    let entries = value.unwrap_or_default().split(',');
    entries
        .filter(|entry| !entry.trim().is_empty() && Owner::of_throttle(entry) != Owner::Controller)
        .collect()
}

/// Describes a throttle that has the mark of self-healing.
pub fn controller_throttle(
    configs: &BTreeMap<Resource, BTreeMap<String, String>>,
) -> Option<String> {
    configs.iter().find_map(|(resource, properties)| {
        let (name, value) = properties.iter().find(|(name, value)| {
            is_throttle(name)
                && value
                    .split(',')
                    .any(|entry| Owner::of_throttle(entry) == Owner::Controller)
        })?;
        Some(format!("{name}={value} on {}", resource.name))
    })
}

/// Whether so many brokers with replicas are down that self-healing must wait.
pub fn is_outage(up: usize, down: usize) -> bool {
    down > 1 && up <= 2 * down
}

/// The number of racks among the registered `replicas`. Brokers without a rack share one.
pub fn count_racks(brokers: &BTreeMap<i32, RegisterBrokerRecord>, replicas: &[i32]) -> usize {
    let registered = replicas.iter().filter_map(|id| brokers.get(id));
    BTreeSet::from_iter(registered.map(|broker| &broker.rack)).len()
}

/// Whether all log directories of the broker are cordoned (Kafka's `BrokerRegistration.hasUncordonedDirs`).
pub fn is_fully_cordoned(broker: &RegisterBrokerRecord) -> bool {
    let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
    !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(|dir| cordoned.contains(dir))
}
