//! Properties and feature levels that change while the node runs.

use trialog_metadata::Resource;
use trialog_wire::alter_configs_request::{self, AlterConfigsResource};
use trialog_wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::incremental_alter_configs_request::{self, AlterableConfig};
use trialog_wire::update_features_request::FeatureUpdateKey;
use trialog_wire::{
    AlterConfigsRequest, ApiVersionsRequest, DescribeConfigsRequest, ErrorCode,
    IncrementalAlterConfigsRequest, Str, UpdateFeaturesRequest,
};

use super::clients::{create_topic, produce, produced};
use super::world::World;

const SET: i8 = 0;
const DELETE: i8 = 1;

type Alteration<'a> = (i8, &'a str, &'a [(&'a str, i8, Option<&'a str>)]);

fn text(text: &str) -> Str {
    Str::from(text.to_owned())
}

fn request(resources: &[Alteration]) -> IncrementalAlterConfigsRequest {
    let resource = |(kind, name, configs): &Alteration| {
        let config = |(name, operation, value): &(&str, i8, Option<&str>)| AlterableConfig {
            name: text(name),
            config_operation: *operation,
            value: value.map(text),
            ..Default::default()
        };
        incremental_alter_configs_request::AlterConfigsResource {
            resource_type: *kind,
            resource_name: text(name),
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        }
    };
    IncrementalAlterConfigsRequest {
        resources: resources.iter().map(resource).collect(),
        ..Default::default()
    }
}

/// The error code and message of each resource.
fn alter(world: &mut World, conn: ConnId, resources: &[Alteration]) -> Vec<(ErrorCode, String)> {
    let response = world.call(conn, 1, &request(resources));
    let results = response.responses.iter();
    let outcomes = results.map(|result| {
        let message = result.error_message.as_deref().unwrap_or_default();
        (result.error_code, message.to_owned())
    });
    outcomes.collect()
}

fn altered() -> Vec<(ErrorCode, String)> {
    vec![(ErrorCode::NONE, String::new())]
}

/// A property's value and source, as it is described.
fn described(world: &mut World, conn: ConnId, kind: i8, of: &str, name: &str) -> (String, i8) {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: text(of),
        configuration_keys: Some(vec![text(name)]),
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let response = world.call(conn, 4, &request);
    let configs = &response.results[0].configs;
    assert_eq!(configs.len(), 1, "{name}: {:?}", response.results);
    let value = configs[0].value.as_deref().unwrap_or_default();
    (value.to_owned(), configs[0].config_source)
}

#[test]
fn a_topic_goes_by_a_new_property_at_once_and_after_a_restart() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let large = produce(-1, topic, 0, &["a value of some length"]);
    let code = |world: &mut World, conn| produced(&world.call(conn, 13, &large)).error_code;
    assert_eq!(code(&mut world, conn), ErrorCode::NONE);
    let small = [("max.message.bytes", SET, Some("70"))];
    let changes = [(Resource::TOPIC, "t", &small[..])];
    assert_eq!(alter(&mut world, conn, &changes), altered());
    assert_eq!(code(&mut world, conn), ErrorCode::MESSAGE_TOO_LARGE);
    world.restart();
    let conn = world.connect();
    assert_eq!(code(&mut world, conn), ErrorCode::MESSAGE_TOO_LARGE);
    let shown = described(&mut world, conn, Resource::TOPIC, "t", "max.message.bytes");
    assert_eq!(shown, ("70".to_owned(), 1));
    let default = [("max.message.bytes", DELETE, None)];
    let changes = [(Resource::TOPIC, "t", &default[..])];
    assert_eq!(alter(&mut world, conn, &changes), altered());
    assert_eq!(code(&mut world, conn), ErrorCode::NONE);
}

#[test]
fn a_broker_goes_by_new_properties_and_its_topics_do() {
    let mut world = World::ready();
    let mut conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let large = produce(-1, topic, 0, &["a value of some length"]);
    let code = |world: &mut World, conn| produced(&world.call(conn, 13, &large)).error_code;
    let all = [
        ("message.max.bytes", SET, Some("70")),
        ("my.own", SET, Some("x")),
    ];
    let one = [("message.max.bytes", SET, Some("1000"))];
    let broker = Resource::BROKER;
    assert_eq!(alter(&mut world, conn, &[(broker, "", &all)]), altered());
    assert_eq!(code(&mut world, conn), ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(alter(&mut world, conn, &[(broker, "1", &one)]), altered());
    assert_eq!(
        code(&mut world, conn),
        ErrorCode::NONE,
        "one broker over all"
    );
    for _ in 0..2 {
        let shown = described(&mut world, conn, broker, "1", "message.max.bytes");
        assert_eq!(shown, ("1000".to_owned(), 2));
        let shown = described(&mut world, conn, broker, "", "message.max.bytes");
        assert_eq!(shown, ("70".to_owned(), 3));
        // An unknown property may be a secret.
        let shown = described(&mut world, conn, broker, "1", "my.own");
        assert_eq!(shown, (String::new(), 3));
        world.restart();
        conn = world.connect();
    }
}

#[test]
fn who_waits_for_a_connection_gets_it_when_more_are_allowed() {
    let mut world = World::with(&[("max.connections", "1")]);
    let first = world.connect();
    let second = world.connect();
    assert!(world.paused(second));
    let two = [("max.connections", SET, Some("2"))];
    let changes = [(Resource::BROKER, "", &two[..])];
    assert_eq!(alter(&mut world, first, &changes), altered());
    assert!(!world.paused(second));
    let third = world.connect();
    assert!(world.paused(third));
}

#[test]
fn a_broker_rejects_invalid_dynamic_properties() {
    let mut world = World::ready();
    let conn = world.connect();
    create_topic(&mut world, conn, "t", 1);
    let (malformed, invalid) = (ErrorCode::INVALID_REQUEST, ErrorCode::INVALID_CONFIG);
    let (broker, logger) = (Resource::BROKER, Resource::BROKER_LOGGER);
    let cases: &[(Alteration, ErrorCode, &str)] = &[
        (
            (broker, "2", &[]),
            malformed,
            "Unexpected broker id, expected 1, but received 2",
        ),
        (
            (broker, "01", &[]),
            malformed,
            "Unexpected broker id, expected 1, but received 01",
        ),
        (
            (broker, "a", &[]),
            malformed,
            "Node id must be an integer, but it is: a",
        ),
        ((99, "t", &[]), malformed, "Unknown resource type 99"),
        (
            (
                Resource::TOPIC,
                "t",
                &[
                    ("retention.ms", SET, Some("1")),
                    ("retention.ms", DELETE, None),
                ],
            ),
            malformed,
            "Error due to duplicate config keys",
        ),
        (
            (
                Resource::TOPIC,
                "t",
                &[("retention.ms", SET, None), ("segment.ms", 2, None)],
            ),
            malformed,
            "Null value not supported for : retention.ms, segment.ms",
        ),
        (
            (Resource::TOPIC, "t", &[("retention.ms", 4, Some("1"))]),
            malformed,
            "Unknown operations type 4",
        ),
        (
            (broker, "1", &[("num.partitions", SET, Some("2"))]),
            malformed,
            "Cannot update these configs dynamically: [num.partitions]",
        ),
        (
            (broker, "", &[("num.io.threads", 2, Some("2"))]),
            invalid,
            "Can't APPEND to key num.io.threads because its type is not LIST.",
        ),
        (
            (logger, "1", &[("kafka", SET, Some("INFO"))]),
            invalid,
            "Logger kafka does not exist!",
        ),
        (
            (logger, "1", &[("kafka", 2, Some("INFO"))]),
            malformed,
            "APPEND operation is not allowed for the BROKER_LOGGER resource",
        ),
        (
            (logger, "2", &[]),
            malformed,
            "Unexpected node id. Expected 1, but received 2",
        ),
        ((logger, "1", &[]), ErrorCode::NONE, ""),
    ];
    for (changes, code, message) in cases {
        let expected = [(*code, (*message).to_owned())];
        assert_eq!(alter(&mut world, conn, &[*changes]), expected);
    }
    // The results are in the order of the resources.
    let longer = [("retention.ms", SET, Some("5"))];
    let mixed = [
        (broker, "2", &longer[..]),
        (Resource::TOPIC, "t", &longer[..]),
        (Resource::GROUP, "g", &[][..]),
        (Resource::GROUP, "g", &[][..]),
        (Resource::TOPIC, "u", &longer[..]),
    ];
    let codes = alter(&mut world, conn, &mixed);
    let codes: Vec<_> = codes.into_iter().map(|(code, _)| code).collect();
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(
        codes,
        [malformed, ErrorCode::NONE, malformed, malformed, unknown]
    );
}

#[test]
fn a_controller_listener_checks_broker_properties_too() {
    let mut world = World::ready();
    let conn = world.connect_at(ListenerId(1));
    let broker = Resource::BROKER;
    let cases: &[(&[Alteration], &[ErrorCode])] = &[
        (
            &[(broker, "", &[("num.partitions", SET, Some("4"))])],
            &[ErrorCode::INVALID_REQUEST],
        ),
        (
            &[(broker, "7", &[])],
            &[ErrorCode::BROKER_ID_NOT_REGISTERED],
        ),
        (&[(99, "", &[])], &[ErrorCode::UNSUPPORTED_VERSION]),
        (
            &[
                (Resource::GROUP, "g", &[]),
                (Resource::GROUP, "h", &[]),
                (Resource::GROUP, "g", &[]),
            ],
            &[ErrorCode::INVALID_REQUEST, ErrorCode::NONE],
        ),
        (
            &[(Resource::BROKER_LOGGER, "1", &[("kafka", DELETE, None)])],
            &[ErrorCode::INVALID_CONFIG],
        ),
    ];
    for (changes, expected) in cases {
        let codes = alter(&mut world, conn, changes);
        let codes: Vec<_> = codes.into_iter().map(|(code, _)| code).collect();
        assert_eq!(codes, *expected, "{changes:?}");
    }
    let conn = world.connect();
    let shown = described(&mut world, conn, broker, "1", "num.partitions");
    assert_eq!(shown, ("1".to_owned(), 5));
}

#[test]
fn alter_configs_replaces_all_properties_of_a_resource() {
    let mut world = World::ready();
    let conn = world.connect();
    create_topic(&mut world, conn, "t", 1);
    let both = [
        ("retention.ms", SET, Some("5")),
        ("segment.ms", SET, Some("6")),
    ];
    let changes = [(Resource::TOPIC, "t", &both[..])];
    assert_eq!(alter(&mut world, conn, &changes), altered());
    let config = alter_configs_request::AlterableConfig {
        name: "segment.ms".into(),
        value: Some("7".into()),
        ..Default::default()
    };
    let request = AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: Resource::TOPIC,
            resource_name: "t".into(),
            configs: vec![config],
            ..Default::default()
        }],
        ..Default::default()
    };
    for version in 0..=2 {
        let response = world.call(conn, version, &request);
        assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    }
    let of = |world: &mut World, name| described(world, conn, Resource::TOPIC, "t", name);
    assert_eq!(of(&mut world, "segment.ms"), ("7".to_owned(), 1));
    assert_eq!(of(&mut world, "retention.ms").1, 5, "its default again");
}

#[test]
fn the_response_waits_until_the_change_is_durable() {
    let mut world = World::ready();
    let conn = world.connect();
    world.hold_syncs = true;
    let changes = [("consumer.session.timeout.ms", SET, Some("46000"))];
    let request = request(&[(Resource::GROUP, "g", &changes[..])]);
    let id = world.send(conn, 1, &request);
    world.settle();
    assert!(!world.has_response(conn));
    world.hold_syncs = false;
    world.settle();
    let response = world.receive::<IncrementalAlterConfigsRequest>(conn, id);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
}

#[test]
fn a_feature_level_is_finalized_for_good() {
    let mut world = World::ready();
    let conn = world.connect();
    let level = |world: &mut World, conn| {
        let request = ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let response = world.call(conn, 4, &request);
        let mut finalized = response.finalized_features.iter();
        let group = finalized.find(|feature| feature.name == "group.version");
        group.map_or(0, |feature| feature.max_version_level)
    };
    assert_eq!(level(&mut world, conn), 1, "as formatted");
    for (to, upgrade_type) in [(0, 2), (1, 1)] {
        let request = UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey {
                feature: "group.version".into(),
                max_version_level: to,
                upgrade_type,
                ..Default::default()
            }],
            ..Default::default()
        };
        let conn = world.connect();
        let response = world.call(conn, 2, &request);
        assert_eq!(
            response.error_code,
            ErrorCode::NONE,
            "{:?}",
            response.error_message
        );
        world.restart();
        let conn = world.connect();
        assert_eq!(level(&mut world, conn), to);
    }
}
