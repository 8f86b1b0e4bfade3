//! What one client or one repair does to its neighbours: bystanders, and disks that are well filled.

use serde_json::{Value, json};
use trialog_tests::broker::root;

use super::plans::Home;

fn plan(name: &str) -> Value {
    let path = root().join(format!("tests/plans/{name}.json"));
    let text = std::fs::read_to_string(path).expect("a plan");
    text.parse().expect("JSON")
}

fn run(code: i32, plan: &Value) -> Value {
    let home = Home::new();
    home.write("plan.json", &plan.to_string());
    home.json(code, "run --plan plan.json").remove(0)
}

fn assert_violates(plan: &Value, invariant: &str, problem: &str) {
    let violation = &run(1, plan)["violation"];
    let message = violation["message"].as_str().expect("a message");
    assert!(
        violation["invariant"] == invariant && message.contains(problem),
        "{violation}"
    );
}

#[test]
fn a_repair_fits_on_a_filled_disk_and_one_that_fills_it_is_found() {
    let mut plan = plan("repair-on-a-filled-disk");
    run(0, &plan);
    let mut broken = plan.clone();
    broken["mutant"] = "RepairWithoutSpace".into();
    assert_violates(
        &broken,
        "disk-space",
        "no space for writes to its healthy replica",
    );
    plan["disk_usage_percent"] = 95.into();
    plan["faults"] = json!([]);
    run(0, &plan);
}

#[test]
fn a_bystander_continues_beside_a_client_that_fills_the_limits() {
    let mut plan = plan("bystander-beside-new-ids");
    run(0, &plan);
    plan["mutant"] = "LendReserveToAnyClient".into();
    assert_violates(&plan, "bystander", "gets POLICY_VIOLATION");
}

#[test]
fn a_bystander_continues_beside_a_client_that_fills_the_coordinator() {
    let mut plan = plan("bystander-beside-new-members");
    run(0, &plan);
    plan["mutant"] = "LendStateReserveToAnyClient".into();
    assert_violates(&plan, "bystander", "POLICY_VIOLATION for the first member");
}

#[test]
fn a_bystander_waits_behind_paused_readers_only_without_the_spill_file() {
    let mut plan = plan("bystander-beside-paused-readers");
    run(0, &plan);
    plan["properties"] = json!({"trialog.response.spill.bytes": 0});
    assert_violates(&plan, "bystander", "still waits for the backlog");
}

#[test]
fn a_bystander_needs_its_own_topic_and_no_faults() {
    let home = Home::new();
    for (plan, error) in [
        (
            json!({"topics": 1, "clients": {"bystanders": 1, "churners": 1}, "faults": []}),
            "clients.bystanders[0].topic: expected a topic to which no producer",
        ),
        (
            json!({"topics": 1, "clients": {"bystanders": 1}}),
            "needs a plan without faults",
        ),
        (json!({"disk_usage_percent": 100}), "disk_usage_percent: "),
    ] {
        home.write("plan.json", &plan.to_string());
        let (_, err) = home.run(78, "trialog sim run --plan plan.json --seed 1");
        assert!(err.contains(error), "{err}");
    }
}
