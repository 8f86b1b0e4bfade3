//! What a running mirror follows.

use serde_json::{Value, json};
use trialog_sasl::Mechanism;
use trialog_sasl::scram::Hash;
use trialog_tests::broker::{free_address, full_or_smoke};
use trialog_tests::client::{PLAIN, batch_at, now_ms};
use trialog_tests::cluster::Cluster;
use trialog_tests::load::Load;
use trialog_tests::wait::{Wait, until};
use trialog_tests::{sasl, tls};

use super::pair::Pair;
use super::site::{
    PROPERTIES, await_offsets, committed, consume, offsets, outcome, produce, setup, start_node,
};
use crate::tiered::backup::harness::Backup;

#[test]
fn new_topics_partitions_and_log_starts_are_followed() {
    let (source, target, pair) = Pair::start();
    source
        .cli()
        .text("topic create app-old app-taken app-excluded other-app-old");
    target.cli().text("topic create app-taken");
    produce(&source.cli(), "app-taken", "foreign");
    produce(
        &source.cli(),
        "app-old -k key -H name=value -z zstd",
        "a b c",
    );
    let mut mirror = pair.run("--topics app-.* --exclude .*-excluded");
    pair.await_copy("app-old");

    source.cli().text("topic delete-records app-old --before 2");
    source.cli().text("topic alter app-old --partitions 2");
    produce(&source.cli(), "app-old -p 1", "d");
    source.cli().text("topic create app-new");
    produce(&source.cli(), "app-new", "e");
    pair.await_copy("app-old");
    pair.await_copy("app-new");
    assert_eq!(await_offsets(&target.cli(), "app-old"), [2..3, 0..1]);

    for topic in ["app-excluded", "other-app-old"] {
        assert_eq!(offsets(&target.cli(), topic), None);
    }
    produce(&target.cli(), "app-taken", "local");
    assert_eq!(consume(&target.cli(), "app-taken"), "0=local");
    mirror.stop();
    assert!(mirror.stderr().contains("app-taken"));
}

#[test]
fn properties_are_followed_and_retention_waits_for_the_promotion() {
    let (source, target, pair) = Pair::start();
    source
        .cli()
        .text("topic create t -X segment.ms=600000 -X flush.ms=5 -X compression.type=gzip");
    let mirror = pair.run("--topics t --set compression.type=lz4");
    pair.await_copy("t");
    let properties = || target.cli().json("topic describe t")["configs"].clone();
    assert_eq!(properties()["segment.ms"], "600000");

    source
        .cli()
        .text("topic alter t --delete-config segment.ms -X max.message.bytes=5000");
    let mut expected = json!({
        "compression.type": "lz4",
        "max.message.bytes": "5000",
        "retention.bytes": "-1",
        "retention.ms": "-1",
    });
    Wait::SLOW.until("the properties have changed", || properties() == expected);
    assert!(mirror.stderr().contains("flush.ms=5"));

    pair.promote("t");
    expected["retention.ms"] = json!("604800000");
    assert_eq!(properties(), expected);
}

#[test]
fn a_mirror_and_a_restore_raise_the_minimum_isr_below_the_replica_count() {
    let source = setup().with("min.insync.replicas", "2").format_and_start();
    source.cli().text("topic create inherited");
    source
        .cli()
        .text("topic create own -X min.insync.replicas=2");
    source
        .cli()
        .text("topic create all -X min.insync.replicas=3");
    let target = Cluster::start(&[&PROPERTIES[..], &[("min.insync.replicas", "1")]].concat());
    let cli = target.cli();
    let mirror = Pair::new(&source.cli(), &cli).run("--topics .* --replication-factor 3");
    Wait::SLOW.until("the last topic is mirrored", || {
        mirror.stderr().contains("mirroring topic own")
    });
    let backup = Backup::temporary();
    backup.run_once(&source);
    backup.json(&format!(
        "restore -b {} --topic inherited --as restored --replication-factor 3",
        cli.0
    ));
    let min_isr = |topic| {
        cli.json(&format!("topic describe {topic} --all-configs"))["configs"]["min.insync.replicas"]
            .take()
    };
    for topic in ["inherited", "own", "restored"] {
        until("the minimum ISR is raised", || min_isr(topic) == "2");
    }
    assert_eq!(min_isr("all"), "1");
    assert!(mirror.stderr().contains("min.insync.replicas=3"));
}

#[test]
fn a_mirror_and_a_restore_of_a_single_node_survive_the_loss_of_a_disk() {
    let source = setup().with_default_replication().format_and_start();
    source.cli().text("topic create t");
    produce(&source.cli(), "t", "a b");
    let mut target = Cluster::start_separate_with(1, |setup| {
        setup.with_all(&PROPERTIES).with_default_replication()
    });
    let cli = target.cli();
    let pair = Pair::new(&source.cli(), &cli);
    let _mirror = pair.run("--topics t");
    pair.await_copy("t");
    pair.promote("t");
    let backup = Backup::temporary();
    backup.run_once(&source);
    let restore = format!("restore -b {} --topic t --as", cli.0);
    backup.json(&format!("{restore} restored"));
    backup.json(&format!("{restore} chosen --replication-factor 2"));

    let describe = |topic| cli.json(&format!("topic describe {topic} --all-configs"));
    for (topic, replicas, min_isr) in [("t", 3, "2"), ("restored", 3, "2"), ("chosen", 2, "1")] {
        let topic = describe(topic);
        let assigned = topic["partitions"][0]["replicas"].as_array();
        assert_eq!(assigned.map(Vec::len), Some(replicas), "{topic}");
        assert_eq!(topic["configs"]["min.insync.replicas"], min_isr);
    }
    cli.await_health();
    let leader = describe("t")["partitions"][0]["leader"].as_u64();
    target.replace_disk(leader.expect("a leader") as usize - 1);
    cli.await_health();
    for topic in ["t", "restored"] {
        assert_eq!(consume(&cli, topic), "0=a 1=b");
    }
}

#[test]
fn a_read_only_user_mirrors_over_tls_and_sasl() {
    const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let address = free_address();
    let jaas = sasl::jaas_line(Mechanism::Scram(Hash::Sha512), "alice");
    let source = sasl::with_scram_users(tls::with_stores(setup()), &["alice"])
        .with_listener("SECURE", "SASL_SSL", &address)
        .with("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .with("listener.name.secure.scram-sha-512.sasl.jaas.config", &jaas)
        .with("authorizer.class.name", AUTHORIZER)
        .with("super.users", "User:ANONYMOUS")
        .format_and_start();
    source
        .cli()
        .text("acl add --principal alice --topic t --operation read,describe-configs");
    source
        .cli()
        .text("acl add --principal alice --group g --operation describe");
    source.cli().text("topic create t hidden");
    produce(&source.cli(), "t", "a b c");
    source.cli().text("consume t -g g -n 2");
    let properties = [
        format!("bootstrap.servers={address}"),
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512".to_owned(),
        format!("sasl.jaas.config={jaas}"),
        tls::client_properties(None),
    ];
    let file = source.home().join("client.properties");
    std::fs::write(&file, properties.join("\n")).expect("a file");
    let from = format!("--from-config {}", file.display());

    let target = start_node();
    let mirror = target
        .cli()
        .spawn(&format!("mirror run {from} --topics .* --interval 300ms"));
    Pair::new(&source.cli(), &target.cli()).await_copy("t");
    Wait::SLOW.until("the group is copied", || {
        committed(&target.cli(), "g") == Some(2)
    });
    assert_eq!(offsets(&target.cli(), "hidden"), None);
    assert!(mirror.stderr().contains("topics may be missing"));
    let status = || outcome(&target.cli(), &format!("mirror status {from}"));
    let (code, report) = status();
    assert_eq!((code, &report["hidden"]), (0, &json!([".*"])));

    drop(mirror);
    let _mirror = target
        .cli()
        .spawn(&format!("mirror run {from} --topics t --interval 300ms"));
    Wait::SLOW.until("no selected topic is hidden", || {
        status().1["hidden"] == json!([])
    });
    for subcommand in ["verify", "promote t --groups g --quiet-for 100ms"] {
        target.cli().text(&format!("mirror {subcommand} {from}"));
    }
    assert_eq!(consume(&target.cli(), "t -g g"), "2=c");
}

#[test]
fn the_time_left_for_a_backfill_counts_from_its_arrival() {
    const DAY_MS: i64 = 86_400_000;
    let (source, _target, pair) = Pair::start();
    source.cli().text("topic create t -p 1");
    produce(&source.cli(), "t", "a");
    let mut mirror = pair.run("--topics t --json");
    until("the first copy is complete", || {
        let output = mirror.stdout();
        let mut events = output.lines().flat_map(serde_json::from_str::<Value>);
        events.any(|event| event["covers_ms"].is_number())
    });
    mirror.stop();
    let backfill = batch_at(now_ms() - 8 * DAY_MS, &[b"b".to_vec()], PLAIN);
    let produced = source.client().produce("t", 0, -1, backfill);
    assert_eq!(produced.expect("a response"), (0, 1));
    let (_, status) = pair.outcome("status");
    let left_ms = status["topics"][0]["partitions"][0]["expires_in_ms"].as_i64();
    assert!(left_ms > Some(6 * DAY_MS), "{status}");
}

#[test]
fn two_mirrors_copy_each_record_once() {
    let (source, target, pair) = Pair::start();
    let load = Load::new(&mut source.client(), "t", 2, &[]).expect("a topic");
    let mirrors = [pair.run("--topics t"), pair.run("--topics t")];
    for mirror in &mirrors {
        until("the mirror has started", || {
            mirror.stderr().contains("mirroring topic t")
        });
    }
    for _ in 0..full_or_smoke(30, 3) {
        let enough = load.requests() + 300;
        load.run(&source.bootstrap(), || {
            until("records are acknowledged", || load.requests() >= enough)
        });
        pair.await_same_offsets("t");
    }
    let verdict = load.check(&mut target.client());
    assert!(verdict.complaints.is_empty(), "{verdict:#?}");
    for mut mirror in mirrors {
        mirror.stop();
        assert!(!mirror.stderr().contains("is stopped"));
    }
    assert_eq!(pair.json("status")["topics"][0]["lag"], 0);
}

#[test]
fn a_cluster_is_neither_mirrored_nor_compared_with_itself() {
    let node = start_node();
    node.cli().text("topic create t");
    for command in ["run --topics t", "verify --topics t"] {
        Pair::new(&node.cli(), &node.cli())
            .spawn(command)
            .fails(1, "the same cluster");
    }
}
