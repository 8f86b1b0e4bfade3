//! Dynamic broker properties (KIP-226): which can change at runtime, at which level, and the resulting configuration.
//!
//! Per-broker values override cluster-wide ones, which override `server.properties`. Invalid stored values are ignored, as in Kafka, whose
//! controllers store them unchecked. Topic, group and client-metrics properties are handled elsewhere.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::security::SecurityName;
use super::table::{self, ConfigError, Property, Update, Value};
use super::{BrokerKey, Config, TopicKey, broker_key, connections, topic_key};

/// Properties as they are stored.
pub type Properties = BTreeMap<String, String>;

/// The dynamic properties that apply to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dynamic<'a> {
    /// The cluster-wide defaults.
    pub all: &'a Properties,
    /// This broker's values, which take precedence.
    pub per_broker: &'a Properties,
}

/// The scope of dynamic properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// For all brokers.
    AllBrokers,
    /// For one.
    OneBroker,
}

/// Secrets and their locations. They can be changed only per listener.
const OF_LISTENERS: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];
/// The listener properties that may be set cluster-wide. All others are per broker.
const OF_LISTENERS_EVERYWHERE: [&str; 3] = [
    "max.connection.creation.rate",
    "max.connections",
    "num.network.threads",
];
/// The throttle rates, in bytes per second. They take effect only as dynamic properties.
pub const RATES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
/// Numbers of threads: none is more than doubled or halved at a time.
const THREADS: [BrokerKey<i64>; 10] = [
    broker_key::BACKGROUND_THREADS,
    broker_key::LOG_CLEANER_THREADS,
    broker_key::NUM_IO_THREADS,
    broker_key::NUM_NETWORK_THREADS,
    broker_key::NUM_RECOVERY_THREADS_PER_DATA_DIR,
    broker_key::NUM_REPLICA_FETCHERS,
    broker_key::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE,
    broker_key::REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE,
    broker_key::REMOTE_LOG_MANAGER_FOLLOWER_THREAD_POOL_SIZE,
    broker_key::REMOTE_LOG_READER_THREADS,
];
/// Accepted only with the value that the node's `server.properties` has, like the security properties.
const FIXED_BY_FILE: [&str; 3] = [
    "config.providers",
    "listener.security.protocol.map",
    "listeners",
];
/// Connection limits for which 0 would reject every connection.
const CONNECTION_LIMITS: [BrokerKey<i64>; 2] = [
    broker_key::MAX_CONNECTIONS,
    broker_key::MAX_CONNECTION_CREATION_RATE,
];
/// The assignment interval of each group type, with its minimum and maximum.
const ASSIGNMENT_INTERVALS: [[BrokerKey<i64>; 3]; 3] = [
    [
        broker_key::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
        broker_key::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
        broker_key::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
    ],
    [
        broker_key::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
        broker_key::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS,
        broker_key::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS,
    ],
    [
        broker_key::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
        broker_key::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS,
        broker_key::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS,
    ],
];
/// The local retention value that means "the same as the total retention".
const SAME_AS_TOTAL: i64 = -2;

/// Why a property may not be set at a level.
enum Unfit {
    /// It can change only with a restart.
    NeedsRestart,
    /// It can change only per listener.
    NeedsListener,
    /// It can change only per broker.
    NeedsBroker,
    /// The value is invalid.
    Value(ConfigError),
}

/// `listener.name.NAME.PROPERTY` without the listener.
fn of_listener(name: &str) -> Option<&str> {
    let (_, property) = name.strip_prefix("listener.name.")?.split_once('.')?;
    Some(property)
}

fn row(name: &str) -> Option<&'static Property> {
    table::position(&table::BROKER, name).map(|at| &table::BROKER[at])
}

fn is_dynamic(row: &Property) -> bool {
    matches!(row.update, Update::PerBroker | Update::ClusterWide)
}

fn check(level: Level, name: &str, text: &str) -> Result<(), Unfit> {
    let property = row(name);
    if property.is_some_and(|row| !is_dynamic(row)) {
        return Err(Unfit::NeedsRestart);
    }
    if OF_LISTENERS.contains(&name) {
        return Err(Unfit::NeedsListener);
    }
    if level == Level::OneBroker && super::balance::OF_CLUSTER.contains(&name) {
        let why = "It applies to the cluster, and cannot be set for one broker";
        return Err(Unfit::Value(ConfigError::invalid(name, text, why)));
    }
    let base = of_listener(name);
    if let Some(row) = row(base.unwrap_or(name)).filter(|row| is_dynamic(row)) {
        row.parse(text).map_err(Unfit::Value)?;
    }
    if RATES.contains(&name) && !text.trim_ascii().parse::<i64>().is_ok_and(|rate| rate >= 0) {
        let why = "Not a number of bytes per second";
        return Err(Unfit::Value(ConfigError::invalid(name, text, why)));
    }
    let for_one = match base {
        Some(base) => !OF_LISTENERS_EVERYWHERE.contains(&base),
        None => property.is_some_and(|row| row.update == Update::PerBroker),
    };
    if for_one && level == Level::AllBrokers {
        return Err(Unfit::NeedsBroker);
    }
    Ok(())
}

/// May `properties` be set at `level`, each by itself?
fn check_each(level: Level, properties: &Properties) -> Result<(), String> {
    let (mut restart, mut listener, mut broker) = (Vec::new(), Vec::new(), Vec::new());
    let mut value = None;
    for (name, text) in properties {
        match check(level, name, text) {
            Ok(()) => {}
            Err(Unfit::NeedsRestart) => restart.push(name.as_str()),
            Err(Unfit::NeedsListener) => listener.push(name.as_str()),
            Err(Unfit::NeedsBroker) => broker.push(name.as_str()),
            Err(Unfit::Value(error)) => {
                value.get_or_insert(error.message);
            }
        }
    }
    let reject = |what: &str, names: &[&str]| Err(format!("{what}: [{}]", names.join(", ")));
    if !restart.is_empty() {
        return reject("Cannot update these configs dynamically", &restart);
    }
    if !listener.is_empty() {
        let what = "These security configs can be dynamically updated only per-listener using the listener prefix";
        return reject(what, &listener);
    }
    if let Some(message) = value {
        return Err(message);
    }
    if !broker.is_empty() {
        let what =
            "Cannot update these configs at default cluster level, broker id must be specified";
        return reject(what, &broker);
    }
    Ok(())
}

/// The subset of `properties` that is valid at `level`, without the controller's hidden state.
#[must_use]
pub fn fit(level: Level, properties: &Properties) -> Properties {
    let fit = trialog_extension::entry::without_hidden(properties);
    let fit = fit.filter(|(name, text)| check(level, name, text).is_ok());
    fit.map(|(name, text)| (name.clone(), text.clone()))
        .collect()
}

impl Config {
    /// `server.properties` (`self`) with dynamic broker properties over it.
    #[must_use]
    pub fn overlaid(&self, dynamic: Dynamic<'_>) -> Config {
        let mut config = self.clone();
        // As in Kafka, the rates count only as dynamic properties.
        config.set.retain(|name, _| !RATES.contains(&name.as_str()));
        let mut all = fit(Level::AllBrokers, dynamic.all);
        // It is no setting, and its readers take it from the metadata.
        all.remove(broker_key::TRIALOG_BALANCE_STATE.name);
        for (name, text) in all
            .into_iter()
            .chain(fit(Level::OneBroker, dynamic.per_broker))
        {
            if let Some(at) = table::position(&table::BROKER, &name)
                && let Ok(value) = table::BROKER[at].parse(&text)
            {
                config.values[at] = value;
            }
            config.set.insert(name, text);
        }
        // The bounds do not change while the broker runs.
        for [interval, min, max] in ASSIGNMENT_INTERVALS {
            let bounded = config
                .get(interval)
                .min(config.get(max))
                .max(config.get(min));
            config.values[interval.index] = Value::Int(bounded);
        }
        if let Ok(overrides) = connections::overrides(config.max_connections_per_ip_overrides()) {
            config.max_connections_overrides = overrides;
        }
        config
    }

    /// `replica.alter.log.dirs.io.max.bytes.per.second`, if it is set. As in Kafka, only a dynamic value counts.
    #[must_use]
    pub fn log_dirs_move_rate(&self) -> Option<u64> {
        let text = self
            .set
            .get("replica.alter.log.dirs.io.max.bytes.per.second")?;
        text.trim_ascii().parse().ok()
    }

    /// Validates `dynamic`, whose properties at `level` are new. `self` is `server.properties`, and `now` is the broker's current
    /// configuration.
    ///
    /// # Errors
    /// Kafka's message for the invalid property.
    pub fn check_dynamic(
        &self,
        now: &Config,
        dynamic: Dynamic<'_>,
        level: Level,
    ) -> Result<(), String> {
        check_each(
            level,
            match level {
                Level::AllBrokers => dynamic.all,
                Level::OneBroker => dynamic.per_broker,
            },
        )?;
        let mut next = self.overlaid(dynamic);
        next.resolve().map_err(|error| error.message)?;
        if let Some(error) = next.contradictions().into_iter().next() {
            return Err(error.message);
        }
        next.check_change(now).map_err(|error| error.message)
    }

    /// As [`Config::check_dynamic`], for the properties of another node, whose `server.properties` is unknown here. `changed` has the
    /// values that the request sets. This node's file stands in for the other, except where the two are likely to differ.
    ///
    /// # Errors
    /// The property that is invalid, or that only the other node can check.
    pub fn check_for_other_node(
        &self,
        stored: Dynamic<'_>,
        changed: &Properties,
    ) -> Result<(), String> {
        check_each(Level::OneBroker, changed)?;
        let needs_file = |name: &str| {
            FIXED_BY_FILE.contains(&name)
                || SecurityName::parse(name).is_some_and(|parsed| !parsed.is_kerberos)
        };
        let unchecked = Vec::from_iter(
            changed
                .keys()
                .map(String::as_str)
                .filter(|name| needs_file(name)),
        );
        if !unchecked.is_empty() {
            return Err(format!(
                "Trialog reads these settings only from server.properties, and this controller cannot compare them with another node's file. Cannot update these configs dynamically: [{}]",
                unchecked.join(", ")
            ));
        }
        let comparable = |mut properties: Properties| {
            properties.retain(|name, _| {
                !needs_file(name)
                    && !THREADS.iter().any(|key| key.name == name.as_str())
                    && name != "cordoned.log.dirs"
            });
            properties
        };
        let before = comparable(fit(Level::OneBroker, stored.per_broker));
        let mut after = before.clone();
        after.extend(comparable(changed.clone()));
        let now = self.overlaid(Dynamic {
            per_broker: &before,
            ..stored
        });
        self.check_dynamic(
            &now,
            Dynamic {
                per_broker: &after,
                ..stored
            },
            Level::OneBroker,
        )
    }

    /// Rejects values that are valid at startup, but not as a change from `now`.
    fn check_change(&self, now: &Config) -> Result<(), ConfigError> {
        if self.config_providers() != now.config_providers() {
            let why =
                "Trialog resolves references only in server.properties: set config.providers there";
            return Err(ConfigError::new("config.providers", why));
        }
        if self.listeners() != now.listeners() {
            let why = "This release opens its listeners at the start: set them in server.properties, and restart the broker";
            return Err(ConfigError::new("listeners", why));
        }
        for key in THREADS {
            self.check_threads(now, key)?;
        }
        for [interval, min, max] in ASSIGNMENT_INTERVALS {
            let requested = self
                .set
                .get(interval.name)
                .and_then(|text| text.trim_ascii().parse().ok());
            if requested.is_some_and(|requested: i64| requested != self.get(interval)) {
                let why = format!("{interval} must be between {min} and {max}");
                return Err(ConfigError::new(interval.name, why));
            }
        }
        for limit in CONNECTION_LIMITS {
            let name = limit.name;
            let mut of_listeners = self
                .set
                .iter()
                .filter(|(key, _)| of_listener(key) == Some(name));
            let closed = of_listeners
                .any(|(key, text)| text.trim_ascii() == "0" && now.set.get(key) != Some(text));
            if closed || (self.get(limit) == 0 && now.get(limit) != 0) {
                return Err(ConfigError::new(name, format!("Invalid {name} 0")));
            }
        }
        for (local, total) in [
            (broker_key::LOG_LOCAL_RETENTION_MS, topic_key::RETENTION_MS),
            (
                broker_key::LOG_LOCAL_RETENTION_BYTES,
                topic_key::RETENTION_BYTES,
            ),
        ] {
            self.check_local_retention(local, total)?;
        }
        Ok(())
    }

    fn check_threads(&self, now: &Config, key: BrokerKey<i64>) -> Result<(), ConfigError> {
        let (name, new, old) = (key.name, self.get(key), now.get(key));
        let reject = |why: &dyn Display| {
            let message = format!(
                "Dynamic thread count update validation failed for {name}={new}, value should {why}"
            );
            Err(ConfigError::new(name, message))
        };
        if new == old {
            return Ok(());
        }
        if new < 1 {
            return reject(&"be at least 1");
        }
        if new < old / 2 {
            return reject(&format_args!("be at least half the current value {old}"));
        }
        if new > old * 2 {
            return reject(&format_args!(
                "not be greater than double the current value {old}"
            ));
        }
        Ok(())
    }

    /// The local retention of a tiered log must not exceed the default of the topic property `total`.
    fn check_local_retention(
        &self,
        local: BrokerKey<i64>,
        total: TopicKey<i64>,
    ) -> Result<(), ConfigError> {
        let total_limit @ 0.. = self.topic_default(total) else {
            return Ok(());
        };
        let local_limit = self.get(local);
        let why = match local_limit {
            SAME_AS_TOTAL => return Ok(()),
            -1 => format!("Value must not be -1 as log.{total} value is set as {total_limit}."),
            _ if local_limit > total_limit => {
                format!("Value must not be more than log.{total} property value: {total_limit}")
            }
            _ => return Ok(()),
        };
        Err(ConfigError::invalid(
            local.name,
            &local_limit.to_string(),
            why,
        ))
    }
}
