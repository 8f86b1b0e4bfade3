//! The properties whose absence from one node's file would delete data or grant access that the
//! files of the other nodes protect.
//!
//! Each node [reports](trialog_extension::feature) the values of its own file that protect more
//! than the default. A node whose file omits such a property applies the [`Remedy`] of its row to the
//! strongest value among the others. For example:
//!
//! 1. The files of brokers 1 and 2 have `log.retention.hours=-1`, and that of broker 3 has no
//!    retention. Broker 3 adopts -1, but does not report it.
//! 2. The line is removed from the first file. After its restart, broker 1 adopts -1 too.
//! 3. Once broker 2 has restarted without the line, no file has it, and all use the default.
//!
//! A value in the node's own file, and a dynamic one, always apply as they do in Kafka.
//!
//! A property needs no row if its default protects most. That holds for `log.retention.bytes`,
//! `log.cleaner.max.compaction.lag.ms`, `unclean.leader.election.enable`, `super.users` and
//! `allow.everyone.if.no.acl.found`. The local retention defaults to the total one.

use std::collections::BTreeMap;

use super::dynamic::Properties;
use super::table::{self, Property, Value};
use super::{Config, broker_key};

const TABLE: [Row; 12] = [
    Row {
        names: &[
            broker_key::LOG_RETENTION_MS.name,
            broker_key::LOG_RETENTION_MINUTES.name,
            broker_key::LOG_RETENTION_HOURS.name,
        ],
        ..LONGEST
    },
    Row {
        names: &[broker_key::LOG_CLEANER_DELETE_RETENTION_MS.name],
        ..LONGEST
    },
    Row {
        names: &[broker_key::LOG_CLEANER_MIN_COMPACTION_LAG_MS.name],
        ..LONGEST
    },
    Row {
        names: &[broker_key::OFFSETS_RETENTION_MINUTES.name],
        ..LONGEST
    },
    Row {
        names: &[broker_key::PRODUCER_ID_EXPIRATION_MS.name],
        ..LONGEST
    },
    Row {
        names: &[broker_key::TRANSACTIONAL_ID_EXPIRATION_MS.name],
        ..LONGEST
    },
    Row {
        names: &[broker_key::TRIALOG_STRAY_RETENTION_MS.name],
        ..LONGEST
    },
    Row {
        names: &[broker_key::TRIALOG_RETENTION_FROM_ARRIVAL.name],
        strength: Strength::Word("true"),
        remedy: Remedy::Adopt,
    },
    Row {
        names: &[broker_key::LOG_CLEANUP_POLICY.name],
        strength: Strength::CleanupPolicy,
        remedy: Remedy::Adopt,
    },
    Row {
        names: &[broker_key::DELETE_TOPIC_ENABLE.name],
        strength: Strength::Word("false"),
        remedy: Remedy::KeepTopics,
    },
    Row {
        names: &[broker_key::AUTHORIZER_CLASS_NAME.name],
        strength: Strength::Word(super::authorizer::STANDARD),
        remedy: Remedy::Exit,
    },
    Row {
        names: &[CLIENT_AUTH],
        strength: Strength::Word("required"),
        remedy: Remedy::Exit,
    },
];
const LONGEST: Row = Row {
    names: &[],
    strength: Strength::Duration,
    remedy: Remedy::Adopt,
};
/// The only property of the table that each listener has.
const CLIENT_AUTH: &str = broker_key::SSL_CLIENT_AUTH.name;
const LISTENER_PREFIX: &str = "listener.name.";

/// The reported settings of other nodes, by node id.
pub type Files = BTreeMap<i32, Properties>;

/// What a node does about a property that only its own file omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// A broker uses the value of another broker as its default.
    Adopt,
    /// The active controller deletes no topic, like another voter.
    KeepTopics,
    /// The node does not start beside a broker that has the property. It cannot adopt the value,
    /// which needs other properties, such as `super.users` or a trust store.
    Exit,
}

/// A property that this node's file omits, and another node's file sets to protect more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Omission {
    /// The property, as the other node has reported it.
    pub name: String,
    /// The value that protects as much as the other node does.
    pub value: String,
    /// The other node.
    pub node: i32,
    /// What this node does about it.
    pub remedy: Remedy,
}

struct Row {
    /// Synonyms in the order of precedence. The last one has the default.
    names: &'static [&'static str],
    strength: Strength,
    remedy: Remedy,
}

/// Which values of a property protect more.
#[derive(Clone, Copy)]
enum Strength {
    /// Longer durations. A negative duration is unlimited.
    Duration,
    /// This word.
    Word(&'static str),
    /// Policies without `delete`, and most of all the empty policy.
    CleanupPolicy,
}

impl Config {
    /// The settings of this file that other nodes need for the given `remedies`.
    #[must_use]
    pub fn protective_settings(&self, remedies: &[Remedy]) -> Properties {
        let mut settings = Properties::new();
        for row in TABLE.iter().filter(|row| remedies.contains(&row.remedy)) {
            for names in row.properties_of(self) {
                let set = names.iter().find_map(|name| self.set.get_key_value(name));
                if let Some((name, text)) = set
                    && let Some((_, value)) = row.protection(name, text)
                {
                    // Other nodes may have listeners to which this node's general value does not apply.
                    let is_of_listener = names[0].starts_with(LISTENER_PREFIX);
                    let name = if is_of_listener { &names[0] } else { name };
                    settings.insert(name.clone(), value);
                }
            }
        }
        settings
    }

    /// What this file omits, compared with the files of the other nodes.
    #[must_use]
    pub fn omissions(&self, others: &Files) -> Vec<Omission> {
        if others.values().all(Properties::is_empty) {
            return Vec::new();
        }
        let omissions = TABLE.iter().flat_map(|row| {
            let properties = row.properties_of(self).into_iter();
            properties
                .filter(|names| !names.iter().any(|name| self.set.contains_key(name)))
                .filter_map(|names| row.strongest(&names, others))
        });
        omissions.collect()
    }

    /// Replaces the values that were adopted before. They are defaults: they do not count as
    /// [set](Config::set), and dynamic values override them. Returns whether an adopted value has
    /// changed.
    pub fn adopt(&mut self, omissions: &[Omission]) -> bool {
        let adopted = omissions.iter().filter(|each| each.remedy == Remedy::Adopt);
        let adopted: Properties = adopted
            .map(|each| (each.name.clone(), each.value.clone()))
            .collect();
        if adopted == self.adopted {
            return false;
        }
        for name in self.adopted.keys().chain(adopted.keys()) {
            let (index, property) = property(name);
            let value = adopted.get(name).and_then(|text| property.parse(text).ok());
            let value = value.or_else(|| property.default().cloned());
            self.values[index] = value.unwrap_or(Value::Null);
        }
        self.adopted = adopted;
        true
    }

    /// The value that this node has adopted for `name`, unless a dynamic one overrides it.
    #[must_use]
    pub fn adopted(&self, name: &str) -> Option<&str> {
        let value = self.adopted.get(name)?;
        let row = TABLE.iter().find(|row| row.names.contains(&name))?;
        let is_overridden = row.names.iter().any(|name| self.set.contains_key(*name));
        (!is_overridden).then_some(value)
    }
}

impl Row {
    /// The names that set this row's property in `file`, in the order of precedence. A property of
    /// listeners has one such list for each listener.
    fn properties_of(&self, file: &Config) -> Vec<Vec<String>> {
        if self.names != [CLIENT_AUTH] {
            return vec![self.names.iter().map(|name| (*name).to_owned()).collect()];
        }
        let listeners = file.listeners.iter();
        let with_tls = listeners.filter(|listener| listener.protocol.has_tls());
        let names = with_tls.map(|listener| {
            let name = listener.name.to_ascii_lowercase();
            let prefixed = format!("{LISTENER_PREFIX}{name}.{CLIENT_AUTH}");
            // A SASL_SSL listener obeys only the property with its prefix.
            let general = (!listener.protocol.has_sasl()).then(|| CLIENT_AUTH.to_owned());
            std::iter::once(prefixed).chain(general).collect()
        });
        names.collect()
    }

    /// The setting of one of `names` that protects most among the `others`; if several are equal,
    /// the setting of the lowest node id.
    fn strongest(&self, names: &[String], others: &Files) -> Option<Omission> {
        let settings = others.iter().rev().filter_map(|(node, file)| {
            let (name, text) = names.iter().find_map(|name| file.get_key_value(name))?;
            let (strength, value) = self.protection(name, text)?;
            Some((strength, *node, name, value))
        });
        let (_, node, name, mut value) = settings.clone().max_by_key(|(strength, ..)| *strength)?;
        // Compaction removes records that the default keeps, so a minority must not spread it. The
        // empty policy removes nothing.
        if matches!(self.strength, Strength::CleanupPolicy) && settings.count() * 2 <= others.len()
        {
            value.clear();
        }
        Some(Omission {
            name: name.clone(),
            value,
            node,
            remedy: self.remedy,
        })
    }

    /// The strength and the canonical text of a value, if it is valid and protects more than the
    /// default. The value may come from another node.
    fn protection(&self, name: &str, text: &str) -> Option<(i64, String)> {
        let base = *self.names.last()?;
        let name = if self.names.contains(&name) {
            name
        } else {
            base
        };
        let value = property(name).1.parse(text).ok()?;
        let strength = self.strength.of(name, &value);
        let default = self.strength.of(base, property(base).1.default()?);
        (strength > default).then(|| (strength, value.text().unwrap_or_default()))
    }
}

impl Strength {
    fn of(self, name: &str, value: &Value) -> i64 {
        match (self, value) {
            (Strength::Duration, Value::Int(..0)) => i64::MAX,
            (Strength::Duration, Value::Int(time)) => time.saturating_mul(unit_ms(name)),
            (Strength::Word(word), _) => i64::from(value.text().is_some_and(|text| text == word)),
            (Strength::CleanupPolicy, Value::List(policies)) if policies.is_empty() => 2,
            (Strength::CleanupPolicy, Value::List(policies)) => {
                i64::from(policies.iter().all(|policy| policy != "delete"))
            }
            (Strength::Duration | Strength::CleanupPolicy, _) => 0,
        }
    }
}

fn unit_ms(name: &str) -> i64 {
    match name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    }
}

/// The index and the row in [`table::BROKER`] of a name of [`TABLE`].
fn property(name: &str) -> (usize, &'static Property) {
    let index = table::position(&table::BROKER, name).expect("the table has broker properties");
    (index, &table::BROKER[index])
}

#[cfg(test)]
mod tests;
