//! The values that the property admin may give each dynamic property of Kafka's tables.
//!
//! Its own topic and group take any valid value. The other clients and their checkers rely on the
//! brokers and on their groups, so those get values that weaken no guarantee.

use trialog_base::config::Config;
use trialog_base::config::effective::{is_effective, is_effective_dynamically};
use trialog_base::config::table::{Kind, Property, Update, Value};
use trialog_sim_base::limits;

use super::Owner;

/// The replication admin and the faults of tiered storage change these, and know the consequences.
const CHANGED_ELSEWHERE: [&str; 6] = [
    "cordoned.log.dirs",
    "remote.storage.enable",
    "trialog.remote.rebind",
    // A new cluster stores it, unless the plan turns it off.
    "trialog.retention.from.arrival",
    // Only `trialog cluster delete-strays` knows its values.
    "trialog.stray.delete",
    // Only the production driver has a log.
    "trialog.log.level",
];

/// The properties of brokers and groups that are only set to the value that they have.
const KEPT: [&str; 9] = [
    // The checkers take these rules of a topic from its creation. The admin's own topic changes them.
    "compression.type",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleanup.policy",
    "log.flush.interval.ms",
    "log.message.timestamp.type",
    "unclean.leader.election.enable",
    // Queues create their own topics, and pipelines need the verification.
    "errors.deadletterqueue.auto.create.topics.enable",
    "transaction.partition.verification.enable",
    // It has one supported value.
    "streams.assignor.name",
];

/// A property gets those of the following that its row allows.
const NUMBERS: &str = "-1 0 1 2 9 200 1000 5000 50000 2000000";
const RATIOS: &str = "0 0.1 1";
const WORDS: &str = "true false compact delete compact,delete uncompressed gzip lz4 snappy zstd \
    CreateTime LogAppendTime * 0:1,1:2 earliest by_duration:PT1S read_committed sticky";

/// A property, and the values to draw from.
#[derive(Clone, Debug)]
pub(super) struct Choice {
    pub name: &'static str,
    values: Vec<String>,
    /// Its value while it is not set.
    inherited: String,
}

impl Choice {
    /// The settings that give the property another value, or all if none does. `None` removes it.
    pub fn changes_from(&self, current: Option<&String>) -> Vec<Option<&String>> {
        let current = current.unwrap_or(&self.inherited);
        let (changes, others): (Vec<_>, Vec<_>) = self
            .values
            .iter()
            .map(Some)
            .chain([None])
            .partition(|value| value.unwrap_or(&self.inherited) != current);
        if changes.is_empty() { others } else { changes }
    }
}

/// The [labels](Owner::label) of the properties that get another value in a sweep of default seeds.
#[must_use]
pub fn changeable_properties() -> Vec<String> {
    let labels = |owner: Owner| {
        rows(owner)
            .filter(move |row| is_effective(row.name) && !is_kept(owner, row))
            .map(move |row| owner.label(row.name))
    };
    [Owner::Broker, Owner::Topic, Owner::Group]
        .into_iter()
        .flat_map(labels)
        .collect()
}

/// For a topic or a group that no other client uses.
pub(super) fn unrestricted(owner: Owner, config: &Config) -> Vec<Choice> {
    choices(owner, config, rows(owner), |row, inherited| {
        let values = match row.kind {
            Kind::Short | Kind::Int | Kind::Long => NUMBERS,
            Kind::Double => RATIOS,
            _ => WORDS,
        };
        // The brokers' bounds for groups reject most of the numbers.
        let nearby = neighbour(row, inherited).filter(|_| owner == Owner::Group);
        values.split(' ').map(str::to_owned).chain(nearby).collect()
    })
}

/// For the groups of other clients: numbers next to those that they inherit from the brokers.
pub(super) fn of_used_groups(config: &Config) -> Vec<Choice> {
    let numbers = rows(Owner::Group).filter(|row| matches!(row.kind, Kind::Int | Kind::Long));
    choices(Owner::Group, config, numbers, |row, inherited| {
        Vec::from_iter(neighbour(row, inherited))
    })
}

/// For all brokers. A limit that any seed may start with takes its small values too.
pub(super) fn of_brokers(config: &Config) -> Vec<Choice> {
    let limits = limits::of_node();
    let is_tiered = config.remote_log_storage_system_enable();
    choices(
        Owner::Broker,
        config,
        rows(Owner::Broker),
        |row, inherited| {
            let small = limits.iter().filter(|limit| limit.name == row.name);
            // A run with relaxed flushing keeps it.
            let is_fixed =
                row.name == "log.flush.interval.messages" && config.set().contains_key(row.name);
            small
                .flat_map(|limit| &limit.values)
                .map(|value| (*value).to_owned())
                .chain(harmless(row, inherited, is_tiered).filter(|_| !is_fixed))
                .chain([inherited.to_string()])
                .collect()
        },
    )
}

/// For one broker. Its minimum ISR stays that of the others, because the controller assumes so.
pub(super) fn of_one_broker(config: &Config) -> Vec<Choice> {
    let mut choices = of_brokers(config);
    choices.retain(|choice| choice.name != "min.insync.replicas");
    choices
}

fn rows(owner: Owner) -> impl Iterator<Item = &'static Property> {
    owner.table().iter().filter(move |row| {
        let is_dynamic = owner != Owner::Broker
            || (matches!(row.update, Update::PerBroker | Update::ClusterWide)
                && is_effective_dynamically(row.name));
        // A run with self-healing keeps the settings that its user or its seed has chosen.
        let is_of_healing = row.name.starts_with("trialog.balance");
        is_dynamic && !CHANGED_ELSEWHERE.contains(&row.name) && !is_of_healing
    })
}

fn is_kept(owner: Owner, row: &Property) -> bool {
    owner != Owner::Topic && KEPT.contains(&row.name)
}

fn choices(
    owner: Owner,
    config: &Config,
    rows: impl Iterator<Item = &'static Property>,
    values: impl Fn(&Property, &Value) -> Vec<String>,
) -> Vec<Choice> {
    rows.map(|row| {
        let inherited = owner.inherited(config, row);
        let mut values = values(row, &inherited);
        values.retain(|value| row.parse(value).is_ok());
        assert!(!values.is_empty(), "no value suits {}", row.name);
        Choice {
            name: row.name,
            values,
            inherited: inherited.to_string(),
        }
    })
    .collect()
}

/// Another value of a broker property, with which the other clients keep their guarantees.
fn harmless(row: &Property, value: &Value, is_tiered: bool) -> Option<String> {
    let other = match row.name {
        _ if is_kept(Owner::Broker, row) => return None,
        // These could contradict a tiered topic's retention, and make each change of it invalid.
        "log.local.retention.bytes"
        | "log.local.retention.ms"
        | "log.remote.copy.lag.bytes"
        | "log.remote.copy.lag.ms" => (!is_tiered).then_some("1000")?,
        "errors.deadletterqueue.topic.name.prefix" => "dlq",
        "log.cleaner.io.buffer.load.factor" => "0.8",
        "log.cleaner.io.max.bytes.per.second" => "1000000000",
        "log.cleaner.min.cleanable.ratio" => "0.4",
        "log.flush.interval.messages" => "1",
        "max.connections.per.ip.overrides" => "127.0.0.1:100000",
        _ => return neighbour(row, value),
    };
    Some(other.to_owned())
}

/// The next valid number. A negative one means "no limit", and becomes a limit that no run reaches.
fn neighbour(row: &Property, value: &Value) -> Option<String> {
    let candidates: [i64; 2] = match *value {
        Value::Int(i64::MAX) => [i64::MAX - 1; 2],
        Value::Int(number @ 0..) => [number + 1, number - 1],
        // Only a compression level takes the second.
        Value::Int(_) => [1 << 40, 1],
        _ => return None,
    };
    candidates
        .iter()
        .map(i64::to_string)
        .find(|text| row.parse(text).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_broker_property_has_another_value_or_is_kept() {
        for row in rows(Owner::Broker) {
            let value = match row.default() {
                // A synonym has the number.
                None | Some(Value::Null) => Value::Int(1000),
                Some(value) => value.clone(),
            };
            let other = harmless(row, &value, false).and_then(|text| row.parse(&text).ok());
            let changes = other.is_some_and(|other| other != value);
            assert_ne!(changes, is_kept(Owner::Broker, row), "{}", row.name);
        }
    }

    #[test]
    fn the_local_retention_never_outgrows_that_of_a_tiered_topic() {
        let next = |name: &str| {
            let row = rows(Owner::Broker).find(|row| row.name == name);
            harmless(row.expect("a broker property"), &Value::Int(2000), true)
        };
        assert_eq!(next("log.local.retention.bytes"), None);
        assert_eq!(next("log.local.retention.ms"), None);
        assert_eq!(next("log.retention.bytes").as_deref(), Some("2001"));
    }

    #[test]
    fn a_change_leaves_the_current_value() {
        let [one, two] = ["1", "2"].map(String::from);
        let choice = Choice {
            name: "min.insync.replicas",
            values: vec![one.clone(), two.clone()],
            inherited: one.clone(),
        };
        assert_eq!(choice.changes_from(None), [Some(&two)]);
        assert_eq!(choice.changes_from(Some(&two)), [Some(&one), None]);
    }
}
