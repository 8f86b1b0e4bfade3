//! What the simulator reports about a user's configuration: losses, untested cases, no false alarms, and `sim risk`.

use serde_json::{Value, json};
use trialog_sim::faults::Fault;
use trialog_sim::plan::Incident;
use trialog_sim::{Plan, Template};
use trialog_tests::broker::full_or_smoke;

use super::plans::Home;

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
fn overlapping_replacements_of_disks_do_not_wait_for_each_other() {
    let home = Home::new();
    let fault = |at: &str, node: usize| json!({"kind": "disks-replaced", "at": at, "node": node});
    let plan = json!({
        "nodes": 3, "duration": "7s", "properties": {}, "topics": 1, "clients": {"producers": [{"interval": "500ms"}]},
        "faults": [fault("5s", 1), fault("6s", 2)],
    });
    home.write("plan.json", &plan.to_string());
    let runs = home.json(0, "run --plan plan.json --seed 1");
    assert_eq!(runs[0]["faults"]["disks-replaced"], 1);
}

#[test]
fn the_admin_recovers_a_topic_that_is_created_on_lost_disks() {
    let home = Home::new();
    home.write(
        "plan.json",
        include_str!("../../plans/topic-on-lost-disks.json"),
    );
    let (trace, _) = home.run(0, "trialog sim replay plan.json");
    assert!(trace.contains("give up its records with an unclean leader election"));
}

fn draw(plan: &str) -> Plan {
    let template = Template {
        document: plan.parse().expect("a plan"),
        ..Template::default()
    };
    template.draw(1).expect("a valid plan")
}

#[test]
fn only_a_named_replacement_of_disks_is_forced() {
    let is_forced = |plan: &Plan| plan.faults.iter().any(|fault| fault.force);
    let custom = |faults: Value| json!({"nodes": 3, "topics": 1, "faults": faults}).to_string();
    for (plan, expected) in [
        (custom(json!([{"kind": "disks-replaced"}])), true),
        (custom(json!(["disks-replaced"])), true),
        (
            custom(json!([{"kind": "disks-replaced", "force": false}])),
            false,
        ),
        (
            json!({"nodes": 3, "faults": ["disks-replaced"]}).to_string(),
            false,
        ),
    ] {
        let drawn = draw(&plan);
        assert_eq!(is_forced(&drawn), expected, "{plan}");
        assert_eq!(draw(&drawn.to_json()), drawn, "{plan}");
    }
    for faults in [Value::Null, json!(["operator"])] {
        let template = Template {
            document: custom(faults).parse().expect("a plan"),
            ..Template::default()
        };
        let mut plans = (1..100).map(|seed| template.draw(seed).expect("a valid plan"));
        let replaces = |plan: &Plan| {
            let mut faults = plan.faults.iter();
            faults.any(|fault| fault.kind == Fault::DisksReplaced)
        };
        let plan = plans.find(replaces).expect("a seed that replaces disks");
        assert!(!is_forced(&plan) && !is_forced(&draw(&plan.to_json())));
    }
}

#[test]
fn legal_settings_violate_no_invariant() {
    let home = Home::new();
    for options in [
        "-X log.cleanup.policy=compact --faults power-cut",
        "-X log.message.timestamp.after.max.ms=60000 --faults clock-jump",
        "-X log.message.timestamp.before.max.ms=60000 --faults clock-jump",
        "-X log.cleaner.threads=4 -X producer.id.expiration.ms=1000 --faults process-crash",
    ] {
        home.json(0, &format!("run --seed 1 --duration 10s {options}"));
    }
    for plan in [
        json!({
            "nodes": 3, "duration": "3s", "properties": {"controlled.shutdown.enable": false},
            "topics": 1, "clients": {"producers": 1}, "faults": [{"kind": "lasting-stop", "node": "busiest"}],
        }),
        json!({
            "nodes": 3, "duration": "22s", "properties": {"controller.quorum.fetch.timeout.ms": 10_000}, "topics": 1,
            "clients": {"producers": [{"interval": "500ms"}]},
            "faults": [{"kind": "isolation", "at": "5s", "node": "controller", "duration": "16s"}],
        }),
        json!({
            "duration": "25s", "properties": {"log.cleanup.policy": "compact", "log.retention.check.interval.ms": 500},
            "topics": [{"configs": {"retention.bytes": 0, "segment.ms": 1000}}], "clients": {"producers": 1}, "faults": [],
        }),
    ] {
        home.write("plan.json", &plan.to_string());
        home.json(0, "run --plan plan.json --seed 1");
    }
    let plan = json!({"properties": {"offset.metadata.max.bytes": 0}, "clients": {"pipelines": 1}});
    home.write("plan.json", &plan.to_string());
    let (_, err) = home.run(78, "trialog sim run --plan plan.json --seed 1");
    assert!(err.contains("offset.metadata.max.bytes: "), "{err}");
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
    assert!(!out.contains("per seed"), "{out}");
    let (out, _) = home.run(0, "trialog sim merge runs --coverage --tables");
    assert!(
        out.contains("rare branches") && out.contains("per seed"),
        "{out}"
    );
    assert!(
        out.ends_with("1 passed, 0 violated, 0 inconclusive\n"),
        "{out}"
    );
}

/// A broker often becomes active only after the admin could have created the topic.
#[test]
fn every_broker_of_an_incident_leads_a_partition() {
    let home = Home::new();
    home.write("one.properties", "default.replication.factor=1");
    for seed in [1, 3] {
        let replay =
            format!("replay {seed} --incident rack-lost -c one.properties --records-only --to 4s");
        let events = home.json(0, &replay);
        let created = events.iter().filter(|event| event["type"] == "partition");
        let mut leaders = Vec::from_iter(created.filter_map(|event| event["leader"].as_u64()));
        leaders.sort_unstable();
        assert_eq!(leaders, [1, 2, 3, 4], "seed {seed}");
    }
}

const SAFE: &str = "broker.rack=a\ndefault.replication.factor=3\nmin.insync.replicas=2";

#[test]
fn the_defaults_lose_nothing_in_any_incident() {
    let home = Home::new();
    home.write("empty.properties", "");
    let few = "--incident broker-dies,power-fails,broker-then-disk";
    let (incidents, count) = full_or_smoke(("", 10), (few, 3));
    let cells = home.json(
        0,
        &format!("risk empty.properties --seeds 1..1 {incidents}"),
    );
    assert_eq!(cells.len(), count);
    for cell in cells {
        assert_eq!(cell["figures"]["lost_records"], 0, "{cell}");
        for commits in cell["figures"]["commits"].as_array().expect("commits") {
            let outage_ms = commits["longest_outage_ms"].as_u64().expect("tested");
            assert!(
                cell["incident"] != "broker-dies" || outage_ms < 5000,
                "{cell}"
            );
            assert!(
                commits["lost_state"] == false && commits["setting"].is_null(),
                "{cell}"
            );
        }
    }
}

#[test]
fn one_replica_risks_more_than_three() {
    let home = Home::new();
    home.write("one.properties", "");
    home.write("three.properties", SAFE);
    let cells = home.json(
        0,
        "risk one.properties three.properties --kafka-replication --incident broker-dies,disk-lost --seeds 1..1 --jobs 1 --records-only",
    );
    let figure = |cell: usize, name: &str| cells[cell]["figures"][name].as_u64().expect(name);
    let outages = [0, 1].map(|cell| figure(cell, "longest_write_outage_ms"));
    assert!(outages[0] >= 30_000 && outages[1] < 1500, "{outages:?}");
    assert_eq!([0, 1, 3].map(|cell| figure(cell, "lost_records")), [0; 3]);
    let (lost, loss) = (figure(2, "lost_records"), &cells[2]["figures"]["losses"][0]);
    assert!(lost > 0);
    assert_eq!(loss["setting"], "default.replication.factor=1");
    let replay = cells[2]["replay"].as_str().expect("a command");
    let (_, explanation) = home.run(1, &format!("{replay} > events"));
    assert!(
        explanation.contains(&format!("lost records: {lost}")),
        "{explanation}"
    );
}

#[test]
fn unclean_elections_risk_more_than_clean_ones() {
    let home = Home::new();
    home.write("clean.properties", SAFE);
    let unclean = "unclean.leader.election.enable=true";
    home.write("unclean.properties", &format!("{SAFE}\n{unclean}"));
    let cells = home.json(
        0,
        "risk clean.properties unclean.properties --incident broker-then-power --seeds 1..1 --records-only",
    );
    assert_eq!(cells[0]["figures"]["lost_records"], 0);
    assert_eq!(cells[1]["figures"]["losses"][0]["setting"], unclean);
}

#[test]
fn self_healing_keeps_writes_going_when_two_brokers_die_an_hour_apart() {
    let home = Home::new();
    let healing = "trialog.balance=dead-brokers";
    home.write("off.properties", SAFE);
    home.write("on.properties", &format!("{SAFE}\n{healing}"));
    let cells = home.json(
        0,
        "risk off.properties on.properties --incident two-brokers-die --seeds 1..1 --records-only",
    );
    let figure = |cell: usize, name: &str| cells[cell]["figures"][name].as_u64().expect(name);
    let outages = [0, 1].map(|cell| figure(cell, "longest_write_outage_ms"));
    assert!(outages[0] >= 29_000 && outages[1] < 20_000, "{outages:?}");
    let advice = cells[0]["advice"].as_str().expect("advice");
    assert!(advice.contains(healing), "{advice}");
    assert_eq!(cells[1]["advice"], Value::Null);

    let compressed = |ms: &str| {
        let properties = [("trialog.balance.delay.ms".to_owned(), ms.to_owned())];
        let property = Incident::TwoBrokersDie.compressed_property(&properties.into());
        property.map(|(_, value)| value)
    };
    assert_eq!(compressed("900000").as_deref(), Some("7500"));
    assert_eq!(compressed("3600000"), None);
}

#[test]
fn kafkas_flushing_loses_records_in_a_power_failure_unless_the_file_syncs() {
    let home = Home::new();
    home.write("default.properties", SAFE);
    home.write(
        "synced.properties",
        &format!("{SAFE}\nlog.flush.interval.messages=1\nlog.flush.interval.ms=60000"),
    );
    let cells = home.json(0, "risk default.properties synced.properties --kafka-flushing --incident power-fails --seeds 1..1 --records-only");
    assert_eq!(cells[0]["figures"]["losses"][0]["cause"], "loose-flush");
    let replay = cells[0]["replay"].as_str().expect("a command");
    assert!(
        replay.contains("-X 'log.flush.interval.messages="),
        "{replay}"
    );
    assert_eq!(cells[1]["figures"]["lost_records"], 0);
}

#[test]
fn the_table_names_the_setting_that_permits_a_loss() {
    let home = Home::new();
    home.write(
        "a.properties",
        &format!("{SAFE}\nlog.flush.interval.ms=60000"),
    );
    let command = "trialog sim risk a.properties --incident power-fails --seeds 1..1";
    let (out, _) = home.run(0, command);
    for expected in [
        "enable.idempotence=true",
        "rests on fsync",
        "as log.flush.interval.ms=60000 permits",
        "committed offsets lost, as log.flush.interval.ms=60000 permits",
        "replay with: trialog sim replay 1 --incident power-fails -c a.properties --expect no-loss",
    ] {
        assert!(out.contains(expected), "{out}");
    }
    let (two, _) = home.run(
        0,
        "trialog sim risk a.properties --incident broker-then-disk --seeds 1..1 --records-only -X default.replication.factor=2 -X min.insync.replicas=1",
    );
    assert!(two.contains("as min.insync.replicas=1 permits"), "{two}");
    let (out, _) = home.run(2, &format!("{command} -X acks=0 --records-only"));
    assert!(
        out.contains("not tested: no record was acknowledged") && !out.contains("0 lost"),
        "{out}"
    );
    home.write("bad.properties", "default.replication.factor=9");
    let (_, err) = home.run(78, "trialog sim risk a.properties bad.properties");
    assert!(err.contains("bad.properties: "), "{err}");
}

#[test]
fn weak_state_topics_stop_groups_and_transactions_although_no_record_is_lost() {
    let home = Home::new();
    let settings = [
        "offsets.topic.replication.factor=1",
        "transaction.state.log.replication.factor=1",
        "share.coordinator.state.topic.replication.factor=1",
    ];
    home.write(
        "weak.properties",
        &format!("{SAFE}\n{}", settings.join("\n")),
    );
    let cells = home.json(
        0,
        "risk weak.properties --incident broker-dies,disk-lost --seeds 1..1",
    );
    for (kind, setting) in settings.into_iter().enumerate() {
        let [dead, lost] = [0, 1].map(|cell| &cells[cell]["figures"]["commits"][kind]);
        assert!(dead["longest_outage_ms"].as_u64() > Some(29_000), "{dead}");
        assert_eq!([&dead["lost_state"], &lost["lost_state"]], [false, true]);
        assert_eq!([&dead["setting"], &lost["setting"]], [setting; 2]);
    }
    assert_eq!(cells[1]["figures"]["lost_records"], 0);
    let replay = cells[1]["replay"].as_str().expect("a command");
    let (_, explanation) = home.run(1, &format!("{replay} > events"));
    assert!(
        explanation.contains("has lost the acknowledged state"),
        "{explanation}"
    );

    home.write("strict.properties", "transaction.state.log.min.isr=3");
    let (out, _) = home.run(
        0,
        "trialog sim risk strict.properties --incident broker-dies --seeds 1..1",
    );
    let warning = "with transaction.state.log.min.isr=3, one dead broker stops transactions";
    assert!(out.contains(warning), "{out}");
    assert_eq!(out.matches("Warning:").count(), 1, "{out}");
}
