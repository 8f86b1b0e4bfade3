//! The user's statement of what the application must do with its input, and the input that a run can feed.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use regex::bytes::{Captures, Regex};
use trialog_core::wire::batch::RecordToWrite;
use trialog_core::work::decoded::Record;

/// Every record of a topic, or every id of a list, must reach a sink.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The ids that need a result.
    pub origin: Origin,
    /// Where the results appear.
    pub sinks: Vec<Sink>,
    /// A record must reach each sink. Otherwise one of them is enough.
    pub is_fan_out: bool,
    /// No record may have two results.
    pub is_exactly_once: bool,
    /// A record whose value matches needs no result.
    pub may_drop: Option<Regex>,
}

/// The source of the ids that need a result.
#[derive(Clone, Debug)]
pub enum Origin {
    /// The records of this input topic.
    Topic(String),
    /// The user's list, which the driver passes to [`crate::Run::on_expected`].
    List {
        /// The topic from which the application derives these results, if there is one.
        input: Option<String>,
    },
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
    /// Each match of the id's pattern in a result is an id, and not only the first.
    pub has_several_ids: bool,
}

/// The user's own check of the application's state, which the driver runs.
#[derive(Clone, Debug)]
pub struct Check {
    /// The topic whose ids it gets.
    pub input: Option<String>,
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
#[derive(Clone, Debug, Default)]
pub enum IdField {
    /// Its key.
    #[default]
    Key,
    /// Its value.
    Value,
    /// The last header of this name.
    Header(String),
    /// The pattern's first matching group in a field, or else its entire match.
    Part(Box<IdField>, Regex),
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
    /// The topic that the application consumes.
    pub(crate) fn input(&self) -> Option<&str> {
        match &self.origin {
            Origin::Topic(topic) => Some(topic),
            Origin::List { input } => input.as_deref(),
        }
    }

    /// The same, if its records have the ids of their results.
    pub(crate) fn matched_input(&self) -> Option<&str> {
        match &self.origin {
            Origin::Topic(topic) => Some(topic),
            Origin::List { .. } => None,
        }
    }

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
        let mut ids = records.iter().filter_map(|record| field.of_fed(record));
        let mut seen = BTreeSet::new();
        ids.any(|id| !seen.insert(id))
    }
}

impl Sink {
    pub(crate) fn describe(&self) -> &str {
        match self {
            Sink::Topic(topic) => topic,
            Sink::File => "the file of processed ids",
            Sink::Command => "the list of processed ids",
        }
    }

    pub(crate) fn topic(&self) -> Option<&str> {
        match self {
            Sink::Topic(topic) => Some(topic),
            Sink::File | Sink::Command => None,
        }
    }
}

impl IdField {
    pub(crate) fn of<'a>(&self, record: &Record<'a>) -> Option<&'a [u8]> {
        self.select(record.key, record.value, &|name| {
            record
                .headers
                .iter()
                .rfind(|(key, _)| *key == name.as_bytes())?
                .1
        })
    }

    /// The same for a record of the feed.
    pub(crate) fn of_fed<'a>(&self, record: &'a RecordToWrite) -> Option<&'a [u8]> {
        self.select(record.key.as_deref(), record.value.as_deref(), &|name| {
            let mut headers = record.headers.iter();
            headers.rfind(|(key, _)| key == name)?.1.as_deref()
        })
    }

    /// The id of each match of the pattern. A field without a pattern has none.
    pub(crate) fn matches<'a>(&self, record: &Record<'a>) -> impl Iterator<Item = &'a [u8]> {
        let text = match self {
            IdField::Part(field, pattern) => field.of(record).map(|text| (pattern, text)),
            IdField::Key | IdField::Value | IdField::Header(_) => None,
        };
        let matches = text
            .into_iter()
            .flat_map(|(pattern, text)| pattern.captures_iter(text));
        matches.filter_map(|groups| first_group(&groups))
    }

    /// The name of the header that has the id.
    pub(crate) fn header(&self) -> Option<&str> {
        match self {
            IdField::Key | IdField::Value => None,
            IdField::Header(name) => Some(name),
            IdField::Part(field, _) => field.header(),
        }
    }

    fn select<'a>(
        &self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        header: &dyn Fn(&str) -> Option<&'a [u8]>,
    ) -> Option<&'a [u8]> {
        match self {
            IdField::Key => key,
            IdField::Value => value,
            IdField::Header(name) => header(name),
            IdField::Part(field, pattern) => {
                first_group(&pattern.captures(field.select(key, value, header)?)?)
            }
        }
    }
}

/// The first group that has matched, or else the entire match, which comes before them.
fn first_group<'a>(groups: &Captures<'a>) -> Option<&'a [u8]> {
    Some(groups.iter().flatten().take(2).last()?.as_bytes())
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
        let sinks = self.sinks.iter().map(Sink::describe);
        let sink = Vec::from_iter(sinks).join(if self.is_fan_out { " and " } else { " or " });
        let exception = self.may_drop.as_ref().map_or_else(String::new, |pattern| {
            format!(", but may be dropped if its value matches `{pattern}`")
        });
        let count = if self.is_exactly_once {
            "exactly"
        } else {
            "at least"
        };
        match &self.origin {
            Origin::Topic(topic) => write!(f, "Every record of {topic}")?,
            Origin::List { .. } => f.write_str("Every expected id")?,
        }
        write!(f, " must reach {sink} {count} once{exception}.")
    }
}
