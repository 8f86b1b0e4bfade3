//! The drawn clients that only some configurations can serve. A run with the user's properties
//! keeps those with which its plan is valid.

use trialog_base::config::Config;

use super::{Context, is_set_in, producers_expire};
use crate::plan::{Plan, PlanError};

/// The kinds of client that the seed may draw. Those that a plan lists are not affected.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::plan) struct Workloads {
    pub pipelines: bool,
    pub queues: bool,
    pub streams: bool,
    /// The clients that assume the drawn configuration: fuzzers, API probes, guests, importers and
    /// slow readers. They come with small chunks, a dynamic quorum and SASL.
    pub probing: bool,
}

/// The prefixes of the properties on which no probing client depends.
const UNRELATED_TO_PROBES: [&str; 17] = [
    "broker.heartbeat.",
    "broker.session.",
    "default.replication.factor",
    "log.cleaner.",
    "log.index.",
    "log.local.",
    "log.roll.",
    "log.segment.",
    "metadata.log.",
    "min.insync.replicas",
    "num.replica.fetchers",
    "remote.",
    "replica.",
    "rlmm.",
    "trialog.journal.",
    "trialog.remote.",
    "trialog.scrub.",
];

/// Calls `draw` with as many kinds of client as the user's settings allow.
pub(in crate::plan) fn with_allowed_workloads(
    mut cx: Context<'_>,
    draw: impl Fn(&Context<'_>) -> Result<Plan, PlanError>,
) -> Result<Plan, PlanError> {
    if !cx.is_custom() {
        cx.workloads = Workloads {
            pipelines: true,
            queues: true,
            streams: true,
            probing: true,
        };
        return draw(&cx);
    }
    let mut plan = draw(&cx)?;
    let config = plan.cluster.config(&plan.properties)?;
    // These clients always use `acks=all`, and their records would count as a test of the user's.
    let has_other_acks = cx.acks.is_some_and(|acks| acks != -1);
    let has_own_workload = cx.has_clients() || cx.root.get("topics").is_written();
    if has_own_workload || has_other_acks || permits_loss(&plan, &config) {
        return Ok(plan);
    }
    let additions: [fn(&mut Context<'_>); 4] = [
        // A broker that forgets a producer cannot detect its duplicates.
        |cx| cx.workloads.pipelines = !producers_expire(&cx.fixed),
        |cx| cx.workloads.queues = true,
        |cx| cx.workloads.streams = true,
        |cx| cx.workloads.probing = allows_probes(cx),
    ];
    for add in additions {
        let before = cx.workloads;
        add(&mut cx);
        match draw(&cx) {
            Ok(larger) => plan = larger,
            Err(_) => cx.workloads = before,
        }
    }
    Ok(plan)
}

fn allows_probes(cx: &Context<'_>) -> bool {
    let is_unrelated =
        |name: &String| (UNRELATED_TO_PROBES.iter()).any(|prefix| name.starts_with(prefix));
    !cx.has_config && !cx.root.is_written() && cx.fixed.keys().all(is_unrelated)
}

/// The state of all these clients must survive.
fn permits_loss(plan: &Plan, config: &Config) -> bool {
    config.unclean_leader_election_enable()
        || is_set_in(&plan.properties, "flush.ms")
        || is_set_in(&plan.properties, "flush.messages")
        || plan.faults.iter().any(|fault| fault.force)
}
