//! A node's configuration, with Kafka's property names, types, defaults and rules, so that a `server.properties` works unchanged.
//!
//! Holds and validates the values of one node. Never reads a file.

pub mod authorizer;
mod balance;
pub mod binding;
pub mod cache;
pub mod connections;
mod detected_memory;
mod directories;
mod double;
pub mod dynamic;
pub mod effective;
pub mod flush;
mod keys;
pub mod limits;
pub mod listeners;
pub mod loans;
pub mod log;
pub mod memory;
pub mod offset_reset;
pub mod omissions;
mod placement;
pub mod properties;
pub mod quotas;
pub mod replica_limit;
pub mod replication;
mod roles;
pub mod secrets;
mod security;
pub mod table;
pub mod tiering;
pub mod units;
pub mod unknown;
pub mod zookeeper;

use crate::collect::{map_of, set_of};

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use dynamic::{Dynamic, Level};
pub use keys::{
    BrokerKey, GroupKey, Key, PropertyType, TopicKey, broker_key, group_key, topic_key,
};
pub use listeners::{Listener, SecurityProtocol, Voter};
pub use log::{LogConfig, TimestampType};
pub use roles::Roles;
pub use security::Channel;
pub use table::{ConfigError, Double, Value};

/// The configuration of one node, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// In the order of [`table::BROKER`].
    values: Vec<Value>,
    /// The properties as they were written, including unknown ones.
    set: BTreeMap<String, String>,
    /// The defaults in `values` that come from the files of other brokers.
    adopted: BTreeMap<String, String>,
    /// Warnings for the operator: unknown properties, and combinations that Kafka warns about.
    notes: Vec<String>,
    cache_bytes: Option<u64>,
    node_id: i32,
    roles: Roles,
    listeners: Vec<Listener>,
    advertised: Vec<Listener>,
    /// `controller.listener.names`, cached because every request needs it.
    controller_listeners: Vec<String>,
    advertised_controller: Vec<Listener>,
    log_dirs: Vec<String>,
    /// The absolute paths of `log_dirs`; empty until a node starts with this configuration.
    absolute_dirs: Vec<String>,
    voters: Vec<Voter>,
    authorizer: Option<authorizer::Authorizer>,
    /// By address.
    max_connections_overrides: BTreeMap<String, u32>,
}

/// All errors of an invalid configuration, without duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, error) in self.0.iter().enumerate() {
            let end = if at > 0 { "\n" } else { "" };
            write!(f, "{end}{error}")?;
        }
        Ok(())
    }
}
impl std::error::Error for ConfigErrors {}

impl Config {
    /// Checks `properties` and reads them.
    ///
    /// # Errors
    /// Everything that is missing, not of its type, not allowed, contradictory, or not available in this release.
    pub fn parse(properties: &BTreeMap<String, String>) -> Result<Config, ConfigErrors> {
        let mut set = properties.clone();
        for (name, value) in &mut set {
            *value = units::without_unit(name, value);
        }
        // Kafka: broker.id and node.id are two names of one number.
        for (from, to) in [("broker.id", "node.id"), ("node.id", "broker.id")] {
            if let (Some(value), None) = (set.get(from).cloned(), set.get(to)) {
                set.insert(to.to_owned(), value);
            }
        }
        let mut errors = Vec::from_iter(balance::check_file(&set).err());
        let mut values = Vec::with_capacity(table::BROKER.len());
        for row in table::BROKER.iter() {
            values.push(match (set.get(row.name), row.default()) {
                (Some(text), _) => row.parse(text).unwrap_or_else(|error| {
                    errors.push(error);
                    Value::Null
                }),
                (None, Some(default)) => default.clone(),
                (None, None) => {
                    let name = row.name;
                    let message = format!(
                        "Missing required configuration \"{name}\" which has no default value."
                    );
                    errors.push(ConfigError::new(name, message));
                    Value::Null
                }
            });
        }
        if !errors.is_empty() {
            return Err(ConfigErrors(errors));
        }
        let mut config = Config {
            values,
            notes: without_effect(&set),
            set,
            adopted: BTreeMap::new(),
            cache_bytes: None,
            node_id: -1,
            roles: Roles::default(),
            listeners: Vec::new(),
            advertised: Vec::new(),
            controller_listeners: Vec::new(),
            advertised_controller: Vec::new(),
            log_dirs: Vec::new(),
            absolute_dirs: Vec::new(),
            voters: Vec::new(),
            authorizer: None,
            max_connections_overrides: BTreeMap::new(),
        };
        config
            .resolve()
            .map_err(|error| ConfigErrors(vec![error]))?;
        let errors = config.contradictions();
        if errors.is_empty() {
            Ok(config)
        } else {
            Err(ConfigErrors(errors))
        }
    }

    /// A minimal single-node configuration: one broker and controller at `listeners`, with its data in `log_dirs`. `overrides` take precedence.
    ///
    /// # Errors
    /// As [`Config::parse`].
    pub fn single(
        node_id: i32,
        log_dirs: &[&str],
        overrides: &[(&str, &str)],
    ) -> Result<Config, ConfigErrors> {
        let mut properties = map_of([
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", node_id.to_string()),
            (
                "listeners",
                "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093".to_owned(),
            ),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            (
                "controller.quorum.voters",
                format!("{node_id}@127.0.0.1:9093"),
            ),
            ("log.dirs", log_dirs.join(",")),
        ]);
        properties.extend(
            overrides
                .iter()
                .map(|(name, value)| (*name, (*value).to_owned())),
        );
        let properties = properties
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value));
        Config::parse(&properties.collect())
    }

    /// The value of a broker property. Code that does not pass the key around calls its accessor, such as [`Config::num_partitions`].
    #[must_use]
    pub fn get<T: PropertyType>(&self, key: BrokerKey<T>) -> T::Borrowed<'_> {
        key.read(&self.values[key.index])
    }

    /// The value of a property that the operator has set, for those whose default does not apply.
    #[must_use]
    pub fn explicit(&self, key: BrokerKey<i64>) -> Option<i64> {
        self.set().contains_key(key.name).then(|| self.get(key))
    }

    /// The value of a property whose name is known only at run time; `None` if [`table::BROKER`] has no such property.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&Value> {
        table::position(&table::BROKER, name).map(|index| &self.values[index])
    }

    /// The properties as they were written, including unknown ones.
    #[must_use]
    pub fn set(&self) -> &BTreeMap<String, String> {
        &self.set
    }

    /// The warnings to log at startup.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Is `name` no property of a broker or of one of its listeners?
    #[must_use]
    pub fn is_unknown(name: &str) -> bool {
        table::position(&table::BROKER, name).is_none() && !is_outside_table(name)
    }

    /// `trialog.cache.bytes`.
    #[must_use]
    pub fn cache_bytes(&self) -> u64 {
        self.budget(memory::Budget::Cache)
    }

    /// The part of the cache for blocks that were read from disk. The newest batches get the rest.
    #[must_use]
    pub fn block_cache_bytes(&self) -> u64 {
        match self.cache_bytes {
            Some(explicit) => explicit / 2,
            None => (self.cache_bytes() / 2).min(cache::DEFAULT_BLOCK_BYTES),
        }
    }

    /// `node.id`.
    #[must_use]
    pub fn node_id(&self) -> i32 {
        self.node_id
    }

    /// `process.roles`.
    #[must_use]
    pub fn roles(&self) -> Roles {
        self.roles
    }

    /// `listeners`, in their order.
    #[must_use]
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// The addresses advertised to clients: `advertised.listeners` or `listeners`, without the controller's. An empty host or port 0 stands for
    /// the bound address of the listener with that name.
    #[must_use]
    pub fn advertised_listeners(&self) -> &[Listener] {
        &self.advertised
    }

    /// Is the listener `name` one of `controller.listener.names`?
    #[must_use]
    pub fn is_controller_listener(&self, name: &str) -> bool {
        let mut names = self.controller_listeners.iter();
        names.any(|other| other.eq_ignore_ascii_case(name))
    }

    /// `controller.quorum.voters`; empty with a dynamic quorum.
    #[must_use]
    pub fn voters(&self) -> &[Voter] {
        &self.voters
    }

    /// Every directory of the node: [`Config::data_dirs`], then `metadata.log.dir` if it is none of them.
    #[must_use]
    pub fn log_dirs(&self) -> &[String] {
        &self.log_dirs
    }

    /// The directories that hold partitions: `log.dirs`, or `log.dir`.
    #[must_use]
    pub fn data_dirs(&self) -> &[String] {
        self.get(broker_key::LOG_DIRS).unwrap_or(self.log_dir())
    }

    /// The index in [`Config::log_dirs`] of the directory of the metadata log.
    #[must_use]
    pub fn metadata_log_dir(&self) -> usize {
        let named = self.get(broker_key::METADATA_LOG_DIR).unwrap_or_default();
        self.log_dirs()
            .iter()
            .position(|dir| dir == named)
            .unwrap_or(0)
    }

    /// `trialog.journal.dir`, unless it is empty.
    #[must_use]
    pub fn journal_dir(&self) -> Option<&str> {
        self.trialog_journal_dir().filter(|path| !path.is_empty())
    }

    /// `max.connections.per.ip.overrides`, by address in its canonical form.
    #[must_use]
    pub fn max_connections_overrides(&self) -> &BTreeMap<String, u32> {
        &self.max_connections_overrides
    }

    /// How many connections `listener` may have: `max.connections`, also with `listener.name.NAME.` before it.
    #[must_use]
    pub fn listener_connections_max(&self, listener: &Listener) -> u32 {
        let text = self.set.get(&connections::of_listener(&listener.name));
        let most = text.and_then(|text| text.trim().parse().ok());
        most.unwrap_or(u32::try_from(self.max_connections()).unwrap_or(u32::MAX))
    }

    /// `trialog.disk.stall.timeout.ms`. A long session timeout raises its default, but a short one
    /// does not lower it.
    #[must_use]
    pub fn disk_stall_timeout_ms(&self) -> u64 {
        let default = (self.broker_session_timeout_ms() / 3).max(3_000);
        self.trialog_disk_stall_timeout_ms()
            .unwrap_or(default)
            .unsigned_abs()
    }

    /// The name of the listener that other brokers use.
    #[must_use]
    pub fn inter_broker_listener(&self) -> String {
        match self.inter_broker_listener_name() {
            Some(name) => name.to_ascii_uppercase(),
            None => self.security_inter_broker_protocol().to_owned(),
        }
    }

    /// `broker.rack`.
    #[must_use]
    pub fn rack(&self) -> Option<&str> {
        self.broker_rack()
    }

    /// `socket.request.max.bytes`.
    #[must_use]
    pub fn socket_request_max_bytes(&self) -> u32 {
        u32::try_from(self.get(broker_key::SOCKET_REQUEST_MAX_BYTES)).unwrap_or(u32::MAX)
    }

    fn resolve(&mut self) -> Result<(), ConfigError> {
        let at = |name: &'static str| move |message: String| ConfigError::new(name, message);
        self.node_id = i32::try_from(self.get(broker_key::NODE_ID)).unwrap_or(-1);
        self.cache_bytes = cache::parse(&self.set)?;
        self.roles = Roles::of(self.process_roles());
        self.controller_listeners = self.controller_listener_names().to_vec();
        self.log_dirs = self.data_dirs().to_vec();
        let metadata = self
            .get(broker_key::METADATA_LOG_DIR)
            .unwrap_or_default()
            .to_owned();
        if !metadata.is_empty() && !self.log_dirs.contains(&metadata) {
            self.log_dirs.push(metadata);
        }
        let protocols = self.protocols()?;
        self.listeners = listeners::listeners(self.get(broker_key::LISTENERS), &protocols, true)
            .map_err(at("listeners"))?;
        let advertised = match self.get(broker_key::ADVERTISED_LISTENERS) {
            Some(items) => listeners::listeners(items, &protocols, false)
                .map_err(at("advertised.listeners"))?,
            None => self.listeners.clone(),
        };
        self.advertised_controller = self.resolve_controller_listeners(&advertised);
        self.advertised = advertised
            .into_iter()
            .filter(|listener| !self.is_controller_listener(&listener.name))
            .collect();
        self.voters = self
            .controller_quorum_voters()
            .iter()
            .map(|item| listeners::voter(item))
            .collect::<Result<_, _>>()
            .map_err(at("controller.quorum.voters"))?;
        self.resolve_authorizer()?;
        const OVERRIDES: &str = connections::OVERRIDES;
        self.max_connections_overrides =
            connections::overrides(self.max_connections_per_ip_overrides())
                .map_err(|why| ConfigError::new(OVERRIDES, format!("{OVERRIDES}: {why}")))?;
        for listener in &self.listeners {
            let name = connections::of_listener(&listener.name);
            if let Some(text) = self.set.get(&name) {
                let number: Option<i32> = text.trim().parse().ok();
                number.filter(|most| *most >= 0).ok_or_else(|| {
                    ConfigError::invalid(&name, text, "Not a number of connections")
                })?;
            }
        }
        self.check_creation_rates()?;
        let names = connections::names(&self.max_connections_overrides);
        self.notes.extend(names.map(|name| {
            format!("{OVERRIDES}: the limit for {name} has no effect, because this release does not resolve host names here; use the IP address")
        }));
        Ok(())
    }

    /// `listener.security.protocol.map`, with PLAINTEXT for the controller's listeners where Kafka adds it.
    fn protocols(&self) -> Result<BTreeMap<String, SecurityProtocol>, ConfigError> {
        const KEY: &str = "listener.security.protocol.map";
        let mut map = BTreeMap::new();
        for item in self
            .listener_security_protocol_map()
            .split(',')
            .map(str::trim_ascii)
            .filter(|item| !item.is_empty())
        {
            let (name, protocol) = item.rsplit_once(':').ok_or_else(|| {
                ConfigError::invalid(KEY, item, "expected items of the form NAME:PROTOCOL")
            })?;
            let protocol = SecurityProtocol::from_name(protocol.trim_ascii()).ok_or_else(|| {
                ConfigError::new(
                    KEY,
                    format!(
                        "Invalid security protocol `{}` defined in {KEY}",
                        protocol.trim_ascii()
                    ),
                )
            })?;
            map.insert(name.trim_ascii().to_ascii_uppercase(), protocol);
        }
        let secured = |name: &str| matches!(SecurityProtocol::from_name(name), Some(p) if p != SecurityProtocol::Plaintext);
        let controllers = self.controller_listener_names();
        let listeners = self
            .get(broker_key::LISTENERS)
            .iter()
            .filter_map(|item| item.split(':').next());
        let any_secured = controllers
            .iter()
            .map(String::as_str)
            .chain(listeners)
            .any(secured);
        if !self.set.contains_key(KEY) && !any_secured {
            for name in controllers {
                map.insert(name.to_ascii_uppercase(), SecurityProtocol::Plaintext);
            }
        }
        Ok(map)
    }

    /// The errors for combinations that Kafka's rules forbid, and for features that this release lacks and must not appear to have.
    fn contradictions(&mut self) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        let mut require = |holds: bool, name: &str, message: &dyn Fn() -> String| {
            if !holds {
                errors.push(ConfigError::new(name, message()));
            }
        };
        let node_id = self.node_id;
        require(self.broker_id() == i64::from(node_id), "node.id", &|| {
            "You must set `node.id` to the same value as `broker.id`.".to_owned()
        });
        self.require_times_and_sizes(&mut require);
        if self.roles.broker {
            self.require_listeners(&mut require);
        }
        self.require_roles(&mut require);
        self.require_quorum(&mut require);
        self.require_available(&mut require);
        self.require_replication(&mut require);
        self.require_balance(&mut require);
        self.require_security(&mut require);
        self.notes.extend(self.security_notes());
        if self.broker_heartbeat_interval_ms() * 2 > self.broker_session_timeout_ms() {
            self.notes.push("broker.heartbeat.interval.ms should be at most half of broker.session.timeout.ms: otherwise one late heartbeat fences the broker".to_owned());
        }
        const FACTOR: &str = "offsets.topic.replication.factor";
        if self.is_standalone()
            && self.set.contains_key(FACTOR)
            && self.offsets_topic_replication_factor() > 1
        {
            let factor = self.offsets_topic_replication_factor();
            self.notes.push(format!("{FACTOR}={factor}: consumer groups wait until {factor} brokers are registered; set it to 1 for a single node"));
        }
        errors
    }

    fn require_times_and_sizes(&self, require: &mut Require) {
        let simple = |text: &'static str| move || text.to_owned();
        require(
            self.log_roll_ms().is_none_or(|ms| ms >= 1),
            "log.roll.ms",
            &simple("log.roll.ms must be greater than or equal to 1"),
        );
        require(
            self.log_roll_jitter_ms().is_none_or(|ms| ms >= 0),
            "log.roll.jitter.ms",
            &simple("log.roll.jitter.ms must be greater than or equal to 0"),
        );
        require(
            self.topic_default(topic_key::RETENTION_MS) != 0,
            "log.retention.ms",
            &simple("log.retention.ms must be unlimited (-1) or, greater than or equal to 1"),
        );
        let threads = self.log_cleaner_threads().max(1);
        require(
            self.log_cleaner_dedupe_buffer_size() / threads > 1024 * 1024,
            "log.cleaner.dedupe.buffer.size",
            &simple("log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread."),
        );
        let wait = self.replica_fetch_wait_max_ms();
        require(
            wait <= self.replica_socket_timeout_ms(),
            "replica.socket.timeout.ms",
            &simple(
                "replica.socket.timeout.ms should always be at least replica.fetch.wait.max.ms to prevent unnecessary socket timeouts",
            ),
        );
        require(
            wait <= self.replica_lag_time_max_ms(),
            "replica.fetch.wait.max.ms",
            &simple(
                "replica.fetch.wait.max.ms should always be less than or equal to replica.lag.time.max.ms to prevent frequent changes in ISR",
            ),
        );
        let queued = self.queued_max_request_bytes();
        require(
            queued <= 0 || queued >= self.get(broker_key::SOCKET_REQUEST_MAX_BYTES),
            "queued.max.request.bytes",
            &simple("queued.max.request.bytes must be larger or equal to socket.request.max.bytes"),
        );
        require(
            self.max_connections_per_ip() != 0
                || !self.max_connections_per_ip_overrides().is_empty(),
            "max.connections.per.ip",
            &simple(
                "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set.",
            ),
        );
        let (delay, idle) = (
            self.connection_failed_authentication_delay_ms(),
            self.connections_max_idle_ms(),
        );
        require(
            idle < 0 || delay < idle,
            "connection.failed.authentication.delay.ms",
            &|| {
                format!(
                    "connection.failed.authentication.delay.ms={delay} should always be less than connections.max.idle.ms={idle} to prevent failed authentication responses from timing out"
                )
            },
        );
        require(
            self.group_coordinator_rebalance_protocols()
                .iter()
                .any(|p| p == "classic"),
            "group.coordinator.rebalance.protocols",
            &simple("Disabling the 'CLASSIC' protocol is not supported."),
        );
    }

    fn require_listeners(&self, require: &mut Require) {
        let bound: BTreeSet<&str> =
            set_of(self.listeners.iter().map(|listener| listener.name.as_str()));
        let advertised: BTreeSet<&str> = set_of(
            self.advertised
                .iter()
                .map(|listener| listener.name.as_str()),
        );
        let join = |names: &BTreeSet<&str>| names.iter().copied().collect::<Vec<_>>().join(",");
        require(!advertised.is_empty(), "advertised.listeners", &|| {
            "There must be at least one broker advertised listener. Perhaps all listeners appear in controller.listener.names?".to_owned()
        });
        let inter_broker = self.inter_broker_listener();
        let both = self.set.contains_key("inter.broker.listener.name")
            && self.set.contains_key("security.inter.broker.protocol");
        require(!both, "inter.broker.listener.name", &|| {
            "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.".to_owned()
        });
        require(
            advertised.contains(inter_broker.as_str()),
            "inter.broker.listener.name",
            &|| {
                format!(
                    "inter.broker.listener.name must be a listener name defined in advertised.listeners. The valid options based on currently configured listeners are {}",
                    join(&advertised)
                )
            },
        );
        require(
            advertised.is_subset(&bound),
            "advertised.listeners",
            &|| {
                format!(
                    "advertised.listeners listener names must be equal to or a subset of the ones defined in listeners. Found {}. The valid options based on the current configuration are {}",
                    join(&advertised),
                    join(&bound)
                )
            },
        );
        require(
            self.advertised
                .iter()
                .all(|listener| listener.host != "0.0.0.0"),
            "advertised.listeners",
            &|| {
                "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0. Use a routable IP address.".to_owned()
            },
        );
    }

    fn require_quorum(&self, require: &mut Require) {
        let servers = self.controller_quorum_bootstrap_servers();
        require(
            !(self.voters.is_empty() && servers.is_empty()),
            "controller.quorum.voters",
            &|| {
                "If using process.roles, either controller.quorum.bootstrap.servers must contain the set of bootstrap controllers or controller.quorum.voters must contain a parseable set of controllers.".to_owned()
            },
        );
        let among = self.voters.iter().any(|voter| voter.id == self.node_id);
        require(
            self.voters.is_empty() || among || !self.roles.controller,
            "controller.quorum.voters",
            &|| {
                let ids: Vec<String> = self
                    .voters
                    .iter()
                    .map(|voter| voter.id.to_string())
                    .collect();
                format!(
                    "If process.roles contains the 'controller' role, the node id {} must be included in the set of voters controller.quorum.voters=[{}]",
                    self.node_id,
                    ids.join(", ")
                )
            },
        );
    }

    /// A property must not seem to protect, replicate or move data when nothing here does what it says.
    fn require_available(&self, require: &mut Require) {
        for (key, what) in [
            (broker_key::CREATE_TOPIC_POLICY_CLASS_NAME, "no policies"),
            (broker_key::ALTER_CONFIG_POLICY_CLASS_NAME, "no policies"),
            (
                broker_key::CLIENT_QUOTA_CALLBACK_CLASS,
                "no quota callbacks",
            ),
        ] {
            let class = self.get(key).unwrap_or_default();
            require(class.is_empty(), key.name, &|| {
                format!("{key}={class}: this release has {what}; remove the property")
            });
        }
        if let Some(name) = tiering::unsupported_plugin_setting(self) {
            require(false, name, &|| {
                format!(
                    "{name}: this release has no plugins for tiered storage; remove the property"
                )
            });
        }
        require(
            self.trialog_remote_rebind().is_none() || tiering::requested_rebind(self).is_some(),
            trialog_extension::command::REBIND,
            &|| "trialog.remote.rebind must be NODE:ID; use `trialog cluster rebind-store`".into(),
        );
        let problem = tiering::url_problem(self);
        require(problem.is_none(), "trialog.remote.url", &|| {
            problem.unwrap_or_default().to_owned()
        });
    }
}

/// Takes whether a rule holds, the property that it concerns, and the error message.
type Require<'a> = dyn FnMut(bool, &str, &dyn Fn() -> String) + 'a;

/// True for the known properties that [`table::BROKER`] does not list.
fn is_outside_table(name: &str) -> bool {
    authorizer::is_property(name)
        || connections::is_of_listener(name)
        || security::SecurityName::parse(name).is_some_and(|parsed| parsed.listener.is_some())
        || name.starts_with("config.providers.")
        || name == cache::NAME
}

/// Warnings for the properties that are set but have no effect: unknown names, and Kafka's that this release does not act on yet.
fn without_effect(set: &BTreeMap<String, String>) -> Vec<String> {
    let names = set.keys().map(String::as_str);
    let (unknown, known): (Vec<&str>, Vec<&str>) = names
        .map(|name| security::SecurityName::parse(name).map_or(name, |parsed| parsed.row.name))
        .filter(|name| !is_outside_table(name))
        .partition(|name| Config::is_unknown(name));
    let idle: Vec<&str> = known
        .into_iter()
        .filter(|name| !effective::is_effective(name))
        .collect();
    let mut notes: Vec<String> = unknown.into_iter().map(unknown::warning).collect();
    if !idle.is_empty() {
        notes.push(format!(
            "set, but without effect in this release: {}",
            idle.join(", ")
        ));
    }
    notes
}

#[cfg(test)]
mod tests;
