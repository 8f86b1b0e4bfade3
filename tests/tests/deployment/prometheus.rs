//! A real Prometheus scrapes `trialog dev -n 3`, and evaluates the shipped rules and the dashboard's queries.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use trialog_tests::broker::{Kind, Setup, binary, free_address, root};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::metrics::get;
use trialog_tests::wait::Wait;

struct Prometheus {
    address: String,
    _process: Process,
}

/// The kind of process whose metrics a group of rules reads.
#[derive(Clone, Copy)]
enum Exporter {
    Node,
    Transfer,
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join("bin/deploy").join(name)).unwrap()
}

impl Prometheus {
    /// Uses the shipped configuration with other targets, short intervals, and alerts that fire without delay.
    fn start(home: &Path, targets: &[&str]) -> Prometheus {
        let config = read("prometheus.yaml").replace("15s", "1s");
        let (config, _) = config.split_once("targets: ").unwrap();
        fs::write(
            home.join("prometheus.yml"),
            format!("{config}targets: {targets:?}\n"),
        )
        .unwrap();
        fs::write(
            home.join("prometheus-rules.yaml"),
            read("prometheus-rules.yaml")
                .replace(" for: ", " # for: ")
                .replace("age_seconds > 300", "age_seconds > 5")
                .replace("age_seconds) > 1800", "age_seconds) > 5"),
        )
        .unwrap();
        let address = free_address();
        let arguments = [
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            "--web.listen-address",
            &address,
        ];
        let process = Process::spawn(Command::new("prometheus").args(arguments).current_dir(home));
        Prometheus {
            address,
            _process: process,
        }
    }

    /// Waits until `query` returns a number.
    fn expect(&self, query: &str) {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        Wait::SLOW.until(&format!("`{query}` returns data"), || {
            let (status, body) =
                get(&self.address, &format!("/api/v1/query?query={encoded}")).unwrap_or_default();
            assert!(![400, 422].contains(&status), "{query}: {body}");
            let response: Value = serde_json::from_str(&body).unwrap_or_default();
            items(&response["data"]["result"]).any(|series| series["value"][1] != "NaN")
        });
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The queries of all panels and variables, as Grafana would send them.
fn dashboard_queries() -> Vec<String> {
    let mut text = read("grafana-dashboard.json");
    for (variable, value) in [
        ("$job", "trialog"),
        ("$instance", ".*"),
        ("$topic", ".*"),
        ("$__rate_interval", "5m"),
    ] {
        text = text.replace(variable, value);
    }
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let panels = items(&dashboard["panels"])
        .flat_map(|panel| items(&panel["targets"]))
        .map(|target| target["expr"].as_str().unwrap());
    let variables = items(&dashboard["templating"]["list"]).filter_map(|variable| {
        Some(
            variable["query"]
                .as_str()?
                .strip_prefix("label_values(")?
                .rsplit_once(',')?
                .0,
        )
    });
    panels.chain(variables).map(str::to_owned).collect()
}

/// The expression of each alert, without its final comparison.
fn alert_queries(exporter: Exporter) -> Vec<String> {
    let text = read("prometheus-rules.yaml");
    let (of_nodes, of_transfers) = text.split_once("- name: trialog-transfers").unwrap();
    let rules = match exporter {
        Exporter::Node => of_nodes,
        Exporter::Transfer => of_transfers,
    };
    let expressions = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("expr: "));
    expressions
        .filter_map(|expression| expression.rsplitn(3, ' ').nth(2))
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "needs prometheus"]
fn every_query_returns_data_and_a_killed_node_fires_alerts() {
    let home = tempfile::tempdir().unwrap();
    let dev = |arguments: &str| {
        Process::spawn(
            Command::new(binary())
                .arg("dev")
                .args(arguments.split(' '))
                .current_dir(&home),
        )
    };
    let cluster = dev(
        "-n 3 --port 0 --metrics 127.0.0.1:0 --data data -X offsets.topic.num.partitions=1 -X share.coordinator.state.topic.num.partitions=1",
    );
    let greeting = cluster.await_stdout("dev restart");
    let field = |prefix| {
        greeting
            .lines()
            .find_map(|line| line.strip_prefix(prefix))
            .unwrap()
    };
    let targets: Vec<&str> = field("Metrics: ")
        .split(' ')
        .map(|url| url.split('/').nth(2).unwrap())
        .collect();
    let prometheus = Prometheus::start(home.path(), &targets);

    let cli = Cli(field("bootstrap.servers=").to_owned());
    cli.text("topic create replicated -p 3 -X min.insync.replicas=3");
    cli.text("topic create single -p 3 -r 1");
    for partition in 0..3 {
        cli.pipe(&format!("produce single -p {partition}"), "a\nb\n");
    }
    cli.text("consume single -n 1 -g \"\\\n\x1b");
    // The coordinator replicates one of the three partitions. The recording rule duplicates none.
    prometheus.expect(r#"sum(kafka_consumergroup_lag{consumergroup="\"\\\n\\u{1b}"}) == 5 and count(kafka_consumergroup_lag) == 3"#);
    // The same holds for partitions without a commit.
    cli.text("topic alter single --partitions 6");
    for partition in 3..6 {
        cli.pipe(&format!("produce single -p {partition}"), "a\n");
    }
    prometheus.expect("sum(kafka_consumergroup_lag) == 8 and count(kafka_consumergroup_lag) == 6");
    // Rates need traffic after the first scrape.
    cli.pipe("produce single -p 0", "c\n");
    cli.pipe("produce replicated", "d\n");
    cli.text("group reset workers --share --topic single --to start");
    cli.text("consume single --share workers -n 1");
    let (panels, alerts) = (dashboard_queries(), alert_queries(Exporter::Node));
    assert!(panels.len() > 25 && alerts.len() > 10);
    panels
        .iter()
        .chain(&alerts)
        .for_each(|query| prometheus.expect(query));
    let all_clear = r#"absent(ALERTS{severity="critical"}) and on () sum(trialog_ready) == 3"#;
    prometheus.expect(all_clear);

    assert_eq!(dev("kill 2").wait(), 0);
    for alert in [
        "NodeDown",
        "UnderReplicatedPartitions",
        "UnderMinIsr",
        "OfflinePartitions",
    ] {
        prometheus.expect(&format!(
            r#"ALERTS{{alertname="Trialog{alert}",alertstate="firing"}}"#
        ));
    }
    prometheus.expect("kafka_server_replicamanager_isrshrinks_total > 0");
    assert_eq!(dev("restart 2").wait(), 0);
    prometheus.expect("kafka_server_replicamanager_isrexpands_total > 0");
    prometheus.expect(all_clear);
}

#[test]
#[ignore = "needs prometheus"]
fn a_partition_without_a_commit_fires_the_lag_alert_only_if_its_group_falls_behind() {
    // A group and its topic, its offsets in two partitions, and the ends of partition 1.
    let groups = [
        ("behind", [7, 0], "500000x20"),
        ("stuck", [7, -1], "500000+10x20"),
        ("started-at-the-end", [7, -1], "500000x20"),
        ("never-commits", [-1, -1], "500000+10x20"),
    ];
    let mut series = Vec::new();
    for (name, offsets, ends) in groups {
        for (partition, ends) in ["7x20", ends].into_iter().enumerate() {
            let labels = format!(r#"job="trialog",topic="{name}",partition="{partition}""#);
            let offsets = format!("{}x20", offsets[partition]);
            series.extend([
                json!({"series": format!("kafka_topic_partition_oldest_offset{{{labels}}}"), "values": "0x20"}),
                json!({"series": format!("kafka_topic_partition_current_offset{{{labels}}}"), "values": ends}),
                json!({"series": format!(r#"kafka_consumergroup_current_offset{{{labels},consumergroup="{name}"}}"#), "values": offsets}),
            ]);
        }
    }
    let firing = ["behind", "stuck"]
        .map(|name| json!({"labels": format!(r#"{{consumergroup="{name}"}}"#), "value": 1}));
    let test = json!({
        "rule_files": [root().join("bin/deploy/prometheus-rules.yaml")],
        "tests": [{
            "interval": "1m",
            "input_series": series,
            "promql_expr_test": [{
                "expr": r#"count by (consumergroup) (ALERTS{alertstate="firing"})"#,
                "eval_time": "20m",
                "exp_samples": firing,
            }],
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, test.to_string()).unwrap();
    let mut promtool = Command::new("promtool");
    let output = promtool
        .args(["test", "rules"])
        .arg(file.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs prometheus"]
fn an_outage_of_the_object_store_fires_an_alert() {
    let home = tempfile::tempdir().unwrap();
    let (store, metrics) = (home.path().join("store"), free_address());
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with("remote.log.storage.system.enable", "true")
        .with("remote.log.manager.task.interval.ms", "200")
        .with("trialog.remote.url", &format!("file://{}", store.display()))
        .with_arguments(&["--metrics", &metrics]);
    setup.format();
    let (broker, prometheus) = (setup.start(), Prometheus::start(home.path(), &[&metrics]));
    let cli = broker.cli();
    fs::remove_dir(&store).unwrap();
    cli.text("topic create t -p 1 -X remote.storage.enable=true -X segment.ms=1");
    cli.pipe("produce t", "a\n");
    cli.pipe("produce t", "b\n");
    let alert = r#"ALERTS{alertname="TrialogTieredStorageFailing",alertstate="firing"}"#;
    prometheus.expect(&format!(
        "{alert} and on () trialog_remote_upload_lag_bytes > 0"
    ));
    fs::create_dir(&store).unwrap();
    prometheus.expect(&format!(
        "absent({alert}) and on () trialog_remote_upload_lag_bytes == 0"
    ));
}

#[test]
#[ignore = "needs prometheus"]
fn an_only_replica_that_is_offline_on_a_live_broker_fires_an_alert() {
    let home = tempfile::tempdir().unwrap();
    let metrics = free_address();
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with_arguments(&["--metrics", &metrics]);
    setup.format();
    let mut broker = setup.start();
    broker.cli().pipe("produce t", "a\n");
    broker.stop();
    fs::write(setup.data().join("t-0/00000000000000000000.log"), []).unwrap();
    let (_broker, prometheus) = (setup.start(), Prometheus::start(home.path(), &[&metrics]));
    prometheus.expect(r#"ALERTS{alertname="TrialogOfflinePartitions",alertstate="firing"}"#);
}

#[test]
#[ignore = "needs prometheus"]
fn a_stopped_topic_and_a_lost_source_fire_the_alerts_of_transfers() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let setups = homes
        .each_ref()
        .map(|home| Setup::new(Kind::Trialog, home.path(), &home.path().join("data")));
    let [mut source, target] = setups.each_ref().map(|setup| {
        setup.format();
        setup.start()
    });
    let cli = Cli(source.bootstrap());
    cli.text("topic create kept deleted");
    let home = homes[0].path();
    let [backup_metrics, mirror_metrics] = [(); 2].map(|()| free_address());
    let _backup = cli.spawn(&format!(
        "backup run {} --interval 200ms --metrics {backup_metrics}",
        home.join("backup").display()
    ));
    let _mirror = Cli(target.bootstrap()).spawn(&format!(
        "mirror run --from {} --topics .* --interval 200ms --metrics {mirror_metrics}",
        source.bootstrap()
    ));
    let prometheus = Prometheus::start(home, &[&backup_metrics, &mirror_metrics]);
    for query in alert_queries(Exporter::Transfer) {
        prometheus.expect(&query);
    }
    prometheus.expect("trialog_backup_point > 0");
    prometheus.expect("absent(ALERTS) and on () count(trialog_mirror_lag_offsets) == 2");

    let expect_firing = |alert: &str, instance: &str| {
        prometheus.expect(&format!(
            r#"ALERTS{{alertname="Trialog{alert}",alertstate="firing",instance="{instance}"}}"#
        ));
    };
    cli.text("topic delete deleted");
    expect_firing("MirrorTopicsStopped", &mirror_metrics);
    source.stop();
    expect_firing("BackupOld", &backup_metrics);
    expect_firing("MirrorBehind", &mirror_metrics);
    expect_firing("CopiedGroupOffsetsOld", &backup_metrics);
    expect_firing("CopiedGroupOffsetsOld", &mirror_metrics);
}
