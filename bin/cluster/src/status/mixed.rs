//! Names the Apache Kafka brokers of a cluster that is being migrated.

use trialog_terminal::output::joined;

use super::cluster::{Cluster, Problem};

/// The note for a cluster with both kinds of broker. It is no problem, because a migration waits for a healthy status.
pub fn note(cluster: &Cluster) -> Option<Problem> {
    let kafka = &cluster.kafka_brokers;
    let is_mixed = !kafka.is_empty() && cluster.has_trialog_broker;
    is_mixed.then(|| Problem {
        what: format!(
            "Apache Kafka runs on broker{} {}. A partition with a replica there has only Kafka's durability: a power loss on several nodes can lose acknowledged records.",
            if kafka.len() == 1 { "" } else { "s" },
            joined(kafka)
        ),
        to_do: "Replace the remaining brokers with Trialog to get its durability.".to_owned(),
    })
}
