//! The kinds of resource that have dynamic properties.

use trialog_base::config::table::{self, Property, Value};
use trialog_base::config::{Config, log};

/// What a property belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// One broker, or all.
    Broker,
    /// A topic.
    Topic,
    /// A group.
    Group,
}

impl Owner {
    /// Its properties.
    #[must_use]
    pub fn table(self) -> &'static [Property] {
        match self {
            Owner::Broker => &table::BROKER,
            Owner::Topic => &table::TOPIC,
            Owner::Group => &table::GROUP,
        }
    }

    /// The name of one of its properties in reports, such as `topic:retention.ms`.
    #[must_use]
    pub fn label(self, property: &str) -> String {
        let owner = match self {
            Owner::Broker => "broker",
            Owner::Topic => "topic",
            Owner::Group => "group",
        };
        format!("{owner}:{property}")
    }

    /// The value of a property without a dynamic one. A broker may have it through a synonym, such
    /// as `log.roll.hours`.
    #[must_use]
    pub fn inherited(self, config: &Config, row: &Property) -> Value {
        if self != Owner::Broker {
            return log::inherited(config, row);
        }
        let is_first_fallback = |topic: &&Property| {
            let first = topic.fallbacks.first();
            first.is_some_and(|first| first.name == row.name)
        };
        match table::TOPIC.iter().find(is_first_fallback) {
            Some(topic) => log::inherited(config, topic),
            None => config.value(row.name).cloned().unwrap_or(Value::Null),
        }
    }
}
