//! What a command cannot see is unknown, never fine: topics and groups that ACLs hide, and brokers
//! that lack requests or reports.

mod matrix;
mod proxy;
mod secured;

use serde_json::json;
use trialog_tests::broker::{Kind, Setup, free_address};
use trialog_tests::cli::{Cli, trialog};
use trialog_tests::wait::until;
use trialog_wire::wire::ApiKey;

use proxy::{Imitation, Proxy};
use secured::{User, create_lagging, create_on, secure, start_cluster, words};

#[test]
fn hidden_replicas_count_for_status_and_wait_and_block_a_removal() {
    let (mut cluster, brokers) = start_cluster();
    let admin = cluster.cli();
    admin.text("acl add --principal u0 --cluster --operation describe");
    admin.text("acl add --principal u1 --cluster --topic open --operation all");
    let old = Proxy::start(&brokers, Imitation::release_0_8());
    let [monitor, operator] = ["u0", "u1"].map(|name| User::new(name, &brokers));
    let [old_monitor, old_operator] = ["u0", "u1"].map(|name| User::new(name, &old.addresses));

    // Rights on some topics suffice while no other exists.
    create_on(&admin, "open", 3);
    old_operator.expect("status", 0, &["1 topic, 1 partition"]);
    old_operator.expect("cluster wait 3", 0, &["in sync"]);
    old_operator.expect("cluster drain 3 --dry-run", 0, &["open-0"]);

    create_on(&admin, "secret", 3);
    let unchecked = "needs DescribeConfigs on the cluster for User:u0";
    monitor.expect(
        "status",
        0,
        &["2 topics (2 hidden), 2 partitions", unchecked],
    );
    monitor.expect("cluster wait 3", 0, &["in sync"]);
    let missing = "Allow User:u0 the operation describe on all topics";
    for command in ["status", "cluster wait 3"] {
        old_monitor.expect(command, 1, &["such as open, secret", missing]);
    }
    // A rolling upgrade goes on after its first broker, also if the command connects to another.
    let first_upgraded = Imitation {
        upgraded: Some(2),
        ..Imitation::release_0_8()
    };
    let mixed = Proxy::start(&brokers, first_upgraded);
    for command in ["status", "cluster wait 1"] {
        User::new("u0", &mixed.addresses[..1]).expect(command, 0, &[]);
    }

    operator.expect(
        "cluster drain 3 -y",
        1,
        &["hide 1 of the replicas of broker 3"],
    );
    old_operator.expect("cluster drain 3 -y", 1, &["such as secret"]);
    assert_eq!(
        admin.json("topic describe open")["partitions"][0]["replicas"],
        json!([3])
    );
    operator.expect("cluster drain 2 --dry-run", 0, &[]);
    operator.expect("cluster reassign open -p 0 --replicas 1 -y", 0, &[]);

    create_lagging(&admin, "lagging");
    let status = monitor.expect("status", 1, &["1 partition under-replicated", "node 2"]);
    assert!(!status.text().contains("lagging"), "{status:?}");
    monitor.expect("cluster wait 2 --timeout 1s", 1, &["out of sync in 1 of"]);
    monitor.expect("cluster wait 1", 0, &["in sync"]);

    // No running broker has a log of the hidden topic.
    admin.text("topic delete lagging");
    cluster.stop(2);
    let status = monitor.expect("status --json", 1, &["1 partition offline"]);
    assert_eq!(status.json()["hidden"]["offline"], 1);
    operator.expect(
        "cluster unregister 3",
        1,
        &["hide 1 of the replicas of broker 3"],
    );
    old_operator.expect("cluster unregister 3", 1, &["describe on all topics"]);
    // Kafka before 4.0 does not even list the stopped broker.
    let only_live_brokers = Imitation {
        unserved: vec![ApiKey::DescribeCluster],
        ..Imitation::release_0_8()
    };
    let proxy = Proxy::start(&brokers, only_live_brokers);
    let blind = User::new("u1", &proxy.addresses[..2]);
    blind.expect("status", 1, &["hidden topics on stopped brokers"]);
    blind.expect("cluster elect", 1, &["describe on all topics"]);
    admin.text("topic delete secret");
    operator.expect("cluster unregister 3", 0, &["Unregistered node 3"]);
}

#[test]
fn a_hidden_group_fails_a_single_backup_and_a_promotion_unless_it_is_not_selected() {
    let address = [free_address()];
    let source = secure(Setup::temporary(Kind::Trialog), &address[0]).format_and_start();
    let target = Setup::temporary(Kind::Trialog).format_and_start();
    let (admin, to) = (source.cli(), target.bootstrap());
    admin.pipe("produce orders", "record\n");
    for group in ["billing", "audit"] {
        admin.text(&format!("consume orders --group {group} --count 1"));
    }
    admin.text("acl add --principal u0 --topic * --operation read,describe-configs");
    admin.text("acl add --principal u0 --group billing --operation describe");
    let user = User::new("u0", &address);
    let gap = "may not describe the groups that match '.*'";

    let home = tempfile::tempdir().expect("a directory");
    let backup = |name: &str| format!("backup run {}/{name} --no-access", home.path().display());
    user.expect(&format!("{} --once", backup("all")), 1, &[gap, "1 group"]);
    user.expect(
        &format!("{} --once --groups billing", backup("one")),
        0,
        &["1 group"],
    );
    let service = user.spawn(&format!("{} --interval 200ms", backup("running")));
    until(
        "the running backup warns, and writes complete points",
        || {
            let path = format!("{}/running", home.path().display());
            let point = &trialog(&["backup", "verify", &path, "--json"]).json();
            service.stderr().contains(gap)
                && point["complete"] == true
                && point["hidden_groups"] == json!([".*"])
        },
    );
    drop(service);

    let mirror = user.spawn(&format!(
        "mirror run -b {to} --topics orders --interval 200ms"
    ));
    until("the mirror warns, and copies the other group", || {
        mirror.stderr().contains(gap) && target.cli().text("group list").contains("billing")
    });
    user.expect(&format!("mirror status -b {to}"), 0, &[gap]);
    drop(mirror);
    admin.pipe("produce orders", "later\n");
    let promote = format!("mirror promote orders -b {to} --quiet-for 10ms");
    user.expect(&promote, 1, &["nothing was promoted", gap]);
    // With Describe on the cluster, the gap is known exactly.
    admin.text("acl add --principal u0 --cluster --operation describe");
    user.expect(&promote, 1, &["nothing was promoted", "match 'audit'"]);
    assert_eq!(target.cli().text("consume orders --exit"), "record\n");
    user.expect(
        &format!("{promote} --exclude-groups audit"),
        0,
        &["1 group: billing"],
    );
}

#[test]
fn other_software_is_neither_misjudged_nor_sent_requests_that_it_lacks() {
    let node = Setup::temporary(Kind::Trialog).with("offsets.topic.num.partitions", "1");
    let node = node.format_and_start();
    let (admin, broker) = (node.cli(), [node.bootstrap()]);
    admin.pipe("produce orders", "first\nsecond\n");
    // A member that is behind makes `top` and `group describe` look for the age of its offsets.
    let consumer = admin.spawn("consume orders --group billing");
    consumer.await_stdout("second");
    let run = |proxy: &Proxy, arguments: &str| {
        let mut arguments = Vec::from_iter(arguments.split(' '));
        arguments.extend(["-b", &proxy.addresses[0]]);
        let outcome = trialog(&arguments);
        (outcome.code, words(&outcome), outcome.json())
    };

    let redpanda = Proxy::start(&broker, Imitation::redpanda());
    // It has the APIs and features of Kafka, and only lacks the property.
    let lookalike = Imitation {
        omitted: Imitation::redpanda().omitted,
        ..Imitation::default()
    };
    for proxy in [&redpanda, &Proxy::start(&broker, lookalike)] {
        let (code, text, _) = run(proxy, "sim risk");
        assert_eq!(code, 2, "{text}");
        assert!(
            text.contains("unknown software") && text.contains("cannot judge"),
            "{text}"
        );
        let (_, text, report) = run(proxy, "sim risk --json");
        assert_eq!(report["brokers"][0]["software"], "unknown", "{text}");
        assert_eq!(report["failures"], json!([]), "{text}");
    }

    let zookeeper = Proxy::start(&broker, Imitation::kafka_with_zookeeper());
    for (proxy, kafka_brokers) in [(&redpanda, json!([])), (&zookeeper, json!([1]))] {
        let cli = Cli(proxy.addresses[0].clone());
        let text = words(&cli.await_status(&[], "it is healthy", |status| status.code == 0));
        assert!(
            text.contains("the controllers, which are unknown"),
            "{text}"
        );
        assert!(!text.contains("recover"), "{text}");
        assert_eq!(
            cli.status(&["--json"]).json()["kafka_brokers"],
            kafka_brokers
        );
    }
    consumer.pause_during(|| {
        admin.pipe("produce orders", "third\n");
        for command in ["top -i 100ms", "group describe billing"] {
            let (code, text, _) = run(&zookeeper, &format!("{command} --stuck-after 1ms"));
            assert!(code == 0 && text.contains("billing"), "{text}");
        }
    });
    assert_eq!([redpanda.unexpected(), zookeeper.unexpected()], [[], []]);
}
