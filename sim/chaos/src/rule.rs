//! The user's statement of what the application must do with its input, and the input that a run can feed.

use std::fmt;
use std::str::FromStr;

use trialog_core::work::decoded::Record;

/// Every record of a topic must reach a sink.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The input topic.
    pub input: String,
    /// Where the results appear.
    pub sink: Sink,
    /// No record may reach the sink twice.
    pub is_exactly_once: bool,
}

/// The location of an application's results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// The committed records of a topic.
    Topic(String),
    /// The lines of a file, each the id of a processed record.
    File,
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

/// Numbered records that a run writes to a topic.
#[derive(Clone, Debug)]
pub struct Feed {
    /// The topic.
    pub topic: String,
    /// Records a second.
    pub rate: u32,
    /// The value, in which `{id}` stands for the record's number.
    pub value: String,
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
        let sink = match &self.sink {
            Sink::Topic(topic) => topic,
            Sink::File => "the file of processed ids",
        };
        let count = if self.is_exactly_once {
            "exactly"
        } else {
            "at least"
        };
        write!(
            f,
            "Every record of {} must reach {sink} {count} once.",
            self.input
        )
    }
}
