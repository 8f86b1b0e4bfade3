//! The user's statement of what the application must do with its input, and the input that a run can feed.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use regex::bytes::Regex;
use trialog_core::wire::batch::RecordToWrite;
use trialog_core::work::decoded::Record;

/// Every record of a topic must reach a sink.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The input topic.
    pub input: String,
    /// Where the results appear.
    pub sinks: Vec<Sink>,
    /// A record must reach each sink. Otherwise one of them is enough.
    pub is_fan_out: bool,
    /// No record may have two results.
    pub is_exactly_once: bool,
    /// A record whose value matches needs no result.
    pub may_drop: Option<Regex>,
}

/// The checks of results that also work without an input.
#[derive(Clone, Debug, Default)]
pub struct OutputChecks {
    /// The output topics.
    pub topics: Vec<String>,
    /// No topic may have an id twice.
    pub is_unique: bool,
    /// The results of a key must have the order of the input or, without one, of their numbers.
    pub is_ordered: bool,
}

/// The location of an application's results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// The committed records of a topic.
    Topic(String),
    /// The lines of a file, each the id of a processed record.
    File,
    /// The lines that a command prints, likewise.
    Command,
}

/// The part of a record that identifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum IdField {
    /// Its key.
    #[default]
    Key,
    /// Its value.
    Value,
    /// The last header of this name.
    Header(String),
}

/// The records that a run writes to a topic.
#[derive(Clone, Debug)]
pub struct Feed {
    /// The topic.
    pub topic: String,
    /// Records a second.
    pub rate: u32,
    /// Their content.
    pub source: Source,
}

/// The content of a feed. A record's number is its key and its id header, unless it has these.
#[derive(Clone, Debug)]
pub enum Source {
    /// Records without an end.
    Numbered {
        /// The value, in which `{id}` stands for the record's number.
        value: String,
        /// The records share so many keys.
        keys: Option<u32>,
    },
    /// The user's records.
    Listed(Vec<RecordToWrite>),
}

impl Rule {
    /// The sets of sinks. A record must reach one sink of each set.
    pub(crate) fn destinations(&self) -> impl Iterator<Item = &[Sink]> {
        self.sinks
            .chunks(if self.is_fan_out { 1 } else { usize::MAX })
    }

    pub(crate) fn has_output(&self, topic: &str) -> bool {
        self.sinks.iter().any(|sink| sink.topic() == Some(topic))
    }
}

impl Source {
    /// Whether two listed records have the same id.
    #[must_use]
    pub fn repeats(&self, field: &IdField) -> bool {
        let Source::Listed(records) = self else {
            return false;
        };
        let mut ids = records.iter().filter_map(|record| match field {
            IdField::Key => record.key.as_ref(),
            IdField::Value => record.value.as_ref(),
            IdField::Header(name) => record
                .headers
                .iter()
                .rfind(|(key, _)| key == name)?
                .1
                .as_ref(),
        });
        let mut seen = BTreeSet::new();
        ids.any(|id| !seen.insert(id))
    }
}

impl Sink {
    pub(crate) fn topic(&self) -> Option<&str> {
        match self {
            Sink::Topic(topic) => Some(topic),
            Sink::File | Sink::Command => None,
        }
    }
}

impl IdField {
    pub(crate) fn of<'a>(&self, record: &Record<'a>) -> Option<&'a [u8]> {
        match self {
            IdField::Key => record.key,
            IdField::Value => record.value,
            IdField::Header(name) => {
                record
                    .headers
                    .iter()
                    .rfind(|(key, _)| *key == name.as_bytes())?
                    .1
            }
        }
    }
}

impl FromStr for IdField {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<IdField, Self::Err> {
        match (text, text.strip_prefix("header:")) {
            ("key", _) => Ok(IdField::Key),
            ("value", _) => Ok(IdField::Value),
            (_, Some(name)) if !name.is_empty() => Ok(IdField::Header(name.to_owned())),
            _ => Err("expected key, value or header:NAME"),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sinks = self.sinks.iter().map(|sink| match sink {
            Sink::Topic(topic) => topic.as_str(),
            Sink::File => "the file of processed ids",
            Sink::Command => "the list of processed ids",
        });
        let sink = Vec::from_iter(sinks).join(if self.is_fan_out { " and " } else { " or " });
        let exception = self.may_drop.as_ref().map_or_else(String::new, |pattern| {
            format!(", but may be dropped if its value matches `{pattern}`")
        });
        let count = if self.is_exactly_once {
            "exactly"
        } else {
            "at least"
        };
        write!(
            f,
            "Every record of {} must reach {sink} {count} once{exception}.",
            self.input
        )
    }
}
