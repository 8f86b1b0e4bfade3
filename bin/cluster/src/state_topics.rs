//! The topics in which coordinators keep their state, and what their replication means for clients.
//!
//! They have properties of their own, so a cluster can replicate all its records and still depend
//! on one broker. `status` and `sim risk` both report that.

use std::collections::BTreeMap;

use trialog_base::config::replication::FACTOR;
use trialog_base::config::{BrokerKey, broker_key};
use trialog_client::Connection;
use trialog_metadata::{OFFSETS_TOPIC, Resource, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_wire::wire::DescribeConfigsRequest;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;

/// What new replicas do to a topic whose minimum ISR is above its number of replicas, as a clause.
pub const GROWTH_STOPS_WRITES: &str = "writes with acks=all fail until they have caught up, unless you give the topic min.insync.replicas=1 meanwhile";

/// The topic of a kind of coordinator.
pub struct StateTopic {
    /// The topic's name.
    pub name: &'static str,
    /// What stops without it.
    pub users: &'static str,
    /// What is lost with it.
    pub state: &'static str,
    /// The property for its replication factor.
    pub factor: BrokerKey<i64>,
    /// The property for its minimum ISR.
    pub min_isr: BrokerKey<i64>,
}

/// The topic of the group coordinator.
pub const OFFSETS: StateTopic = StateTopic {
    name: OFFSETS_TOPIC,
    users: "consumer groups",
    state: "committed offsets",
    factor: broker_key::OFFSETS_TOPIC_REPLICATION_FACTOR,
    min_isr: broker_key::MIN_INSYNC_REPLICAS,
};

/// The topic of the transaction coordinator.
pub const TRANSACTIONS: StateTopic = StateTopic {
    name: TRANSACTIONS_TOPIC,
    users: "transactions",
    state: "the state of transactions",
    factor: broker_key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
    min_isr: broker_key::TRANSACTION_STATE_LOG_MIN_ISR,
};

/// The topic of the share coordinator.
pub const SHARE_STATE: StateTopic = StateTopic {
    name: SHARE_STATE_TOPIC,
    users: "share groups",
    state: "the progress of share groups",
    factor: broker_key::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
    min_isr: broker_key::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR,
};

/// Every state topic.
pub const ALL: [StateTopic; 3] = [OFFSETS, TRANSACTIONS, SHARE_STATE];

/// Whether this is the name of a state topic.
pub(crate) fn contains(name: &str) -> bool {
    ALL.iter().any(|topic| topic.name == name)
}

/// The replication of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// Its replication factor.
    pub replicas: usize,
    /// Its minimum ISR.
    pub min_isr: usize,
}

/// How a topic depends on a single broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weakness {
    /// The topic has only one replica.
    OneReplica,
    /// The minimum ISR needs every replica.
    NoSpareReplica,
    /// The ISR may shrink to one replica.
    MinIsrOfOne,
}

impl Replication {
    /// How the topic depends on a single broker, if it does.
    pub fn weakness(self) -> Option<Weakness> {
        match self {
            Replication { replicas: ..=1, .. } => Some(Weakness::OneReplica),
            Replication { min_isr: ..=1, .. } => Some(Weakness::MinIsrOfOne),
            _ => (self.min_isr >= self.replicas).then_some(Weakness::NoSpareReplica),
        }
    }
}

impl StateTopic {
    /// The property that gives a new topic this weakness, with its value in `replication`.
    pub fn setting(&self, weakness: Weakness, replication: Replication) -> String {
        match weakness {
            Weakness::OneReplica => format!("{}={}", self.factor, replication.replicas),
            Weakness::NoSpareReplica | Weakness::MinIsrOfOne => {
                format!("{}={}", self.min_isr, replication.min_isr)
            }
        }
    }

    /// What the weakness means, as a clause.
    pub fn consequence(&self, weakness: Weakness) -> String {
        let StateTopic { users, state, .. } = self;
        match weakness {
            Weakness::OneReplica => {
                format!("one dead broker stops {users}, and a failed disk loses {state}")
            }
            Weakness::NoSpareReplica => format!("one dead broker stops {users}"),
            Weakness::MinIsrOfOne => {
                format!("a failed disk can lose {state} while other replicas are down")
            }
        }
    }
}

/// One broker's values of the properties of all state topics.
#[derive(Clone, Default)]
pub struct Settings(pub BTreeMap<String, usize>);

impl Settings {
    /// Empty if the broker does not describe them to this user.
    pub fn read(broker: &mut Connection, id: i32) -> Settings {
        let keys = ALL.iter().flat_map(|topic| [topic.factor, topic.min_isr]);
        let response = broker.call(&DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: Resource::BROKER,
                resource_name: id.to_string().into(),
                configuration_keys: Some(keys.map(|key| key.name.into()).collect()),
                ..Default::default()
            }],
            ..Default::default()
        });
        let results = response.into_iter().flat_map(|response| response.results);
        let configs = results.flat_map(|result| result.configs);
        let values = configs
            .filter_map(|config| Some((config.name.to_string(), config.value?.parse().ok()?)));
        Settings(values.collect())
    }

    /// The value of a property, if the broker has described it.
    pub fn value(&self, key: BrokerKey<i64>) -> Option<usize> {
        self.0.get(key.name).copied()
    }

    /// The weakness of a state topic that is worth a warning. A minimum ISR of 1 is not if the
    /// other topics have it too, or if a higher one would leave no spare replica.
    pub fn weakness(&self, replication: Replication) -> Option<Weakness> {
        let of_others = self.value(broker_key::MIN_INSYNC_REPLICAS);
        let is_exception = replication.replicas >= FACTOR && of_others > Some(1);
        let weakness = replication.weakness();
        weakness.filter(|weakness| *weakness != Weakness::MinIsrOfOne || is_exception)
    }

    /// The warning for a topic that this broker would create with a weakness, as a clause.
    pub fn warning_before_creation(&self, topic: &StateTopic) -> Option<String> {
        let replicas = self.value(topic.factor)?;
        // The default of min.insync.replicas adapts to a topic with few replicas.
        let min_isr = if topic.name == OFFSETS_TOPIC && replicas < FACTOR {
            1
        } else {
            self.value(topic.min_isr)?
        };
        let replication = Replication { replicas, min_isr };
        let weakness = self.weakness(replication)?;
        Some(format!(
            "{} will be created with {}, so that {}",
            topic.name,
            topic.setting(weakness, replication),
            topic.consequence(weakness)
        ))
    }
}
