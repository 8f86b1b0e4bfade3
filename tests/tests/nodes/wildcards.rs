//! Listeners on a wildcard address, in a private network whose IPv6 settings the tests choose.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use trialog_tests::broker::binary;
use trialog_tests::cli::{Cli, Process};
use trialog_tests::client::Client;
use trialog_tests::metrics;
use trialog_tests::wait::{until, until_ok};

use super::lost_network::{in_private_network, shell};

#[test]
#[ignore = "needs ip, namespaces"]
fn a_cluster_forms_although_its_names_resolve_only_to_ipv6() {
    in_private_network(|| {
        shell("echo ::1 six >>/etc/hosts; echo 1 >/proc/sys/net/ipv6/bindv6only");
        let nodes = [(1, "0.0.0.0"), (2, "[::]")].map(|(id, host)| {
            let properties = format!(
                "listeners=PLAINTEXT://{host}:{id}9092,CONTROLLER://{host}:{id}9093
                 advertised.listeners=PLAINTEXT://six:{id}9092
                 controller.quorum.voters=1@six:19093,2@six:29093"
            );
            Node::start(id, &format!("{host}:{id}9404"), &properties)
        });
        for (id, node) in (1..).zip(&nodes) {
            for host in ["[::1]", "127.0.0.1"] {
                until("the node is ready", || {
                    metrics::status(&format!("{host}:{id}9404"), "/readyz") == Some(200)
                });
                advertised_host(&format!("{host}:{id}9092"));
            }
            let mut stranger = TcpStream::connect(format!("127.0.0.1:{id}9092")).unwrap();
            stranger.write_all(&[0xff; 4]).unwrap();
            let address = stranger.local_addr().unwrap();
            until("the log has the IPv4 address", || {
                node.process.stderr().contains(&format!("with {address}:"))
            });
        }
        let cli = Cli("six:19092".to_owned());
        until("the topic exists", || {
            cli.spawn("topic create t -p 1 -r 2 --if-not-exists").wait() == 0
        });
        cli.pipe("produce t", "a");
        assert_eq!(cli.text("consume t -e"), "a\n");
    });
}

#[test]
#[ignore = "needs ip, namespaces"]
fn two_listeners_share_a_port_with_one_family_each() {
    in_private_network(|| {
        let _node = Node::start(
            1,
            "127.0.0.1:9404",
            "listeners=PLAINTEXT://0.0.0.0:9092,SIX://[::]:9092,CONTROLLER://127.0.0.1:9093
             advertised.listeners=PLAINTEXT://four:9092,SIX://six:9092
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SIX:PLAINTEXT,CONTROLLER:PLAINTEXT
             controller.quorum.voters=1@127.0.0.1:9093",
        );
        assert_eq!(advertised_host("127.0.0.1:9092"), "four");
        assert_eq!(advertised_host("[::1]:9092"), "six");
    });
}

#[test]
#[ignore = "needs ip, namespaces"]
fn a_wildcard_works_where_ipv6_is_disabled() {
    in_private_network(|| {
        fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1").unwrap();
        let _node = Node::start(
            1,
            "[::]:9404",
            "listeners=PLAINTEXT://0.0.0.0:9092,CONTROLLER://[::]:9093
             advertised.listeners=PLAINTEXT://localhost:9092
             controller.quorum.voters=1@127.0.0.1:9093",
        );
        assert_eq!(advertised_host("127.0.0.1:9092"), "localhost");
        until("the health check passes", || {
            let mut health = Command::new(binary());
            Process::spawn(health.args(["health", "--metrics=[::]:9404"])).wait() == 0
        });
    });
}

#[test]
#[ignore = "needs ip, namespaces"]
fn bind_all_and_a_tiered_topic_block_no_upgrade() {
    in_private_network(|| {
        shell("echo 127.0.0.1 broker >>/etc/hosts");
        let store = tempfile::tempdir().unwrap();
        let properties = format!(
            "listeners=PLAINTEXT://:9092,CONTROLLER://:9093 advertised.listeners=PLAINTEXT://broker:9092
             controller.quorum.voters=1@broker:9093 remote.log.storage.system.enable=true
             trialog.remote.url=file://{}/objects --bind-all",
            store.path().display()
        );
        let _node = Node::start(1, "127.0.0.1:9404", &properties);
        assert_eq!(advertised_host("127.0.0.1:9092"), "broker");
        let cli = Cli("broker:9092".to_owned());
        cli.text("topic create t -X remote.storage.enable=true");
        let text = cli.text("cluster check --offline");
        assert_eq!(text, "Nothing blocks an upgrade to this release.\n");
        assert!(!cli.text("cluster check").contains("remote.storage"));
    });
}

struct Node {
    process: Process,
    _home: tempfile::TempDir,
}

impl Node {
    /// White space separates the `properties`, among which may be flags.
    fn start(id: u32, metrics: &str, properties: &str) -> Node {
        let home = tempfile::tempdir().unwrap();
        let properties = format!(
            "node.id={id} process.roles=broker,controller log.dirs=data
             controller.listener.names=CONTROLLER {properties}"
        );
        let mut command = Command::new(binary());
        command.args(["start", "--metrics", metrics]);
        for word in properties.split_whitespace() {
            command
                .args((!word.starts_with("--")).then_some("-X"))
                .arg(word);
        }
        command.env("CLUSTER_ID", "dHJpYWxvZy10ZXN0cy0wMQ");
        Node {
            process: Process::spawn(command.current_dir(&home)),
            _home: home,
        }
    }
}

/// The host of the first broker, as the listener at `address` gives it.
fn advertised_host(address: &str) -> String {
    let metadata = until_ok("the node serves", || Client::connect(address)?.metadata());
    metadata.brokers[0].host.to_string()
}
