//! Logs of partitions that are not in the metadata.

use std::time::Duration;

use trialog_base::event::Event;
use trialog_wire::ErrorCode;

use super::clients::{create_topic, fetch, fetched, produce, produced};
use super::world::{World, batch};

/// A lost or outdated metadata log costs no records: the topics' logs are set aside until the right metadata log is back.
#[test]
fn records_outlive_the_loss_of_the_metadata_log() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    // The lost metadata log is longer than its temporary replacement.
    let _ = create_topic(&mut world, conn, "u", 10);
    let response = world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);

    world.rename("__cluster_metadata-0", "saved");
    world.format();
    world.restart();
    let is_warning = |event: &Event| matches!(event, Event::Note { message, .. } if message.contains("is renamed to"));
    assert!(world.events.iter().any(is_warning), "{:?}", world.events);
    let strays = |world: &mut World| -> Vec<String> {
        let names = world.names().into_iter();
        names
            .filter(|name| name.starts_with("t-") && name.ends_with("-stray"))
            .collect()
    };
    let stray = strays(&mut world).remove(0);
    assert!(stray.starts_with("t-0."), "{stray}");
    world.pass(Duration::from_hours(2));
    world.restart();
    assert_eq!(
        strays(&mut world),
        std::slice::from_ref(&stray),
        "it is never removed"
    );

    world.rename("__cluster_metadata-0", "wrong");
    world.rename("saved", "__cluster_metadata-0");
    world.rename(&stray, "t-0");
    world.restart();
    let conn = world.connect();
    let response = world.call(conn, 13, &fetch(topic, 0));
    assert_eq!(
        super::clients::bytes(fetched(&response)),
        batch(&["a", "b"]).len()
    );
}

/// A flipped bit in the file that holds the log's topic id must not empty the partition.
#[test]
fn a_log_with_a_damaged_identity_is_offline_and_not_recreated() {
    for at in [3, 26, 30] {
        let mut world = World::ready();
        let conn = world.connect();
        let topic = create_topic(&mut world, conn, "t", 1);
        let response = world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
        assert_eq!(produced(&response).error_code, ErrorCode::NONE);

        world.corrupt("t-0/partition.metadata", at);
        world.restart();
        let conn = world.connect();
        let response = world.call(conn, 13, &fetch(topic, 0));
        assert_eq!(
            fetched(&response).error_code,
            ErrorCode::KAFKA_STORAGE_ERROR,
            "{at}"
        );
        assert!(world.names().contains(&"t-0".to_owned()), "{at}");

        world.corrupt("t-0/partition.metadata", at);
        world.restart();
        let conn = world.connect();
        let response = world.call(conn, 13, &fetch(topic, 0));
        let batch_len = batch(&["a", "b"]).len();
        assert_eq!(super::clients::bytes(fetched(&response)), batch_len, "{at}");
    }
}

/// Nor may it reset a partition to offset 0 after retention has deleted all its records.
#[test]
fn a_log_whose_records_are_all_deleted_keeps_its_offsets() {
    let mut world = World::with(&[
        ("log.retention.ms", "1000"),
        ("log.retention.check.interval.ms", "1000"),
    ]);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let response = world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    world.pass(Duration::from_mins(5));
    let conn = world.connect();
    let response = world.call(conn, 13, &fetch(topic, 0));
    let error = fetched(&response).error_code;
    assert_eq!(error, ErrorCode::OFFSET_OUT_OF_RANGE, "they are gone");

    world.corrupt("t-0/partition.metadata", 15);
    world.restart();
    let conn = world.connect();
    let response = world.call(conn, 13, &fetch(topic, 2));
    let error = fetched(&response).error_code;
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
}
