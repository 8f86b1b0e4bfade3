//! Subscriptions by name and by regular expression, and the choice of the assignor.

use super::*;

#[test]
fn a_topic_that_a_member_unsubscribes_from_is_revoked_at_once() {
    let mut fleet = Fleet::new(&[], &[("t", 2), ("u", 2)]);
    fleet.join("a", &["t", "u"]);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id: "a".into(),
        member_epoch: 2,
        subscribed_topic_names: Some(vec!["u".into()]),
        ..Default::default()
    };
    // The assignment interval has not passed, so the target still has both topics.
    let response = fleet.heartbeat(request);
    assert_eq!(
        response.assignment.expect("others").topic_partitions.len(),
        1
    );
    assert_eq!(fleet.state(), "Assigning");
}

#[test]
fn members_with_different_topics_share_what_they_have_in_common() {
    let mut fleet = Fleet::new(&[], &[("t", 6), ("u", 2)]);
    fleet.join("a", &["t", "u"]);
    fleet.join("b", &["t"]);
    fleet.settle();
    assert_eq!(fleet.partition_counts(), [4, 4]);
    assert!(fleet.owned("a").ends_with("u:0,1"));
}

#[test]
fn an_expression_has_the_topics_that_match_and_those_that_come_later() {
    let mut fleet = Fleet::new(&[], &[("logs-a", 1), ("logs-b", 1), ("other", 1)]);
    let response = fleet.join_matching("a", "logs-.*");
    assert_eq!(
        (response.error_code, response.member_epoch),
        (ErrorCode::NONE, 2)
    );
    assert_eq!(fleet.owned("a"), "logs-a:0 logs-b:0");
    assert!(fleet.group().is_subscribed_to("logs-a") && !fleet.group().is_subscribed_to("other"));

    fleet.change_topics(&[("logs-c", 1)]);
    fleet.round();
    assert_eq!(fleet.epoch(), 2, "refreshes are at least ten seconds apart");
    fleet.round();
    assert_eq!(
        (fleet.owned("a"), fleet.epoch()),
        ("logs-a:0 logs-b:0 logs-c:0".into(), 3)
    );
    let written = fleet.bench.log.len();
    fleet.round();
    fleet.round();
    fleet.round();
    assert_eq!(fleet.bench.log.len(), written, "nothing is new");

    fleet.leave("a", -1);
    assert!(!fleet.group().is_subscribed_to("logs-a"));
}

#[test]
fn topics_that_a_member_names_are_assigned_before_those_that_match() {
    let mut fleet = Fleet::new(&[], &[("logs-a", 1), ("t", 1)]);
    let consumer = Consumer {
        topics: vec!["t".into()],
        regex: Some("logs-.*".into()),
        ..Consumer::default()
    };
    fleet.consumers.insert("a".into(), consumer);
    fleet.beat("a");
    assert_eq!(fleet.owned("a"), "t:0");
    fleet.settle();
    assert_eq!(fleet.owned("a"), "logs-a:0 t:0");
}

#[test]
fn an_expression_with_many_topics_is_looked_up_in_steps() {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let mut fleet = Fleet::new(&[], &[]);
    for letter in NAMES {
        for number in 0..100 {
            let name: &'static str = format!("{letter}{number:02}").leak();
            let id = fleet.bench.create_topic(name, 1);
            fleet.names.insert(id, name);
        }
    }
    let response = fleet.join_matching("m", "[bc]1.");
    assert_eq!(
        (response.member_epoch, fleet.owned("m")),
        (1, String::new())
    );
    fleet.settle();
    assert_eq!(fleet.consumers["m"].owned.len(), 20);
}

#[test]
fn a_large_expression_matches_few_topics_per_step() {
    let mut fleet = Fleet::new(&[], &[]);
    for number in 0..20 {
        let name: &'static str = format!("t{number:02}").leak();
        let id = fleet.bench.create_topic(name, 1);
        fleet.names.insert(id, name);
    }
    assert_eq!(fleet.join_matching("small", "t.*").member_epoch, 2);
    fleet.leave("small", -1);
    fleet.join_matching("large", "(.{0,30}){30}");
    assert_eq!(fleet.owned("large"), "", "one step scans only five topics");
    fleet.settle();
    assert_eq!(fleet.consumers["large"].owned.len(), 20);
}

#[test]
fn an_invalid_expression_is_rejected_and_changes_nothing() {
    let mut fleet = Fleet::new(&[], &[("t", 1)]);
    let response = fleet.join_matching("a", "(t");
    assert_eq!(response.error_code, ErrorCode::INVALID_REGULAR_EXPRESSION);
    assert!(fleet.bench.log.is_empty());
}

#[test]
fn a_member_that_changes_its_expression_gives_up_what_does_not_match() {
    let mut fleet = Fleet::new(&[], &[("t", 1), ("u", 1)]);
    fleet.join_matching("a", ".*");
    assert_eq!(fleet.owned("a"), "t:0 u:0");
    let consumer = fleet.consumers.get_mut("a").unwrap();
    consumer.regex = Some("u".into());
    consumer.missed_response = true;
    fleet.settle();
    assert_eq!(fleet.owned("a"), "u:0");
    let expressions = fleet
        .group()
        .expressions
        .iter()
        .map(|(text, _)| text.clone());
    assert_eq!(expressions.collect::<Vec<_>>(), ["u"]);
}

#[test]
fn members_vote_for_an_assignor() {
    let topics = [("t", 3), ("u", 3)];
    let mut fleet = Fleet::new(&[], &topics);
    fleet.join("a", &["t", "u"]);
    fleet.join("b", &["t", "u"]);
    fleet.settle();
    assert_eq!(fleet.all_owned(), ["t:0,1,2", "u:0,1,2"]);
    for id in ["a", "b"] {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: id.into(),
            member_epoch: fleet.consumers[id].epoch,
            server_assignor: Some("range".into()),
            ..Default::default()
        };
        let response = fleet.heartbeat(request);
        fleet
            .consumers
            .get_mut(id)
            .expect("there")
            .on_response(&response);
    }
    fleet.settle();
    assert_eq!(fleet.epoch(), 4, "one vote was enough");
    assert_eq!(fleet.all_owned(), ["t:0,1 u:0,1", "t:2 u:2"]);
}

#[test]
fn the_first_configured_assignor_is_the_default() {
    let properties = [("group.consumer.assignors", "range,uniform")];
    let mut fleet = Fleet::new(&properties, &[("t", 2), ("u", 2)]);
    fleet.join("a", &["t", "u"]);
    fleet.join("b", &["t", "u"]);
    fleet.settle();
    assert_eq!(fleet.all_owned(), ["t:0 u:0", "t:1 u:1"]);
}

#[test]
fn partitions_move_when_a_slowly_resolved_expression_matches_nothing() {
    let mut fleet = Fleet::new(&[], &[("shared", 2)]);
    for number in 0..300 {
        fleet.bench.create_topic(format!("t{number:03}").leak(), 1);
    }
    fleet.join("by-name", &["shared"]);
    fleet.join_matching("by-regex", "sh.*");
    fleet.settle();
    assert_eq!(fleet.consumers["by-name"].owned.len(), 1);
    let member = fleet.consumers.get_mut("by-regex").expect("a member");
    member.regex = Some("none".into());
    member.missed_response = true;
    fleet.beat("by-regex");
    fleet.settle();
    assert_eq!(fleet.consumers["by-name"].owned.len(), 2);
}
