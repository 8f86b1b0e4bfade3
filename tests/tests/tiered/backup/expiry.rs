//! An expiry deletes the data that no remaining point needs, and nothing else.

use serde_json::json;
use trialog_extension::Report;
use trialog_extension::report::founding::FoundingReport;
use trialog_tests::broker::{Broker, full_or_smoke};
use trialog_tests::transactional::call;
use trialog_tests::wait::until;

use super::harness::{Backup, Service, Topics, generated, now_ms, start_node};

#[test]
fn deleted_records_are_freed_with_the_last_point_that_has_them() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 3);
    backup.run_once(&node);
    node.append("t", 3..6);
    backup.run_once(&node);
    node.cli().text("topic delete-records t --before 4");
    backup.run_once(&node);

    let objects = backup.objects();
    let expiry = json!({"oldest_point": 3, "points": 2, "objects": 1, "indexes": 1, "shrunk": 0});
    assert_eq!(backup.json("backup expire --keep 1h")["oldest_point"], 1);
    assert_eq!(backup.json("backup expire --keep 1ms --dry-run"), expiry);
    assert_eq!(backup.objects(), objects);

    assert_eq!(backup.expire(), expiry);
    assert_eq!(backup.occurrences("<record "), 3);
    backup.restore(&node, "--topic t --as restored");
    node.assert_numbered("restored", 4..6);
}

#[test]
fn overwritten_values_are_freed_after_a_recopy() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_topic(
        "t",
        1,
        &[("cleanup.policy", "compact"), ("segment.ms", "1")],
    );
    node.cli()
        .pipe("produce t -K :", "a:obsolete\nb:unchanged\n");
    backup.run_once(&node);
    assert_eq!(backup.occurrences("obsolete"), 1);
    let first_copy = backup.path(&backup.data_key(1));

    // A partition is copied again only when its backup has doubled in size.
    node.cli().pipe("produce t -k a", "large".repeat(100));
    node.cli().pipe("produce t -k c", "active");
    until("the topic is compacted", || {
        node.read("t").records.len() == 3
    });
    let mut service = Service::start(
        &backup,
        &node.bootstrap(),
        "--interval 200ms --recopy-interval 1s",
    );
    until("the first copy has expired", || {
        service.await_point();
        backup.expire();
        !first_copy.exists()
    });
    service.process.stop();

    assert_eq!(backup.occurrences("obsolete"), 0);
    backup.restore(&node, "--topic t --as restored");
    assert_eq!(node.read("restored"), node.read("t"));
}

#[test]
fn every_remaining_point_is_intact_while_a_backup_runs() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("t", 10);
    let mut service = Service::start(&backup, &node.bootstrap(), "--interval 200ms --topics t");
    service.await_point();
    let mut deleted_objects = 0;
    for round in 1..=full_or_smoke(30_i64, 3) {
        let started_ms = now_ms();
        let end = round * 10;
        node.append("t", end..end + 10);
        service.await_point();
        node.cli()
            .text(&format!("topic delete-records t --before {}", end + 5));
        service.await_point();

        // The points of this round remain. The first of them need records that the last do not.
        let expiry = backup.json(&format!("backup expire --keep {}ms", now_ms() - started_ms));
        deleted_objects += expiry["objects"].as_u64().expect("a count");
        let oldest = expiry["oldest_point"].as_u64().expect("a point");
        let points = oldest..=service.await_point();
        let verdicts = Vec::from_iter(
            points.map(|point| backup.json(&format!("backup verify --point {point}"))),
        );
        let offset = |name: &str| verdicts[0]["topics"]["t"][0][name].as_i64().expect(name);
        let name = format!("round-{round}");
        backup.restore(&node, &format!("--point {oldest} --topic t --as {name}"));
        node.assert_numbered(&name, offset("start")..offset("end"));
    }
    assert!(deleted_objects > 0);
    service.process.stop();
}

#[test]
fn a_few_needed_records_do_not_keep_a_large_object() {
    let node = start_node();
    let backup = Backup::temporary();
    node.create_numbered("kept", 20);
    node.create_numbered("purged", 5000);
    backup.run_once(&node);
    node.cli().text("topic delete-records purged --before end");
    backup.run_once(&node);
    assert_eq!(backup.expire()["shrunk"], 1);
    let needed = backup.json("backup verify")["bytes"]
        .as_u64()
        .expect("a size");
    let objects = backup
        .objects()
        .into_iter()
        .filter(|(key, _)| key.starts_with("data/"));
    assert!(objects.map(|(_, object)| object.len() as u64).sum::<u64>() <= 2 * needed);
    backup.run_once(&node);
    backup.restore(&node, "--topic kept --as restored");
    node.assert_numbered("restored", 0..20);
}

#[test]
fn the_objects_of_a_restore_follow_its_data_and_not_the_number_of_points() {
    let (node, backup, points) = (start_node(), Backup::temporary(), full_or_smoke(2000, 300));
    generated::write(
        &backup.path(""),
        None,
        points,
        1,
        1200,
        now_ms() - points * generated::INTERVAL_MS,
    );
    backup.expire();
    let objects = backup.objects().len();
    assert!(objects < 70, "{objects}");
    backup.restore(&node, "");
    assert_eq!(node.read(generated::TOPIC).records.len() as i64, points);
}

#[test]
fn a_clock_that_was_a_year_ahead_affects_only_its_own_points() {
    let (node, backup) = (start_node(), Backup::temporary());
    generated::write(
        &backup.path(""),
        founding_id(&node),
        2,
        1,
        10,
        now_ms() + 365 * 86_400_000,
    );
    node.create_numbered("t", 2);
    assert!(backup.run_once(&node)["written_ms"].as_i64() <= Some(now_ms()));
    assert_eq!(backup.json("backup verify --at -1ms")["point"], 3);
    assert_eq!(backup.expire()["oldest_point"], 3);
}

/// The points are 8 days old, so to them this machine's clock has jumped ahead.
#[test]
fn a_clock_that_jumps_ahead_expires_no_point_and_does_not_stop_the_expiry() {
    let (node, backup) = (start_node(), Backup::temporary());
    generated::write(
        &backup.path(""),
        founding_id(&node),
        3,
        1,
        10,
        now_ms() - 8 * 86_400_000,
    );
    let oldest =
        |keep: &str| backup.json(&format!("backup expire --keep {keep}"))["oldest_point"].take();
    assert_eq!(oldest("7d"), 1);

    // The backup has that clock too, and its next point lacks the topic.
    node.create_numbered("t", 2);
    backup.run_once(&node);
    assert_eq!(oldest("7d"), 1);
    backup.run_once(&node);
    backup
        .spawn("backup expire --keep 1h")
        .fails(0, "point 1 stays");
    backup.restore(&node, "--point 3");
    assert_eq!(node.read(generated::TOPIC).records.len(), 3);

    assert_eq!(oldest("4m"), 3);
    assert_eq!(oldest("1ms"), 5);
}

fn founding_id(node: &Broker) -> Option<String> {
    let mut client = node.client();
    let id = client.metadata().expect("metadata").brokers[0].node_id.0;
    let response = call(&mut client, 4, &FoundingReport::request(id));
    Some(FoundingReport::read(&response)?.0.unwrap_or_default())
}
