//! `trialog topic`, `group`, `produce` and `consume`, against Trialog and Apache Kafka.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::TcpListener;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use trialog_tests::broker::{self, Kind, Setup, binary};
use trialog_tests::cli::{Cli, Process, start_dev};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::until;

#[test]
#[ignore = "needs kcat"]
fn commands_work_against_trialog() {
    all_commands(Kind::Trialog);
}

#[test]
#[ignore = "needs kafka, kcat"]
fn commands_work_against_apache_kafka() {
    all_commands(Kind::Kafka);
}

fn all_commands(kind: Kind) {
    let properties = [
        ("auto.create.topics.enable", "false"),
        ("offsets.topic.num.partitions", "2"),
    ];
    let (_home, broker) = Setup::serve_with(kind, &properties);
    let cli = broker.cli();
    topics(&cli);
    positions_and_formats(&cli);
    group_offsets(&cli);
    invalid_input(&cli);
    same_records_as_kcat(&cli);
    group_with_kcat(&cli);
    closed_stdout(&cli);
    recreated_topic(&cli);
    let report =
        cli.json("perf -p 20 --batch-size 1KiB --size 107kB --warm-up 100ms --duration 1h");
    assert_eq!(report["consumed"]["records"], 100);
}

/// Lines of the form `N:N`.
fn keyed(numbers: Range<usize>) -> String {
    numbers
        .map(|number| format!("{number}:{number}\n"))
        .collect()
}

fn sorted_numbers(text: &str) -> Vec<usize> {
    let mut numbers: Vec<usize> = text.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

fn kcat(cli: &Cli, arguments: &str) -> Process {
    Process::spawn(
        Command::new("kcat")
            .args(["-b", &cli.0])
            .args(arguments.split(' ')),
    )
}

fn topics(cli: &Cli) {
    let created = cli.json("topic create a -p 2 -X retention.ms=60000");
    assert_eq!(
        created,
        json!({"name": "a", "partitions": 2, "replication_factor": 1})
    );
    assert_eq!(cli.json("topic create a -p 5 --if-not-exists"), created);
    assert_eq!(cli.json("topic list"), json!([created]));
    cli.text("topic alter a -p 3 -X segment.ms=70000 --delete-config retention.ms");
    let described = cli.json("topic describe a");
    assert_eq!(described["configs"], json!({"segment.ms": "70000"}));
    assert_eq!(
        described["partitions"][2],
        json!({"partition": 2, "leader": 1, "replicas": [1], "isr": [1], "start_offset": 0, "end_offset": 0})
    );
    assert!(
        cli.text("topic describe a --all-configs")
            .contains("cleanup.policy=delete")
    );
    assert_eq!(cli.json("topic delete a")["deleted"], true);
    assert_eq!(cli.json("topic delete a --if-exists")["deleted"], false);
}

fn positions_and_formats(cli: &Cli) {
    cli.text("topic create t -p 1 -X max.message.bytes=2000");
    cli.pipe("produce t", "a\nb\nc");
    std::thread::sleep(Duration::from_millis(5));
    cli.pipe("produce t -K : -Z -H h=1 -H h=", b"\xff:\nk:d:e\n");
    let mut record = cli.json("consume t -o 3 -n 1");
    let time = record["timestamp"].take();
    let headers = json!([{"key": "h", "value": "1"}, {"key": "h", "value": ""}]);
    assert_eq!(
        record,
        json!({"topic": "t", "partition": 0, "offset": 3, "timestamp": null, "key": {"hex": "ff"}, "value": null, "headers": headers})
    );
    assert_eq!(
        cli.text(r"consume t -e -o -1 -f %t/%p/%o/%k/%v/%h%%\n"),
        "t/0/4/k/d:e/h=1,h=%\n"
    );
    for (flags, offsets) in [
        ("-e", "01234"),
        ("-e -o -99 --read-committed", "01234"),
        ("-e -o end", ""),
        ("-e -o @2999-01-01", ""),
        ("-o 1 --until 2", "1"),
        (&format!("-e -o @{time}"), "34"),
        (&format!("-o @-1h --until @{time}"), "012"),
    ] {
        assert_eq!(
            cli.text(&format!("consume t -f %o {flags}")),
            offsets,
            "{flags}"
        );
    }
}

fn group_offsets(cli: &Cli) {
    assert_eq!(cli.text("consume t -g g -n 2"), "a\nb\n");
    assert_eq!(cli.text("consume t -g g -n 1"), "c\n");
    assert_eq!(
        cli.json("group list"),
        json!([{"group": "g", "type": "classic", "state": "Empty", "lag": 2, "stuck": false, "stuck_partitions": [], "stuck_without_commit": false}])
    );
    assert_eq!(
        cli.json("group reset g --to start --dry-run"),
        json!([{"topic": "t", "partition": 0, "old_offset": 3, "new_offset": 0}])
    );
    assert_eq!(
        cli.json("group describe g")["partitions"][0]["committed_offset"],
        3
    );
    cli.text("group reset g --to -1");
    assert_eq!(cli.text("consume t -g g -e"), "d:e\n");
    cli.text("group delete g");
    cli.text("group reset \x1b[2J --to end --topic t");
    assert!(cli.text("group list").contains(r"\u{1b}[2J"));
}

fn invalid_input(cli: &Cli) {
    for (arguments, code, message) in [
        ("topic create t", 1, "already exists"),
        ("topic create a/b", 1, "INVALID_TOPIC_EXCEPTION"),
        ("topic create b -r 9", 1, "INVALID_REPLICATION_FACTOR"),
        ("topic alter t -X retention.ms=soon", 1, "retention.ms"),
        (
            "topic alter t --delete-config typo",
            1,
            "not a topic property",
        ),
        ("topic alter t", 64, "--partitions"),
        ("topic delete missing", 1, "does not exist"),
        ("topic delete __consumer_offsets", 1, "is internal"),
        ("topic alter __consumer_offsets -p 9", 1, "is internal"),
        ("produce missing", 1, "trialog topic create missing"),
        ("consume missing", 1, "does not exist"),
        ("consume t -p 1", 1, "no partition 1"),
        ("consume t -f %x", 64, "the fields are"),
        ("group describe g", 1, "does not exist"),
        ("group reset g --to end", 1, "pass --topic"),
    ] {
        cli.spawn(arguments).fails(code, message);
    }
    // The 500 valid lines exceed max.message.bytes together, so their batch must be split.
    for (last_line, message) in [
        ("x".to_owned(), "line 501 has no key"),
        ("x:".repeat(2000), "MESSAGE_TOO_LARGE"),
    ] {
        let mut producer = cli.spawn("produce t -K :");
        producer.write(keyed(0..500) + &last_line);
        producer.fails(1, message);
        assert!(producer.stderr().contains("acknowledged 500 records"));
    }
}

fn same_records_as_kcat(cli: &Cli) {
    cli.text("topic create ours -p 7");
    cli.text("topic create theirs -p 7");
    let input: String = (1..40)
        .map(|length| format!("{}é:{length}\n", "k".repeat(length)))
        .collect();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        cli.pipe(&format!("produce ours -K : -H a=b -z {codec}"), &input);
        let mut producer = kcat(
            cli,
            &format!(
                "-P -t theirs -K : -H a=b -z {codec} -X partitioner=murmur2 -X max.in.flight=1"
            ),
        );
        producer.write(&input);
        assert_eq!(producer.wait(), 0);
    }
    let flags = r"-e -f %p/%o/%k/%s/%h\n";
    let mut consumer = kcat(cli, &format!("-C -t ours {flags}"));
    assert_eq!(consumer.wait(), 0);
    let (ours, theirs) = (
        consumer.stdout(),
        cli.text(&format!("consume theirs {flags}")),
    );
    assert_eq!(ours.lines().count(), 5 * 39);
    assert_eq!(
        BTreeSet::from_iter(ours.lines()),
        BTreeSet::from_iter(theirs.lines())
    );
}

fn group_with_kcat(cli: &Cli) {
    cli.text("topic create split -p 4");
    let mut ours = cli.spawn("consume split -g mixed");
    until("the first member leads", || {
        ours.stderr().contains("assigned")
    });
    let mut theirs = kcat(cli, "-u -X auto.offset.reset=earliest -G mixed split");
    until("both members have two partitions", || {
        let group = cli.json("group describe mixed");
        [0, 1].iter().all(|index| {
            group["members"][index]["partitions"]
                .as_array()
                .map(Vec::len)
                == Some(2)
        })
    });
    cli.spawn("group reset mixed --to start")
        .fails(1, "has 2 members");
    cli.spawn("group delete mixed")
        .fails(1, "stop its consumers");
    cli.pipe("produce split -K :", keyed(0..100));
    until("all records arrive", || {
        (ours.stdout() + &theirs.stdout()).lines().count() >= 100
    });
    ours.stop();
    cli.pipe("produce split -K :", keyed(100..200));
    until("kcat takes over", || {
        (ours.stdout() + &theirs.stdout()).lines().count() >= 200
    });
    theirs.stop();
    assert!(!ours.stdout().is_empty());
    assert_eq!(
        sorted_numbers(&(ours.stdout() + &theirs.stdout())),
        Vec::from_iter(0..200)
    );
}

fn closed_stdout(cli: &Cli) {
    cli.text("topic create idle -p 1");
    cli.pipe("produce idle", "only\n");
    let script = r#""$0" consume idle -b "$1" | head -1; exit "${PIPESTATUS[0]}""#;
    let mut pipeline = Process::spawn(
        Command::new("bash")
            .args(["-c", script])
            .arg(binary())
            .arg(&cli.0),
    );
    assert_eq!(
        (pipeline.wait(), pipeline.stdout().as_str()),
        (141, "only\n")
    );
}

fn recreated_topic(cli: &Cli) {
    cli.text("topic create replaced -p 1");
    cli.pipe("produce replaced", "a\nb\nc\n");
    let mut consumer = cli.spawn("consume replaced -g survivor");
    until("the old records are committed", || {
        consumer.stdout() == "a\nb\nc\n" && cli.json("group describe survivor")["lag"] == 0
    });
    cli.text("topic delete replaced");
    until("the group has no offsets", || {
        cli.json("group describe survivor")["lag"].is_null()
    });
    cli.text("topic create replaced -p 1");
    cli.pipe("produce replaced", "new\n");
    consumer.fails(1, "deleted and created again");
    assert_eq!(cli.text("consume replaced -g survivor -e"), "new\n");
}

#[test]
fn a_change_that_times_out_is_reported_as_undecided() {
    let mut cluster = Cluster::start(&[]);
    let bootstrap = cluster.bootstraps().remove(0);
    cluster.kill(1);
    cluster.kill(2);
    Process::spawn(Command::new(binary()).args([
        "topic",
        "create",
        "t",
        "--timeout",
        "3s",
        "-b",
        &bootstrap,
    ]))
    .fails(1, "create topic t may still take effect");
}

/// Every node goes down once, so the leaders, the coordinator and the controller all move.
#[test]
fn commands_follow_leader_changes() {
    let mut cluster = Cluster::start(&[
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("min.insync.replicas", "2"),
    ]);
    let cli = cluster.cli();
    cli.text("topic create t -p 3 -r 3");
    let mut producer = cli.spawn("produce t -K :");
    let mut consumers = [cli.spawn("consume t"), cli.spawn("consume t -g g")];
    until("the member has joined", || {
        consumers[1].stderr().contains("assigned")
    });
    for node in 0..3 {
        cli.await_health();
        let first = node * 2000;
        producer.write(keyed(first..first + 1000));
        // The first node crashes, and the others shut down cleanly.
        if node > 0 {
            cluster.running(node).stop();
        }
        cluster.kill(node);
        producer.write(keyed(first + 1000..first + 2000));
        cli.text(&format!(
            "topic alter t -X retention.ms={}",
            3_600_000 + node
        ));
        until("all records arrive", || {
            consumers
                .iter()
                .all(|consumer| consumer.stdout().lines().count() >= first + 2000)
        });
        cluster.restart(node);
    }
    assert_eq!(producer.wait(), 0);
    for consumer in &mut consumers {
        consumer.stop();
        assert_eq!(sorted_numbers(&consumer.stdout()), Vec::from_iter(0..6000));
    }
    assert_eq!(cli.json("group describe g")["lag"], 0);
}

#[test]
fn a_server_that_is_not_a_broker_gives_exit_code_2() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = Cli(server.local_addr().unwrap().to_string()).spawn("topic list");
    let (mut stream, _) = server.accept().unwrap();
    stream
        .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        .unwrap();
    command.fails(2, "does not speak Kafka's protocol");
}

#[test]
fn an_unreachable_advertised_address_is_explained() {
    let advertised = format!(
        "advertised.listeners=PLAINTEXT://127.0.0.1:{}",
        broker::free_port()
    );
    let (mut node, greeting) =
        start_dev(Command::new(binary()).args(["dev", "--port", "0", "-X", &advertised]));
    let arguments = [
        "group",
        "list",
        "--timeout",
        "3s",
        "-b",
        &greeting.bootstrap,
    ];
    Process::spawn(Command::new(binary()).args(arguments)).fails(1, "advertised.listeners");
    node.stop();
}

#[test]
fn bash_completes_subcommands() {
    let script = r#"source <("$0" completions bash); COMP_WORDS=(trialog group re); COMP_CWORD=2; _trialog trialog re group; echo "${COMPREPLY[@]}""#;
    let completed = broker::run(
        Command::new("bash").args(["-c", script]).arg(binary()),
        Duration::from_secs(60),
    );
    assert_eq!(completed.trim(), "reset");
}
