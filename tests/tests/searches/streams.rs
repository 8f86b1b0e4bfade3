//! A streams application alone passes on a cluster, and finds the mutants of streams groups.

use trialog_core::mutant;
use trialog_sim::{Invariant, Template, run_plan};
use trialog_tests::broker::full_or_smoke;

const MUTANTS: [&str; 18] = [
    "OmitRepeatedTasks",
    "AssignTaskBeforeRevoked",
    "IgnoreTaskProcess",
    "AcceptCommitOfFormerTaskOwner",
    "RejectLateRepartitionCommit",
    "AssignWithoutInternalTopics",
    "DropInternalTopicConfigs",
    "AcceptInternalTopicInTopology",
    "SkipCopartitioning",
    "IgnoreGrownSource",
    "AcceptOtherTopology",
    "NormalizeStoredTopology",
    "TrustEndpointEpoch",
    "KeepShutdownRequest",
    "ReverseStreamsTombstones",
    "ExpireRepartitionOffsets",
    "DropOffsetsOfClassicGroup",
    "AssignTasksFromScratch",
];

fn template(nodes: usize) -> Template {
    let plan = serde_json::json!({
        "nodes": nodes,
        "properties": { "group.streams.num.standby.replicas": "1", "offsets.retention.check.interval.ms": "500" },
        "clients": { "streams": 1, "admin": { "tasks": ["add-partitions"] } },
    });
    Template {
        document: plan.to_string().parse().expect("JSON"),
        ..Template::default()
    }
}

fn first_violation(template: &Template, seeds: u64) -> Option<Invariant> {
    let plans = (1..=seeds).map(|seed| template.draw(seed).expect("a valid plan"));
    plans
        .filter_map(|plan| run_plan(&plan).violation)
        .map(|violation| violation.invariant)
        .next()
}

#[test]
fn a_streams_application_survives_faults() {
    assert_eq!(first_violation(&template(3), full_or_smoke(2, 1)), None);
}

#[test]
fn a_streams_application_finds_broken_rules() {
    for name in MUTANTS.into_iter().step_by(full_or_smoke(1, 6)) {
        let broken = Template {
            mutant: Some(mutant::named(name)),
            ..template(1)
        };
        assert_eq!(
            first_violation(&broken, 60),
            Some(Invariant::GroupModel),
            "{name}"
        );
    }
}
