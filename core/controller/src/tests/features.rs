//! Upgrades and downgrades of feature levels.

use trialog_metadata::features::METADATA_VERSION_MAX;
use trialog_wire::update_features_request::FeatureUpdateKey;
use trialog_wire::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::*;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

fn request(updates: &[(&'static str, i16, i8)]) -> UpdateFeaturesRequest {
    let update = |(name, level, upgrade_type): &(&'static str, i16, i8)| FeatureUpdateKey {
        feature: (*name).into(),
        max_version_level: *level,
        upgrade_type: *upgrade_type,
        ..Default::default()
    };
    UpdateFeaturesRequest {
        feature_updates: updates.iter().map(update).collect(),
        ..Default::default()
    }
}

impl World {
    fn update(&mut self, updates: &[(&'static str, i16, i8)]) -> UpdateFeaturesResponse {
        let outcome = self
            .controller
            .update_features(&request(updates), 1, &Default::default());
        self.append(outcome.records);
        self.check();
        outcome.response
    }

    fn level(&self, name: &str) -> i16 {
        self.committed.features.get(name).copied().unwrap_or(0)
    }
}

#[test]
fn levels_rise_and_fall_together_or_not_at_all() {
    let mut world = World::started_at(22, &[]);
    let up = [
        ("group.version", 1, UPGRADE),
        ("metadata.version", 23, UPGRADE),
    ];
    let response = world.update(&up);
    assert_eq!(
        (response.error_code, response.results.len()),
        (ErrorCode::NONE, 2)
    );
    assert_eq!(
        (
            world.level("group.version"),
            world.level("metadata.version")
        ),
        (1, 23)
    );
    let one_is_wrong = [
        ("group.version", 0, SAFE_DOWNGRADE),
        ("metadata.version", 22, SAFE_DOWNGRADE),
    ];
    assert_eq!(
        world.update(&one_is_wrong).error_code,
        ErrorCode::INVALID_UPDATE_VERSION
    );
    assert_eq!(world.level("group.version"), 1);
    assert_eq!(world.update(&one_is_wrong[..1]).error_code, ErrorCode::NONE);
    assert_eq!(world.level("group.version"), 0);
    // No record changed between these levels.
    assert_eq!(
        world
            .update(&[("metadata.version", 29, UPGRADE)])
            .error_code,
        ErrorCode::NONE
    );
    assert_eq!(
        world
            .update(&[("metadata.version", 23, SAFE_DOWNGRADE)])
            .error_code,
        ErrorCode::NONE
    );
    assert_eq!(world.level("metadata.version"), 23);
    world.restart(2);
    world.check();
    assert_eq!(world.level("metadata.version"), 23);

    let mut only_tried = request(&up);
    only_tried.validate_only = true;
    let outcome = world
        .controller
        .update_features(&only_tried, 2, &Default::default());
    assert!(outcome.records.is_empty() && outcome.response.results.is_empty());
    assert_eq!(outcome.response.error_code, ErrorCode::NONE);
}

#[test]
fn invalid_updates_are_rejected_as_in_kafka() {
    let mut world = World::started(&[]);
    world.update(&[("group.version", 1, UPGRADE)]);
    let supported = format!(
        "Local controller 1 only supports versions 7-{}",
        METADATA_VERSION_MAX
    );
    let cases = [
        (
            ("group.version", 0, 0),
            "The controller does not support the given upgrade type.",
        ),
        (
            ("group.version", -1, UPGRADE),
            "A feature version cannot be less than 0.",
        ),
        (
            ("group.version", 2, UPGRADE),
            "Local controller 1 only supports versions 0-1",
        ),
        (
            ("future.version", 1, UPGRADE),
            "Local controller 1 does not support this feature.",
        ),
        (("metadata.version", 6, SAFE_DOWNGRADE), &supported),
        (
            ("group.version", 0, UPGRADE),
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade.",
        ),
        (
            ("kraft.version", 1, SAFE_DOWNGRADE),
            "Can't downgrade to a newer version.",
        ),
    ];
    let before = "The update failed for all features since the following feature had an error:";
    for ((name, level, upgrade_type), why) in cases {
        let response = world.update(&[(name, level, upgrade_type)]);
        assert_eq!(response.error_code, ErrorCode::INVALID_UPDATE_VERSION);
        let expected = format!("{before} Invalid update version {level} for feature {name}. {why}");
        assert_eq!(response.error_message.as_deref(), Some(expected.as_str()));
    }
    for (upgrade_type, why) in [
        (
            SAFE_DOWNGRADE,
            "Refusing to perform the requested downgrade because it might delete metadata information.",
        ),
        (
            UNSAFE_DOWNGRADE,
            "Unsafe metadata downgrade is not supported in this version.",
        ),
    ] {
        let response = world.update(&[("metadata.version", 29, upgrade_type)]);
        let expected =
            format!("{before} Unsupported metadata.version downgrade from 30 to 29. {why}");
        assert_eq!(response.error_message.as_deref(), Some(expected.as_str()));
    }
    assert_eq!(
        world.update(&[("kraft.version", 0, UPGRADE)]).error_code,
        ErrorCode::NONE
    );
}

/// Under an old metadata version, a node could register neither its controller nor its directories.
#[test]
fn an_upgrade_completes_the_registrations() {
    let mut world = World::started_at(7, &[]);
    world.create(vec![topic("old", 1)]);
    let known = world.committed.brokers[&1].clone();
    assert!(known.log_dirs.is_empty() && world.committed.controllers.is_empty());
    world.update(&[("metadata.version", 30, UPGRADE)]);
    let broker = &world.committed.brokers[&1];
    assert_eq!(broker.log_dirs, me(1).log_dirs);
    assert_eq!(
        (broker.broker_epoch, broker.fenced),
        (known.broker_epoch, false)
    );
    assert!(world.committed.controllers.contains_key(&1));
    world.create(vec![topic("new", 1)]);
    let new = world.committed.topics.by_name("new").expect("created");
    assert!(new.partitions[&0].directories[0].names_directory());
    world.restart(2);
    world.check();
}
