//! Accounts for what the user cannot see: the topics that ACLs hide, and the checks that cannot run.
//!
//! A hidden topic counts like any other if a broker reports its totals, and is a problem if none
//! does. A check that cannot run is only named, because the cluster is not at fault.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_client::view::{self, Scope};
use trialog_client::{Error, Software};
use trialog_extension::report::hidden::HiddenReport;
use trialog_terminal::output::{counted, joined, some_of};
use trialog_wire::wire::{ApiKey, ErrorCode};

use super::cluster::{self, Cluster, Node, Problem};
use super::{Probes, Responses, lacks_replica};

/// The requests without which the rest of the status still works, and what each one checks.
pub const OPTIONAL_APIS: [(ApiKey, &str); 7] = [
    (ApiKey::DescribeQuorum, "the controllers, which are unknown"),
    (ApiKey::DescribeCluster, "fenced brokers without replicas"),
    (ApiKey::DescribeLogDirs, "full and failed disks"),
    (ApiKey::DescribeConfigs, "the properties of the cluster"),
    (ApiKey::DescribeProducers, TRANSACTIONS),
    (ApiKey::ListTransactions, TRANSACTIONS),
    (ApiKey::DescribeTransactions, TRANSACTIONS),
];
pub const TRANSACTIONS: &str = "hanging transactions";

/// The totals of the topics that the user may not describe. Scripts rely on the field names.
#[derive(Default, Serialize)]
pub struct HiddenTopics {
    pub topics: usize,
    pub partitions: usize,
    pub offline: usize,
    pub under_replicated: usize,
    pub under_min_isr: usize,
}

/// The newest report of any broker, with the unserved partitions of all.
pub fn count_hidden(responses: &Responses, probes: &Probes) -> Result<HiddenReport, Error> {
    let reports = probes.values().flatten().flat_map(|probe| &probe.hidden);
    match reports.clone().max_by_key(|report| report.metadata_offset) {
        Some(newest) => Ok(HiddenReport {
            unserved: reports.map(|report| report.unserved).sum(),
            ..newest.clone()
        }),
        None => responses.with_client(probes, |client| view::count_hidden(client, Scope::Cluster)),
    }
}

impl HiddenTopics {
    pub fn of(report: &HiddenReport) -> HiddenTopics {
        HiddenTopics {
            topics: report.topics,
            partitions: report.partitions,
            offline: report.leaderless + report.unserved,
            under_replicated: report.under_replicated,
            under_min_isr: report.under_min_isr,
        }
    }
}

/// Adds the hidden replicas to what their nodes have.
pub fn count(nodes: &mut BTreeMap<i32, Node>, report: &HiddenReport) {
    for (id, hidden) in &report.brokers {
        let node = cluster::node(nodes, *id);
        node.is_broker = true;
        node.leads += hidden.leads;
        node.replicas += hidden.replicas;
        node.replicas_in_sync += hidden.in_sync;
    }
}

/// The faults of all hidden partitions.
pub fn problem(report: &HiddenReport, nodes: &BTreeMap<i32, Node>) -> Option<Problem> {
    let totals = HiddenTopics::of(report);
    let faults = [
        (totals.offline, "offline"),
        (totals.under_min_isr, "under min ISR"),
        (totals.under_replicated, "under-replicated"),
    ];
    let faults = faults.into_iter().filter(|(count, _)| *count > 0);
    let faults = faults.map(|(count, fault)| format!("{} {fault}", counted(count, "partition")));
    let faults = Vec::from_iter(faults);
    if faults.is_empty() {
        return None;
    }
    let behind = report.brokers.iter().filter(|(_, on)| on.behind > 0);
    let behind = BTreeSet::from_iter(behind.map(|(id, _)| *id));
    let mut to_do = "With Describe on those topics, this command names them.".to_owned();
    if !behind.is_empty() {
        let remedy = cluster::bring_back(&behind, nodes, &BTreeSet::new());
        to_do = format!("{remedy} {to_do}");
    }
    Some(Problem {
        what: format!("The topics that ACLs hide have {}.", faults.join(", ")),
        to_do,
    })
}

/// Adds the checks that could not run. `failure` is the error of [`count_hidden`].
pub fn check(
    cluster: &mut Cluster,
    responses: &Responses,
    probes: &Probes,
    failure: Option<&Error>,
) {
    // Another problem is the likely cause of any failure but a denial.
    let denials = [
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ];
    if let Some(error) = failure
        && (denials.contains(&error.code) || cluster.problems.is_empty())
    {
        cluster.problems.push(Problem {
            what: format!(
                "Some partitions may be out of sync or offline: {}.",
                error.message
            ),
            to_do: "Only brokers of Trialog 0.9.0 or later count the topics that ACLs hide.".into(),
        });
    }
    let unserved = OPTIONAL_APIS.iter();
    let unserved = unserved.filter(|(api, _)| responses.unserved.contains(api));
    let mut unserved = Vec::from_iter(unserved);
    unserved.dedup_by_key(|(_, subject)| *subject);
    for (api, subject) in unserved {
        let why = format!("The cluster does not serve {} requests.", api.name());
        cluster.unchecked.push(unchecked(subject, why));
    }
    if failure.is_none() {
        cluster
            .unchecked
            .extend(unlisted_brokers(responses, probes));
    }
    cluster.unchecked.extend(unknown_min_isr(responses));
    check_reports(cluster, responses, probes);
}

/// A check of `subject` could not run.
pub fn unchecked(subject: &str, to_do: impl Into<String>) -> Problem {
    Problem {
        what: format!("Not checked: {subject}."),
        to_do: to_do.into(),
    }
}

/// Notes that a stopped broker which the cluster does not list could have a hidden topic. This
/// counts as a check that could not run, and not as a problem, because nothing shows that such a
/// broker or topic exists.
fn unlisted_brokers(responses: &Responses, probes: &Probes) -> Option<Problem> {
    if probes
        .values()
        .flatten()
        .any(|probe| probe.hidden.is_some())
    {
        return None;
    }
    let result = responses.with_client(probes, view::rule_out_on_unlisted_brokers);
    let error = result.err()?;
    (error.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED).then(|| {
        let user = responses.connector.user();
        unchecked(
            "hidden topics on stopped brokers, which this cluster does not list",
            format!("That needs Describe on all topics for {user}."),
        )
    })
}

fn unknown_min_isr(responses: &Responses) -> Option<Problem> {
    let topics = responses.metadata.topics.iter();
    let short = topics.filter(|topic| lacks_replica(topic));
    let names = short.filter_map(|topic| topic.name.as_ref());
    let names = Vec::from_iter(names.filter(|name| !responses.min_in_sync.contains_key(*name)));
    (!names.is_empty()).then(|| {
        unchecked(
            &format!("the min ISR of {}", some_of(&names)),
            "That needs DescribeConfigs on the topic, and a broker that reports min.insync.replicas.",
        )
    })
}

/// Apache Kafka has none of these reports, so it lacks nothing.
fn check_reports(cluster: &mut Cluster, responses: &Responses, probes: &Probes) {
    const SUBJECT: &str = "memory, journals, repairs, imports, tiered storage and self-healing";
    let (mut is_denied, mut is_uncounted) = (false, false);
    let mut unknown: Vec<i32> = Vec::new();
    for (id, probe) in probes {
        let Ok(probe) = probe else { continue };
        unknown.extend((probe.software == Some(Software::Unknown)).then_some(id));
        if probe.software != Some(Software::Trialog) || !probe.is_denied_reports {
            continue;
        }
        is_denied = true;
        match &probe.hidden {
            Some(HiddenReport { impaired: 0, .. }) => {}
            Some(HiddenReport { impaired, .. }) => cluster.problems.push(Problem {
                what: format!(
                    "Broker {id} has {}.",
                    counted(*impaired, "corrupt or read-only replica")
                ),
                to_do: "With DescribeConfigs on the cluster, this command names them.".into(),
            }),
            None => is_uncounted = true,
        }
    }
    if is_denied {
        let replicas = if is_uncounted {
            "corrupt replicas, "
        } else {
            ""
        };
        let user = responses.connector.user();
        let to_do = format!("That needs DescribeConfigs on the cluster for {user}.");
        let subject = format!("{replicas}{SUBJECT}");
        cluster.unchecked.push(unchecked(&subject, to_do));
    }
    if !unknown.is_empty() {
        cluster.unchecked.push(unchecked(
            &format!("the inner state of broker {}", joined(&unknown)),
            "Its software is unknown: neither Trialog 0.8.0 or later, nor Apache Kafka.",
        ));
    }
}
