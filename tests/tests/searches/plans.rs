//! Plans: drawing, saving, hand-written files, risk reports, shrinking and shards.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use trialog_sim::faults::Fault;
use trialog_sim::{Plan, Template};
use trialog_tests::broker::{binary, finish, full_or_smoke, root};

const TINY: &str = r#"{"duration": "1s", "topics": 1, "clients": {"producers": 1}, "faults": []}"#;

/// A working directory with the examples in it.
pub struct Home(tempfile::TempDir);

impl Home {
    pub fn new() -> Home {
        let home = tempfile::tempdir().expect("a directory");
        for (name, target) in [("sim", root().join("sim")), ("trialog", binary())] {
            std::os::unix::fs::symlink(target, home.path().join(name)).expect("a link");
        }
        Home(home)
    }

    /// Runs a shell command that must exit with `code`. Returns stdout and stderr.
    pub fn run(&self, code: i32, line: &str) -> (String, String) {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("PATH=$PWD:$PATH; {line}")])
            .current_dir(&self.0);
        let (status, out, err) = finish(&mut command, Duration::from_secs(900));
        assert_eq!(status.code(), Some(code), "{line}\n{err}\n{out:.4000}");
        (out, err)
    }

    pub fn json(&self, code: i32, arguments: &str) -> Vec<Value> {
        let (out, _) = self.run(code, &format!("trialog sim {arguments} --json"));
        out.lines()
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).expect(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).expect(name);
    }
}

fn load(text: &str, seed: u64) -> Result<Plan, String> {
    let plan = text.parse().and_then(|document| {
        Template {
            document,
            ..Template::default()
        }
        .draw(seed)
    });
    plan.map_err(|error| error.to_string())
}

fn on_nodes(nodes: usize) -> Template {
    Template {
        nodes: Some(nodes),
        ..Template::default()
    }
}

#[test]
fn a_saved_plan_leaves_nothing_to_draw() {
    let mut kinds = BTreeSet::new();
    for seed in 0..full_or_smoke(2000, 100) {
        let plan = on_nodes(1 + seed as usize % 7)
            .draw(seed)
            .expect("a valid plan");
        let loaded = load(&plan.to_json(), seed + 1).expect("a valid file");
        assert_eq!(Plan { seed, ..loaded }, plan);
        kinds.extend(plan.faults.iter().map(|fault| fault.kind));
    }
    assert_eq!(kinds, Fault::ALL.into(), "seeds draw every kind");
}

#[test]
fn excluding_a_kind_changes_nothing_else() {
    for seed in 0..20 {
        let mut plan = on_nodes(3).draw(seed).expect("a plan");
        let reduced = Template {
            without: [Fault::PowerCut].into(),
            ..on_nodes(3)
        }
        .draw(seed)
        .expect("a plan");
        plan.faults.retain(|fault| {
            fault.kind != Fault::PowerCut && !fault.kind.spec().involves.contains(&Fault::PowerCut)
        });
        assert_eq!(
            Plan {
                minimum: plan.minimum,
                ..reduced
            },
            plan
        );
    }
}

#[test]
fn an_id_decides_what_is_drawn_for_an_element() {
    let plan = |ids: &[u32]| {
        let elements = Vec::from_iter(ids.iter().map(|id| json!({"id": id})));
        let faults = Vec::from_iter(ids.iter().map(|id| json!({"id": id, "kind": "slow-link"})));
        load(
            &json!({"nodes": 5, "topics": 1, "clients": {"producers": elements}, "faults": faults})
                .to_string(),
            9,
        )
        .expect("a plan")
    };
    let (all, one) = (plan(&[1, 2, 3]), plan(&[3]));
    assert_eq!(all.clients.producers[2], one.clients.producers[0]);
    assert!(all.faults.contains(&one.faults[0]));
}

#[test]
fn only_the_selected_faults_occur() {
    let home = Home::new();
    assert_eq!(home.json(0, "faults").len(), Fault::ALL.len());
    let last = full_or_smoke(2, 1);
    for (options, expected) in [
        ("--faults pause", &["pause"][..]),
        (
            "--without process,network,disk,operator,targeted,lasting",
            &[],
        ),
    ] {
        for run in home.json(
            0,
            &format!("run --nodes 3 --seeds 1..{last} --duration 4s {options}"),
        ) {
            assert_eq!(
                Vec::from_iter(run["faults"].as_object().expect("counts").keys()),
                expected
            );
        }
    }
}

#[test]
fn a_bad_plan_names_the_field_and_the_allowed_values() {
    let fault =
        |fault: Value| json!({"nodes": 3, "topics": [{"partitions": 1}], "faults": [fault]});
    let producer = |producer: Value| json!({"clients": {"producers": [producer]}});
    for (plan, field, allowed) in [
        (json!({"node": 3}), "node", "nodes, duration"),
        (json!({"nodes": 9}), "nodes", "1 to 7"),
        (json!({"nodes": "three"}), "nodes", "1 to 7"),
        (
            json!({"properties": {"acks": 1}}),
            "properties",
            "`clients`",
        ),
        (json!({"format": 2, "new": 1}), "format", "only format 1"),
        (json!({"duration": 30}), "duration", "with a unit"),
        (json!({"expect": "nothing"}), "expect", "no-loss"),
        (json!({"topics": 1_000_000}), "topics", "0 to 99"),
        (
            json!({"topics": [{"id": 1}, {"id": 1}]}),
            "topics[1].id",
            "unique",
        ),
        (
            json!({"nodes": 1, "topics": [{"replication_factor": 3}]}),
            "topics[0].replication_factor",
            "1 to 1",
        ),
        (
            json!({"properties": {"min.insync.replica": 1}}),
            "properties",
            "min.insync.replicas",
        ),
        (
            json!({"properties": {"node.id": 4}}),
            "properties.node.id",
            "`cluster`",
        ),
        (
            json!({"nodes": 3, "cluster": {"controllers": 0}}),
            "cluster.controllers",
            "1 to 3",
        ),
        (
            json!({"faults": ["isolation"]}),
            "faults[0]",
            "at least 2 nodes",
        ),
        (
            producer(json!({"acks": 2})),
            "clients.producers[0].acks",
            "all, -1, 1, 0",
        ),
        (
            producer(json!({"interval": "0s"})),
            "clients.producers[0].interval",
            "1ms to 60s",
        ),
        (
            producer(json!({"ack": 1})),
            "clients.producers[0].ack",
            "`acks`",
        ),
        (
            fault(json!({"kind": "crash"})),
            "faults[0].kind",
            "process-crash",
        ),
        (
            fault(json!({"kind": "pause", "node": 0})),
            "faults[0].node",
            "1 to 3",
        ),
        (
            fault(json!({"kind": "pause", "node": "leader:topic-0-1"})),
            "faults[0].node",
            "one of topic-0-0",
        ),
        (
            fault(json!({"kind": "pause", "at": "2m"})),
            "faults[0].at",
            "below the duration of 60s",
        ),
        (
            fault(json!({"kind": "lasting-crash", "at": "2s"})),
            "faults[0].at",
            "failover",
        ),
        (
            fault(json!({"kind": "rot", "duration": "2s"})),
            "faults[0].duration",
            "takes no duration",
        ),
        (
            fault(json!({"kind": "pause", "duration": "20h"})),
            "faults[0].duration",
            "out of range",
        ),
        (
            json!({"properties": {"message.max.bytes": "500"}, "clients": {"groups": 1}}),
            "properties.message.max.bytes",
            "at least 2000",
        ),
        (
            fault(json!({"kind": "clog", "client": 500})),
            "faults[0].client",
            "[0, ",
        ),
    ] {
        let error = load(&plan.to_string(), 1).expect_err(field);
        assert!(
            error.starts_with(&format!("{field}: ")) && error.contains(allowed),
            "{plan}: {error}"
        );
    }
    assert_eq!(
        load("{\"nodes\": 1,\n\"nodes\": 3}", 1),
        Err("the field \"nodes\" is repeated at line 2".to_owned())
    );
}

#[test]
fn names_from_files_cannot_command_the_terminal() {
    const HOSTILE: &str = "a\x1b[2J\u{9b}\nforged";
    let home = Home::new();
    let check = |code, arguments: &str| {
        let (out, err) = home.run(code, &format!("trialog sim {arguments}"));
        let text = out + &err;
        assert!(
            text.contains(r"a\u{1b}[2J") && !text.contains(['\x1b', '\u{9b}']),
            "{text:?}"
        );
        text
    };
    for plan in [
        json!({HOSTILE: 1}),
        json!({"expect": HOSTILE}),
        json!({"properties": {HOSTILE: 1}}),
        json!({"properties": {"log.roll.ms": HOSTILE}}),
        json!({"topics": [{"configs": {HOSTILE: 1}}]}),
    ] {
        home.write("plan.json", &plan.to_string());
        assert_eq!(check(78, "run --plan plan.json").lines().count(), 1);
    }
    home.write("tiny.json", TINY);
    home.write("server.properties", r"a\u001b[2J=1");
    check(0, "run --plan tiny.json --seed 1 -c server.properties");
    let mut result = home.json(0, "run --plan tiny.json --seed 1").remove(0);
    result["violation"] =
        json!({"invariant": HOSTILE, "at_ms": 1, "message": HOSTILE, "replay": HOSTILE});
    home.write("results.jsonl", &result.to_string());
    check(1, "merge results.jsonl");
}

#[test]
fn faults_that_do_less_than_the_plan_says_are_reported() {
    let home = Home::new();
    let plan = json!({
        "nodes": 3, "duration": "4s", "topics": 1, "clients": {"producers": [{"interval": "1s"}]},
        "faults": [
            // The partition has no leader yet.
            {"kind": "pause", "at": "1ms", "node": "leader:topic-0-0"},
            {"kind": "clock-jump", "at": "1ms", "node": "leader:topic-0-0"},
            {"kind": "pause", "at": "3s", "node": 1, "duration": "2s"},
            {"kind": "isolation", "at": "3s", "node": 2, "duration": "30s"},
        ],
    });
    home.write("plan.json", &plan.to_string());
    for command in ["run --plan plan.json --seed 1", "replay plan.json --at 0s"] {
        let (_, err) = home.run(0, &format!("trialog sim {command}"));
        for expected in [
            "faults[3].duration: isolation ends early, with the plan's duration of 4s; it needs at least 33s",
            "only 1 of 2 pause faults took effect",
            "no clock-jump fault took effect",
        ] {
            assert!(err.contains(expected), "{err}");
        }
        assert_eq!(err.lines().count(), 3, "{err}");
    }
    home.write(
        "saved.json",
        &load(&plan.to_string(), 1).expect("a plan").to_json(),
    );
    for options in [
        "saved.json",
        "plan.json --seed 1 --without process --duration 33s",
    ] {
        assert_eq!(
            home.run(0, &format!("trialog sim run --plan {options}")).1,
            ""
        );
    }
    for (options, expected) in [
        (
            "--plan plan.json --faults disk",
            "selects none of its entries",
        ),
        (
            "--faults disk-error --without process-crash",
            "excludes every selected kind",
        ),
    ] {
        let (_, err) = home.run(78, &format!("trialog sim run {options}"));
        assert!(err.contains(expected), "{err}");
    }
}

#[test]
fn the_summary_gives_the_command_that_explains_a_permitted_loss() {
    let home = Home::new();
    let (out, _) = home.run(
        0,
        "trialog sim run --plan sim/examples/acks-1.json --seed 1",
    );
    let command = out
        .lines()
        .find_map(|line| line.strip_prefix("explain the largest loss with: "));
    let (_, explanation) = home.run(1, &format!("{} > events", command.expect(&out)));
    assert!(
        explanation.contains("TRUNCATES") && explanation.contains("VIOLATED permitted-loss"),
        "{explanation}"
    );
}

#[test]
fn topics_and_racks_can_have_names() {
    let plan = |topics: Value, racks: Value, [topic, rack]: [&str; 2], subscribed: Value| {
        let plan = json!({
            "nodes": 5, "duration": "4s", "topics": topics, "cluster": {"racks": racks},
            "clients": {"producers": [{"partitions": [format!("{topic}-0")]}], "groups": [{"topics": [subscribed], "members": 1}]},
            "faults": [
                {"kind": "pause", "at": "3s", "node": format!("leader:{topic}-0")},
                {"kind": "clock-jump", "at": "3s", "node": format!("rack:{rack}")},
            ],
        });
        load(&plan.to_string(), 1)
    };
    let named = |names| {
        let topics = json!([{"name": "eu-orders"}, {"id": 0}]);
        plan(topics, json!(["east", "west"]), names, json!("eu-orders"))
    };
    let numbered = plan(
        json!([{}, {"id": 0}]),
        json!(2),
        ["topic-1", "rack-1"],
        json!(1),
    );
    assert_eq!(named(["eu-orders", "west"]), numbered);
    let numbered = numbered.expect("a plan");
    assert_eq!(load(&numbered.to_json(), 1).as_ref(), Ok(&numbered));
    assert_eq!(trialog_sim::run_plan(&numbered).faults["clock-jump"], 2);
    let error = named(["eu-orders", "north"]).expect_err("an unknown rack");
    assert!(
        error.starts_with("faults[1].node: ") && error.contains("east"),
        "{error}"
    );
    let error =
        load(r#"{"topics": [{"name": "a"}, {"name": "a"}]}"#, 1).expect_err("a repeated name");
    assert!(error.starts_with("topics[1].name: "), "{error}");
}

#[test]
fn comments_and_trailing_commas_are_accepted() {
    let plan = load("// größer\r\n{\"description\": \"a \\\" // b,]\", /* c */ \"duration\": \"1.5s\", \"faults\": [],}", 1).expect("a plan");
    assert_eq!(
        (plan.description.as_str(), plan.duration.0),
        ("a \" // b,]", 1_500_000_000)
    );
}

#[test]
fn a_failure_is_saved_replayed_and_shrunk() {
    let home = Home::new();
    let runs = home.json(
        1,
        "run --nodes 3 --seed 2 --mutant CommitWithoutFollowers --out runs",
    );
    assert_eq!(
        runs[0]["violation"]["replay"],
        "trialog sim replay runs/2/plan.json"
    );
    let (out, _) = home.run(1, "trialog sim replay runs/2/plan.json");
    assert!(out.contains(runs[0]["hash"].as_str().expect("a hash")));
    let invariant = runs[0]["violation"]["invariant"].as_str().expect("a name");
    let (out, _) = home.run(1, "trialog sim merge runs");
    assert!(
        out.contains(&format!("invariant {invariant} failed in 1 of 1 seeds: 2")),
        "{out}"
    );

    let stopped = &home.json(0, "shrink runs/2 --for 0s")[0];
    assert_eq!(
        (&stopped["timed_out"], &stopped["candidates"]),
        (&json!(true), &json!(0))
    );
    home.run(1, "trialog sim replay runs/2/plan.shrunk.json");
    home.run(
        0,
        "grep -v '\"mutant\"' runs/2/plan.shrunk.json > fixed.json",
    );
    let (_, err) = home.run(0, "trialog sim replay fixed.json");
    assert!(
        err.contains(&format!("no longer fails: it violated {invariant}")),
        "{err}"
    );
    home.run(2, "trialog sim shrink fixed.json");
}

#[test]
fn shrinking_keeps_only_the_fault_that_matters() {
    let home = Home::new();
    let plan = json!({
        "duration": "6s", "expect": "no-loss", "properties": {},
        "topics": [{"partitions": 1}, {"partitions": 2, "configs": {"flush.ms": 60_000}}],
        "clients": {"producers": [{"interval": "200ms", "sticky_for": "0s"}, {"interval": "1s"}], "consumers": 1},
        "faults": ["reset", "clock-jump", {"kind": "power-cut", "at": "2s", "duration": "1s"}, {"kind": "power-cut", "at": "5s", "duration": "1s"}],
    });
    home.write("plan.json", &plan.to_string());
    let runs = home.json(1, "run --plan plan.json --seeds 1..4");
    let seed = &runs
        .iter()
        .find(|run| run["verdict"] == "violated")
        .expect("a loss")["seed"];
    let [serial, parallel] = [1, 2].map(|jobs| {
        let result = &home.json(
            0,
            &format!("shrink {seed} --plan plan.json --for 1h --jobs {jobs} -o small.json"),
        )[0];
        assert_eq!(result["violation"]["invariant"], "permitted-loss");
        home.read("small.json")
    });
    assert_eq!(serial, parallel);
    let small = load(&serial, 0).expect("a plan");
    assert_eq!(
        Vec::from_iter(small.faults.iter().map(|fault| fault.kind)),
        [Fault::PowerCut]
    );
    assert_eq!(small.clients.ids().len(), 2, "{serial}");
    assert_eq!(
        home.json(1, "run --plan small.json")[0]["hash"],
        small.failure.expect("a failure").hash
    );
}

#[test]
fn the_examples_lose_records_only_because_of_their_setting() {
    let home = Home::new();
    let seeds = format!("--seeds 1..{}", full_or_smoke(10, 1));
    for (name, cause, fix) in [
        ("acks-1", "acks=1", "acks=all"),
        (
            "unclean-election",
            "unclean-election",
            "unclean.leader.election.enable=false",
        ),
    ] {
        let run = format!("run --plan sim/examples/{name}.json {seeds}");
        assert!(
            home.json(0, &run)[0]["risk"]["lost_records"][cause].as_u64() > Some(0),
            "{name}"
        );
        // The safe setting trades the loss for an outage that lasts at least until the leader is fenced.
        let safe = home.json(0, &format!("{run} -X {fix} --expect no-loss"));
        let outage_ms = safe[0]["risk"]["longest_write_outage"]["duration_ms"]
            .as_u64()
            .expect("an outage");
        assert!((6000..60_000).contains(&outage_ms), "{name}: {outage_ms}");
    }
    home.json(0, &format!("run --plan sim/examples/durable.json {seeds}"));
}

#[test]
fn an_empty_batch_does_not_delay_the_records_of_another_partition() {
    let home = Home::new();
    home.write(
        "plan.json",
        include_str!("../../plans/empty-batch-before-records.json"),
    );
    let run = "run --plan plan.json --seeds 1..4 --strict";
    home.json(0, run);
    let runs = home.json(1, &format!("{run} --mutant PauseDespiteUnreadRecords"));
    let is_late = |run: &Value| run["violation"]["invariant"] == "late";
    assert!(runs.iter().any(is_late), "{runs:?}");
}

#[test]
fn a_move_discards_the_records_that_its_log_truncates() {
    let home = Home::new();
    // The seed draws the destination and the timing. About three seeds in ten expose the mutant.
    let run = "run --plan sim/examples/truncation-during-move.json";
    let exposes = |seed: &u64| {
        let broken = format!("{run} --seed {seed} --mutant MoveTruncatedRecords --json");
        let (report, _) = home.run(0, &format!("trialog sim {broken} || test $? = 1"));
        report.parse::<Value>().expect("JSON")["violation"]["invariant"] == "boundary"
    };
    let seed = (1..=30).find(exposes).expect("a seed that exposes it");
    let (first, last) = full_or_smoke((1, 30), (seed, seed + 1));
    home.json(0, &format!("{run} --seeds {first}..{last}"));
}

#[test]
fn permitted_rollbacks_violate_no_invariant() {
    let home = Home::new();
    let size = full_or_smoke("--seeds 11..25", "--seed 21 --duration 25s");
    let unclean = "--nodes 3 -X unclean.leader.election.enable=true -X default.replication.factor=2 -X min.insync.replicas=1 -X broker.session.timeout.ms=3000";
    for settings in [unclean, "-X log.flush.interval.ms=5000"] {
        home.json(
            0,
            &format!("run {size} --faults isolation,power-cut,clean-restart {settings}"),
        );
    }
}

#[test]
fn a_member_that_crashes_before_its_commit_causes_redeliveries() {
    let redeliveries = |faults: Value| {
        let member = json!({"id": 20, "commit_interval": "15s", "poll_interval": "300ms"});
        let plan = json!({"duration": "10s", "properties": {}, "topics": 1, "faults": faults, "clients": {"producers": 1, "groups": [{"members": [member]}]}});
        let report = trialog_sim::run_plan(&load(&plan.to_string(), 1).expect("a plan"));
        assert_eq!(report.violation, None);
        report.risk.redeliveries
    };
    assert_eq!(redeliveries(json!([])), 0);
    assert!(redeliveries(json!([{"kind": "client-vanishes", "client": 20, "at": "9s"}])) > 0);
}

#[test]
fn a_server_properties_file_configures_all_nodes() {
    let home = Home::new();
    home.write("my server.properties", "\u{feff}node.id=7\r\nssl.key.password=hunter2\r\ndefault.replication.factor = 3\r\nlog.roll.ms=5000\r\n");
    let run = "run --seed 1 --mutant CommitWithoutFollowers -c 'my server.properties' -X log.roll.hours=2";
    let (_, err) = home.run(1, &format!("trialog sim {run} --out runs"));
    assert!(
        err.contains("does not use node.id, ssl.key.password"),
        "{err}"
    );
    let text = home.read("runs/1/plan.json");
    assert!(
        text.contains("log.roll.hours")
            && !text.contains("log.roll.ms")
            && !text.contains("hunter2"),
        "{text}"
    );
    let plan = load(&text, 1).expect("a plan");
    assert!(
        plan.nodes == 3
            && plan
                .topics
                .iter()
                .all(|topic| topic.replication_factor == 3 && topic.configs.is_empty())
    );
    home.run(
        1,
        home.json(1, run)[0]["violation"]["replay"]
            .as_str()
            .expect("a command"),
    );
    home.run(78, "trialog sim run -X log.roll.ms=soon");
    home.write("bad.properties", "\nlog.roll.ms=soon");
    let (_, err) = home.run(78, "trialog sim run -c bad.properties");
    assert!(err.contains("bad.properties, line 2: "), "{err}");
}

#[test]
fn the_shards_of_the_ci_examples_add_up_to_one_run() {
    let home = Home::new();
    home.write("tiny.json", TINY);
    let small = "--plan tiny.json --seeds 1..10";
    let command = |file: &str| {
        let text = home.read(&format!("sim/examples/{file}"));
        let line = text[text.find("trialog sim run").expect("a command")..]
            .lines()
            .next()
            .expect("a line");
        line.replace("--nodes 3 --seeds 1..2000", small)
    };
    let (complete, _) = home.run(0, &format!("trialog sim run {small}"));
    let (matrix, _) = home.run(
        0,
        &format!(
            "for SHARD in $(seq 8); do {} > log; done; trialog sim merge runs runs",
            command("github-actions.yml")
        ),
    );
    let (job, _) = home.run(
        0,
        &format!(
            "for JOB_COMPLETION_INDEX in $(seq 0 7); do {}; done 2>&1 | trialog sim merge -",
            command("kubernetes-job.yaml")
        ),
    );
    assert!(
        matrix.ends_with("\n10 seeds: 10 passed, 0 violated, 0 inconclusive\n")
            && complete == matrix,
        "{matrix}\n{complete}"
    );
    assert_eq!(job, matrix);
    let (_, err) = home.run(2, "rm runs/results-3-of-8.jsonl; trialog sim merge runs");
    assert!(err.contains("shard 3/8"), "{err}");
    let timed = home.json(0, &format!("run {small} --for 0s --shard 2/4"));
    assert_eq!(Vec::from_iter(timed.iter().map(|run| &run["seed"])), [2]);
    // Scripts rely on these names.
    for field in "events faults hash lacking marks operations simulated_ms trace unexercised_apis unexercised_errors verdict violation wall_ms".split(' ') {
        assert!(timed[0].get(field).is_some(), "{field}");
    }
}

#[test]
fn a_stopped_run_ends_with_its_verdict() {
    let home = Home::new();
    home.write("tiny.json", TINY);
    let (out, _) = home.run(
        130,
        "trialog sim run --plan tiny.json --for 1h --jobs 1 --out runs &
         until test -s runs/results.jsonl; do sleep 0.1; done; kill $!; wait $!",
    );
    let last = out.lines().last().unwrap_or_default();
    assert!(
        last.starts_with("stopped after ") && last.ends_with(" 0 violated, 0 inconclusive"),
        "{out}"
    );
}

#[test]
fn properties_drop_only_the_clients_that_they_rule_out() {
    // Whether some seed has a pipeline, a queue, and a streams application.
    for (name, value, expected) in [
        ("remote.log.storage.system.enable", "true", [true; 3]),
        ("offset.metadata.max.bytes", "0", [false, true, true]),
        (
            "group.share.session.timeout.ms",
            "45000",
            [true, false, true],
        ),
        (
            "group.streams.session.timeout.ms",
            "45000",
            [true, true, false],
        ),
        ("unclean.leader.election.enable", "true", [false; 3]),
    ] {
        let template = Template {
            overrides: [(name.to_owned(), value.to_owned())].into(),
            ..Template::default()
        };
        let plans = Vec::from_iter((1..=12).map(|seed| json!(template.draw(seed).expect(name))));
        let is_drawn = |kind| {
            plans
                .iter()
                .any(|plan| plan["clients"][kind][0].is_object())
        };
        assert_eq!(
            ["pipelines", "queues", "streams"].map(is_drawn),
            expected,
            "{name}"
        );
    }
}
