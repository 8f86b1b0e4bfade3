//! Recognizes the Apache Kafka brokers of a cluster that is being migrated.

use trialog_client::Connection;
use trialog_core::api::software_report;
use trialog_core::wire::ApiKey;

use super::cluster::{Cluster, Problem};
use crate::output::joined;

/// The protocol does not name a broker's software. Trialog reports it from 0.8.0 on. Its earlier releases lack the APIs for delegation tokens,
/// and the Kafka releases that lack them in KRaft mode have only an older DescribeCluster.
pub fn is_kafka(broker: &mut Connection, id: i32) -> bool {
    if broker.version(ApiKey::DescribeDelegationToken).is_none() {
        return broker.version(ApiKey::DescribeCluster) < Some(2);
    }
    let response = broker.call(&software_report::request(id));
    response.is_ok_and(|response| !software_report::is_trialog(&response))
}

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
