//! The partitions, replicas and properties that the topic of an import gets.
//!
//! Retention is unlimited until an import is complete. Otherwise old records would be deleted as
//! they arrive. Only the source's log start moves that of the topic meanwhile.

use std::collections::BTreeMap;

use trialog_base::config::replication::copied_factor;
use trialog_base::config::table;

use crate::io::{Error, Result};
use crate::topic::{Properties, Topic};

const RETENTION: [&str; 2] = ["retention.bytes", "retention.ms"];
const MIN_ISR: &str = "min.insync.replicas";
const UNLIMITED: &str = "-1";

/// What the operator chooses for the new topics.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// The default is [`copied_factor`].
    pub replication_factor: Option<i16>,
    /// Topic properties that replace those of the source.
    pub properties: Properties,
}

/// Which properties are copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Another cluster chooses its own tiering.
    Mirror,
    /// The topic was the cluster's own.
    Restore,
}

/// A topic as the target should have it.
pub struct Blueprint {
    /// With its final retention.
    pub topic: Topic,
    /// The source's properties that are not copied, as `name=value`.
    pub omitted: Vec<String>,
    /// The operator's choice.
    pub replication_factor: Option<i16>,
    purpose: Purpose,
}

impl Purpose {
    fn copies(self, name: &str) -> bool {
        // `flush.*` makes Kafka safer, and Trialog less safe. The throttles name brokers.
        let is_harmful = name.starts_with("flush.") || name.ends_with(".throttled.replicas");
        let is_local = name.starts_with("remote.") || name.starts_with("local.");
        !is_harmful && (self == Purpose::Restore || !is_local)
    }
}

impl Placement {
    /// Checks the names and values of the properties.
    pub fn check(&self) -> Result<()> {
        let mut properties = self.properties.iter();
        match properties.find(|(name, value)| !is_valid(name, value)) {
            Some((name, value)) => Err(Error::fatal(format_args!(
                "{name}={value} is no valid topic property"
            ))),
            None => Ok(()),
        }
    }
}

impl Blueprint {
    /// The copy of `source`.
    #[must_use]
    pub fn new(source: &Topic, placement: &Placement, purpose: Purpose) -> Blueprint {
        let mut topic = translated(source);
        // Like a default of the source, it only ever raises the target's value.
        if purpose == Purpose::Mirror {
            topic
                .inherited
                .extend(topic.overrides.remove_entry(MIN_ISR));
        }
        let mut omitted = Vec::new();
        for properties in [&mut topic.overrides, &mut topic.inherited] {
            properties.retain(|name, _| !placement.properties.contains_key(name));
            let unfit = properties.extract_if(.., |name, value| {
                !purpose.copies(name) || !is_valid(name, value)
            });
            omitted.extend(unfit.map(|(name, value)| format!("{name}={value}")));
        }
        topic.overrides.extend(placement.properties.clone());
        Blueprint {
            topic,
            omitted,
            replication_factor: placement.replication_factor,
            purpose,
        }
    }

    /// The properties that the completion of the import sets.
    #[must_use]
    pub fn retention(&self) -> Properties {
        let values =
            RETENTION.map(|name| Some((name.to_owned(), self.topic.property(name)?.to_owned())));
        values.into_iter().flatten().collect()
    }

    /// The replication factor to request, unless the operator has chosen one, from a cluster with
    /// so many `brokers` and this `default`. It is -1 if the default will do: the controller then
    /// adds replicas if further brokers are still starting.
    #[must_use]
    pub fn replicas(&self, brokers: i16, default: i16) -> i16 {
        let factor = copied_factor(self.topic.replicas, default, brokers);
        if factor == default { -1 } else { factor }
    }

    /// The properties with which the topic is created.
    #[must_use]
    pub fn initial_properties(&self) -> Properties {
        let mut properties = self.topic.overrides.clone();
        properties.extend(RETENTION.map(|name| (name.to_owned(), UNLIMITED.to_owned())));
        properties
    }

    /// [`Blueprint::omitted`], and a minimum ISR for which the `existing` topic has too few replicas.
    #[must_use]
    pub fn omitted_in(&self, existing: &Topic) -> Vec<String> {
        let unfit = self
            .higher_min_isr(existing)
            .filter(|min_isr| *min_isr >= existing.replicas.into());
        let unfit = unfit.map(|min_isr| format!("{MIN_ISR}={min_isr}"));
        self.omitted.iter().cloned().chain(unfit).collect()
    }

    /// The properties to set in the `existing` topic. `None` deletes one.
    #[must_use]
    pub fn changes(&self, existing: &Topic) -> BTreeMap<String, Option<String>> {
        let overrides = self.topic.overrides.iter();
        let overrides =
            overrides.filter(|(name, value)| existing.overrides.get(*name) != Some(value));
        let inherited = self.topic.inherited.iter();
        let inherited = inherited.filter(|(name, value)| match name.as_str() {
            // The topic must still accept writes while one replica is down.
            MIN_ISR => self
                .higher_min_isr(existing)
                .is_some_and(|min_isr| min_isr < existing.replicas.into()),
            _ => existing.property(name) != Some(value),
        });
        let set = overrides.chain(inherited);
        let mut changes =
            BTreeMap::from_iter(set.map(|(name, value)| (name.clone(), Some(value.clone()))));
        // A cluster may have given the topic its own minimum ISR.
        let removed = existing.overrides.keys().filter(|name| {
            *name != MIN_ISR && self.purpose.copies(name) && self.topic.property(name).is_none()
        });
        changes.extend(removed.map(|name| (name.clone(), None)));
        // A value that is set stays, because another process may be completing the import.
        for name in RETENTION {
            changes.remove(name);
            if !existing.overrides.contains_key(name) {
                changes.insert(name.to_owned(), Some(UNLIMITED.to_owned()));
            }
        }
        changes
    }

    /// The minimum ISR that follows the source, if the `existing` topic has a lower one.
    fn higher_min_isr(&self, existing: &Topic) -> Option<i32> {
        let requested = self.topic.inherited.get(MIN_ISR)?.parse().ok()?;
        let present = existing
            .property(MIN_ISR)
            .and_then(|text| text.parse().ok());
        (requested > present.unwrap_or(1)).then_some(requested)
    }
}

/// Expresses the properties of other software in those of Kafka 4.
fn translated(source: &Topic) -> Topic {
    const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
    let (mut topic, never) = (source.clone(), i64::MAX.to_string());
    for properties in [&mut topic.overrides, &mut topic.inherited] {
        properties.remove(DIFFERENCE);
        if let Some(value) = properties.get_mut("delete.retention.ms")
            && value.starts_with('-')
        {
            value.clone_from(&never);
        }
    }
    // KIP-937: the older limit applies in each direction whose own limit is unset.
    for name in [
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
    ] {
        if let Some(difference) = source.property(DIFFERENCE)
            && source.property(name).is_none_or(|value| value == never)
        {
            topic.overrides.remove(name);
            topic
                .inherited
                .insert(name.to_owned(), difference.to_owned());
        }
    }
    topic
}

fn is_valid(name: &str, value: &str) -> bool {
    table::position(&table::TOPIC, name)
        .is_some_and(|index| table::TOPIC[index].parse(value).is_ok())
}

#[cfg(test)]
mod tests;
