//! Valid and invalid property changes.

use super::*;

type Changes<'a> = &'a [(&'a str, Operation, &'a str)];

pub(super) fn alteration(kind: i8, name: &str, changes: Changes) -> Alteration {
    let changes = changes.iter().map(|(name, operation, value)| Change {
        name: Str::from((*name).to_owned()),
        operation: *operation as i8,
        value: (*operation != Operation::Delete).then(|| Str::from((*value).to_owned())),
    });
    Alteration {
        resource: Resource {
            kind,
            name: Str::from(name.to_owned()),
        },
        changes: changes.collect(),
        replaces: false,
    }
}

impl World {
    /// Alters one resource, and returns the number of records.
    pub(super) fn alter(&mut self, alteration: &Alteration) -> Result<usize, (ErrorCode, String)> {
        let outcome =
            self.controller
                .alter_configs(&[alteration], true, false, &mut Mutants::default());
        let records = outcome.records.len();
        self.append(outcome.records);
        self.check();
        match outcome.response.as_slice() {
            [Ok(())] => Ok(records),
            [Err(error)] => Err((error.code, error.message.clone().unwrap_or_default())),
            other => panic!("{other:?}"),
        }
    }

    fn set_of(&self, kind: i8, name: &'static str) -> Vec<(&str, &str)> {
        let name = name.into();
        let properties = self.committed.config(&Resource { kind, name }).iter();
        properties
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }
}

#[test]
fn lists_grow_and_shrink_from_their_default() {
    use Operation::{Append, Delete, Set, Subtract};
    let mut world = World::started(&[]);
    world.create(vec![topic("t", 1)]);
    const POLICY: &str = "cleanup.policy";
    let steps: [(Changes, usize, &[(&str, &str)]); 9] = [
        (
            &[(POLICY, Append, "compact")],
            1,
            &[(POLICY, "delete,compact")],
        ),
        (
            &[(POLICY, Append, "compact,delete")],
            0,
            &[(POLICY, "delete,compact")],
        ),
        (&[(POLICY, Subtract, "delete")], 1, &[(POLICY, "compact")]),
        (&[(POLICY, Subtract, "delete")], 0, &[(POLICY, "compact")]),
        (&[(POLICY, Subtract, "compact")], 1, &[(POLICY, "")]),
        (
            &[(POLICY, Set, "compact , delete")],
            1,
            &[(POLICY, "compact , delete")],
        ),
        (&[(POLICY, Subtract, "delete")], 1, &[(POLICY, "compact")]),
        (
            &[(POLICY, Delete, ""), ("retention.ms", Set, "5")],
            2,
            &[("retention.ms", "5")],
        ),
        (&[(POLICY, Delete, "")], 0, &[("retention.ms", "5")]),
    ];
    for (changes, records, expected) in steps {
        let altered = world.alter(&alteration(Resource::TOPIC, "t", changes));
        assert_eq!(altered, Ok(records), "{changes:?}");
        assert_eq!(world.set_of(Resource::TOPIC, "t"), expected, "{changes:?}");
    }
}

#[test]
fn alter_configs_resets_the_unlisted_properties() {
    use Operation::Set;
    let mut world = World::started(&[]);
    world.create(vec![topic("t", 1)]);
    let first = [("retention.ms", Set, "5"), ("segment.ms", Set, "6")];
    assert_eq!(
        world.alter(&alteration(Resource::TOPIC, "t", &first)),
        Ok(2)
    );
    let mut second = alteration(Resource::TOPIC, "t", &[("segment.ms", Set, "6")]);
    second.replaces = true;
    assert_eq!(world.alter(&second), Ok(1));
    assert_eq!(world.set_of(Resource::TOPIC, "t"), [("segment.ms", "6")]);
    second.changes.clear();
    assert_eq!(world.alter(&second), Ok(1));
    assert_eq!(world.set_of(Resource::TOPIC, "t"), []);
}

#[test]
fn alter_configs_keeps_the_unlisted_properties_of_trialog() {
    let mut world = World::started(&[]);
    let stored = [
        ("log.retention.ms", Operation::Set, "5"),
        ("trialog.stray.retention.ms", Operation::Set, "6"),
    ];
    let mut request = alteration(Resource::BROKER, "1", &stored);
    assert_eq!(world.alter(&request), Ok(2));
    request.changes.clear();
    request.replaces = true;
    assert_eq!(world.alter(&request), Ok(1));
    let kept = world.set_of(Resource::BROKER, "1");
    assert_eq!(kept, [("trialog.stray.retention.ms", "6")]);
}

/// KAFKA-14136: a broker reloads its key stores when their properties are set again, even to the same values.
#[test]
fn an_unchanged_broker_property_is_written_again() {
    let mut world = World::started(&[]);
    let retention = [("log.retention.ms", Operation::Set, "5")];
    let retention = alteration(Resource::BROKER, "", &retention);
    assert_eq!(world.alter(&retention), Ok(1));
    assert_eq!(world.alter(&retention), Ok(1));
}

#[test]
fn invalid_changes_are_rejected_as_in_kafka() {
    use Operation::{Append, Set, Subtract};
    let mut world = World::started(&[("group.consumer.max.session.timeout.ms", "50000")]);
    world.create(vec![topic("t", 1)]);
    // Validation includes the defaults that a topic inherits.
    let lag = [("log.cleaner.max.compaction.lag.ms", Set, "4")];
    assert_eq!(world.alter(&alteration(Resource::BROKER, "", &lag)), Ok(1));
    let long = "x".repeat(32_768);
    let (topics, brokers) = (Resource::TOPIC, Resource::BROKER);
    let (metrics, groups) = (Resource::CLIENT_METRICS, Resource::GROUP);
    let (malformed, invalid) = (ErrorCode::INVALID_REQUEST, ErrorCode::INVALID_CONFIG);
    let retention: Changes = &[("retention.ms", Set, "5")];
    let cases: &[(i8, &str, Changes, ErrorCode, &str)] = &[
        (
            topics,
            "none",
            retention,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            "The topic 'none' does not exist.",
        ),
        (
            topics,
            "",
            retention,
            malformed,
            "Default topic resources are not allowed.",
        ),
        (
            topics,
            "..",
            retention,
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            "Topic name is invalid: '..' is not allowed",
        ),
        (
            topics,
            "t",
            &[("my.own", Set, "5")],
            invalid,
            "Unknown topic config name: my.own",
        ),
        (
            topics,
            "t",
            &[("segment.ms", Set, "5"), ("retention.ms", Set, "x")],
            invalid,
            "Invalid value x for configuration retention.ms: Not a number of type LONG",
        ),
        (
            topics,
            "t",
            &[("min.compaction.lag.ms", Set, "5")],
            invalid,
            "conflict topic config setting min.compaction.lag.ms (5) > max.compaction.lag.ms (4)",
        ),
        (
            topics,
            "t",
            &[("retention.ms", Append, "5")],
            invalid,
            "Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            metrics,
            "m",
            &[("metrics", Subtract, "a")],
            invalid,
            "Can't SUBTRACT to key metrics because its type is not LIST.",
        ),
        (
            topics,
            "t",
            &[("leader.replication.throttled.replicas", Set, &long)],
            invalid,
            "The configuration value cannot be added because it exceeds the maximum value size of 32767 bytes.",
        ),
        (
            brokers,
            "one",
            &[],
            malformed,
            "Unable to parse broker name as a base 10 number.",
        ),
        (brokers, "-1", &[], malformed, "Invalid negative broker ID."),
        (
            brokers,
            "2",
            &[],
            ErrorCode::BROKER_ID_NOT_REGISTERED,
            "No node with id 2 found.",
        ),
        (
            Resource::BROKER_LOGGER,
            "1",
            &[],
            malformed,
            "Unknown resource type BROKER_LOGGER",
        ),
        (
            metrics,
            "",
            &[],
            malformed,
            "Subscription name can't be empty",
        ),
        (
            metrics,
            "m",
            &[("x", Set, "y")],
            malformed,
            "Unknown client metrics configuration: x",
        ),
        (
            metrics,
            "m",
            &[("interval.ms", Set, "99")],
            malformed,
            "Invalid value 99 for interval.ms, interval must be between 100 and 3600000 (1 hour)",
        ),
        (
            metrics,
            "m",
            &[("match", Set, "client_id=a, id=b")],
            invalid,
            "Illegal client matching pattern: id=b",
        ),
        (
            metrics,
            "m",
            &[("match", Set, "client_id=")],
            invalid,
            "Illegal client matching pattern: client_id=",
        ),
        (
            groups,
            "",
            &[],
            malformed,
            "Default group resources are not allowed.",
        ),
        (
            groups,
            "g",
            &[("x", Set, "y")],
            invalid,
            "Unknown group config name: x",
        ),
        (
            groups,
            "g",
            &[("consumer.session.timeout.ms", Set, "50001")],
            invalid,
            "consumer.session.timeout.ms must be less than or equal to group.consumer.max.session.timeout.ms",
        ),
        (
            groups,
            "g",
            &[("streams.heartbeat.interval.ms", Set, "4999")],
            invalid,
            "streams.heartbeat.interval.ms must be greater than or equal to group.streams.min.heartbeat.interval.ms",
        ),
        (
            groups,
            "g",
            &[("streams.task.offset.interval.ms", Set, "1")],
            invalid,
            "streams.task.offset.interval.ms must be greater than or equal to group.streams.min.task.offset.interval.ms",
        ),
        (
            groups,
            "g",
            &[("streams.num.warmup.replicas", Set, "21")],
            invalid,
            "streams.num.warmup.replicas must be less than or equal to group.streams.max.warmup.replicas",
        ),
        (
            groups,
            "g",
            &[("streams.rack.aware.assignment.tags", Set, "zone, zone")],
            invalid,
            "streams.rack.aware.assignment.tags names a tag twice",
        ),
        (
            groups,
            "g",
            &[(
                "errors.deadletterqueue.topic.name",
                Set,
                "__consumer_offsets",
            )],
            invalid,
            "errors.deadletterqueue.topic.name must not start with __, which marks internal topics",
        ),
        (
            groups,
            "g",
            &[("share.auto.offset.reset", Set, "by_duration:1h")],
            invalid,
            "Invalid value by_duration:1h for configuration share.auto.offset.reset: The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.",
        ),
    ];
    for (kind, name, changes, code, message) in cases {
        let rejected = world.alter(&alteration(*kind, name, changes));
        assert_eq!(rejected, Err((*code, (*message).to_owned())));
    }
    for (kind, name) in [(topics, "t"), (metrics, "m"), (groups, "g")] {
        assert_eq!(world.set_of(kind, name), [], "all or nothing");
    }
    let good: Changes = &[("consumer.session.timeout.ms", Set, "50000")];
    assert_eq!(world.alter(&alteration(groups, "g", good)), Ok(1));
    let good: Changes = &[
        ("match", Set, "client_id=a.*,client_source_port=1"),
        ("interval.ms", Set, "100"),
    ];
    assert_eq!(world.alter(&alteration(metrics, "m", good)), Ok(2));
}

#[test]
fn a_session_is_longer_than_a_heartbeat() {
    use Operation::Set;
    let bounds = [
        ("group.consumer.min.session.timeout.ms", "1000"),
        ("group.consumer.max.heartbeat.interval.ms", "15000"),
    ];
    let mut world = World::started(&bounds);
    let short = [("consumer.session.timeout.ms", Set, "5000")];
    let rejected = world.alter(&alteration(Resource::GROUP, "g", &short));
    let why = "consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms";
    assert_eq!(rejected, Err((ErrorCode::INVALID_CONFIG, why.to_owned())));
}

#[test]
fn directories_are_cordoned_by_their_broker_alone() {
    use Operation::Set;
    let cordon = |dirs| alteration(Resource::BROKER, "1", &[("cordoned.log.dirs", Set, dirs)]);
    let mut old = World::started_at(29, &[]);
    let (code, why) = old.alter(&cordon("/a")).expect_err("too old");
    assert_eq!(code, ErrorCode::INVALID_CONFIG);
    assert!(
        why.ends_with("requires metadata.version >= 4.3-IV0"),
        "{why}"
    );

    let mut world = World::started(&[]);
    assert_eq!(world.alter(&cordon("/a,/b")), Ok(1));
    for (dirs, allowed) in [("/a", true), ("", true), ("/c", false)] {
        let outcome =
            world
                .controller
                .alter_configs(&[&cordon(dirs)], false, true, &mut Mutants::default());
        assert_eq!(outcome.response[0].is_ok(), allowed, "{dirs}");
    }
}

#[test]
fn oversized_and_validate_only_requests_change_nothing() {
    let mut world = World::started(&[]);
    world.create(vec![topic("t", 1)]);
    let before = world.controller.image.clone();
    let group = |nth: usize| {
        let changes = [("consumer.session.timeout.ms", Operation::Set, "46000")];
        alteration(Resource::GROUP, &nth.to_string(), &changes)
    };
    let many: Vec<_> = (0..10_001).map(group).collect();
    let many: Vec<&_> = many.iter().collect();
    let outcome = world
        .controller
        .alter_configs(&many, true, false, &mut Mutants::default());
    assert!(outcome.records.is_empty());
    let rejected = outcome.response.iter();
    let mut codes = rejected.map(|result| result.as_ref().map_err(|error| error.code));
    assert!(codes.all(|code| code == Err(ErrorCode::POLICY_VIOLATION)));
    // Few, but with 11 MB of values.
    let long = "a=b".repeat(10_000);
    let subscription = |nth: usize| {
        let changes = [("metrics", Operation::Set, long.as_str())];
        alteration(Resource::CLIENT_METRICS, &nth.to_string(), &changes)
    };
    let heavy: Vec<_> = (0..360).map(subscription).collect();
    let heavy: Vec<&_> = heavy.iter().collect();
    let outcome = world
        .controller
        .alter_configs(&heavy, true, false, &mut Mutants::default());
    assert!(outcome.records.is_empty() && outcome.response[0].is_err());

    let outcome = world
        .controller
        .alter_configs(&many[..1], true, true, &mut Mutants::default());
    assert!(outcome.records.is_empty() && outcome.response[0].is_ok());
    assert_eq!(world.controller.image, before);
}
