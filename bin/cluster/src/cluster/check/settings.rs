//! Runs the properties of brokers and topics through the validation of a starting node. Pure, except that TLS reads the system's CAs.

use std::collections::BTreeMap;

use trialog_base::config::log::{Source, check_topic};
use trialog_base::config::omissions::{Files, Omission, Remedy};
use trialog_base::config::table::{self, Kind as ValueKind};
use trialog_base::config::{Config, ConfigError, LogConfig, binding};
use trialog_group::{consumer, streams};
use trialog_sasl::Mechanism;
use trialog_terminal::output::{quoted, some_of};

use super::inventory::{Broker, Inventory, Property};
use super::{Finding, Kind, Report};

type Properties = BTreeMap<String, String>;

const TIERED: &str = "remote.storage.enable";
const REMOVE_FLUSH: &str = "Remove these properties from server.properties when you replace each broker, and dynamic ones after the migration.";

pub fn check_topics(cluster: &Inventory, report: &mut Report) {
    let defaults = Config::single(1, &["/"], &[]).expect("the defaults are valid");
    let (mut relaxed, mut commands) = (Vec::new(), Vec::new());
    for topic in &cluster.topics {
        let alter = |flags: &str| {
            let separator = if topic.name.starts_with('-') {
                "-- "
            } else {
                ""
            };
            format!(
                "trialog topic alter --bootstrap-server {} {flags} {separator}{}",
                quoted(&cluster.bootstrap),
                quoted(&topic.name)
            )
        };
        let delete = |name: &String| alter(&format!("--delete-config {}", quoted(name)));
        // Each property is checked alone: Kafka has checked their combination, with its brokers' defaults.
        for (name, value) in &topic.overrides {
            let Err(error) = check_topic(
                &defaults,
                &Properties::from([(name.clone(), value.clone())]),
            ) else {
                continue;
            };
            let finding = match name.as_str() {
                // The records may be in Trialog's store, which it would be wrong to give up.
                TIERED if cluster.brokers.values().any(|broker| broker.is_trialog) => Finding::new(
                    Kind::TopicConfig,
                    format!("Topic {} uses tiered storage, which is untested in a cluster of both kinds of broker.", topic.name),
                    "Give all brokers the software that has uploaded its segments.",
                ),
                TIERED => Finding::new(
                    Kind::TopicConfig,
                    format!("Topic {} uses tiered storage, which is untested in a cluster of both kinds of broker.", topic.name),
                    "Copy the records that you need to another topic. This command DELETES those that are only in remote storage:",
                )
                .with_command(alter(&format!("-X {TIERED}=false -X remote.log.delete.on.disable=true"))),
                _ => Finding::new(Kind::TopicConfig, format!("Topic {}: {}.", topic.name, sentence(&error.message)), "Delete the property:")
                    .with_command(delete(name)),
            };
            report.blockers.push(finding);
        }
        if relaxes_fsync(&defaults, &topic.overrides) {
            relaxed.push(&topic.name);
            let names = topic
                .overrides
                .keys()
                .filter(|name| name.starts_with("flush."));
            commands.extend(names.map(delete));
        }
    }
    if !relaxed.is_empty() {
        let what = format!(
            "Trialog does not sync before it acknowledges in topics with flush.ms or flush.messages: {}.",
            some_of(&relaxed)
        );
        let finding = Finding::new(
            Kind::TopicConfig,
            what,
            "Delete these properties after the migration:",
        );
        report.warnings.push(Finding {
            commands,
            ..finding
        });
    }
}

/// Reports each finding once, with all the brokers that it applies to.
pub fn check_brokers(cluster: &Inventory, report: &mut Report) {
    let mut blockers: BTreeMap<(String, String), Vec<i32>> = BTreeMap::new();
    let mut warnings: BTreeMap<(String, &str), Vec<i32>> = BTreeMap::new();
    let files = Files::from_iter(cluster.brokers.iter().filter_map(|(id, broker)| {
        Some((
            *id,
            validate(broker).0?.protective_settings(&[Remedy::Exit]),
        ))
    }));
    for (id, broker) in &cluster.brokers {
        let (config, rejected) = validate(broker);
        let mut errors = Vec::from_iter(config.iter().flat_map(|config| leaks(config, broker)));
        errors.extend(config.iter().flat_map(|config| omissions(config, &files)));
        // A broker that runs Trialog has passed the remaining checks at its start, with values and
        // options that it does not show.
        if !broker.is_trialog {
            errors.extend(rejected);
            errors.extend(
                config
                    .iter()
                    .flat_map(|config| unreachable_listeners(config, broker)),
            );
            let changes = config.iter().flat_map(changes_in_behaviour);
            for warning in changes.chain(dynamic_security(broker)) {
                warnings.entry(warning).or_default().push(*id);
            }
        }
        for error in errors {
            blockers
                .entry((error.name, error.message))
                .or_default()
                .push(*id);
        }
    }
    let describe = |ids: &[i32], message: &str| {
        format!(
            "Broker{} {}: {}.",
            if ids.len() == 1 { "" } else { "s" },
            some_of(ids),
            sentence(message)
        )
    };
    for ((name, message), ids) in blockers {
        let mut commands = Vec::from_iter(
            ids.iter()
                .filter_map(|id| delete_dynamic(cluster, *id, &name)),
        );
        commands.dedup();
        let to_do = match commands.is_empty() {
            true => "Change server.properties, and restart the broker with it.",
            false => {
                "Change server.properties if it has the property, and delete the dynamic value:"
            }
        };
        report.blockers.push(Finding {
            commands,
            ..Finding::new(Kind::BrokerConfig, describe(&ids, &message), to_do)
        });
    }
    for ((message, to_do), ids) in warnings {
        let mut finding = Finding::new(Kind::BrokerConfig, describe(&ids, &message), to_do);
        for id in ids.iter().filter(|_| to_do == REMOVE_FLUSH) {
            let names = cluster.brokers[id]
                .properties
                .keys()
                .filter(|name| name.starts_with("log.flush.interval."));
            finding
                .commands
                .extend(names.filter_map(|name| delete_dynamic(cluster, *id, name)));
        }
        finding.commands.sort();
        finding.commands.dedup();
        report.warnings.push(finding);
    }
    let controllers = Vec::from_iter(
        cluster
            .voters
            .iter()
            .filter(|id| !cluster.brokers.contains_key(id)),
    );
    if !controllers.is_empty() {
        let what = format!(
            "The properties of these controllers cannot be read through a broker: {}.",
            some_of(&controllers)
        );
        report.warnings.push(Finding::new(
            Kind::BrokerConfig,
            what,
            "Apply the findings for brokers to them too.",
        ));
    }
}

/// Every reason why a node would reject the broker's properties, and the configuration without those that can simply be removed.
fn validate(broker: &Broker) -> (Option<Config>, Vec<ConfigError>) {
    let visible = broker.properties.iter().filter_map(|(name, property)| {
        // Throttle rates exist only as dynamic properties, so the validation of a file does not know them.
        if property.source != Source::StaticBroker && Config::is_unknown(name) {
            return None;
        }
        // Trialog hides the URL of its store, without which the other properties would not parse.
        if broker.is_trialog && name.contains("remote.") {
            return None;
        }
        let is_secret = table::position(&table::BROKER, name)
            .is_some_and(|at| table::BROKER[at].kind == ValueKind::Password);
        // Kafka hides a secret's value, and that of any property whose type it does not know.
        let value = property
            .value
            .clone()
            .or_else(|| is_secret.then(|| "hidden".to_owned()))?;
        Some((name.clone(), value))
    });
    let mut properties: Properties = visible.collect();
    let mut errors = Vec::from_iter(
        properties
            .iter()
            .filter_map(|(name, value)| check_java_class(name, value)),
    );
    // Validation runs in stages, and one error hides those of the later stages.
    loop {
        let found = match Config::parse(&properties) {
            Ok(config) => return (Some(config), errors),
            Err(found) => found.0,
        };
        let count = properties.len();
        for error in found {
            if errors.iter().all(|known| known.name != error.name) {
                if is_optional(&error.name) {
                    properties.remove(&error.name);
                }
                errors.push(error);
            }
        }
        if properties.len() == count {
            return (None, errors);
        }
    }
}

/// False for the properties whose removal would cause errors about others.
fn is_optional(name: &str) -> bool {
    !["listener", "controller.", "process.roles", ".id"]
        .iter()
        .any(|part| name.contains(part))
}

/// The SASL and TLS packages check these properties, not [`Config`]. They get one property at a time, because the key stores and JAAS
/// entries are not available here; an error counts only if it is about that property.
fn check_java_class(name: &str, value: &str) -> Option<ConfigError> {
    let base = ["sasl.", "ssl."]
        .iter()
        .filter_map(|family| name.rfind(family))
        .max()
        .map(|at| &name[at..])?;
    let lookup = |property: &str| (property == base).then(|| value.to_owned());
    let message = match base.starts_with("ssl.") {
        true if base.contains("store") => return None,
        true => trialog_tls::Context::client(&lookup).err()?.to_string(),
        false => trialog_sasl::Client::check_classes(&lookup)
            .and_then(|()| {
                trialog_sasl::Server::new(Mechanism::OAuthBearer, &lookup, &[], &Default::default())
            })
            .err()?,
    };
    let rest = message
        .strip_prefix(base)
        .filter(|rest| rest.starts_with('='))?;
    Some(ConfigError {
        name: name.to_owned(),
        message: format!("{name}{rest}"),
    })
}

/// Kafka binds a listener without a host to all interfaces, and Trialog to loopback unless it is secured.
fn unreachable_listeners(config: &Config, broker: &Broker) -> Vec<ConfigError> {
    let voter = config
        .voters()
        .iter()
        .find(|voter| voter.id == config.node_id());
    let is_local = |name: &str| {
        let advertised = config
            .advertised_listeners()
            .iter()
            .chain(config.advertised_controller_listeners());
        let advertised = advertised
            .filter(|listener| listener.name == name)
            .map(|listener| &listener.host);
        let as_voter = voter
            .filter(|_| config.is_controller_listener(name))
            .map(|voter| &voter.host);
        let host = as_voter
            .into_iter()
            .chain(advertised)
            .find(|host| !host.is_empty());
        binding::is_loopback(host.unwrap_or(&broker.host))
    };
    let on_loopback = binding::to_bind(config, false)
        .into_iter()
        .filter(|listen| listen.host.is_empty() && !is_local(&listen.name));
    let error = |name: &str, port| ConfigError {
        name: "listeners".to_owned(),
        message: format!(
            "Trialog binds listener {name} to 127.0.0.1, because it has no host; write {name}://0.0.0.0:{port} in listeners and the host name in advertised.listeners, or start Trialog with --bind-all"
        ),
    };
    on_loopback
        .map(|listen| error(&listen.name, listen.port))
        .collect()
}

/// The listeners that admit strangers by mistake, for which a node does not start.
fn leaks(config: &Config, broker: &Broker) -> Vec<ConfigError> {
    let error = |name: &str, message| ConfigError {
        name: name.to_owned(),
        message,
    };
    // Kafka hides the values of a trust store, so only the names show one.
    let has_trust_store = |listener: &str| {
        let prefix = format!("listener.name.{}.", listener.to_ascii_lowercase());
        (broker.properties.keys())
            .map(|name| name.strip_prefix(&prefix).unwrap_or(name))
            .any(|name| ["ssl.truststore.location", "ssl.truststore.certificates"].contains(&name))
    };
    let untrusting = config.listeners().iter().filter(|listener| {
        let client_auth = match listener.protocol.has_sasl() {
            true => config.prefixed_property(&listener.name, "ssl.client.auth"),
            false => config.listener_property(&listener.name, "ssl.client.auth"),
        };
        listener.protocol.has_tls()
            && client_auth.is_some_and(|value| !value.eq_ignore_ascii_case("none"))
            && !has_trust_store(&listener.name)
    });
    let untrusting = untrusting.map(|listener| {
        let name = &listener.name;
        let message = format!(
            "listener {name} has ssl.client.auth, but no trust store; set ssl.truststore.location"
        );
        error("ssl.truststore.location", message)
    });
    // Kafka and earlier releases hide the value of a property that they do not know.
    let consent = broker.properties.get("trialog.allow.open.controller");
    // Kafka binds a listener without a host to all interfaces. Trialog does with `--bind-all`, which remote clients need.
    let binds_all = !broker.is_trialog || !binding::is_loopback(&broker.host);
    let open = binding::open_controller(config, binds_all)
        .filter(|_| consent.is_none_or(|consent| consent.value.is_some()))
        .map(|why| error("listeners", why));
    untrusting.chain(open).collect()
}

/// The properties without which a broker does not start, because one of the `files` has them.
fn omissions(config: &Config, files: &Files) -> Vec<ConfigError> {
    let omissions = config.omissions(files).into_iter();
    let fatal = omissions.filter(|omission| omission.remedy == Remedy::Exit);
    let errors = fatal.map(
        |Omission {
             name, value, node, ..
         }| ConfigError {
            message: format!("{name} is not set, although broker {node} has {value}"),
            name,
        },
    );
    errors.collect()
}

/// Pairs of what changes and what to do.
fn changes_in_behaviour(config: &Config) -> Vec<(String, &'static str)> {
    const CHECK: &str = "Check that you can do without it.";
    let mut changes = Vec::from_iter(config.notes().iter().map(|note| (note.clone(), CHECK)));
    let assignors = (consumer::unknown_assignors(config).map(|name| (name, "consumer")))
        .chain(streams::unknown_assignors(config).map(|name| (name, "streams")));
    changes.extend(assignors.map(|(name, kind)| {
        (
            format!("{name} in group.{kind}.assignors has no effect"),
            CHECK,
        )
    }));
    if relaxes_fsync(config, &Properties::new()) {
        let what = "with log.flush.* set, Trialog does not sync before it acknowledges".to_owned();
        changes.push((what, REMOVE_FLUSH));
    }
    changes
}

fn relaxes_fsync(config: &Config, topic: &Properties) -> bool {
    LogConfig::resolve(config, topic).has_relaxed_flush()
}

/// Kafka applies a stored trust store or key store, and Trialog the one in `server.properties`, which may be older.
fn dynamic_security(broker: &Broker) -> Option<(String, &'static str)> {
    let stored = broker.properties.iter().filter(|(name, property)| {
        matches!(
            property.source,
            Source::DynamicBroker | Source::DynamicDefaultBroker
        ) && name.split('.').any(|word| word == "ssl" || word == "sasl")
    });
    let names = Vec::from_iter(stored.map(|(name, _)| name));
    (!names.is_empty()).then(|| {
        (
            format!(
                "Trialog does not apply these dynamic security properties: {}",
                some_of(&names)
            ),
            "Put their current values into server.properties before you replace each broker.",
        )
    })
}

/// The command that deletes a broker's property from the cluster's metadata, if it is stored there.
fn delete_dynamic(cluster: &Inventory, id: i32, name: &str) -> Option<String> {
    let Property { source, .. } = cluster.brokers.get(&id)?.properties.get(name)?;
    let entity = match source {
        Source::DynamicBroker => format!(" --broker {id}"),
        Source::DynamicDefaultBroker => String::new(),
        Source::StaticBroker | Source::Topic | Source::Default => return None,
    };
    Some(format!(
        "trialog cluster config --bootstrap-server {}{entity} --delete-config {}",
        quoted(&cluster.bootstrap),
        quoted(name)
    ))
}

fn sentence(message: &str) -> &str {
    message.trim_end_matches('.')
}
