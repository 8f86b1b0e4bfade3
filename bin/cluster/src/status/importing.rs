//! Names the topics that are being imported, or whose retention a restore has suspended. They are
//! only notes: a mirror may run for weeks.

use std::collections::BTreeSet;

use trialog_client::Connection;
use trialog_extension::entry::{ClusterEntry, Suspension};
use trialog_terminal::output::{quoted, some_of};
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::cluster::{Cluster, Problem, State};
use super::{Probes, Responses};
use crate::imports;

/// The suspensions among the cluster's `properties` whose topics still have no limit.
pub fn suspensions(
    broker: &mut Connection,
    properties: &DescribeConfigsResponse,
) -> Option<Vec<Suspension>> {
    let names = properties.results.first()?.configs.iter();
    let suspensions = names.filter_map(|config| match ClusterEntry::parse(&config.name)? {
        ClusterEntry::Suspended(limit) => Some(limit),
        _ => None,
    });
    let mut suspensions = Vec::from_iter(suspensions);
    let topics = BTreeSet::from_iter(
        suspensions
            .iter()
            .map(|suspension| suspension.topic.clone()),
    );
    topics.first()?;
    let resources = topics.into_iter().map(|topic| DescribeConfigsResource {
        resource_type: super::TOPIC,
        resource_name: topic.into(),
        configuration_keys: Some(vec!["retention.ms".into(), "retention.bytes".into()]),
        ..Default::default()
    });
    let response = broker
        .call(&DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        })
        .ok()?;
    let unlimited = BTreeSet::from_iter(response.results.iter().flat_map(|result| {
        let configs = result
            .configs
            .iter()
            .filter(|config| config.value.as_deref() == Some("-1"));
        configs.map(|config| (result.resource_name.as_str(), config.name.as_str()))
    }));
    suspensions
        .retain(|suspension| unlimited.contains(&(suspension.topic.as_str(), suspension.property)));
    Some(suspensions)
}

pub fn check(cluster: &mut Cluster, responses: &Responses, probes: &Probes) {
    // Without the metadata, every topic would seem to be missing.
    if responses.metadata.brokers.is_empty() {
        return;
    }
    // A fenced broker may have old properties.
    let mut up = cluster.nodes.iter().filter(|node| node.state == State::Up);
    let found = up.find_map(|node| {
        let probe = probes.get(&node.id)?.as_ref().ok()?;
        Some((probe.imports.as_ref()?, &probe.suspensions))
    });
    let Some((sources, suspensions)) = found else {
        return;
    };
    if let Some(first) = suspensions.first() {
        let limits = Vec::from_iter(suspensions.iter().map(
            |Suspension {
                 topic,
                 property,
                 value,
             }| format!("{property}={value} of {topic}"),
        ));
        cluster.notes.push(Problem {
            what: format!("A restore has suspended {}, so nothing limits that growth.", some_of(&limits)),
            to_do: format!(
                "When the restored records may go, set each with `trialog topic alter`. To keep them, remove each note: `trialog cluster config --delete-config {}`.",
                quoted(&ClusterEntry::Suspended(first.clone()).to_string())
            ),
        });
    }
    let names = BTreeSet::from_iter(cluster.topics.iter().map(|topic| topic.name.as_str()));
    cluster.imports = imports::list(sources, |topic| names.contains(topic));
    for note in imports::notes(&cluster.imports) {
        cluster.notes.push(Problem {
            to_do: note.advice(),
            what: note.what,
        });
    }
}
