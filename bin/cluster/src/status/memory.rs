//! Names the memory budgets that keep connections waiting, and the limits that reject a client.

use serde::Serialize;
use trialog_base::config::limits::Limit;
use trialog_base::config::memory::Budget;
use trialog_base::config::replica_limit;
use trialog_extension::report::memory::{BudgetReport, LimitReport};
use trialog_terminal::output::{counted, plain};

use super::Probes;
use super::cluster::{Cluster, Problem};

/// A shorter wait is ordinary backpressure.
const WAIT_MS_MIN: u64 = 2_000;
const MORE_MEMORY: &str =
    "For a larger budget, give the broker more memory, or raise trialog.memory.bytes if it is set.";
/// What to try first.
const REMEDIES: &[(Budget, &str)] = &[
    (
        Budget::Frames,
        "Many clients send large requests slowly. Check their network, lower their max.request.size, or add brokers.",
    ),
    (
        Budget::PeerFrames,
        "Other nodes send large messages slowly. Check the network between the nodes, or lower replica.fetch.response.max.bytes.",
    ),
    (
        Budget::Requests,
        "Requests arrive faster than they complete. Check the disks of the broker and its followers, or set producer quotas. queued.max.request.bytes overrides this budget.",
    ),
    (
        Budget::ReplicaFetches,
        "Followers read slowly. Check them and their network.",
    ),
    (Budget::TailFetches, CONSUMERS),
    (Budget::BacklogFetches, CONSUMERS),
    (Budget::SlowFetches, CONSUMERS),
    (Budget::ShareFetches, CONSUMERS),
    (
        Budget::Responses,
        "Clients read large responses slowly. Look for tools that list all topics or groups.",
    ),
];
const CONSUMERS: &str =
    "Many consumers read at once, or slowly. Check their network, or add brokers.";

/// One budget of a broker, for programs.
#[derive(Serialize)]
pub struct MemoryBudget {
    name: String,
    limit_bytes: u64,
    used_bytes: u64,
    waiting: usize,
    wait_ms: u64,
}

/// Adds the budgets to the nodes of `cluster`, and a problem for each long wait or recent rejection.
pub fn check(cluster: &mut Cluster, probes: &Probes) {
    for node in &mut cluster.nodes {
        let Some(Ok(probe)) = probes.get(&node.id) else {
            continue;
        };
        let rejections = probe.limits.iter();
        (cluster.problems).extend(rejections.map(|report| rejection(node.id, report)));
        let usage = probe.replica_usage;
        (cluster.notes).extend(usage.and_then(|usage| many_replicas(node.id, usage)));
        for report in &probe.budgets {
            if report.wait_ms >= WAIT_MS_MIN {
                cluster.problems.push(problem(node.id, report));
            }
            node.memory_budgets.push(MemoryBudget {
                name: report.name.clone(),
                limit_bytes: report.limit_bytes,
                used_bytes: report.used_bytes,
                waiting: report.waiting,
                wait_ms: report.wait_ms,
            });
        }
    }
}

/// Only a note: existing topics work beyond the limit, and a rolling restart must not wait for them.
fn many_replicas(broker: i32, (used, capacity): (usize, usize)) -> Option<Problem> {
    let property = Limit::Replicas.property();
    replica_limit::is_near(used, capacity).then(|| Problem {
        what: format!(
            "Warning: the replicas of broker {broker} and the cluster's topics count {used} towards {property}, which is {capacity}. At that limit, new topics and partitions are rejected."
        ),
        to_do: format!(
            "Stop any client that keeps creating topics, and delete those. If they are needed, give the broker more memory, or raise {property}."
        ),
    })
}

/// Names only what the broker knows about the client that has filled the limit.
fn rejection(broker: i32, report: &LimitReport) -> Problem {
    let (property, seconds) = (plain(&report.property), report.age_ms / 1000);
    let (resource, client_id) = (plain(&report.resource), plain(&report.client_id));
    let host = format!("User:{} at {}", plain(&report.user), plain(&report.address));
    let rejected = match (report.resource.is_empty(), report.address.is_empty()) {
        (false, false) => {
            format!("`{resource}` {seconds} s ago, for the client `{client_id}` of {host}")
        }
        (false, true) => format!("`{resource}` {seconds} s ago"),
        (true, false) => {
            format!("a request {seconds} s ago, because {host} has used its part of the reserve")
        }
        (true, true) => format!("a request {seconds} s ago, because its reserve is spent"),
    };
    Problem {
        what: format!("Broker {broker} has reached {property}. It rejected {rejected}."),
        to_do: format!(
            "If a client keeps creating ids or members, make it reuse them. The log event limit_reached names all rejected clients. If the state is needed, give the broker more memory, or raise {property}. This notice ends five minutes after the last rejection."
        ),
    }
}

fn problem(broker: i32, report: &BudgetReport) -> Problem {
    let remedy = REMEDIES
        .iter()
        .find(|(budget, _)| budget.name() == report.name);
    Problem {
        what: format!(
            "The memory budget `{}` ({} MiB) of broker {broker} keeps {} waiting, for up to {} s so far.",
            plain(&report.name),
            report.limit_bytes >> 20,
            counted(report.waiting, "connection"),
            report.wait_ms / 1000
        ),
        to_do: match remedy {
            Some((_, remedy)) => format!("{remedy} {MORE_MEMORY}"),
            None => MORE_MEMORY.to_owned(),
        },
    }
}
