//! Share groups with Kafka's tools, with Trialog's commands, and on three nodes that fail.

use std::collections::BTreeSet;
use std::io;

use trialog_tests::broker::{Kind, Setup, java, run, target};
use trialog_tests::cli::Process;
use trialog_tests::client::Client;
use trialog_tests::cluster::Cluster;
use trialog_tests::crashfs::{CrashFs, Plan};
use trialog_tests::links::Links;
use trialog_tests::share::{ACCEPT, REJECT, RELEASE, Session, start_at};
use trialog_tests::wait::{TIMEOUT, until, until_some};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::ErrorCode;

const ONE_PARTITION: (&str, &str) = ("offsets.topic.num.partitions", "1");

fn lines(numbers: std::ops::Range<i64>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

fn numbers(text: &str) -> Vec<i64> {
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

#[test]
#[ignore = "needs kafka"]
fn java_consumers_divide_a_partition_and_the_tool_manages_their_group() {
    let (_home, broker) = Setup::serve_with(target(), &[ONE_PARTITION]);
    let cli = broker.cli();
    let tool = |class: &str, arguments: &str| {
        let mut command = java(&format!("org.apache.kafka.tools.consumer.{class}"));
        command
            .args(["--bootstrap-server", &cli.0])
            .args(arguments.split(' '));
        command
    };
    let manage = |arguments| run(&mut tool("group.ShareGroupCommand", arguments), TIMEOUT);
    cli.text("topic create jobs -p 1");
    cli.text("group config workers -X share.auto.offset.reset=earliest");
    let mut consumers = [(); 2].map(|()| {
        Process::spawn(&mut tool(
            "ConsoleShareConsumer",
            "--topic jobs --group workers",
        ))
    });
    let mut count = 0;
    until("both consumers have records", || {
        cli.pipe("produce jobs", lines(count..count + 5));
        count += 5;
        std::thread::sleep(std::time::Duration::from_millis(200));
        consumers
            .iter()
            .all(|consumer| !numbers(&consumer.stdout()).is_empty())
    });
    let received = || {
        Vec::from_iter(
            consumers
                .iter()
                .flat_map(|consumer| numbers(&consumer.stdout())),
        )
    };
    until("all records have arrived", || {
        BTreeSet::from_iter(received()) == (0..count).collect()
    });
    assert_eq!(received().len() as i64, count);
    assert_eq!(
        manage("--describe --group workers --members")
            .matches("jobs:0")
            .count(),
        2
    );
    for consumer in &mut consumers {
        consumer.terminate();
    }
    manage("--reset-offsets --group workers --topic jobs --to-earliest --execute");
    let offsets = manage("--describe --group workers");
    assert!(
        Vec::from_iter(offsets.split_whitespace()).ends_with(&[
            "jobs",
            "0",
            "0",
            &count.to_string()
        ]),
        "{offsets}"
    );
    manage("--delete --group workers");
    assert!(!manage("--list").contains("workers"));
}

#[test]
fn the_commands_consume_reset_and_delete_after_a_feature_upgrade() {
    let home = tempfile::tempdir().unwrap();
    let setup = Setup::new(target(), home.path(), &home.path().join("data"))
        .with(ONE_PARTITION.0, ONE_PARTITION.1)
        .with_feature("share.version=0");
    setup.format();
    let broker = setup.start();
    let cli = broker.cli();
    cli.pipe("produce jobs", lines(0..10));
    let consume = "consume jobs --share workers --count 3";
    cli.spawn(consume).fails(1, "share groups are off");
    cli.text("cluster features upgrade --feature share.version=2");
    cli.text("group config workers -X share.auto.offset.reset=by_duration:PT1H");
    assert_eq!(cli.text(consume), lines(0..3));
    assert_eq!(cli.text(consume), lines(3..6));
    assert!(cli.text("group list").contains("share"));
    assert_eq!(
        cli.json("group describe workers")["partitions"][0]["lag"],
        4
    );
    cli.text("group reset workers --shift-by -2");
    assert_eq!(cli.text(consume), lines(4..7));
    cli.text("group delete workers");
    assert!(!cli.text("group list").contains("workers"));
}

#[test]
fn a_group_consumes_and_copies_records_that_are_only_remote() {
    const EARLIEST_LOCAL: i64 = -4;
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let properties = [
        ONE_PARTITION,
        ("remote.log.storage.system.enable", "true"),
        ("trialog.remote.url", &url),
        (
            "rlmm.config.remote.log.metadata.topic.replication.factor",
            "1",
        ),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("remote.log.manager.task.interval.ms", "100"),
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &properties);
    let (cli, client) = (broker.cli(), &mut broker.client());
    cli.text("topic create jobs -p 1 -X remote.storage.enable=true -X local.retention.ms=1 -X segment.ms=1");
    cli.text("topic create dlq.jobs -X errors.deadletterqueue.group.enable=true");
    for first in [0, 5, 10] {
        cli.pipe("produce jobs", lines(first..first + 5));
    }
    until("two segments are only remote", || {
        client.offset_of("jobs", 0, EARLIEST_LOCAL).unwrap().1 >= 10
    });
    for (group, reset) in [("a", "earliest"), ("b", "by_duration:PT1H")] {
        cli.text(&format!(
            "group config {group} -X share.auto.offset.reset={reset}"
        ));
        assert_eq!(
            cli.text(&format!("consume jobs --share {group} --count 15")),
            lines(0..15)
        );
    }
    cli.text("group config c -X errors.deadletterqueue.topic.name=dlq.jobs -X errors.deadletterqueue.copy.record.enable=true");
    let mut session = Session::new(broker.client(), "c", 0, start_at(client, "c", "jobs", 1));
    until("a record is acquired", || {
        !session.fetch(1, true).unwrap().1.is_empty()
    });
    session.acknowledge(&[(1, REJECT)]).unwrap();
    assert_eq!(cli.text("consume dlq.jobs --offset start --count 1"), "1\n");
}

/// Consumes from whichever node leads. It rejects one record in ten, and always releases another.
struct Worker {
    nodes: Vec<String>,
    topic: Uuid,
    /// Accepted, with or without a response.
    processed: BTreeSet<i64>,
    confirmed: BTreeSet<i64>,
}

impl Worker {
    /// Returns when the next node has nothing to deliver, or at `goal` processed records.
    fn visit(&mut self, goal: usize) -> io::Result<()> {
        self.nodes.rotate_left(1);
        let mut session = Session::new(Client::connect(&self.nodes[0])?, "workers", 0, self.topic);
        while self.processed.len() < goal {
            let (_, records) = session.fetch(7, true)?;
            if records.is_empty() {
                break;
            }
            let offsets = Vec::from_iter(records.iter().map(|(offset, _)| {
                assert!(
                    !self.confirmed.contains(offset),
                    "{offset} is delivered after its acceptance"
                );
                (
                    *offset,
                    *[REJECT, RELEASE]
                        .get(*offset as usize % 10)
                        .unwrap_or(&ACCEPT),
                )
            }));
            let accepted = offsets
                .iter()
                .filter(|(_, kind)| *kind == ACCEPT)
                .map(|(offset, _)| *offset);
            self.processed.extend(accepted.clone());
            if session.acknowledge(&offsets)? == ErrorCode::NONE {
                self.confirmed.extend(accepted);
            }
        }
        Ok(())
    }

    fn process(&mut self, count: usize) {
        let goal = self.processed.len() + count;
        until("the worker makes progress", || {
            self.visit(goal).is_ok() && self.processed.len() >= goal
        });
    }
}

/// Starts the group `g` at `offset` of `jobs`, and rejects `count` records.
fn reject(broker: &trialog_tests::broker::Broker, offset: i64, count: i64) {
    let topic = trialog_tests::share::start_at(&mut broker.client(), "g", "jobs", offset);
    let mut session = Session::new(broker.client(), "g", 0, topic);
    for offset in offset..offset + count {
        until("a record is acquired", || {
            !session.fetch(1, true).unwrap().1.is_empty()
        });
        assert_eq!(
            session.acknowledge(&[(offset, REJECT)]).unwrap(),
            ErrorCode::NONE
        );
    }
}

#[test]
fn late_and_oversized_dead_letters_neither_block_nor_skip_records() {
    let (_home, broker) = Setup::serve_with(target(), &[ONE_PARTITION]);
    let cli = broker.cli();
    let create = |topic| {
        cli.text(&format!("topic create {topic} -X errors.deadletterqueue.group.enable=true -X max.message.bytes=1000"))
    };
    let letters =
        |topic, count| cli.text(&format!("consume {topic} --offset start --count {count}"));
    cli.pipe("produce jobs", format!("0\n{}\n2\n3\n", "x".repeat(2000)));
    create("dlq.a");
    cli.text("group config g -X errors.deadletterqueue.topic.name=dlq.a -X errors.deadletterqueue.copy.record.enable=true");
    reject(&broker, 0, 3);
    let copies = letters("dlq.a", 3);
    assert!(
        numbers(&copies) == [0, 2] && !copies.contains('x'),
        "{copies}"
    );

    // This letter is written only after the group has been deleted and created again.
    cli.text("group config g -X errors.deadletterqueue.topic.name=dlq.b");
    reject(&broker, 3, 1);
    cli.text("group delete g");
    cli.text("group reset g --share --topic jobs --to start");
    create("dlq.b");
    assert_eq!(letters("dlq.b", 1), "3\n");
    assert_eq!(cli.text("consume jobs --share g --count 1"), "0\n");
}

/// Starts `group` at the offset 0 of `jobs`, and releases that record until it has used up its two
/// attempts. Then the group rejects the next one.
fn exhaust_and_reject(broker: &trialog_tests::broker::Broker, group: &str) {
    let topic = start_at(&mut broker.client(), group, "jobs", 0);
    let mut session = Session::new(broker.client(), group, 0, topic);
    for (offset, kind) in [(0, RELEASE), (0, RELEASE), (1, REJECT)] {
        let acquired = until_some("a record is acquired", || {
            let (_, records) = session.fetch(1, true).unwrap();
            records.first().map(|(offset, _)| *offset)
        });
        assert_eq!(acquired, offset);
        let error = session.acknowledge(&[(offset, kind)]).unwrap();
        assert_eq!(error, ErrorCode::NONE);
    }
}

#[test]
fn the_default_topic_takes_letters_even_if_a_client_has_caused_its_creation() {
    let (_home, broker) = Setup::serve(Kind::Trialog);
    broker.cli().pipe("produce dlq.default", "early\n");
    let topic = broker.cli().json("topic describe dlq.default");
    assert_eq!(
        topic["configs"]["errors.deadletterqueue.group.enable"],
        "true"
    );
}

#[test]
fn an_exhausted_record_is_listed_in_the_default_topic_which_never_blocks() {
    let broker = Setup::temporary(Kind::Trialog)
        .with_all(&[ONE_PARTITION, ("group.share.delivery.count.limit", "2")])
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with_metrics()
        .format_and_start();
    let cli = broker.cli();
    let await_count = |step: &str| {
        let series = format!("trialog_share_records_total{{step=\"{step}\"}}");
        trialog_tests::metrics::await_value(broker.setup().metrics(), &series, 1.0);
    };
    cli.pipe("produce jobs", "secret\nrejected\nlast\n");
    cli.text("group config off -X errors.deadletterqueue.topic.name=");
    exhaust_and_reject(&broker, "off");
    exhaust_and_reject(&broker, "workers");
    await_count("dead_lettered");
    let letters = cli.text("consume dlq.default --offset start -e --json");
    assert_eq!(letters.lines().count(), 1, "{letters}");
    assert!(letters.contains("workers") && letters.contains("__dlq.errors.offset"));
    assert!(!letters.contains("secret"), "{letters}");

    cli.text("topic alter dlq.default -X errors.deadletterqueue.group.enable=false");
    exhaust_and_reject(&broker, "late");
    await_count("dead_letter_skipped");
    broker.await_log_line(&["dead_letters_skipped", "late", "jobs-0"]);
    assert_eq!(cli.text("consume jobs --share late --count 1"), "last\n");
}

#[test]
fn a_restarted_leader_writes_pending_dead_letters_without_a_fetch() {
    let home = tempfile::tempdir().unwrap();
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with(ONE_PARTITION.0, ONE_PARTITION.1);
    setup.format();
    let mut broker = setup.start();
    let cli = broker.cli();
    // The search takes several chunks, and passes a group without state.
    cli.text("topic create wide --partitions 200");
    cli.pipe("produce jobs", lines(0..2));
    for group in ["a", "g"] {
        cli.text(&format!("group config {group} -X errors.deadletterqueue.topic.name=dlq.a -X errors.deadletterqueue.copy.record.enable=true"));
    }
    reject(&broker, 0, 2);
    broker.kill();
    let _restarted = setup.start();
    cli.text("topic create dlq.a -X errors.deadletterqueue.group.enable=true");
    assert_eq!(cli.text("consume dlq.a --offset start --count 2"), "0\n1\n");
}

#[test]
fn a_recreated_group_gets_no_acknowledgement_of_its_predecessor() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[ONE_PARTITION]);
    let cli = broker.cli();
    cli.pipe("produce jobs", lines(0..2));
    let topic = start_at(&mut broker.client(), "g", "jobs", 0);
    let mut session = Session::new(broker.client(), "g", 0, topic);
    until("a record is acquired", || {
        !session.fetch(1, true).unwrap().1.is_empty()
    });
    cli.text("group delete g");
    start_at(&mut broker.client(), "g", "jobs", 0);
    assert_ne!(
        session.acknowledge(&[(0, ACCEPT)]).unwrap(),
        ErrorCode::NONE
    );
    assert_eq!(cli.text("consume jobs --share g --count 1"), "0\n");
}

#[test]
fn one_fetch_acquires_a_backlog_of_several_large_batches() {
    let (_home, broker) = Setup::serve_with(Kind::Trialog, &[ONE_PARTITION]);
    let cli = broker.cli();
    // Together they exceed the smallest read of a share partition.
    for _ in 0..4 {
        cli.pipe("produce jobs", format!("{}\n", "x".repeat(50_000)));
    }
    let topic = start_at(&mut broker.client(), "g", "jobs", 0);
    let mut session = Session::new(broker.client(), "g", 0, topic);
    let acquired = until_some("records are acquired", || {
        Some(session.fetch(500, false).unwrap().1.len()).filter(|count| *count > 0)
    });
    assert_eq!(acquired, 4);
}

#[test]
#[ignore = "needs fuse"]
fn kills_and_a_power_cut_lose_no_record_and_no_acceptance() {
    const RECORDS: i64 = 1000;
    let properties = [
        ONE_PARTITION,
        ("broker.session.timeout.ms", "3000"),
        ("broker.heartbeat.interval.ms", "500"),
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("offsets.topic.replication.factor", "3"),
        ("share.coordinator.state.topic.replication.factor", "3"),
        ("share.coordinator.state.topic.min.isr", "2"),
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
    ];
    let (mut disk, mut links) = (CrashFs::mount().expect("a mount"), Links::default());
    let mut cluster = Cluster::start_apart(&disk.path(), &mut links, &properties);
    let cli = cluster.cli();
    cli.pipe("produce jobs", lines(0..RECORDS));
    let topic = Uuid(
        *cluster.running(0).client().metadata().unwrap().topics[0]
            .topic_id
            .as_bytes(),
    );
    cli.text("group config workers -X errors.deadletterqueue.topic.name=dlq.jobs -X errors.deadletterqueue.copy.record.enable=true");
    cli.text("group reset workers --share --topic jobs --to start");
    let mut worker = Worker {
        nodes: cluster.bootstraps(),
        topic,
        processed: BTreeSet::new(),
        confirmed: BTreeSet::new(),
    };
    worker.process(30);
    until("the dead-letter topic is created", || {
        cluster.topics(0).contains_key("dlq.jobs")
    });
    for fault in 0..4 {
        worker.process(30);
        std::thread::scope(|scope| {
            scope.spawn(|| worker.process(100));
            if fault < 3 {
                cluster.kill(fault);
                cluster.restart(fault);
            } else {
                disk.power_cut(Plan::lost(), || cluster.kill_all())
                    .expect("a power cut");
                cluster.start_all();
            }
        });
    }
    until("the group has no lag", || {
        worker.visit(usize::MAX).is_ok()
            && cli.json("group describe workers")["partitions"][0]["lag"] == 0
    });
    let dead_letters =
        BTreeSet::from_iter(numbers(&cli.text("consume dlq.jobs --offset start -e")));
    assert_eq!(&worker.processed | &dead_letters, (0..RECORDS).collect());
}
