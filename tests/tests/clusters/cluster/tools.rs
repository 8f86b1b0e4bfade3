//! Java's tools that look at replicas: all of them see three, in sync and alike.

use kafka_protocol::records::Compression;
use trialog_tests::cli::Process;
use trialog_tests::client::{PLAIN, batch};

use super::*;

const RECORDS: usize = 300;

/// Values of a table whose columns are words, by the name of the column.
fn column(table: &str, name: &str) -> Vec<String> {
    let mut rows = table.lines().map(|line| line.split_whitespace());
    let at = rows.find_map(|mut row| row.position(|word| word == name));
    let at = at.unwrap_or_else(|| panic!("no {name} in {table}"));
    let values = rows.filter_map(|mut row| row.nth(at));
    values.map(str::to_owned).collect()
}

#[test]
#[ignore = "needs kafka"]
fn javas_tools_find_all_replicas_alike() {
    let cluster = Cluster::start(&[]);
    let bootstraps = cluster.bootstraps();
    let on_all = ["--create", "--topic", "t", "--replica-assignment", "2:3:1"];
    topic_command(&bootstraps[0], &on_all);
    let mut leader = Client::connect(&bootstraps[1]).expect("it serves");
    for _ in 0..RECORDS {
        let record = batch(&[b"a record".to_vec()], PLAIN, Compression::None);
        assert_eq!(leader.produce("t", 0, -1, record).expect("answered").0, 0);
    }

    let described = topic_command(&bootstraps[2], &["--describe", "--topic", "t"]);
    for part in ["Leader: 2", "Replicas: 2,3,1", "Isr: 2,3,1"] {
        assert!(described.contains(part), "no {part} in {described}");
    }
    let quorum = ["--bootstrap-server", &bootstraps[0], "describe"];
    let quorum = tool("MetadataQuorumCommand", &quorum, &["--replication"]);
    let mut roles = column(&quorum, "Status");
    roles.sort();
    assert_eq!(roles, ["Follower", "Follower", "Leader"], "{quorum}");

    let sizes = ["--describe", "--topic-list", "t"];
    let to = ["--bootstrap-server", &bootstraps[0]];
    let sizes = tool("LogDirsCommand", &to, &sizes);
    let sizes = sizes.lines().find(|line| line.starts_with('{'));
    let sizes: serde_json::Value = serde_json::from_str(sizes.expect("JSON")).expect("JSON");
    let brokers = sizes["brokers"].as_array().expect("brokers");
    let size = |broker: &serde_json::Value| {
        let partition = &broker["logDirs"][0]["partitions"][0];
        assert_eq!(
            (&partition["partition"], &partition["offsetLag"]),
            (&"t-0".into(), &0.into())
        );
        partition["size"].as_u64().expect("a size")
    };
    let sizes: BTreeSet<u64> = brokers.iter().map(size).collect();
    assert_eq!((brokers.len(), sizes.len()), (NODES, 1), "{sizes:?}");

    // It reads each replica from the broker that has it, and never ends.
    let mut command = java("org.apache.kafka.tools.ReplicaVerificationTool");
    command.args(["--broker-list", &bootstraps.join(",")]);
    command.args(["--topics-include", "t", "--time", "-2"]);
    command.args(["--report-interval-ms", "100", "--max-wait-ms", "100"]);
    let mut verification = Process::spawn(&mut command);
    let alike = format!("max lag is 0 for partition t-0 at offset {RECORDS} among 1 partitions");
    until("the replicas are found to be alike", || {
        let output = verification.stdout();
        assert!(!output.contains("match"), "{output}");
        let ended = verification.exit_status();
        assert!(ended.is_none(), "{ended:?}: {output}");
        output.contains(&alike)
    });
}
