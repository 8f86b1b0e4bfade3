//! Collects the problems of tiered storage from the brokers, and compares their stores.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_client::{Connection, Software};
use trialog_extension::Report;
use trialog_extension::command::REBIND;
use trialog_extension::report::store::{Obstacle, StoreProblem, StoreReport};
use trialog_terminal::output::plain;
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::{ErrorCode, ListOffsetsRequest};

use super::cluster::{Cluster, Problem, address};
use super::{PROBE_TIMEOUT, Probes, Responses};

/// A ListOffsets timestamp. KIP-1023.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// By broker id. A user without DescribeConfigs gets none.
type Reports = BTreeMap<i32, StoreReport>;

/// Adds the problems and notes of tiered storage to `cluster`.
pub fn check(cluster: &mut Cluster, responses: &Responses, probes: &Probes) {
    let mut topics = responses.metadata.topics.iter();
    let may_be_tiered = cluster.hidden.topics > 0
        || topics.any(|topic| topic.name.as_deref() == Some(METADATA_TOPIC));
    let brokers = responses.cluster.brokers.iter().filter(|broker| {
        let probe = probes.get(&broker.broker_id);
        may_be_tiered && matches!(probe, Some(Ok(probe)) if probe.software != Some(Software::Kafka))
    });
    let mut reports = Reports::new();
    let mut problems = Vec::new();
    for broker in brokers {
        let id = broker.broker_id;
        let opened = Connection::open(&address(broker), &responses.connector, PROBE_TIMEOUT);
        let Ok(mut connection) = opened else { continue };
        let Ok(response) = connection.call(&StoreReport::request(id)) else {
            continue;
        };
        if let Some(report) = StoreReport::read(&response) {
            reports.insert(id, report);
        } else if is_failing(responses, id, &mut connection) == Some(true) {
            problems.push(StoreProblem::failing(id, None));
        }
    }
    for (&id, report) in &reports {
        let obstacle = report.binding.problem(id, &next_step(id, &reports));
        for problem in &report.problems {
            match obstacle
                .as_ref()
                .filter(|obstacle| obstacle.what == problem.what)
            {
                Some(obstacle) if awaits_upgrade(&reports) => cluster.notes.push(escape(obstacle)),
                Some(obstacle) => problems.push(obstacle.clone()),
                None => problems.push(problem.clone()),
            }
        }
    }
    problems.extend(split_store(&reports));
    problems.extend(pending_rebind(&reports));
    cluster.problems.extend(problems.iter().map(escape));
}

fn escape(problem: &StoreProblem) -> Problem {
    Problem {
        what: plain(&problem.what),
        to_do: plain(&problem.to_do),
    }
}

/// Whether a first store waits for a second broker, and none runs that could confirm it. That is no
/// problem, because a rolling upgrade waits for a healthy status.
fn awaits_upgrade(reports: &Reports) -> bool {
    let obstacles = reports.values().map(|report| report.binding.obstacle);
    obstacles.eq([Some(Obstacle::Unconfirmed)])
}

/// The advice for a broker with an obstacle.
fn next_step(broker: i32, reports: &Reports) -> String {
    if let Some((id, bound)) = reports.iter().find(|(_, report)| report.store.is_some()) {
        format!(
            "Node {id} has the cluster's store, at {}.",
            bound.binding.url
        )
    } else if awaits_upgrade(reports) {
        "In a rolling restart or upgrade, continue with the next node.".to_owned()
    } else {
        format!(
            "If this cluster is to use this very store from now on, run `trialog cluster rebind-store --broker {broker}`."
        )
    }
}

/// Finds brokers whose stores have the same marker, and yet differ.
fn split_store(reports: &Reports) -> Option<StoreProblem> {
    let differ = |first: &StoreReport, second: &StoreReport| {
        let claims = first.binding.claim.zip(second.binding.claim);
        first.store.is_some()
            && first.store == second.store
            && claims.is_some_and(|(first, second)| first.contradicts(second))
    };
    let (id, report, others) = reports
        .iter()
        .map(|(id, report)| {
            let others = reports.iter().filter(|(_, other)| differ(report, other));
            let others = others.map(|(id, other)| format!("node {id} ({})", other.binding.url));
            (id, report, Vec::from_iter(others))
        })
        .max_by_key(|(.., others)| others.len())?;
    let (url, others) = (&report.binding.url, others.join(", "));
    let what =
        format!("Node {id} ({url}) uploads to another copy of the object store than {others}.");
    let to_do = "Each copy lacks the new segments of the other, so delete neither. Give all brokers the same store. Then copy the topics' objects that it lacks from the other one.".to_owned();
    (!others.is_empty()).then_some(StoreProblem { what, to_do })
}

fn pending_rebind(reports: &Reports) -> Option<StoreProblem> {
    let mut requests = reports.values().filter_map(|report| report.binding.rebind);
    let request = requests.find(|request| request.mode().binds())?;
    let deadline = UNIX_EPOCH + Duration::from_millis(request.deadline_ms().unsigned_abs());
    let left = deadline
        .duration_since(SystemTime::now())
        .unwrap_or_default();
    Some(StoreProblem {
        what: format!(
            "A rebind to the object store of node {} is pending, and expires in {} s.",
            request.broker,
            left.as_secs()
        ),
        to_do: format!("To cancel it, run `trialog cluster config --delete-config {REBIND}`."),
    })
}

/// A broker with a problem returns no earliest pending upload for the partitions that it leads.
fn is_failing(responses: &Responses, broker: i32, connection: &mut Connection) -> Option<bool> {
    let topics = responses.metadata.topics.iter().filter_map(|topic| {
        let led = topic
            .partitions
            .iter()
            .find(|partition| partition.leader_id == broker)?;
        let partitions = vec![ListOffsetsPartition {
            partition_index: led.partition_index,
            timestamp: EARLIEST_PENDING_UPLOAD,
            ..Default::default()
        }];
        Some(ListOffsetsTopic {
            name: topic.name.clone()?,
            partitions,
            ..Default::default()
        })
    });
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let response = connection.call(&request).ok()?;
    Some(
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|result| result.error_code == ErrorCode::REQUEST_TIMED_OUT),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unconfirmed_store_is_a_problem_once_another_broker_could_confirm_it() {
        let mut first = StoreReport::default();
        first.binding.obstacle = Some(Obstacle::Unconfirmed);
        let mut reports = Reports::from([(1, first.clone())]);
        assert!(awaits_upgrade(&reports));
        reports.insert(2, first);
        assert!(!awaits_upgrade(&reports));
    }
}
