//! What the simulator reports about a user's configuration: losses, untested cases, no false alarms, and `sim risk`.

use serde_json::json;

use crate::sim_plans::Home;

#[test]
fn a_replaced_disk_loses_the_records_of_its_only_replica() {
    let home = Home::new();
    let run = |code, nodes: usize, replicas: usize, node: &str| {
        let plan = json!({
            "nodes": nodes, "duration": "6s", "properties": {},
            "topics": [{"partitions": 1, "replication_factor": replicas}],
            "clients": {"producers": [{"interval": "300ms"}]},
            "faults": [{"kind": "disks-replaced", "at": "5s", "node": node}],
        });
        home.write("plan.json", &plan.to_string());
        home.json(code, "run --plan plan.json --seed 1 --expect no-loss")
            .remove(0)
    };
    let one = run(1, 3, 1, "leader:topic-0-0");
    assert_eq!(one["violation"]["invariant"], "permitted-loss");
    assert!(one["risk"]["lost_records"]["one-replica"].as_u64() > Some(0));
    let three = run(0, 3, 3, "leader:topic-0-0");
    assert_eq!(three["faults"]["disks-replaced"], 1);
    assert_eq!(three["risk"]["lost_records"], json!({}));
    // The only controller keeps its disks.
    assert_eq!(
        run(2, 2, 1, "2")["lacking"],
        json!(["no-loss was not tested, because no disks were replaced"])
    );
}

#[test]
fn legal_settings_violate_no_invariant() {
    let home = Home::new();
    for options in [
        "-X log.cleanup.policy=compact --faults power-cut",
        "-X log.message.timestamp.after.max.ms=60000 --faults clock-jump",
        "-X log.message.timestamp.before.max.ms=60000 --faults clock-jump",
    ] {
        home.json(
            0,
            &format!("run --seeds 1..2 --jobs 1 --duration 10s {options}"),
        );
    }
    let plan = json!({
        "nodes": 3, "duration": "3s", "properties": {"controlled.shutdown.enable": false},
        "topics": 1, "clients": {"producers": 1}, "faults": [{"kind": "lasting-stop", "node": "busiest"}],
    });
    home.write("plan.json", &plan.to_string());
    home.json(0, "run --plan plan.json --seed 1");
}

#[test]
fn a_run_without_acknowledgements_has_not_tested_for_losses() {
    let (out, _) = Home::new().run(
        2,
        "trialog sim run --seed 1 --duration 5s -X acks=0 --faults power-cut --expect no-loss",
    );
    assert!(
        out.contains("no-loss was not tested, because no record was acknowledged"),
        "{out}"
    );
}

#[test]
fn the_summary_begins_with_the_risks() {
    let home = Home::new();
    home.write("server.properties", "unclean.leader.election.enable=true");
    home.write(
        "plan.json",
        r#"{"nodes": 3, "duration": "3s", "topics": 1, "clients": {"producers": 1}, "faults": []}"#,
    );
    let run = "trialog sim run --plan plan.json --seed 1 -c server.properties --out runs";
    let (out, _) = home.run(0, run);
    let is_untested =
        |line: &str| line.contains("lost: unclean-election") && line.contains("not tested");
    assert!(out.lines().take(6).any(is_untested), "{out}");
    assert!(!out.contains("rare branches"), "{out}");
    let (out, _) = home.run(0, "trialog sim merge runs --coverage");
    assert!(out.contains("rare branches"), "{out}");
}
