//! `trialog dev -n 3` as people use it: one command, three processes, and commands from other terminals.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::records::Compression;
use serde_json::Value;
use trialog_tests::broker::binary;
use trialog_tests::cli::{Outcome, Process, start_dev};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::wait::{until, until_ok};

/// A cluster that runs in a directory of its own.
struct DevCluster {
    process: Process,
    /// Of the nodes, in the order of their numbers.
    addresses: Vec<String>,
    data: String,
    home: tempfile::TempDir,
}

impl DevCluster {
    /// Starts it, and waits until it greets.
    fn start() -> DevCluster {
        DevCluster::start_with(&["-n", "3"])
    }

    fn start_with(arguments: &[&str]) -> DevCluster {
        let home = tempfile::tempdir().expect("a home");
        let mut command = Command::new(binary());
        command.args(["dev", "--port", "0"]).args(arguments);
        let (process, greeting) = start_dev(command.current_dir(home.path()));
        DevCluster {
            process,
            addresses: greeting.bootstrap.split(',').map(str::to_owned).collect(),
            data: greeting.data,
            home,
        }
    }

    /// Runs `trialog` in another terminal, in the same directory: exit code, standard output, standard error.
    fn trialog(&self, arguments: &[&str]) -> (i32, String, String) {
        trialog(self.home.path(), arguments)
    }

    /// Orders what must succeed.
    fn dev(&self, order: &str, node: &str) {
        let (code, out, err) = self.trialog(&["dev", order, node]);
        assert_eq!((code, err.as_str()), (0, ""), "{order} {node}: {out}");
        assert!(out.contains(&format!("node {node} ")), "{out}");
    }

    /// The output of `status`, once it exits with `code` and satisfies `condition`.
    fn status_when(&self, code: i32, condition: impl Fn(&Value) -> bool) -> Value {
        until_ok("the status is as expected", || {
            let (ended, out, err) = self.trialog(&["status", "--json"]);
            let status: Value =
                serde_json::from_str(&out).unwrap_or_else(|_| panic!("{ended}: {out}{err}"));
            if ended == code && condition(&status) {
                Ok(status)
            } else {
                Err(out)
            }
        })
    }

    /// Whether a node responds within half a second.
    fn responds(&self, node: usize) -> bool {
        Client::connect(&self.addresses[node - 1]).is_ok_and(|mut client| {
            client.timeout(Duration::from_millis(500));
            client.metadata().is_ok()
        })
    }
}

/// Creates the topic `t` with a partition on each node.
fn create_topic(client: &mut Client) {
    let topic = CreatableTopic::default()
        .with_name(TopicName(text("t")))
        .with_num_partitions(3)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    let response = client.call(7, &request).expect("an answer");
    assert_eq!(response.topics[0].error_code, 0);
}

fn trialog(home: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(binary());
    command.args(arguments).current_dir(home);
    let outcome = Outcome::of(&mut command);
    (outcome.code, outcome.stdout, outcome.stderr)
}

#[test]
fn one_command_is_a_cluster_until_it_is_stopped() {
    let mut cluster = DevCluster::start();
    let mut clients: Vec<Client> = cluster
        .addresses
        .iter()
        .map(|address| Client::connect(address).expect("it listens"))
        .collect();
    for client in &mut clients {
        let metadata = client.metadata().expect("an answer");
        assert_eq!(metadata.brokers.len(), 3);
    }
    create_topic(&mut clients[0]);
    for client in &mut clients {
        let batch = batch(&[b"hello".to_vec()], PLAIN, Compression::None);
        until("each node takes records for one partition", || {
            let mut produce = |partition| client.produce("t", partition, -1, batch.clone());
            (0..3).any(|partition| produce(partition).expect("an answer").0 == 0)
        });
    }
    let (code, _, err) = cluster.trialog(&["dev", "-n", "1", "--port", "0"]);
    assert!(code == 1 && err.contains("already"), "{code}: {err}");

    cluster.process.interrupt();
    assert_eq!(cluster.process.wait(), 0);
    assert!(!Path::new(&cluster.data).exists(), "its data is gone");
    let log = cluster.process.stderr();
    for node in 1..=3 {
        assert!(!cluster.responds(node), "{node} is gone");
        let last = format!("node {node}: ");
        let mut node_lines = log.lines().filter(|line| line.starts_with(&last));
        let last = node_lines.next_back().expect("it speaks");
        assert!(last.ends_with("Stopped: everything is synced."), "{log}");
    }
}

#[test]
fn nodes_are_killed_paused_and_started_again_from_another_terminal() {
    let cluster = DevCluster::start();
    let assert_rejected = |arguments: &[&str], why: &str| {
        let (code, out, err) = cluster.trialog(arguments);
        assert_eq!((code, out.as_str()), (1, ""), "{err}");
        assert!(err.contains(why), "{err}");
    };
    cluster.dev("kill", "2");
    assert!(!cluster.responds(2));
    assert_rejected(&["dev", "kill", "2"], "node 2 is down");
    assert_rejected(&["dev", "pause", "2"], "node 2 is down");
    assert_rejected(&["dev", "kill", "4"], "the node ids are 1 to 3");
    cluster.dev("restart", "2");
    assert!(cluster.responds(2), "whoever restarts it waits for it");
    cluster.dev("pause", "3");
    assert!(!cluster.responds(3));
    assert!(cluster.responds(1) && cluster.responds(2));
    cluster.dev("resume", "3");
    assert!(cluster.responds(3));
    cluster.dev("restart", "1");
    assert!(cluster.responds(1), "a node that runs is restarted, too");

    let elsewhere = tempfile::tempdir().expect("another directory");
    let (code, _, err) = trialog(elsewhere.path(), &["dev", "kill", "2"]);
    let here = elsewhere.path().display().to_string();
    assert!(code == 1 && err.contains(&here), "{code}: {err}");
    assert!(err.contains("trialog dev -n 3"), "{err}");
    assert!(cluster.responds(2));
}

#[test]
fn an_added_broker_gets_replicas_and_is_remembered() {
    let data = tempfile::tempdir().expect("a directory");
    let arguments = ["-n", "1", "--data", data.path().to_str().expect("UTF-8")];
    let succeeds = |cluster: &DevCluster, line: &str| {
        let (code, out, err) = cluster.trialog(&Vec::from_iter(line.split(' ')));
        assert_eq!(code, 0, "{line}: {out}{err}");
        out
    };
    let mut cluster = DevCluster::start_with(&arguments);
    succeeds(&cluster, "topic create t -p 4 -r 1");
    assert!(succeeds(&cluster, "dev add").starts_with("node 2 serves clients at "));
    cluster.status_when(0, |all| all["nodes"][1]["state"] == "up");
    let plan = succeeds(&cluster, "cluster rebalance --yes");
    assert!(plan.contains("2 moves with 2 new replicas"), "{plan}");
    cluster.process.interrupt();
    assert_eq!(cluster.process.wait(), 0);

    let cluster = DevCluster::start_with(&arguments);
    assert_eq!(cluster.addresses.len(), 2);
    let all = cluster.status_when(0, |all| all["nodes"][1]["leads"] == 2);
    assert_eq!(all["nodes"][1]["is_controller"], false);
    assert!(succeeds(&cluster, "dev add").starts_with("node 3 serves clients at "));
    cluster.status_when(0, |all| all["nodes"][2]["state"] == "up");
    assert!(succeeds(&cluster, "topic create later").contains("replication factor 3"));
}

#[test]
fn status_reports_problems_and_remedies() {
    let cluster = DevCluster::start();
    let mut client = Client::connect(&cluster.addresses[0]).expect("it listens");
    create_topic(&mut client);
    // The first node to respond may be the last to learn of the topic.
    let all = cluster.status_when(0, |all| all["topics"][0]["partitions"] == 3);
    for (node, address) in cluster.addresses.iter().enumerate() {
        assert_eq!(all["nodes"][node]["address"], *address);
        assert_eq!(all["nodes"][node]["leads"], 1);
    }
    let active = all["active_controller"].as_u64().expect("a number") as usize;
    let killed = active % 3 + 1;

    cluster.dev("kill", &killed.to_string());
    // The cluster needs two seconds to notice, clients do not.
    cluster.status_when(1, |all| all["nodes"][killed - 1]["state"] != "up");
    // The controller moves the leaders in one metadata batch and fences the broker in the next, so wait for the later one.
    let all = cluster.status_when(1, |all| all["nodes"][killed - 1]["state"] == "down");
    assert_eq!(all["topics"][0]["without_leader"], 1);
    until("people are told what to do", || {
        let (code, text, _) = cluster.trialog(&["status"]);
        let has_text = |what: String| text.contains(&what);
        code == 1
            && has_text(format!("Node {killed} is down."))
            && has_text(format!("Start node {killed}."))
    });

    cluster.dev("kill", &active.to_string());
    cluster.status_when(1, |all| all["active_controller"].is_null());
    let (code, out, err) = trialog(cluster.home.path(), &["status", "-b", "127.0.0.1:1"]);
    assert_eq!((code, out.as_str()), (2, ""), "nothing is known: {err}");
    assert!(err.contains("127.0.0.1:1 cannot be reached"), "{err}");
}
