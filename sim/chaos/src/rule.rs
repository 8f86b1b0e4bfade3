//! The user's statement of what the application must do with its input, and the input that a run can feed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use regex::bytes::{Captures, Regex};
use trialog_base::work::decoded::Record;
use trialog_wire::wire::batch::RecordToWrite;

/// Every record of the inputs, or every id of a list, must reach a sink.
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
    /// The records of these topics.
    Topics(Inputs),
    /// The user's list, which the driver passes to [`crate::Run::on_expected`].
    List {
        /// The topics from which the application derives these results, if any.
        inputs: Inputs,
    },
}

/// The topics that the application consumes.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// Their names.
    pub topics: Vec<String>,
    /// The records with one id, one from each topic, have one result together. Otherwise each
    /// record has its own, as in a merge.
    pub is_join: bool,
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
    /// The topics whose ids it gets.
    pub inputs: Inputs,
}

/// The location of an application's results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// The committed records of a topic.
    Topic(String),
    /// The lines of a file, each the id of a processed record.
    File,
    /// The lines that a command prints, or the list that a test sends, likewise.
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

/// The records that a run writes to the inputs.
#[derive(Clone, Debug)]
pub struct Feed {
    /// At least one topic.
    pub inputs: Inputs,
    /// Records a second, in all of them together.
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
    Listed(Vec<Line>),
}

/// One of the user's records.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// The index of its topic in [`Inputs::topics`].
    pub input: usize,
    /// Its content.
    pub record: RecordToWrite,
}

/// How the listed records of a feed have an id twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepeatedId {
    /// In one topic.
    WithinInput,
    /// In two topics that are not joined.
    AcrossInputs,
}

impl Rule {
    pub(crate) fn inputs(&self) -> &Inputs {
        let (Origin::Topics(inputs) | Origin::List { inputs }) = &self.origin;
        inputs
    }

    /// The inputs, if their records have the ids of their results.
    pub(crate) fn matched_inputs(&self) -> Option<&Inputs> {
        match &self.origin {
            Origin::Topics(inputs) => Some(inputs),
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

impl Inputs {
    /// A single topic.
    #[must_use]
    pub fn one(topic: &str) -> Inputs {
        Inputs {
            topics: vec![topic.to_owned()],
            is_join: false,
        }
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        self.topics.iter().any(|input| input == topic)
    }
}

impl fmt::Display for Inputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.topics.join(" and "))
    }
}

impl Feed {
    /// Whether two listed records that each need a result have the same id.
    #[must_use]
    pub fn repeated_id(&self, field: &IdField) -> Option<RepeatedId> {
        let Source::Listed(lines) = &self.source else {
            return None;
        };
        let mut inputs_of: BTreeMap<&[u8], BTreeSet<usize>> = BTreeMap::new();
        for Line { input, record } in lines {
            let id = field.of_fed(record);
            if id.is_some_and(|id| !inputs_of.entry(id).or_default().insert(*input)) {
                return Some(RepeatedId::WithinInput);
            }
        }
        let is_shared = inputs_of.values().any(|inputs| inputs.len() > 1);
        (is_shared && !self.inputs.is_join).then_some(RepeatedId::AcrossInputs)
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
            Origin::Topics(inputs) if inputs.is_join => {
                write!(f, "Every id that is in each of {inputs}")?;
            }
            Origin::Topics(inputs) => write!(f, "Every record of {inputs}")?,
            Origin::List { .. } => f.write_str("Every expected id")?,
        }
        write!(f, " must reach {sink} {count} once{exception}.")
    }
}
