//! Runs real processes with the environment of the Dockerfile and the compose file. Only hosts, ports and paths differ.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{binary, free_port, root};
use trialog_tests::cli::{Cli, Process, start_dev};
use trialog_tests::client::Client;
use trialog_tests::metrics::{get, status};
use trialog_tests::wait::until;

const NODES: [usize; 3] = [1, 2, 3];

/// The containers of the compose file, as processes on one machine.
struct Compose {
    home: tempfile::TempDir,
    /// The real port for each node and container port.
    ports: BTreeMap<(usize, u16), u16>,
}

fn read(name: &str) -> String {
    std::fs::read_to_string(root().join("bin/deploy").join(name)).unwrap()
}

impl Compose {
    fn new() -> Compose {
        let ports = NODES
            .iter()
            .flat_map(|node| [9092, 9093, 9094, 9404].map(|port| ((*node, port), free_port())));
        Compose {
            home: tempfile::tempdir().unwrap(),
            ports: ports.collect(),
        }
    }

    /// Like a container's address, this does not reach a socket that is bound to 127.0.0.1.
    fn address(&self, node: usize, port: u16) -> String {
        format!("127.0.0.{}:{}", node + 1, self.ports[&(node, port)])
    }

    fn environment(&self, node: usize) -> Vec<(String, String)> {
        let (dockerfile, compose) = (read("Dockerfile"), read("compose.yaml"));
        let image = dockerfile
            .lines()
            .filter_map(|line| line.strip_prefix("ENV ")?.split_once('='));
        let sections: Vec<&str> = compose.split("\n  trialog-").collect();
        let service = sections[0]
            .lines()
            .chain(sections[node].lines())
            .filter_map(|line| line.trim().split_once(": "))
            .filter(|(name, _)| name.starts_with(char::is_uppercase));
        image
            .chain(service)
            .map(|(name, value)| (name.to_owned(), self.localize(node, value)))
            .collect()
    }

    fn localize(&self, node: usize, value: &str) -> String {
        let mut value = value.replace(&format!("127.0.0.1:{node}9092"), &self.address(node, 9094));
        for (&(owner, port), real) in &self.ports {
            value = value.replace(
                &format!("trialog-{owner}:{port}"),
                &self.address(owner, port),
            );
            if owner == node {
                value = value.replace(&format!("//:{port}"), &format!("//:{real}"));
                value = value.replace(&format!("0.0.0.0:{port}"), &format!("0.0.0.0:{real}"));
            }
        }
        value.replace(
            "/var/lib/trialog",
            &format!("{}/{node}", self.home.path().display()),
        )
    }

    fn start(&self, node: usize, overrides: &[(&str, &str)]) -> Process {
        Process::spawn(
            Command::new(binary())
                .arg("start")
                .envs(self.environment(node))
                .envs(overrides.iter().copied()),
        )
    }

    /// Runs the Dockerfile's health check.
    fn is_healthy(&self, node: usize) -> bool {
        let dockerfile = read("Dockerfile");
        let check = dockerfile
            .lines()
            .find_map(|line| line.strip_prefix("    CMD "))
            .unwrap();
        let words: Vec<String> = serde_json::from_str(check).unwrap();
        assert_eq!(words[0], "/trialog");
        Process::spawn(
            Command::new(binary())
                .args(&words[1..])
                .envs(self.environment(node)),
        )
        .wait()
            == 0
    }
}

#[test]
fn the_compose_environment_forms_a_cluster() {
    let compose = Compose::new();
    let socket = compose.home.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    let notification = || {
        let mut buffer = [0; 64];
        let length = systemd.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
    };
    let mut first = compose.start(
        1,
        &[
            ("NOTIFY_SOCKET", socket.to_str().unwrap()),
            ("TRIALOG_LOG_FORMAT", "json"),
        ],
    );
    let _others = [2, 3].map(|node| compose.start(node, &[]));
    assert_eq!(notification(), "READY=1");
    until("all nodes are healthy", || {
        NODES.iter().all(|node| compose.is_healthy(*node))
    });
    let cli = Cli(compose.address(1, 9094));
    cli.pipe("produce t", "kept\n");
    assert_eq!(cli.json("topic list")[0]["replication_factor"], 3);
    first.stop();
    assert_eq!(notification(), "STOPPING=1");
    assert!(first.stderr().contains("Formatted") && !first.stderr().contains("does not listen"));
    for line in first.stderr().lines() {
        assert!(serde_json::from_str::<serde_json::Value>(line).unwrap()["level"].is_string());
    }

    compose
        .start(1, &[("CLUSTER_ID", "another")])
        .fails(78, "cluster id mismatch");
    let restarted = compose.start(1, &[]);
    until("node 1 is healthy again", || compose.is_healthy(1));
    assert!(!restarted.stderr().contains("Formatted"));
    assert_eq!(cli.text("consume t -e"), "kept\n");
}

#[test]
fn dev_in_the_image_is_reachable_through_a_published_port() {
    for (flags, is_reachable) in [("", true), ("-n 1", true), ("--host 127.0.0.1", false)] {
        let compose = Compose::new();
        let mut variables = compose.environment(1);
        variables.retain(|(name, _)| name == "TRIALOG_BIND_ALL");
        let mut command = Command::new(binary());
        command
            .args(["dev", "--port=0"])
            .args(flags.split_whitespace());
        let (mut dev, greeting) = start_dev(command.envs(variables).current_dir(&compose.home));
        let port = greeting.bootstrap.strip_prefix("127.0.0.1:").unwrap();
        let advertised = Client::connect(&format!("127.0.0.2:{port}"))
            .ok()
            .map(|mut client| {
                let broker = client.metadata().unwrap().brokers.remove(0);
                format!("{}:{}", broker.host, broker.port)
            });
        assert_eq!(
            advertised,
            is_reachable.then(|| format!("127.0.0.1:{port}"))
        );
        dev.stop();
    }
}

#[test]
fn nodes_that_cannot_reach_each_other_name_the_flag() {
    let compose = Compose::new();
    compose
        .start(1, &[("CLUSTER_ID", "")])
        .fails(1, "set CLUSTER_ID");
    let nodes = NODES.map(|node| compose.start(node, &[("TRIALOG_BIND_ALL", "false")]));
    for property in ["controller.quorum.voters", "advertised.listeners"] {
        until("the node warns", || {
            nodes[0].stderr().lines().any(|line| {
                ["WARN", property, "--bind-all"]
                    .iter()
                    .all(|word| line.contains(word))
            })
        });
    }
    let endpoint = compose.address(1, 9404);
    until("the node is live", || {
        status(&endpoint, "/livez") == Some(200)
    });
    assert_eq!(status(&endpoint, "/readyz"), Some(503));
    assert_eq!(status(&endpoint, "/metrics"), Some(200));
    assert!(!compose.is_healthy(1));
    let health =
        |arguments: &[&str]| Process::spawn(Command::new(binary()).arg("health").args(arguments));
    health(&["--metrics", &endpoint]).fails(1, "is not ready: /readyz returned HTTP status 503");
    assert_eq!(health(&["--metrics", &endpoint, "--live"]).wait(), 0);
}

/// Clients keep reconnecting while a node waits for its quorum. If their requests stayed queued, they would exceed
/// `queued.max.requests`, and the node would stop reading new connections and never see them close.
#[test]
fn a_starting_node_forgets_clients_that_disconnect() {
    const API_VERSIONS_V0: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255];
    let compose = Compose::new();
    let _node = compose.start(1, &[("KAFKA_QUEUED_MAX_REQUESTS", "2")]);
    let endpoint = compose.address(1, 9404);
    let await_connections = |count: usize| {
        let series = format!("connection_count{{listener=\"HOST\"}} {count}\n");
        until(&series, || {
            get(&endpoint, "/metrics").is_some_and(|(_, body)| body.contains(&series))
        });
    };
    await_connections(0);
    for _ in 0..10 {
        let mut client = TcpStream::connect(compose.address(1, 9094)).unwrap();
        client.write_all(&API_VERSIONS_V0).unwrap();
        await_connections(1);
        drop(client);
        await_connections(0);
    }
}
