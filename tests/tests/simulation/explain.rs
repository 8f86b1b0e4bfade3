//! Explanations, replay filters and the state at a time.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::HeartbeatRequest;
use kafka_protocol::records::Compression;
use serde_json::{Value, json};
use trialog_core::mutant::{self, Mutant};
use trialog_sim::trace::{Kind, Rank, Trace, prose};
use trialog_sim::{Options, Plan, Subject, Template, run_plan, trace_plan};
use trialog_tests::broker::{self, Setup, binary, finish};
use trialog_tests::client::{PLAIN, batch, text};

/// The first plan in which a mutant fails with a violation that is `wanted`.
pub fn failing(mutant: Mutant, nodes: usize, accepts: fn(&Subject) -> bool) -> Plan {
    let options = Options {
        nodes,
        mutant: Some(mutant),
        duration_ms: 20_000,
        ..Options::default()
    };
    let fails = |plan: &Plan| {
        run_plan(plan)
            .violation
            .is_some_and(|violation| accepts(&violation.subject))
    };
    (1..100)
        .map(|seed| options.plan(seed))
        .find(fails)
        .expect("a failing seed")
}

/// The default explanation on one line. Commands add up to four lines to it.
fn explanation(trace: &Trace) -> String {
    let lines = trace.explanation();
    assert!(lines.len() + 4 <= 60, "{lines:#?}");
    one_line(&lines)
}

fn full_explanation(trace: &Trace) -> String {
    one_line(&trace.full_explanation())
}

/// The lines must be free of debug notation.
fn one_line(lines: &[String]) -> String {
    let text = lines.join(" ");
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    assert_no_debug_notation(&text);
    text
}

fn assert_no_debug_notation(text: &str) {
    let has_tuple = text
        .match_indices('(')
        .any(|(index, _)| text[..index].ends_with(char::is_alphabetic));
    let has_none = text
        .split(|c: char| !c.is_alphanumeric())
        .any(|word| word == "None");
    assert!(!has_tuple && !has_none && !text.contains(" { "), "{text}");
}

/// The full explanation of the first failure of `plan` with this mutant whose default one contains `cause`.
fn explanation_with(plan: &Value, mutant: Mutant, cause: &str) -> String {
    let template = Template {
        document: plan.to_string().parse().expect("a plan"),
        mutant: Some(mutant),
        ..Template::default()
    };
    let mut texts = (1..100).filter_map(|seed| {
        let plan = template.draw(seed).expect("a valid plan");
        let report = run_plan(&plan);
        report.violation.as_ref()?;
        let (traced, trace) = trace_plan(&plan, Rank::Idle);
        assert_eq!(traced, report, "tracing changed the run");
        assert!(trace.events.is_sorted_by_key(|event| event.at_ns));
        Some((explanation(&trace), full_explanation(&trace)))
    });
    // An ellipsis in `cause` stands for any text.
    let has_cause = |(text, _): &(String, String)| {
        let mut parts = cause.split('…');
        parts
            .try_fold(text.as_str(), |rest, part| Some(rest.split_once(part)?.1))
            .is_some()
    };
    texts.find(has_cause).expect(cause).1
}

/// A single node whose transactional producers often stall.
fn stalling_transactions() -> Value {
    let source = json!({"role": "source", "transaction_version": 1, "transaction_timeout_ms": 1000, "interval": "100ms", "rarity": 4});
    let members = json!([source, source, {"role": "copier"}, {"role": "reader"}]);
    json!({
        "duration": "15s", "topics": 1, "faults": [],
        "properties": {"transaction.abort.timed.out.transaction.cleanup.interval.ms": 500},
        "clients": {"pipelines": [{"partitions": 1, "compacted": false, "members": members}]},
    })
}

/// A single node that cleans all the time, and has this fault at a change of a file every second.
fn interrupted_cleaning(kind: &str) -> Value {
    let fault = |at| json!({"kind": kind, "at": format!("{at}s"), "trigger": "file-change", "duration": "100ms"});
    let configs =
        json!({"cleanup.policy": "compact", "segment.ms": 300, "min.cleanable.dirty.ratio": "0.0"});
    json!({
        "duration": "20s", "faults": Vec::from_iter((2..20).map(fault)),
        "properties": {"log.cleaner.backoff.ms": 200, "log.cleaner.dedupe.buffer.size": 3_000_000},
        "topics": [{"partitions": 1, "configs": configs}],
        "clients": {"producers": [{"interval": "50ms"}]},
    })
}

/// The trace of a plan without a mutant.
fn trace_of(plan: &str) -> Trace {
    let template = Template {
        document: plan.parse().expect("a plan"),
        ..Template::default()
    };
    trace_plan(&template.draw(1).expect("a valid plan"), Rank::Idle).1
}

fn assert_in_order(text: &str, steps: &[&str]) {
    let mut rest = text;
    for step in steps {
        let found = rest.split_once(step);
        rest = found
            .unwrap_or_else(|| panic!("no {step:?} in order: {text}"))
            .1;
    }
}

/// The exit code, stdout and stderr of `sim replay`.
fn replay(what: &str, options: &str) -> (Option<i32>, String, String) {
    let mut command = Command::new(binary());
    command
        .args(["sim", "replay", what])
        .args(options.split_whitespace());
    let (status, out, err) = finish(&mut command, Duration::from_secs(300));
    (status.code(), out, err)
}

/// The objects that `sim replay --json` prints before its summary.
fn events(what: &str, options: &str) -> Vec<Value> {
    let (_, out, err) = replay(what, &format!("--json {options}"));
    let mut events: Vec<Value> = out
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(events.pop().expect(&err)["type"], "summary");
    events
}

#[test]
fn an_explanation_keeps_every_metadata_change_and_the_cause() {
    let plan = failing(
        const { mutant::named("CutToHighWatermark") },
        3,
        |subject| matches!(subject, Subject::Partition(..)),
    );
    let (report, trace) = trace_plan(&plan, Rank::Io);
    assert_eq!(report, run_plan(&plan), "tracing changed the run");
    assert_in_order(&explanation(&trace), &["TRUNCATES", "VIOLATED"]);
    let text = full_explanation(&trace);
    let (notice, rest) = text.split_once("What happened to ").expect("a subject");
    assert!(
        notice.starts_with("MUTANT CutToHighWatermark is on"),
        "{notice}"
    );
    let partition = rest.split(';').next();
    let changes = trace.events.iter().filter(|event| {
        matches!(event.kind, Kind::Partition(_)) && event.partition.as_deref() == partition
    });
    let changes: Vec<String> = changes.map(ToString::to_string).collect();
    assert!(!changes.is_empty(), "{text}");
    for change in changes {
        let (_, description) = change.split_once(": ").expect("an actor");
        assert!(text.contains(description), "{change} is not in {text}");
    }
}

#[test]
fn an_explanation_begins_with_the_outline_and_shows_the_faulty_read() {
    let mutant = const { mutant::named("ServeAboveHighWatermark") };
    let plan = failing(mutant, 1, |subject| {
        matches!(subject, Subject::Partition(..))
    });
    let (report, trace) = trace_plan(&plan, Rank::Idle);
    assert_eq!(report, run_plan(&plan), "tracing changed the run");
    let text = explanation(&trace);
    assert_in_order(
        &text,
        &[
            "Elections, ISR changes and faults",
            "METADATA: leader 1",
            "The steps to the violation",
            "reads records",
            "bound=",
            "VIOLATED above-high-watermark",
        ],
    );
    assert!(!text.contains("journals records"), "{text}");
}

#[test]
fn an_explanation_shows_the_heartbeats_of_an_evicted_member() {
    let plan = failing(const { mutant::named("IgnoreHeartbeat") }, 1, |subject| {
        matches!(subject, Subject::Group(..))
    });
    let (_, trace) = trace_plan(&plan, Rank::Idle);
    assert_in_order(&explanation(&trace), &["evicts a member", "VIOLATED"]);
    let text = full_explanation(&trace);
    for expected in [
        "What happened to group-",
        "Heartbeat response",
        "the group is",
        "evicts a member, because its session timeout has expired",
    ] {
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
}

#[test]
fn an_explanation_follows_a_transaction_to_the_abort_after_its_timeout() {
    let mutant = const { mutant::named("AbortWithoutEpochBump") };
    assert_in_order(
        &explanation_with(
            &stalling_transactions(),
            mutant,
            "after its TIMEOUT…ABORT marker",
        ),
        &[
            "begins a transaction",
            "decides to abort",
            "keeps the epoch",
            "ABORT marker",
            "VIOLATED",
        ],
    );
}

#[test]
fn an_explanation_shows_a_timeout_without_a_decision() {
    let mutant = const { mutant::named("NeverTimeOutTransactions") };
    let text = explanation_with(&stalling_transactions(), mutant, "reaches its TIMEOUT");
    assert_in_order(&text, &["begins a transaction", "TIMEOUT"]);
    assert!(!text.contains("decides to"), "{text}");
}

#[test]
fn an_explanation_ends_where_recovery_gives_up_an_interrupted_swap() {
    let mutant = const { mutant::named("KeepSegmentsOfInterruptedSwap") };
    let plan = interrupted_cleaning("process-crash");
    let text = explanation_with(&plan, mutant, "VIOLATED boundary…index.swap");
    assert_in_order(&text, &["VIOLATED boundary", "unlinks", "replaced"]);
}

#[test]
fn an_explanation_shows_an_unsynced_swap_without_a_power_loss() {
    let mutant = const { mutant::named("SwapUnsyncedSegment") };
    let plan = interrupted_cleaning("process-crash");
    let text = explanation_with(&plan, mutant, "VIOLATED boundary….log.cleaned");
    assert_in_order(&text, &["VIOLATED boundary", "renames", "content"]);
}

#[test]
fn an_explanation_shows_the_inputs_of_a_faulty_deletion() {
    let configs = json!({"cleanup.policy": "delete", "segment.ms": 300, "retention.bytes": 3000});
    let plan = json!({
        "duration": "10s", "faults": [],
        "properties": {"log.retention.check.interval.ms": 500, "log.initial.task.delay.ms": 0},
        "topics": [{"partitions": 1, "configs": configs}],
        "clients": {"producers": [{"interval": "50ms"}]},
    });
    let mutant = const { mutant::named("DeleteOneSegmentTooMany") };
    let text = explanation_with(&plan, mutant, "VIOLATED");
    let (_, decision) = text
        .rsplit_once("because it exceeds the retention")
        .expect(&text);
    let input = |name: &str| -> u64 {
        let value = decision.split(' ').find_map(|word| word.strip_prefix(name));
        value.expect(name).parse().expect(name)
    };
    assert!(
        input("log_bytes=") - input("segment_bytes=") < input("retention_bytes="),
        "{text}"
    );
    assert_eq!(text.matches(mutant.name()).count(), 1, "only the notice");
}

#[test]
fn a_violation_of_a_member_shows_its_group_without_debug_notation() {
    let plan = failing(const { mutant::named("IgnoreHeartbeat") }, 1, |subject| {
        matches!(subject, Subject::Group(..))
    });
    let (report, mut trace) = trace_plan(&plan, Rank::Idle);
    trace
        .events
        .retain(|event| !matches!(event.kind, Kind::Violation { .. }));
    for event in &trace.events {
        assert_no_debug_notation(&event.to_string());
    }
    let member = trace
        .events
        .iter()
        .rev()
        .find_map(|event| match &event.kind {
            Kind::Group(change) => Some(change.now.members.values().next()?.client.clone()),
            _ => None,
        });
    let mut violation = report.violation.expect("a violation");
    violation.subject = Subject::Client(0);
    violation.message = format!("a member waits for {:?} ms", Some(15_000));
    let text = explanation(&Trace::new(trace.events, Some(&violation), member));
    assert_in_order(&text, &["the group is", "waits for 15000 ms"]);
    assert!(!text.contains("[__cluster_metadata-0]: leads"), "{text}");
}

#[test]
fn each_small_world_names_the_faulty_decision_within_60_lines() {
    for (world, mutant, decision) in [
        ("storage", "AckBeforeSync", "acknowledges unsynced records"),
        ("quorum", "CountOwnUnsynced", "commits records"),
        ("replication", "CommitWithoutFollowers", "commits records"),
        ("groups", "IgnoreHeartbeat", "evicts a member"),
        (
            "transactions",
            "AbortWithoutEpochBump",
            "prepares the markers",
        ),
    ] {
        let failure = (1..100_u64).find_map(|seed| {
            let mut command = Command::new(binary());
            command.args(["sim", world, "--mutant", mutant, "--seed"]);
            command.arg(seed.to_string());
            let (status, out, _) = finish(&mut command, Duration::from_secs(300));
            (status.code() == Some(1)).then_some(out)
        });
        let text = failure.expect(mutant);
        assert!(text.lines().count() <= 60, "{text}");
        let is_faulty = |line: &str| line.contains("DECISION node ") && line.contains(decision);
        assert!(text.lines().any(is_faulty), "{text}");
    }
}

#[test]
fn a_lack_of_progress_names_what_waits_and_the_last_decision() {
    for (world, mutant, steps) in [
        (
            "replication",
            "DetectLateFetchByOffset",
            [
                "WAIT: node ",
                " to add it to the ISR",
                " keeps a follower out of the ISR",
            ],
        ),
        (
            "quorum",
            "KeepDivergingTail",
            [
                "but its log diverges at offset",
                "WAIT of node ",
                " times in a row since ",
            ],
        ),
    ] {
        let failure = (1..100_u64).find_map(|seed| {
            let mut command = Command::new(binary());
            command.args([
                "sim",
                world,
                "--mutant",
                mutant,
                "--seed",
                &seed.to_string(),
            ]);
            let (_, out, _) = finish(&mut command, Duration::from_secs(300));
            out.contains("VIOLATED progress").then_some(out)
        });
        let text = failure.expect(mutant);
        assert!(text.lines().count() <= 60, "{text}");
        assert_in_order(&Vec::from_iter(text.split_whitespace()).join(" "), &steps);
    }
}

#[test]
fn debug_notation_is_rewritten() {
    for (debug, expected) in [
        ("Some(Offset(5)) (not None)", "5 (not none)"),
        ("at: LogEnd { at: Some((1, 2)) }", "at: log end (at=(1, 2))"),
        ("{1: Run { ids: {2: 3} }}", "[1: run (ids=[2: 3])]"),
        ("Err(TimedOut(3))", "error (timed out (3))"),
        (r#"Some("é\" None)")"#, r#""é\" None)""#),
        ("→ ) } \" Some(", "→ ) } \" "),
    ] {
        assert_eq!(prose(debug), expected);
    }
}

#[test]
fn steps_of_cleaning_and_recovery_are_log_events() {
    let trace = trace_of(&interrupted_cleaning("process-crash").to_string());
    let events = trace.events.iter().filter_map(|event| {
        let is_step = matches!(event.kind, Kind::Cleaning(_) | Kind::Recovery(_));
        is_step.then(|| serde_json::from_str::<Value>(&event.json()).expect("JSON"))
    });
    let events = Vec::from_iter(events);
    assert!(events.iter().all(|event| event["type"] == "log"));
    for (field, step, message) in [
        ("cleaning", "pass-completed", "has compacted the log below "),
        ("recovery", "opened", "recovers the log: start "),
    ] {
        let event = events.iter().find(|event| event[field]["step"] == step);
        let text = event.expect(step)["message"].as_str().expect("a message");
        assert!(text.starts_with(message), "{text}");
    }
}

#[test]
fn an_unclean_election_is_labelled() {
    let plan = json!({
        "nodes": 3, "duration": "22s", "expect": "no-loss", "cluster": {"brokers": 2, "controllers": 1},
        "properties": {"unclean.leader.election.enable": true, "broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 500},
        "topics": [{"partitions": 1, "replication_factor": 2}],
        "clients": {"producers": [{"interval": "200ms"}]},
        "faults": [
            {"kind": "process-crash", "at": "5s", "node": 1, "duration": "8s"},
            {"kind": "process-crash", "at": "12s", "node": 2, "duration": "10s"},
        ],
    });
    assert_in_order(
        &explanation(&trace_of(&plan.to_string())),
        &[
            "decides on an UNCLEAN ELECTION",
            "elected=1",
            "unclean_enabled=true",
            "UNCLEAN ELECTION of broker 1",
            "VIOLATED permitted-loss",
        ],
    );
}

#[test]
fn a_failover_is_described_in_words() {
    let document = r#"{"nodes": 3, "duration": "3s", "topics": 1, "clients": {}, "faults": [{"kind": "lasting-crash", "node": 2}]}"#;
    let template = Template {
        document: document.parse().expect("JSON"),
        ..Template::default()
    };
    let (_, trace) = trace_plan(&template.draw(1).expect("a plan"), Rank::Idle);
    let text = Vec::from_iter(trace.events.iter().map(ToString::to_string)).join("\n");
    for (expected, count) in [
        ("unclean.leader.election.enable=false", 1),
        ("lasting-crash begins (The process is killed", 1),
        (
            "liveness check with lasting-crash on nodes [2]: every partition must serve",
            1,
        ),
        ("broker 2 is fenced", 1),
        ("UNCLEAN ELECTION", 0),
        ("broker 2 registers and is", 2),
    ] {
        assert_eq!(text.matches(expected).count(), count, "{expected}");
    }
}

#[test]
fn filters_and_the_state_agree_with_the_full_log() {
    let run = "--nodes 3 --mutant CopyBeforeSync";
    let select = |options: &str| events("1", &format!("{run} {options}"));
    let all = select("");
    let at = |event: &Value| event["at_ns"].as_u64().expect("a time");
    assert!(all.iter().map(at).is_sorted());
    let types: BTreeSet<&str> = all
        .iter()
        .filter_map(|event| event["type"].as_str())
        .collect();
    assert!(
        types.is_superset(
            &[
                "process",
                "replica",
                "partition",
                "broker",
                "message",
                "violation"
            ]
            .into()
        ),
        "{types:?}"
    );

    let last = all
        .iter()
        .rfind(|event| event["type"] == "replica")
        .expect("a replica");
    let (node, partition) = (&last["node"], last["partition"].as_str().expect("a name"));
    let (from, to) = (at(last) / 2, at(last));
    let filtered = select(&format!(
        "--node {node} --partition {partition} --from {from}ns --to {to}ns"
    ));
    let is_local = |event: &&Value| {
        (event["type"] == "replica" || event["type"] == "message") && event["topic"].is_null()
    };
    let expected = all.iter().filter(is_local).filter(|event| {
        event["partition"] == partition
            && (event["node"] == *node || event["peer"] == *node)
            && (from..=to).contains(&at(event))
    });
    assert!(filtered.contains(last) && filtered.iter().filter(is_local).eq(expected));

    let state = &select(&format!("--at {to}ns"))[0];
    for field in ["role", "epoch", "end", "synced", "high_watermark"] {
        assert_eq!(
            state["nodes"][node.to_string()]["replicas"][partition][field],
            last[field]
        );
    }
    let (code, out, err) = replay("1", &format!("{run} --at 0s --group typo"));
    assert_eq!(code, Some(1));
    assert!(out.contains("node 3: starting"), "{out}");
    assert!(err.contains("no event has the group \"typo\""), "{err}");
}

#[test]
fn invalid_filters_are_usage_errors() {
    for options in [
        "--at soon",
        "--at NaN",
        "--at 1e99",
        "--from 2s --to 1.5s",
        "--at 1s --to 2s",
        "--node one",
    ] {
        assert_eq!(replay("1", options).0, Some(64), "{options}");
    }
}

#[test]
fn a_recording_is_filtered_like_a_simulation() {
    let home = tempfile::tempdir().expect("a directory");
    let recordings = home.path().join("recordings");
    let recordings = recordings.to_str().expect("text");
    let setup = Setup::new(
        broker::Kind::Trialog,
        home.path(),
        &home.path().join("data"),
    )
    .with_arguments(&["--record", recordings, "--record-payloads"]);
    setup.format();
    let mut running = setup.start();
    let mut client = running.client();
    for topic in ["wanted", "other"] {
        client.create_topic(topic, 1, &[]).expect("a topic");
        let batch = batch(&vec![b"confidential".to_vec(); 3], PLAIN, Compression::None);
        assert_eq!(
            client.produce(topic, 0, -1, batch).expect("a response"),
            (0, 0)
        );
    }
    let heartbeat = HeartbeatRequest::default().with_group_id(text("a\n\x1b[2J").into());
    client.call(1, &heartbeat).expect("a response");
    running.stop();

    let selected = events(recordings, "--partition wanted-0");
    assert!(selected.iter().all(|event| event["partition"] != "other-0"));
    let ack = selected
        .iter()
        .find(|event| event["api"] == "Produce" && event["result"] == "OK")
        .expect("an acknowledgement");
    assert_eq!(ack["offsets"], serde_json::json!([0, 2]));
    let state = &events(recordings, &format!("--at {}ns", ack["at_ns"]))[0];
    assert_eq!(
        state["nodes"][ack["node"].to_string()]["replicas"]["wanted-0"]["high_watermark"],
        3
    );
    let (_, log, _) = replay(recordings, "--detail io");
    assert!(log.contains(r"[a\n\u{1b}[2J]: Heartbeat") && !log.contains('\x1b'));
    assert!(!log.contains("confidential"));
}
