//! Tests of the configuration: accepted values, rejected values and their messages. Reads no file.

use super::*;

fn rejection(overrides: &[(&str, &str)]) -> String {
    match Config::single(1, &["/data"], overrides) {
        Ok(_) => "accepted".to_owned(),
        Err(errors) => errors.to_string(),
    }
}

#[test]
fn a_separate_metadata_directory_holds_no_partitions() {
    let config = Config::single(1, &["/a", "/b"], &[("metadata.log.dir", "/m")]).expect("valid");
    assert_eq!(config.log_dirs(), ["/a", "/b", "/m"]);
    assert_eq!(config.data_dirs(), ["/a", "/b"]);
    assert_eq!(config.metadata_log_dir(), 2);
}

#[test]
fn a_plain_server_properties_is_accepted() {
    let text = "process.roles=broker,controller\nnode.id=7\nlisteners=PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093\n\
                advertised.listeners=PLAINTEXT://kafka.example:9092\ncontroller.listener.names=CONTROLLER\n\
                controller.quorum.bootstrap.servers=127.0.0.1:9093\nlog.dirs=/a, /b\nlog.retention.hours=1\nmy.own=1\n";
    let config = Config::parse(&properties::read(text).expect("well-formed")).expect("valid");
    assert_eq!(config.node_id(), 7);
    assert_eq!(config.log_dirs(), ["/a", "/b"]);
    assert_eq!(config.listeners()[0].to_string(), "PLAINTEXT://:9092");
    assert_eq!(config.listeners()[1].protocol, SecurityProtocol::Plaintext);
    assert_eq!(config.advertised_listeners()[0].host, "kafka.example");
    assert_eq!(config.advertised_listeners().len(), 1);
    assert!(config.is_controller_listener("CONTROLLER"));
    assert_eq!(config.notes(), ["unknown property my.own is ignored"]);
    assert_eq!(
        LogConfig::resolve(&config, &BTreeMap::new()).retention_ms,
        3_600_000
    );
}

#[test]
fn properties_without_effect_are_reported() {
    let overrides = [
        ("num.replica.alter.log.dirs.threads", "8"),
        ("log.retention.ms", "5"),
        ("background.threads", "2"),
        ("max.connections.per.ip.overrides", "broker.example:5"),
        ("offsets.topic.replication.factor", "3"),
    ];
    let config = Config::single(1, &["/a"], &overrides).expect("valid");
    let [idle, name, replicas] = config.notes() else {
        panic!("{:?}", config.notes());
    };
    assert_eq!(
        idle,
        "set, but without effect in this release: background.threads, num.replica.alter.log.dirs.threads"
    );
    assert!(name.contains("broker.example"), "{name}");
    assert!(
        replicas.contains("consumer groups wait until 3 brokers"),
        "{replicas}"
    );
    assert!(rejection(&[("max.connections.per.ip.overrides", "a:b")]).contains("overrides"));
    assert!(
        Config::single(1, &["/a"], &[])
            .expect("valid")
            .notes()
            .is_empty()
    );
}

#[test]
fn what_may_not_be_is_named() {
    let cases: &[(&[(&str, &str)], &str)] = &[
        (
            &[("num.partitions", "0")],
            "Invalid value 0 for configuration num.partitions: Value must be at least 1",
        ),
        (
            &[("broker.id", "2")],
            "You must set `node.id` to the same value as `broker.id`.",
        ),
        (
            &[("listeners", "PLAINTEXT://127.0.0.1:9092")],
            "controller.listener.names must only contain values appearing in the 'listeners' configuration when running the KRaft controller role",
        ),
        (
            &[("controller.quorum.voters", "2@h:1")],
            "the node id 1 must be included",
        ),
        (
            &[("controller.quorum.voters", "2@h:1,3@h:2")],
            "the node id 1 must be included",
        ),
        (
            &[("controller.quorum.voters", "1h:1")],
            "Each entry should be in the form `{id}@{host}:{port}`.",
        ),
        (
            &[(
                "listeners",
                "PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:1",
            )],
            "Each listener must have a different port",
        ),
        (
            &[("advertised.listeners", "PLAINTEXT://0.0.0.0:1")],
            "cannot use the nonroutable meta-address 0.0.0.0",
        ),
        (&[("process.roles", "broker")], "which is not a controller"),
        (
            &[("process.roles", "controller")],
            "the node serves no clients",
        ),
        (
            &[("process.roles", "broker,zoo")],
            "String must be one of: broker, controller",
        ),
        (
            &[(
                "authorizer.class.name",
                "kafka.security.authorizer.AclAuthorizer",
            )],
            "AclAuthorizer: Trialog cannot load Java classes",
        ),
        (
            &[
                (
                    "listeners",
                    "SASL_SSL://127.0.0.1:1,CONTROLLER://127.0.0.1:2",
                ),
                (
                    "listener.security.protocol.map",
                    "SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
                ),
                ("security.inter.broker.protocol", "SASL_SSL"),
            ],
            "Kerberos (GSSAPI, which is Kafka's default) is not supported",
        ),
        (
            &[("log.retention.ms", "0")],
            "log.retention.ms must be unlimited (-1)",
        ),
    ];
    for (overrides, expected) in cases {
        let message = rejection(overrides);
        assert!(message.contains(expected), "{overrides:?}: {message}");
    }
    let missing = Config::parse(&BTreeMap::new()).expect_err("nothing is set");
    let names: Vec<&str> = missing.0.iter().map(|error| error.name.as_str()).collect();
    assert_eq!(
        names,
        ["controller.listener.names", "node.id", "process.roles"]
    );
}

#[test]
fn a_topic_resolves_topic_over_broker_over_default() {
    let resolve = |overrides: &[(&str, &str)], topic: &[(&str, &str)]| {
        let config = Config::single(1, &["/data"], overrides).expect("valid");
        let topic = topic
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        LogConfig::resolve(&config, &topic)
    };
    assert_eq!(resolve(&[], &[]), LogConfig::default());
    type Properties<'a> = &'a [(&'a str, &'a str)];
    let cases: &[(Properties, Properties, i64)] = &[
        (&[], &[], 604_800_000),
        (&[("log.retention.hours", "2")], &[], 7_200_000),
        (
            &[("log.retention.hours", "2"), ("log.retention.minutes", "5")],
            &[],
            300_000,
        ),
        (
            &[("log.retention.minutes", "5"), ("log.retention.ms", "9")],
            &[],
            9,
        ),
        (&[("log.retention.minutes", "-5")], &[], -1),
        (&[("log.retention.ms", "9")], &[("retention.ms", "11")], 11),
    ];
    for (broker, topic, expected) in cases {
        assert_eq!(
            resolve(broker, topic).retention_ms,
            *expected,
            "{broker:?} {topic:?}"
        );
    }
    let compacted = resolve(
        &[],
        &[
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "10"),
        ],
    );
    assert_eq!(
        (compacted.compact, compacted.delete, compacted.segment_ms),
        (true, false, 10)
    );
}

#[test]
fn topic_properties_are_checked_as_the_controller_does() {
    let config = Config::single(1, &["/data"], &[]).expect("valid");
    let check = |topic: &[(&str, &str)]| {
        let topic = topic
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        log::check_topic(&config, &topic).map_err(|error| error.message)
    };
    assert_eq!(
        check(&[("retention.ms", "5"), ("cleanup.policy", "compact")]),
        Ok(())
    );
    assert_eq!(
        check(&[("no.such", "5")]),
        Err("Unknown topic config name: no.such".to_owned())
    );
    assert_eq!(
        check(&[
            ("min.compaction.lag.ms", "5"),
            ("max.compaction.lag.ms", "4")
        ]),
        Err(
            "conflict topic config setting min.compaction.lag.ms (5) > max.compaction.lag.ms (4)"
                .to_owned()
        )
    );
    assert!(check(&[("remote.storage.enable", "true")]).is_err());
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let pairs = pairs.iter();
    pairs
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

#[test]
fn valid_dynamic_properties_override_static_ones() {
    let file = [
        ("log.retention.ms", "9"),
        ("max.connections.per.ip.overrides", "10.0.0.1:1"),
    ];
    let file = Config::single(1, &["/data"], &file).expect("valid");
    let all = properties(&[
        ("log.retention.ms", "10"),
        ("log.segment.bytes", "2000000"),
        ("min.insync.replicas", "none"),
        ("cordoned.log.dirs", "/data"),
    ]);
    let per_broker = properties(&[
        ("log.retention.ms", "11"),
        ("num.partitions", "4"),
        ("max.connections.per.ip.overrides", "10.0.0.2:2"),
        ("group.consumer.assignment.interval.ms", "20000"),
        ("listener.name.plaintext.max.connections", "7"),
        ("my.own", "x"),
    ]);
    let (all, per_broker) = (&all, &per_broker);
    let config = file.overlaid(Dynamic { all, per_broker });
    assert_eq!(config.log_retention_ms(), Some(11), "one broker over all");
    assert_eq!(config.log_segment_bytes(), 2_000_000);
    assert_eq!(config.num_partitions(), 1, "read-only");
    assert_eq!(config.min_insync_replicas(), 1, "no number");
    assert!(config.cordoned_log_dirs().is_empty(), "for one alone");
    let interval = config.group_consumer_assignment_interval_ms();
    assert_eq!(interval, 15_000, "the most that is allowed");
    let overrides = config.max_connections_overrides();
    assert_eq!(overrides.get("10.0.0.2"), Some(&2));
    assert_eq!(overrides.len(), 1);
    let listener = &config.listeners()[0];
    assert_eq!(config.listener_connections_max(listener), 7);
    assert_eq!(config.set().get("my.own").map(String::as_str), Some("x"));
    let none = &BTreeMap::new();
    let (all, per_broker) = (none, none);
    assert_eq!(file.overlaid(Dynamic { all, per_broker }), file);
}

#[test]
fn invalid_dynamic_changes_are_rejected() {
    const NOT_FOR_ALL: &str =
        "Cannot update these configs at default cluster level, broker id must be specified";
    type Case<'a> = (Level, &'a [(&'a str, &'a str)], &'a str);
    let cases: &[Case] = &[
        (
            Level::AllBrokers,
            &[("num.io.threads", "16"), ("my.own", "x")],
            "",
        ),
        (Level::OneBroker, &[("cordoned.log.dirs", "/data")], ""),
        (
            Level::AllBrokers,
            &[("leader.replication.throttled.rate", "5")],
            "",
        ),
        (
            Level::OneBroker,
            &[
                ("node.id", "2"),
                ("num.partitions", "4"),
                ("ssl.keystore.type", "JKS"),
            ],
            "Cannot update these configs dynamically: [node.id, num.partitions]",
        ),
        (
            Level::OneBroker,
            &[("ssl.keystore.type", "JKS"), ("log.retention.ms", "x")],
            "These security configs can be dynamically updated only per-listener using the listener prefix: [ssl.keystore.type]",
        ),
        (
            Level::OneBroker,
            &[("log.retention.ms", "x")],
            "Invalid value x for configuration log.retention.ms: Not a number of type LONG",
        ),
        (
            Level::OneBroker,
            &[("listener.name.plaintext.max.connections", "x")],
            "Invalid value x for configuration max.connections: Not a number of type INT",
        ),
        (
            Level::AllBrokers,
            &[("leader.replication.throttled.rate", "-5")],
            "Invalid value -5 for configuration leader.replication.throttled.rate: Not a number of bytes per second",
        ),
        (
            Level::AllBrokers,
            &[
                ("cordoned.log.dirs", "/data"),
                ("listener.name.x.ssl.key.password", "y"),
            ],
            &format!("{NOT_FOR_ALL}: [cordoned.log.dirs, listener.name.x.ssl.key.password]"),
        ),
        (
            Level::OneBroker,
            &[("cordoned.log.dirs", "/other")],
            "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : /other",
        ),
        (
            Level::AllBrokers,
            &[("log.retention.ms", "0")],
            "log.retention.ms must be unlimited (-1) or, greater than or equal to 1",
        ),
        (
            Level::AllBrokers,
            &[("num.io.threads", "17")],
            "Dynamic thread count update validation failed for num.io.threads=17, value should not be greater than double the current value 8",
        ),
        (
            Level::AllBrokers,
            &[("num.io.threads", "3")],
            "Dynamic thread count update validation failed for num.io.threads=3, value should be at least half the current value 8",
        ),
        (
            Level::AllBrokers,
            &[("log.cleaner.threads", "0")],
            "Dynamic thread count update validation failed for log.cleaner.threads=0, value should be at least 1",
        ),
        (
            Level::AllBrokers,
            &[("max.connections", "0")],
            "Invalid max.connections 0",
        ),
        (
            Level::AllBrokers,
            &[("listener.name.plaintext.max.connections", "0")],
            "Invalid max.connections 0",
        ),
        (
            Level::AllBrokers,
            &[("log.local.retention.ms", "604800001")],
            "Invalid value 604800001 for configuration log.local.retention.ms: Value must not be more than log.retention.ms property value: 604800000",
        ),
        (
            Level::AllBrokers,
            &[("group.share.assignment.interval.ms", "15001")],
            "group.share.assignment.interval.ms must be between group.share.min.assignment.interval.ms and group.share.max.assignment.interval.ms",
        ),
        (
            Level::OneBroker,
            &[(
                "listeners",
                "PLAINTEXT://127.0.0.1:9094,CONTROLLER://127.0.0.1:9093",
            )],
            "This release opens its listeners at the start: set them in server.properties, and restart the broker",
        ),
        (
            Level::AllBrokers,
            &[("config.providers", "file")],
            "Trialog resolves references only in server.properties: set config.providers there",
        ),
    ];
    let file = Config::single(1, &["/data"], &[]).expect("valid");
    let none = BTreeMap::new();
    for (level, new, expected) in cases {
        let new = properties(new);
        let (all, per_broker) = match level {
            Level::AllBrokers => (&new, &none),
            Level::OneBroker => (&none, &new),
        };
        let checked = file.check_dynamic(&file, Dynamic { all, per_broker }, *level);
        assert_eq!(checked.err().as_deref().unwrap_or_default(), *expected);
    }
}

#[test]
fn keys_index_their_rows_and_unknown_names_have_no_value() {
    let first = broker_key::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS;
    assert_eq!(table::BROKER[first.index].name, first.name);
    let last = broker_key::UNSTABLE_FEATURE_VERSIONS_ENABLE;
    assert_eq!(table::BROKER[last.index].name, last.name);
    assert_eq!(topic_key::SEGMENT_MS.row().name, "segment.ms");

    let config = Config::single(1, &["/data"], &[("num.partitions", "7")]).expect("valid");
    assert_eq!(config.num_partitions(), 7);
    assert_eq!(config.log_roll_ms(), None);
    assert_eq!(config.value("num.partitions"), Some(&Value::Int(7)));
    assert_eq!(config.value("num.partition"), None);
}
