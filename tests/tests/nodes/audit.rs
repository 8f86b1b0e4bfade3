//! The audit trail of a real cluster, whose operator logs in and uses each node in turn.

use std::cell::RefCell;

use serde_json::{Value, json};
use trialog_sasl::Mechanism;
use trialog_tests::broker::{Kind, free_address};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::sasl::{self, PASSWORD};

use super::logs::{await_line, lines};

const SECRET: &str = "no-log-may-show-this";

/// Commands, each with the fields of the line that it causes. `null` stands for no line.
fn commands() -> Vec<(String, Value)> {
    let secret_property = format!("cluster config -X my.plugin.token={SECRET}");
    let commands = [
        (
            "topic create orders -p 1 -r 3 -X retention.ms=900000",
            json!({"event": "topic_created", "topic": "orders", "replication_factor": 3, "configs": "retention.ms=900000"}),
        ),
        ("produce orders", Value::Null),
        (
            "acl add --principal * --operation all --topic *",
            json!({"event": "acl_created", "principal": "User:*", "operation": "All", "resource": "*", "permission": "Allow"}),
        ),
        (
            "acl remove --principal * --all",
            json!({"event": "acl_deleted", "principal": "User:*", "resource_type": "Topic"}),
        ),
        // The level must not silence the lines that follow.
        (
            "cluster config -X trialog.log.level=error",
            json!({"event": "config_changed", "kind": "broker", "resource": "", "value": "error"}),
        ),
        (
            "topic alter orders -X retention.ms=600000",
            json!({"event": "config_changed", "resource": "orders", "property": "retention.ms", "value": "600000", "previous": "900000"}),
        ),
        ("topic alter orders -X retention.ms=600000", Value::Null),
        (
            &secret_property,
            json!({"event": "config_changed", "property": "my.plugin.token", "value": "[hidden]"}),
        ),
        (
            "user set bob --mechanism SCRAM-SHA-512",
            json!({"event": "credential_set", "name": "bob", "replaced": false}),
        ),
        (
            "user set bob --mechanism SCRAM-SHA-512",
            json!({"event": "credential_set", "name": "bob", "replaced": true}),
        ),
        (
            "user delete bob",
            json!({"event": "credential_deleted", "name": "bob"}),
        ),
        (
            "quota set --user bob producer_byte_rate=1000",
            json!({"event": "quota_changed", "entity": "user=bob", "quota": "producer_byte_rate", "value": 1000.0}),
        ),
        (
            "group reset a\nb -t orders --to start",
            json!({"event": "offsets_reset", "offsets": "0:0"}),
        ),
        (
            "group reset a\nb -t orders --to end",
            json!({"event": "offsets_reset", "group": "a\nb", "topic": "orders", "offsets": "0:0->1"}),
        ),
        (
            "group reset a\nb -t orders --to start",
            json!({"event": "offsets_reset", "offsets": "0:1->0"}),
        ),
        (
            "group delete a\nb",
            json!({"event": "group_deleted", "group": "a\nb"}),
        ),
        (
            "group reset queue --share -t orders --to end",
            json!({"event": "offsets_reset", "group": "queue", "offsets": "0:1"}),
        ),
        (
            "group delete queue",
            json!({"event": "group_deleted", "group": "queue"}),
        ),
        (
            "topic delete-records orders --before end",
            json!({"event": "records_deleted", "log": "orders-0", "start": 0, "end": 1}),
        ),
        (
            "topic alter orders --partitions 2",
            json!({"event": "partitions_added", "partitions": 2, "previous": 1}),
        ),
        (
            "topic delete orders",
            json!({"event": "topic_deletion_requested", "topic": "orders"}),
        ),
    ];
    Vec::from_iter(commands.map(|(command, line)| (command.to_owned(), line)))
}

#[test]
fn each_change_has_one_line_with_its_user_and_no_secret() {
    let jaas = sasl::jaas_line(Mechanism::Plain, "alice");
    let users = jaas.replace(';', &format!(" user_alice=\"{PASSWORD}\";"));
    let properties = [
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:ANONYMOUS;User:alice"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.login.plain.sasl.jaas.config", &users),
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ];
    let addresses = RefCell::new(Vec::new());
    let cluster = Cluster::start_with(Kind::Trialog, &properties, |setup| {
        let address = free_address();
        addresses.borrow_mut().push(address.clone());
        setup
            .with_listener("LOGIN", "SASL_PLAINTEXT", &address)
            .with_variable("TRIALOG_LOG_FORMAT", "json")
    });
    let nodes = cluster.all_running();
    let logs = Vec::from_iter(nodes.iter().map(|node| node.log_path().to_owned()));
    let file = nodes[0].home().join("alice.properties");
    let login =
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={jaas}");
    std::fs::write(&file, login).expect("written");

    let mut expected = Vec::new();
    let addresses = addresses.into_inner();
    for ((command, mut line), address) in commands().into_iter().zip(addresses.iter().cycle()) {
        let reads_stdin = command.starts_with("user set") || command.starts_with("produce");
        let command = format!("{command} --command-config {}", file.display());
        Cli(address.clone()).pipe(&command, if reads_stdin { SECRET } else { "" });
        if !line.is_null() {
            line["user"] = "alice".into();
            line["address"] = "127.0.0.1".into();
            await_line(&logs, &line);
            expected.push(line["event"].to_string());
        }
    }

    let all = lines(&logs);
    let is_of_alice = |line: &&Value| line["audit"] == true && line["user"] == "alice";
    let logged = all.iter().filter(is_of_alice);
    let mut logged = Vec::from_iter(logged.map(|line| line["event"].to_string()));
    logged.sort();
    expected.sort();
    assert_eq!(logged, expected);
    for line in all.iter().map(Value::to_string) {
        assert!(!line.contains(SECRET) && !line.contains(PASSWORD), "{line}");
    }
}
