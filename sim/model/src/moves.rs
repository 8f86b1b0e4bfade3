//! Reads throttles and cordons from the metadata, without the node's code.

use std::collections::BTreeSet;

use trialog_core::ids::Uuid;
use trialog_core::metadata::{Image, Resource};
use trialog_core::wire::RegisterBrokerRecord;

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
                let entry = format!("{index}:{broker}");
                if list == "*" || list.split(',').any(|listed| listed == entry) {
                    replicas.insert((topic.id, *index));
                }
            }
        }
        let rate = Some(rate);
        ThrottleConfig { rate, replicas }
    }
}

/// Whether all log directories of the broker are cordoned (Kafka's `BrokerRegistration.hasUncordonedDirs`).
pub fn is_fully_cordoned(broker: &RegisterBrokerRecord) -> bool {
    let cordoned = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
    !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(|dir| cordoned.contains(dir))
}
