//! Notes where the replication is weaker than the cluster's size or its files suggest, and how to
//! do without brokers that are gone.
//!
//! A weak setting is no problem: an operator may have chosen it, and a rolling restart that waits for a
//! healthy cluster could not end it.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::broker_key::MIN_INSYNC_REPLICAS;
use trialog_base::config::log::Source;
use trialog_base::config::replication::FACTOR;
use trialog_metadata::Resource;
use trialog_terminal::output::{counted, plain};
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::cluster::{Cluster, NAMED_MAX, Problem, State};
use super::{Probes, Responses};
use crate::{state_topics, stopped_brokers};

/// A broker's `min.insync.replicas`, where a lower one in the metadata overrides its file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OverriddenMinIsr {
    file: u32,
    stored: u32,
}

impl OverriddenMinIsr {
    pub fn request(broker: i32) -> DescribeConfigsRequest {
        DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: Resource::BROKER,
                resource_name: broker.to_string().into(),
                configuration_keys: Some(vec![MIN_INSYNC_REPLICAS.name.into()]),
                ..Default::default()
            }],
            include_synonyms: true,
            ..Default::default()
        }
    }

    pub fn read(response: &DescribeConfigsResponse) -> Option<OverriddenMinIsr> {
        let config = response.results.first()?.configs.first()?;
        let mut levels = config.synonyms.iter();
        let file = levels.find(|level| level.source == Source::StaticBroker as i8)?;
        let file = file.value.as_ref()?.trim().parse().ok()?;
        let stored = config.value.as_ref()?.parse().ok()?;
        (stored < file).then_some(OverriddenMinIsr { file, stored })
    }
}

pub fn check(cluster: &mut Cluster, responses: &Responses, probes: &Probes) {
    cluster.notes.extend(way_out(cluster, responses));
    cluster.notes.extend(single_replicas(responses));
    let mut overridden: BTreeMap<OverriddenMinIsr, Vec<String>> = BTreeMap::new();
    for (id, probe) in probes {
        if let Some(values) = probe.as_ref().ok().and_then(|probe| probe.min_isr) {
            overridden.entry(values).or_default().push(id.to_string());
        }
    }
    for (OverriddenMinIsr { file, stored }, brokers) in overridden {
        cluster.notes.push(Problem {
            what: format!(
                "Warning: min.insync.replicas is {stored}, although the file of broker {} has {file}.",
                brokers.join(", ")
            ),
            to_do: format!(
                "Run `trialog cluster config -X min.insync.replicas={file}`. Restarting all controllers with that value suffices only if the stored one is not from an operator, an earlier release or Apache Kafka."
            ),
        });
    }
}

/// The problem itself is reported with the partitions. Without a quorum, no broker can be removed.
fn way_out(cluster: &Cluster, responses: &Responses) -> Option<Problem> {
    responses.quorum.as_ref().ok()?;
    let topics = responses.metadata.topics.iter().filter_map(|topic| {
        let min_isr = responses.min_in_sync.get(topic.name.as_ref()?)?;
        Some(stopped_brokers::blocking(topic, *min_isr))
    });
    let mut brokers = BTreeSet::from_iter(topics.flatten());
    brokers.retain(|id| {
        let mut nodes = cluster.nodes.iter();
        nodes.any(|node| node.id == *id && node.state == State::Down && node.address.is_some())
    });
    (!brokers.is_empty()).then(|| Problem {
        what: format!(
            "Writes with acks=all wait for {}.",
            stopped_brokers::named(&brokers)
        ),
        to_do: stopped_brokers::way_out(&brokers),
    })
}

fn single_replicas(responses: &Responses) -> Option<Problem> {
    let topics = responses.metadata.topics.iter().filter(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| partition.replica_nodes.len() == 1)
    });
    let mut names = Vec::from_iter(topics.filter_map(|topic| topic.name.as_deref()));
    // `coordinators` reports the state topics.
    names.retain(|name| !state_topics::contains(name));
    let count = names.len();
    if count == 0 || responses.cluster.brokers.len() < FACTOR {
        return None;
    }
    names.sort_unstable();
    let mut named = plain(&names[..count.min(NAMED_MAX)].join(", ")).to_string();
    if count > NAMED_MAX {
        named += &format!(" and {} more", count - NAMED_MAX);
    }
    Some(Problem {
        what: format!(
            "Warning: a failed disk would lose the only replica of partitions in {}: {named}.",
            counted(count, "topic")
        ),
        to_do: format!("`trialog cluster rebalance --replication-factor {FACTOR}` adds replicas."),
    })
}
