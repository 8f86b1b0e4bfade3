//! The rules and the validation of settings, on inventories that the tests build.

use trialog_base::config::log::Source;
use trialog_wire::wire::metadata_response::MetadataResponsePartition;

use super::inventory::{Broker, Inventory, Property, Topic};
use super::{Kind, rules};

/// Three combined nodes that are ready for a migration, with further broker properties. An empty value stands for a secret.
fn cluster(properties: &[(&str, &str)]) -> Inventory {
    let broker = |id: i32| {
        let node_id = id.to_string();
        let base = [
            ("process.roles", "broker,controller"),
            ("node.id", &node_id),
            (
                "listeners",
                "PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093",
            ),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "1@a:9093,2@b:9093,3@c:9093"),
        ];
        let properties = base.iter().chain(properties).map(|(name, value)| {
            let value = (!value.is_empty()).then(|| (*value).to_owned());
            (
                (*name).to_owned(),
                Property {
                    value,
                    source: Source::StaticBroker,
                },
            )
        });
        (
            id,
            Broker {
                host: "kafka".to_owned(),
                is_trialog: false,
                properties: properties.collect(),
            },
        )
    };
    Inventory {
        bootstrap: "kafka:9092".to_owned(),
        features: [
            ("metadata.version".into(), 33),
            ("transaction.version".into(), 2),
        ]
        .into(),
        brokers: [1, 2, 3].map(broker).into(),
        voters: vec![1, 2, 3],
        topics: vec![topic("t", 3, 3, 2)],
        imports: Default::default(),
    }
}

fn topic(name: &'static str, replicas: i32, in_sync: i32, min_isr: usize) -> Topic {
    let partition = MetadataResponsePartition {
        replica_nodes: (1..=replicas).collect(),
        isr_nodes: (1..=in_sync).collect(),
        ..Default::default()
    };
    Topic {
        name: name.into(),
        partitions: vec![partition],
        min_isr,
        ..Topic::default()
    }
}

/// Asserts that there is one blocker for each of `expected`, in any order, and no other.
fn assert_blockers(cluster: &Inventory, expected: &[&str]) {
    let report = rules::check(cluster, true);
    let text = report.text();
    assert_eq!(report.blockers.len(), expected.len(), "{text}");
    for part in expected {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_prepared_cluster_has_no_findings() {
    assert_eq!(
        rules::check(&cluster(&[]), true).text(),
        "Nothing blocks a migration to Trialog. No feature needs a downgrade."
    );
}

#[test]
fn an_unfinished_import_blocks() {
    let mut cluster = cluster(&[]);
    cluster
        .imports
        .insert("t".to_owned(), Some("mirror:c:1".to_owned()));
    cluster.imports.insert("gone".to_owned(), None);
    assert_blockers(
        &cluster,
        &[
            "trialog mirror promote",
            "--delete-config trialog.import.gone --bootstrap-server kafka:9092",
        ],
    );
}

#[test]
fn only_unknown_features_need_a_downgrade() {
    let mut cluster = cluster(&[]);
    cluster
        .features
        .extend([("share.version".into(), 2), ("streams.version".into(), 1)]);
    assert_blockers(&cluster, &[]);
    cluster
        .features
        .extend([("it's; $x".into(), 1), ("streams.version".into(), 2)]);
    assert_eq!(
        rules::check(&cluster, true).blockers[0].commands,
        [
            r#"trialog cluster features --bootstrap-server kafka:9092 downgrade --feature "it's; "'$x'=0 --feature streams.version=1"#
        ]
    );
}

#[test]
fn zookeeper_and_old_metadata_versions_block() {
    let mut cluster = cluster(&[]);
    cluster.features.insert("metadata.version".into(), 5);
    assert_blockers(&cluster, &["upgrade --feature metadata.version=7"]);
    assert!(
        rules::check(&cluster, true)
            .text()
            .contains("older than Kafka 3.6")
    );
    cluster.features.clear();
    assert_blockers(&cluster, &["ZooKeeper"]);
}

#[test]
fn all_rejected_broker_properties_are_listed_at_once() {
    let cluster = cluster(&[
        ("listeners", "SASL_SSL://:9092,CONTROLLER://kafka:9093"),
        (
            "listener.security.protocol.map",
            "SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
        ),
        ("inter.broker.listener.name", "SASL_SSL"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.enabled.mechanisms", "PLAIN,GSSAPI"),
        ("authorizer.class.name", "com.example.Authorizer"),
        ("remote.log.storage.system.enable", "true"),
        ("delegation.token.secret.key", ""),
        (
            "listener.name.sasl_ssl.plain.sasl.server.callback.handler.class",
            "com.example.Handler",
        ),
        ("ssl.engine.factory.class", "com.example.Factory"),
        ("ssl.keystore.location", "only-on-the-broker.jks"),
        ("ssl.keystore.password", ""),
    ]);
    assert_blockers(
        &cluster,
        &[
            "GSSAPI",
            "Brokers 1, 2, 3: authorizer.class.name=",
            "tiered storage",
            "delegation tokens",
            "com.example.Handler",
            "com.example.Factory",
        ],
    );
}

#[test]
fn client_certificates_need_a_trust_store() {
    let listeners = [
        ("listeners", "SSL://kafka:9092,CONTROLLER://kafka:9093"),
        ("listener.security.protocol.map", "SSL:SSL,CONTROLLER:SSL"),
        ("inter.broker.listener.name", "SSL"),
        ("ssl.client.auth", "required"),
        ("listener.name.controller.ssl.truststore.certificates", ""),
    ];
    assert_blockers(&cluster(&listeners), &["listener SSL has ssl.client.auth"]);
    let trusting = [&listeners[..], &[("ssl.truststore.location", "ca.pem")]].concat();
    assert_blockers(&cluster(&trusting), &[]);
    let open = [("listener.name.controller.ssl.client.auth", "none")];
    let open = [&trusting[..], &open].concat();
    assert_blockers(&cluster(&open), &["trialog.allow.open.controller=true"]);
    let accepted = [&open[..], &[("trialog.allow.open.controller", "")]].concat();
    assert_blockers(&cluster(&accepted), &[]);
}

#[test]
fn a_dynamic_property_comes_with_the_command_that_deletes_it() {
    let mut cluster = cluster(&[]);
    let property = Property {
        value: Some("com.example.Factory".to_owned()),
        source: Source::DynamicBroker,
    };
    let broker = cluster.brokers.get_mut(&2).expect("broker 2");
    broker.properties.insert(
        "listener.name.a.ssl.engine.factory.class".to_owned(),
        property,
    );
    assert_blockers(
        &cluster,
        &["--broker 2 --delete-config listener.name.a.ssl.engine.factory.class"],
    );
}

#[test]
fn a_listener_that_would_move_to_loopback_blocks_unless_clients_are_local() {
    let mut cluster = cluster(&[("listeners", "PLAINTEXT://:9092,CONTROLLER://kafka:9093")]);
    assert_blockers(&cluster, &["PLAINTEXT://0.0.0.0:9092"]);
    cluster
        .brokers
        .values_mut()
        .for_each(|broker| broker.host = "localhost".to_owned());
    assert_blockers(&cluster, &[]);
}

#[test]
fn each_listener_is_checked_against_its_advertised_host() {
    let mut cluster = cluster(&[
        (
            "listeners",
            "PLAINTEXT://:19092,HOST://:9092,CONTROLLER://:9093",
        ),
        (
            "advertised.listeners",
            "PLAINTEXT://kafka:19092,HOST://localhost:9092",
        ),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
    ]);
    cluster
        .brokers
        .values_mut()
        .for_each(|broker| broker.host = "localhost".to_owned());
    assert_blockers(
        &cluster,
        &["PLAINTEXT://0.0.0.0:19092", "CONTROLLER://0.0.0.0:9093"],
    );
}

#[test]
fn tiered_topics_block_and_flush_settings_warn() {
    let mut cluster = cluster(&[("log.flush.interval.ms", "1000")]);
    let overrides = [
        ("remote.storage.enable", "true"),
        ("flush.ms", "5"),
        ("message.format.version", "2.8"),
    ];
    cluster.topics[0].overrides = overrides
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    assert_blockers(
        &cluster,
        &[
            "-X remote.storage.enable=false -X remote.log.delete.on.disable=true t",
            "--delete-config message.format.version",
        ],
    );
    let warnings = rules::check(&cluster, true).warnings;
    assert_eq!(
        Vec::from_iter(warnings.iter().map(|warning| warning.kind)),
        [Kind::TopicConfig, Kind::BrokerConfig]
    );
}

#[test]
fn partitions_that_need_every_broker_block_only_a_rolling_migration() {
    let mut cluster = cluster(&[]);
    cluster.topics = vec![
        topic("single", 1, 1, 1),
        topic("tight", 2, 2, 2),
        topic("lagging", 3, 2, 2),
        topic("fine", 2, 2, 1),
    ];
    assert_blockers(&cluster, &["): single-0.", "): tight-0.", "): lagging-0."]);
    let blockers = rules::check(&cluster, true).blockers;
    let rebalance = "trialog cluster rebalance --bootstrap-server kafka:9092 --replication-factor";
    assert_eq!(
        blockers[0].commands,
        [format!("{rebalance} 2 --topic single")]
    );
    assert_eq!(
        blockers[1].commands,
        [format!("{rebalance} 3 --topic tight")]
    );
    assert!(rules::check(&cluster, false).blockers.is_empty());
}

#[test]
fn a_dynamic_trust_store_is_a_warning() {
    const NAME: &str = "listener.name.ssl.ssl.truststore.location";
    let mut cluster = cluster(&[(NAME, "/new.jks")]);
    let is_reported = |cluster: &Inventory| {
        let warnings = rules::check(cluster, true).warnings;
        warnings.iter().any(|warning| {
            warning
                .what
                .contains("dynamic security properties: listener")
        })
    };
    assert!(!is_reported(&cluster));
    for broker in cluster.brokers.values_mut() {
        broker.properties.get_mut(NAME).unwrap().source = Source::DynamicBroker;
    }
    assert!(is_reported(&cluster));
}

#[test]
fn an_upgrade_is_blocked_only_by_what_stops_a_node_or_needs_a_running_one() {
    let mut cluster = cluster(&[
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("remote.log.storage.system.enable", "true"),
        ("trialog.remote.url", ""),
        ("log.flush.interval.ms", "1000"),
    ]);
    cluster.topics[0].overrides = [("remote.storage.enable".to_owned(), "true".to_owned())].into();
    cluster.imports.insert("t".to_owned(), None);
    let upgrade = |cluster: &mut Inventory, id| {
        cluster.brokers.get_mut(&id).expect("a broker").is_trialog = true;
        rules::check(cluster, true).text()
    };
    for id in [1, 2] {
        let text = upgrade(&mut cluster, id);
        assert!(text.contains("Topic t uses tiered storage"), "{text}");
        assert!(!text.contains("delete.on.disable"), "{text}");
    }
    assert_eq!(
        upgrade(&mut cluster, 3),
        "Nothing blocks an upgrade to this release."
    );

    cluster.topics = vec![topic("single", 1, 1, 1), topic("lagging", 3, 2, 2)];
    let authorizer = Property {
        value: Some("org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()),
        source: Source::StaticBroker,
    };
    let properties = &mut cluster.brokers.get_mut(&1).expect("a broker").properties;
    properties.insert("authorizer.class.name".to_owned(), authorizer);
    assert_blockers(
        &cluster,
        &[
            "Brokers 2, 3: authorizer.class.name is not set",
            "): lagging-0.",
        ],
    );
}
