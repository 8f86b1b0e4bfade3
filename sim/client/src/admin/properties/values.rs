//! The values that the property admin may give each dynamic property of Kafka's tables.
//!
//! Its own topic and group take any valid value. The other clients and their checkers rely on the
//! brokers and on their groups, so those get values that change no guarantee.

use trialog_core::config::effective::is_effective_dynamically;
use trialog_core::config::table::{self, Kind, Property, Update, Value};
use trialog_core::config::{Config, log};
use trialog_sim_base::limits;

/// The replication admin and the faults of tiered storage change these, and know the consequences.
const CHANGED_ELSEWHERE: [&str; 3] = [
    "cordoned.log.dirs",
    "remote.storage.enable",
    "trialog.remote.rebind",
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
    pub values: Vec<String>,
}

/// For a topic or a group that no other client uses.
pub(super) fn unrestricted(table: &[Property]) -> Vec<Choice> {
    choices(table.iter(), |row| {
        let values = match row.kind {
            Kind::Short | Kind::Int | Kind::Long => NUMBERS,
            Kind::Double => RATIOS,
            _ => WORDS,
        };
        values.split(' ').map(str::to_owned).collect()
    })
}

/// For the groups of other clients: the numbers that they inherit from the brokers.
pub(super) fn of_used_groups(config: &Config) -> Vec<Choice> {
    let rows = table::GROUP.iter();
    let numbers = rows.filter(|row| matches!(row.kind, Kind::Int | Kind::Long));
    choices(numbers, |row| {
        vec![neighbour(row, &log::inherited(config, row))]
    })
}

/// For one broker or for all. A limit that any seed may start with takes its small values too.
pub(super) fn of_brokers(config: &Config) -> Vec<Choice> {
    let limits = limits::of_node();
    let rows = table::BROKER.iter().filter(|row| {
        matches!(row.update, Update::PerBroker | Update::ClusterWide)
            && is_effective_dynamically(row.name)
    });
    choices(rows, |row| {
        let small = limits.iter().filter(|limit| limit.name == row.name);
        let small = small
            .flat_map(|limit| &limit.values)
            .map(|value| (*value).to_owned());
        small
            .chain([neighbour(row, &effective(config, row))])
            .collect()
    })
}

fn choices<'a>(
    rows: impl Iterator<Item = &'a Property>,
    values: impl Fn(&Property) -> Vec<String>,
) -> Vec<Choice> {
    rows.filter(|row| !CHANGED_ELSEWHERE.contains(&row.name))
        .map(|row| {
            let mut values = values(row);
            values.retain(|value| row.parse(value).is_ok());
            assert!(!values.is_empty(), "no value suits {}", row.name);
            Choice {
                name: row.name,
                values,
            }
        })
        .collect()
}

/// The value of a broker property, which may be set through a synonym such as `log.roll.hours`.
fn effective(config: &Config, row: &Property) -> Value {
    let is_first_fallback = |topic: &&Property| {
        topic
            .fallbacks
            .first()
            .is_some_and(|first| first.name == row.name)
    };
    match table::TOPIC.iter().find(is_first_fallback) {
        Some(topic) => log::inherited(config, topic),
        None => config.value(row.name).cloned().unwrap_or(Value::Null),
    }
}

/// The next number. Words stay, and so do the numbers that select a behaviour: those below 2, and
/// those of flushing and of the minimum ISR. The local retention stays too: above a topic's total
/// retention, it would make every change of that topic invalid.
fn neighbour(row: &Property, value: &Value) -> String {
    let is_fixed = row.name == "min.insync.replicas"
        || row.name.contains(".flush.")
        || row.name.starts_with("log.local.retention.");
    match value {
        Value::Int(number @ 2..) if !is_fixed => {
            let next = number.checked_add(1).map(|next| next.to_string());
            next.filter(|next| row.parse(next).is_ok())
                .unwrap_or_else(|| (number - 1).to_string())
        }
        value => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_retention_never_outgrows_that_of_a_topic() {
        let next = |name| {
            let row = table::BROKER.iter().find(|row| row.name == name);
            neighbour(row.expect("a broker property"), &Value::Int(2000))
        };
        assert_eq!(next("log.local.retention.bytes"), "2000");
        assert_eq!(next("log.local.retention.ms"), "2000");
        assert_eq!(next("log.retention.bytes"), "2001");
    }
}
