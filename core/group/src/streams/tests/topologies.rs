//! Validation of topologies, and the topics and tasks that follow from them.

use trialog_wire::PartitionRecord;
use trialog_wire::streams_group_heartbeat_request::CopartitionGroup;

use super::*;

fn notify(app: &mut Application, topic: Name) {
    app.bench
        .step(|groups, ctx| groups.on_topics(ctx, &[topic.into()], &[]));
}

fn missing(app: &mut Application) -> Vec<String> {
    let topics = app.beat_with("a", |_| {}).missing_topics;
    topics
        .iter()
        .map(|topic| format!("{}:{}", topic.name, topic.num_partitions))
        .collect()
}

#[test]
fn a_group_has_tasks_only_while_its_topics_fit() {
    let mut app = Application::new(&[], &[]);
    assert_eq!(app.statuses("a"), [StatusCode::MissingSourceTopics as i8]);
    let topic_id = app.bench.create_topic("lines", 1);
    notify(&mut app, "lines");
    assert_eq!(missing(&mut app), ["counts:1", "words:1"]);
    for topic in ["words", "counts"] {
        assert_eq!(app.statuses("a"), [StatusCode::MissingInternalTopics as i8]);
        assert_eq!((app.beat("a").as_str(), app.state()), ("", "NotReady"));
        app.bench.create_topic(topic, 1);
        notify(&mut app, topic);
    }
    assert_eq!(app.settle(["a"]), ["0_0 1_0"]);

    let partition = PartitionRecord {
        topic_id,
        partition_id: 1,
        replicas: vec![1],
        ..Default::default()
    };
    app.bench
        .image
        .apply(partition.into(), &mut Default::default())
        .expect("new");
    notify(&mut app, "lines");
    assert_eq!(
        app.statuses("a"),
        [StatusCode::IncorrectlyPartitionedTopics as i8]
    );
    assert!(app.beat("a").is_empty() && missing(&mut app).is_empty());
}

#[test]
fn counts_follow_the_largest_input_then_copartitioning_then_the_tasks() {
    let mut app = Application::new(&[], &[("small", 2), ("large", 5), ("table", 3)]);
    let mut join = subtopology("1", &["table"], &["joined"], &[], &["store"]);
    join.copartition_groups = vec![CopartitionGroup {
        source_topics: vec![0],
        repartition_source_topics: vec![0],
        ..Default::default()
    }];
    app.topology.subtopologies = vec![
        subtopology("0", &[], &["plain"], &["last"], &[]),
        join,
        subtopology("2", &["small", "large"], &[], &["plain", "joined"], &[]),
        subtopology("3", &[], &["last"], &[], &[]),
    ];
    assert_eq!(
        missing(&mut app),
        ["joined:3", "last:5", "plain:5", "store:3"]
    );
}

#[test]
fn an_invalid_topology_writes_nothing() {
    let mut app = Application::new(&[], &TOPICS);
    let flaws: [fn(&mut Vec<Subtopology>); 6] = [
        |all| {
            *all = vec![
                subtopology("0", &[], &["a"], &["b"], &[]),
                subtopology("1", &[], &["b"], &["a"], &[]),
            ]
        },
        |all| all[0].source_topics.clear(),
        |all| all[1].subtopology_id = "0".into(),
        |all| all[1].source_topics.push("lines".into()),
        |all| all[1].state_changelog_topics[0].partitions = 2,
        |all| {
            all[0].copartition_groups.push(CopartitionGroup {
                source_topics: vec![-1],
                ..Default::default()
            })
        },
    ];
    for flaw in flaws {
        let error = app.error("a", |request| {
            flaw(&mut request.topology.as_mut().expect("a join").subtopologies)
        });
        assert_eq!(error, ErrorCode::STREAMS_INVALID_TOPOLOGY);
    }
    assert!(app.bench.log.is_empty());
}

#[test]
fn only_an_equal_or_an_older_topology_may_join() {
    let mut app = Application::new(&[], &TOPICS);
    app.beat("a");
    app.bench.restart();
    app.topology.subtopologies.reverse();
    assert!(app.statuses("b").is_empty());
    app.topology.epoch = 2;
    assert_eq!(app.error("c", |_| {}), ErrorCode::INVALID_REQUEST);
    app.topology.epoch = 1;
    app.topology.subtopologies.remove(0);
    assert_eq!(app.error("c", |_| {}), ErrorCode::INVALID_REQUEST);
    app.topology.epoch = 0;
    assert_eq!(app.statuses("c"), [StatusCode::StaleTopology as i8]);
}
