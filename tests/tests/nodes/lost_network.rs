//! Three nodes, each in a network namespace of its own, of which one loses its network.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::Value;
use trialog_tests::broker::{binary, java, root, run};
use trialog_tests::cli::{Cli, Process};
use trialog_tests::guide;
use trialog_tests::wait::{TIMEOUT, until};

use super::failover::write_to_all_partitions;

#[test]
#[ignore = "needs ip, namespaces"]
fn a_killed_container_is_replaced_without_a_timeout() {
    in_private_network(|| {
        let mut hosts = Hosts::start(
            "broker.session.timeout.ms=600000 controller.quorum.fetch.timeout.ms=600000 replica.lag.time.max.ms=600000",
        );
        let controller = hosts.controller();
        let killed = hosts.nodes.remove(&controller);
        let survivors = Vec::from_iter(hosts.nodes.values());
        // The pause keeps them from getting a refusal before the network goes.
        survivors[0].pause_during(|| {
            survivors[1].pause_during(|| {
                drop(killed);
                until("its connections are closed", || {
                    shell(&format!(
                        "ip netns exec node{controller} ss -Ht state established"
                    ))
                    .is_empty()
                });
                drop_packets(controller);
            });
        });
        write_to_all_partitions(&hosts.addresses());
        until("both roles have failed over", || {
            hosts.events("failover").len() >= 2
        });
        for event in hosts.events("failover") {
            assert_eq!(event["failed_node"], controller);
            assert_eq!(event["reason"], "connection_refused");
        }
    });
}

/// The records expire before a default timeout of either client would end a request.
#[test]
#[ignore = "needs ip, kafka, kcat, namespaces"]
fn producers_with_the_short_timeouts_leave_a_vanished_machine() {
    in_private_network(|| {
        let manual = |title| guide::properties("failover.md", title);
        let mut hosts = Hosts::start(&manual("Every node"));
        let servers = hosts.addresses().join(",");
        let mut console = java("org.apache.kafka.tools.ConsoleProducer");
        console.args(["--bootstrap-server", &servers, "--topic", "t"]);
        console.args(["--reader-property", "parse.key=true"]);
        let mut kcat = Command::new("kcat");
        kcat.args(["-P", "-b", &servers, "-t", "t", "-K", "\t"]);
        let clients = [
            (console, "--command-property", "A Java producer"),
            (kcat, "-X", "A librdkafka producer"),
        ];
        let mut producers = clients.map(|(mut command, flag, title)| {
            let properties = manual(title) + "delivery.timeout.ms=28000\nretries=1000000";
            Process::spawn(command.args(properties.lines().flat_map(|line| [flag, line])))
        });
        // kcat reads its input in blocks, so it may hold back the last line.
        let lines =
            |value: &str| String::from_iter((0..20).map(|key| format!("{key}\t{value:2000}\n")));
        let count = |hosts: &Hosts, value| {
            let records = Cli(hosts.addresses().join(",")).text("consume t -e");
            records.matches(value).count()
        };
        producers
            .iter_mut()
            .for_each(|producer| producer.write(lines("before")));
        until("both producers write", || count(&hosts, "before") >= 38);

        let controller = hosts.controller();
        drop_packets(controller);
        hosts.nodes.remove(&controller);
        producers
            .iter_mut()
            .for_each(|producer| producer.write(lines("after")));
        for producer in &mut producers {
            assert_eq!(producer.wait(), 0);
        }
        assert_eq!([count(&hosts, "before"), count(&hosts, "after")], [40, 40]);
    });
}

/// Runs the current test again in new namespaces, and `test` there.
pub fn in_private_network(test: impl FnOnce()) {
    if std::env::var_os("TRIALOG_THREE_HOSTS").is_some() {
        return test();
    }
    let mut command = Command::new(root().join("tests/runner/three-hosts"));
    command.arg(std::env::current_exe().unwrap());
    command.args(["--include-ignored", "--exact"]);
    command.arg(std::thread::current().name().unwrap());
    let out = run(&mut command, 2 * TIMEOUT);
    assert!(out.contains("1 passed"), "{out}");
}

pub(super) fn shell(script: &str) -> String {
    run(Command::new("sh").args(["-ec", script]), TIMEOUT)
}

fn drop_packets(node: u64) {
    shell(&format!("ip link set port{node} nomaster"));
}

/// A cluster with the topic `t`, of which each node leads a partition.
struct Hosts {
    nodes: BTreeMap<u64, Process>,
    home: tempfile::TempDir,
}

impl Hosts {
    /// White space separates the `properties`.
    fn start(properties: &str) -> Hosts {
        let mut hosts = Hosts {
            nodes: BTreeMap::new(),
            home: tempfile::tempdir().unwrap(),
        };
        for id in 1..=3 {
            let properties = format!(
                "node.id={id} process.roles=broker,controller log.dirs=data{id}
                 listeners=PLAINTEXT://node{id}:9092,CONTROLLER://node{id}:9093
                 controller.listener.names=CONTROLLER min.insync.replicas=2
                 controller.quorum.voters=1@node1:9093,2@node2:9093,3@node3:9093 {properties}"
            );
            let mut command = Command::new("ip");
            command
                .args(["netns", "exec", &format!("node{id}")])
                .arg(binary());
            command
                .args(["start", "--log-format=json"])
                .current_dir(&hosts.home);
            command.args(properties.split_whitespace().flat_map(|line| ["-X", line]));
            command.env("CLUSTER_ID", "dHJpYWxvZy10ZXN0cy0wMQ");
            hosts.nodes.insert(id, Process::spawn(&mut command));
        }
        let cli = Cli(hosts.addresses().join(","));
        for id in 1..=3 {
            until("the broker runs", || {
                cli.spawn(&format!("cluster wait {id}")).wait() == 0
            });
        }
        until("the topic exists", || {
            cli.spawn("topic create t -p 3 -r 3 --if-not-exists").wait() == 0
        });
        write_to_all_partitions(&hosts.addresses());
        hosts
    }

    fn addresses(&self) -> Vec<String> {
        Vec::from_iter(self.nodes.keys().map(|id| format!("192.0.2.{id}:9092")))
    }

    fn events(&self, name: &str) -> Vec<Value> {
        let logs = Vec::from_iter(self.nodes.values().map(Process::stderr)).join("\n");
        let lines = logs.lines().flat_map(serde_json::from_str::<Value>);
        lines.filter(|line| line["event"] == name).collect()
    }

    /// Waits until the cluster is healthy, so that it can lose this node.
    fn controller(&self) -> u64 {
        Cli(self.addresses().join(",")).await_health();
        let elections = self.events("controller_elected");
        let latest = elections.iter().max_by_key(|line| line["epoch"].as_u64());
        latest.unwrap()["leader"].as_u64().unwrap()
    }
}
