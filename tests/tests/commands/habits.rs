//! The behaviour that users of Kafka's tools, kcat and rpk expect of `produce`, `consume`, `group` and `dev`.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use trialog_tests::broker::{Setup, binary, target};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::client::Client;
use trialog_tests::wait::until;

const PROPERTIES: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// The records of a topic, by partition and offset, without the topic's name.
fn records(cli: &Cli, topic: &str) -> Vec<Value> {
    let text = cli.text(&format!("consume {topic} --from-beginning -e --json"));
    let parse = |line| serde_json::from_str::<Value>(line).expect("JSON");
    let mut records = Vec::from_iter(text.lines().map(parse));
    for record in &mut records {
        record.as_object_mut().expect("an object").remove("topic");
    }
    records.sort_by_key(|record| (record["partition"].as_i64(), record["offset"].as_i64()));
    records
}

fn column(array: &Value, field: &str) -> Value {
    let rows = array.as_array().expect("an array").iter();
    rows.map(|row| row[field].clone()).collect()
}

fn spawn_in(home: &Path, arguments: &str) -> Process {
    let mut command = Command::new(binary());
    command.args(arguments.split(' ')).current_dir(home);
    Process::spawn(command.env("TMPDIR", home))
}

fn run_in(home: &Path, arguments: &str) -> String {
    let mut process = spawn_in(home, arguments);
    assert_eq!(process.wait(), 0, "{arguments}");
    process.stdout()
}

fn start_dev(home: &Path, flags: &str) -> Process {
    let process = spawn_in(home, &format!("dev --port 0 {flags}"));
    process.await_stdout("Try:");
    process
}

#[test]
fn produce_copies_the_json_of_consume_without_loss() {
    let (_home, broker) = Setup::serve_with(target(), PROPERTIES);
    let cli = broker.cli();
    cli.text("topic create a b c -p 3 -X retention.ms=-1");
    let headers = json!([
        {"key": "h", "value": null},
        {"key": "h", "value": {"hex": "00ff"}},
        {"key": "", "value": ""},
    ]);
    let original = [
        json!({"partition": 0, "offset": 0, "timestamp": 1_700_000_000_000_i64, "key": null, "value": {"hex": "ff000a"}, "headers": headers}),
        json!({"partition": 2, "offset": 0, "timestamp": 9, "key": {"hex": "80"}, "value": null, "headers": []}),
        json!({"partition": 2, "offset": 1, "timestamp": -1, "key": "", "value": "", "headers": []}),
        json!({"partition": 2, "offset": 2, "timestamp": 0, "key": "{\"hex\":\"00\"}", "value": "é\n\0\\u0041\u{202e}\u{e0001}\u{7f}", "headers": []}),
    ];
    let lines = String::from_iter(original.iter().map(|record| format!("{record}\r\n\n")));
    cli.pipe("produce a --from-json --keep-partitions", lines);
    assert_eq!(records(&cli, "a"), original);
    let mut client = Client::connect(&broker.bootstrap()).unwrap();
    let stored = client.read_all("a", 0).unwrap();
    assert_eq!(stored[0].value.as_deref(), Some(&b"\xff\0\n"[..]));

    let export = cli.text("consume a -e --json");
    cli.pipe("produce b -J --keep-partitions -z zstd", &export);
    assert_eq!(records(&cli, "b"), original);

    cli.pipe("produce c -J -H copy=yes", &export);
    let copies = records(&cli, "c");
    assert_eq!(copies.len(), 4);
    for copy in copies {
        let last = copy["headers"].as_array().unwrap().last();
        assert_eq!(last, Some(&json!({"key": "copy", "value": "yes"})));
    }
    let mut mistaken = cli.spawn("produce d --json");
    mistaken.write(&export);
    mistaken.fails(0, "pass --from-json");
}

#[test]
fn produce_stops_at_the_first_invalid_json_record() {
    let (_home, broker) = Setup::serve_with(target(), PROPERTIES);
    let cli = broker.cli();
    let cases = [
        ("text", "expected a JSON object"),
        (r#"{"key":"k"}"#, "missing field `value`"),
        (r#"{"value":"v","kye":"k"}"#, "unknown field `kye`"),
        (r#"{"value":{"a":1}}"#, "must be a string, null, or"),
        (r#"{"value":{"hex":"f"}}"#, "two hexadecimal digits"),
        (r#"{"value":{"hex":"+f"}}"#, "two hexadecimal digits"),
        (r#"{"value":"v"}"#, "line 2 names no partition"),
        (r#"{"value":"v","partition":1}"#, "t does not have"),
    ];
    for (line, message) in cases {
        let valid = json!({"value": "valid", "partition": 0});
        let mut producer = cli.spawn("produce t -J --keep-partitions");
        producer.write(format!("{valid}\n{line}\n{valid}\n"));
        producer.fails(1, message);
    }
    assert_eq!(cli.text("consume t -e"), "valid\n".repeat(cases.len()));
}

#[test]
fn groups_are_reset_by_partition_and_by_a_shift() {
    let (_home, broker) = Setup::serve_with(target(), PROPERTIES);
    let cli = broker.cli();
    cli.text("topic create t -p 3");
    for partition in 0..3 {
        cli.pipe(&format!("produce t -p {partition}"), "v\n".repeat(10));
    }
    let committed = |group: &str| {
        let description = cli.json(&format!("group describe {group}"));
        column(&description["partitions"], "committed_offset")
    };
    cli.text("group reset g -t t --to 5");
    cli.text("group reset h -t t --to 5");
    cli.text("group reset g -t t:0,2 --shift-by -2");
    cli.text("group reset g -t t -p 2 --shift-by 100");
    cli.text("group reset g --to end --dry-run");
    assert_eq!(committed("g"), json!([3, 5, 10]));
    cli.text("group reset g --shift-by -4");
    cli.text("group reset h --shift-by -4");
    for (command, code, message) in [
        ("reset new -t t --shift-by -1", 1, "new has none for t-0"),
        ("reset g --to start -t t h", 64, "unexpected argument"),
        ("reset g -t t:3 --to 0", 1, "has no partition 3"),
        ("reset g -t t:0,u:1 --to 0", 64, "Repeat --topic"),
        ("reset g -t t:0 -p 1 --to 0", 64, "either with --partition"),
        ("reset g --to 0 --shift-by 1", 64, "cannot be used with"),
        ("reset g", 64, "--shift-by"),
        ("delete g new", 1, "new does not exist"),
    ] {
        cli.spawn(&format!("group {command}")).fails(code, message);
    }
    assert_eq!(committed("h"), json!([1, 1, 1]));

    let mut member = cli.spawn("consume t -g h --from-beginning");
    until("the member reports its position", || {
        member.stderr().contains("override --from-beginning")
    });
    cli.spawn("group delete g h").fails(1, "h has 1 member");
    cli.spawn("group reset h --to end")
        .fails(1, "h has 1 member");
    member.stop();
    assert_eq!(committed("g"), json!([0, 1, 6]));
    assert_eq!(
        column(&cli.json("group describe h g"), "group"),
        json!(["h", "g"])
    );
    assert_eq!(
        column(&cli.json("group delete g h g"), "group"),
        json!(["g", "h"])
    );
    assert_eq!(cli.json("group list"), json!([]));
}

#[test]
fn no_client_property_is_ignored_and_x_still_sets_topic_and_broker_properties() {
    let (_home, broker) = Setup::serve_with(target(), PROPERTIES);
    let cli = broker.cli();
    cli.text("topic create t -X retention.ms=77000 --command-property client.id=a");
    cli.text("topic alter t -X retention.bytes=88000");
    let configs = &cli.json("topic describe t -X client.id=a")["configs"];
    assert_eq!(configs["retention.ms"], "77000");
    assert_eq!(configs["retention.bytes"], "88000");
    assert_eq!(
        cli.json("cluster config -X log.retention.ms=99000")["log.retention.ms"],
        "99000"
    );
    cli.pipe("produce t -X acks=all", "v\n");
    let mut member = cli.spawn("consume t -g g -X client.id=first -X client.id=last");
    until("the member prints a record", || member.stdout() == "v\n");
    assert_eq!(
        cli.json("group describe g")["members"][0]["client_id"],
        "last"
    );
    member.stop();
    for (command, code, message) in [
        ("produce t -X acks=1", 78, "always idempotent"),
        ("consume t -X group.id=g", 78, "consume --group"),
        (
            "topic list -X sasl.username=a",
            78,
            "security.protocol=PLAINTEXT",
        ),
        ("cluster features -X a=b", 78, "a would have no effect"),
        ("topic create u --command-property a=b", 78, "no effect"),
        (
            "cluster config -X sasl.password=a",
            64,
            "--command-property",
        ),
        ("topic -X client.id=a list", 64, "after the subcommand"),
        ("topic list -X sasl.password:a", 64, "value '[hidden]'"),
        ("group list -X bootstrap.servers=", 64, "are both set"),
        ("consume t --from-beginning -o end", 64, "cannot be used"),
    ] {
        cli.spawn(command).fails(code, message);
    }
}

#[test]
fn dev_begins_with_its_address_and_logs_the_budgets_only_on_request() {
    for (arguments, level) in [("dev", ""), ("dev -n 1", ""), ("dev", "info")] {
        let mut command = Command::new(binary());
        let home = tempfile::tempdir().unwrap();
        command.args(arguments.split(' ')).args(["--port", "0"]);
        command.current_dir(home.path()).env("TRIALOG_LOG", level);
        let mut process = Process::spawn(&mut command);
        process.await_stdout("Try:");
        process.stop();
        let log = process.stderr();
        let first = log.lines().find(|line| line.contains(" INFO "));
        let expected = match level {
            "" => "Listening on PLAINTEXT://",
            _ => "Budgets in MiB",
        };
        assert!(first.is_some_and(|line| line.contains(expected)), "{log}");
    }
}

#[test]
fn dev_stop_ends_single_nodes_and_frees_their_data() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    spawn_in(home, "dev stop").fails(1, "no `trialog dev` is running");
    let mut first = start_dev(home, "--data kept");
    assert_eq!(
        run_in(home, "dev stop"),
        "Stopped the node. Data: kept (kept).\n"
    );
    let mut again = start_dev(home, "--data kept");
    first.fails(0, "everything is synced");

    let mut other = start_dev(home, "-X num.partitions=1");
    spawn_in(home, "dev stop").fails(1, "Pass --all");
    assert_eq!(run_in(home, "dev stop --all").lines().count(), 2);
    assert_eq!(home.read_dir().unwrap().count(), 1);
    assert_eq!((again.wait(), other.wait()), (0, 0));
}

#[test]
fn dev_stop_ends_a_node_of_a_cluster_and_then_the_cluster() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let mut cluster = start_dev(home, "-n 3");
    assert!(run_in(home, "dev stop 2").contains("node 2 is stopped"));
    spawn_in(home, "dev stop 2").fails(1, "node 2 is down");
    run_in(home, "dev restart 2");
    assert!(run_in(home, "dev stop").starts_with("Stopped the cluster."));
    assert_eq!(home.read_dir().unwrap().count(), 0);
    spawn_in(home, "dev stop").fails(1, "no `trialog dev` is running");
    assert_eq!(cluster.wait(), 0);
}
