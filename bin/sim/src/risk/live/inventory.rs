//! A cluster as plain data.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
pub use trialog_client::Software;
use trialog_cluster::state_topics::Settings;

#[derive(Default)]
pub struct Inventory {
    pub cluster_id: String,
    /// The brokers that are registered or have a replica.
    pub brokers: BTreeMap<i32, Broker>,
    /// Empty if they are unknown.
    pub voters: Vec<Voter>,
    pub topics: BTreeMap<String, Topic>,
    /// The topics with a reassignment in progress. Its old and its new replicas both count.
    pub moving_topics: BTreeSet<String>,
    /// The groups of all types.
    pub groups: BTreeSet<String>,
    pub share_groups: BTreeSet<String>,
    pub transactional_ids: BTreeSet<String>,
    /// What could not be read, in sentences.
    pub gaps: Vec<String>,
}

#[derive(Default, Serialize)]
pub struct Broker {
    pub id: i32,
    pub rack: Option<String>,
    /// The controller lets it serve clients.
    pub is_up: bool,
    /// `None` if it was not reached.
    pub software: Option<Software>,
    #[serde(skip)]
    pub state_topics: Settings,
}

#[derive(Serialize)]
pub struct Voter {
    pub id: i32,
    pub is_up: bool,
}

pub struct Topic {
    /// In the order of their indexes, which have no gaps.
    pub partitions: Vec<Partition>,
    pub properties: Properties,
}

/// The properties of a topic that decide about losses, whether its own or inherited.
#[derive(Clone, Copy)]
pub struct Properties {
    pub min_isr: usize,
    pub elects_uncleanly: bool,
    /// `None` stands for Kafka's default, the largest number.
    pub flush_messages: Option<i64>,
    pub flush_ms: Option<i64>,
    /// The brokers' value of `flush.messages` does not apply.
    pub overrides_flush_messages: bool,
}

#[derive(Default)]
pub struct Partition {
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// Out of sync, but with all committed records (KIP-966).
    pub elr: Vec<i32>,
    /// On a broker that is down, or in a log directory that has failed.
    pub offline: Vec<i32>,
}

impl Partition {
    /// The replicas that are known to have all committed records.
    pub fn complete(&self) -> impl Iterator<Item = &i32> + Clone {
        self.isr.iter().chain(&self.elr)
    }

    /// The replicas that may lack committed records.
    pub fn incomplete(&self) -> impl Iterator<Item = &i32> {
        let replicas = self.replicas.iter();
        replicas.filter(|id| !self.isr.contains(id) && !self.elr.contains(id))
    }
}

impl Default for Properties {
    /// What is assumed of a topic whose properties are hidden.
    fn default() -> Properties {
        Properties {
            min_isr: 2,
            elects_uncleanly: false,
            flush_messages: None,
            flush_ms: None,
            overrides_flush_messages: false,
        }
    }
}

impl Properties {
    /// Whether this software syncs each record before it acknowledges it.
    pub fn syncs(self, software: Software) -> bool {
        let is_each = self.flush_messages.is_some_and(|count| count <= 1);
        let is_unset = self.flush_messages.is_none() && self.flush_ms.is_none();
        match software {
            Software::Unknown => false,
            Software::Kafka => is_each,
            Software::Trialog => is_each || is_unset || self.flush_ms == Some(0),
        }
    }

    /// The ISR that `acks=all` needs. It is at most the number of replicas (KAFKA-15583).
    pub fn min_isr_of(self, partition: &Partition) -> usize {
        self.min_isr.min(partition.replicas.len())
    }
}

impl Inventory {
    /// Whether the predictions apply. Other software may elect leaders and acknowledge writes by
    /// other rules, such as a majority of the replicas.
    pub fn is_predictable(&self) -> bool {
        let mut brokers = self.brokers.values();
        brokers.all(|broker| broker.software != Some(Software::Unknown))
    }

    /// The brokers of each rack.
    pub fn racks(&self) -> BTreeMap<&str, BTreeSet<i32>> {
        let mut racks: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for broker in self.brokers.values() {
            if let Some(rack) = &broker.rack {
                racks.entry(rack).or_default().insert(broker.id);
            }
        }
        racks
    }

    /// The software whose guarantees a partition has: Kafka's, unless all its replicas are known to
    /// be on Trialog. A broker that was not reached counts as Trialog only if all others are.
    pub fn software_of(&self, partition: &Partition) -> Software {
        let of_cluster = || {
            let reached = self.brokers.values().filter_map(|broker| broker.software);
            reached.max().unwrap_or(Software::Kafka)
        };
        let replicas = partition.replicas.iter();
        let software = replicas.map(|id| self.brokers[id].software.unwrap_or_else(of_cluster));
        software.max().unwrap_or(Software::Kafka)
    }
}
