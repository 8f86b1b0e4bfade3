//! Java's tools for replicas: they order them, elect the first one, and see it through every node.

use super::*;

/// The leader and replicas of the one partition of `t`, as a node reports them.
fn leader_and_replicas(node: &str) -> Option<(i32, Vec<i32>)> {
    let metadata = Client::connect(node).and_then(|mut client| client.metadata());
    let topics = metadata.ok()?.topics;
    let mut topics = topics.into_iter();
    let topic = topics.find(|topic| topic.name == Some(TopicName(text("t"))))?;
    let partition = topic.partitions.first()?;
    let replicas = partition.replica_nodes.iter().map(|id| id.0);
    Some((partition.leader_id.0, replicas.collect()))
}

#[test]
#[ignore = "needs kafka"]
fn javas_tools_order_replicas_and_elect_the_first() {
    let cluster = Cluster::start(&[]);
    let bootstraps = cluster.bootstraps();
    let on_all = ["--create", "--topic", "t", "--replica-assignment", "1:2:3"];
    topic_command(&bootstraps[0], &on_all);
    let home = tempfile::tempdir().expect("a home");
    let plan = home.path().join("plan.json");
    for (bootstrap, order) in bootstraps.iter().zip([[3, 1, 2], [2, 3, 1], [1, 3, 2]]) {
        let json = format!(
            r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,"replicas":{order:?}}}]}}"#
        );
        fs::write(&plan, json).expect("written");
        let plan = plan.display().to_string();
        let reassign = |action: &str| {
            let file = ["--reassignment-json-file", &plan, action];
            let class = "reassign.ReassignPartitionsCommand";
            tool(class, &["--bootstrap-server", bootstrap], &file)
        };
        let begun = reassign("--execute");
        assert!(
            begun.contains("Successfully started partition reassignment"),
            "{begun}"
        );
        let done = reassign("--verify");
        assert!(done.contains("t-0 is completed"), "{done}");
        let preferred = [
            "--election-type",
            "preferred",
            "--topic",
            "t",
            "--partition",
            "0",
        ];
        let elected = tool(
            "LeaderElectionCommand",
            &["--bootstrap-server", bootstrap],
            &preferred,
        );
        assert!(
            elected.contains("Successfully completed leader election"),
            "{elected}"
        );
        let expected = Some((order[0], order.to_vec()));
        until("every node knows the new leader", || {
            bootstraps
                .iter()
                .all(|node| leader_and_replicas(node) == expected)
        });
    }
}
