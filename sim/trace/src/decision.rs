//! The decisions that nodes report, as events. Only `activity` knows particular decisions.

use std::fmt;

use serde::Serialize;
use serde_json::Value;
use trialog_base::decision::{self as reported, Subject};

use crate::activity::Activity;
use crate::digest::Entry;
use crate::event::{Event, Kind, METADATA_LOG, as_map};
use crate::phrases::{field, offsets};
use crate::suspects::Rating;

/// A node commits, rejects, deletes, truncates, skips or elects.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Decision {
    pub action: &'static str,
    pub reason: &'static str,
    /// The first affected offset.
    pub start: Option<i64>,
    /// The offset after the last; `None` if all from `start` on are affected.
    pub end: Option<i64>,
    /// The broker that it concerns, which need not be the deciding node.
    pub broker: Option<i32>,
    #[serde(serialize_with = "as_map")]
    pub inputs: Vec<(&'static str, Value)>,
    #[serde(skip)]
    pub(crate) activity: Option<Activity>,
}

impl Decision {
    pub fn event(at: u64, node: i32, reported: reported::Decision) -> Event {
        let inputs = reported.inputs.into_iter();
        let mut decision = Decision {
            action: reported.action,
            reason: reported.reason,
            start: None,
            end: None,
            broker: None,
            inputs: inputs.map(|(name, value)| (name, json(value))).collect(),
            activity: Activity::of(reported.action),
        };
        let (mut partition, mut group, mut transactional_id) = (None, None, None);
        match reported.subject {
            Subject::Partition(name, range) => {
                partition = Some(name);
                if let Some(range) = range.filter(|range| !range.is_empty()) {
                    decision.start = Some(range.start.0);
                    decision.end = Some(range.end.0).filter(|end| *end < i64::MAX);
                }
            }
            Subject::Quorum => partition = Some(METADATA_LOG.to_owned()),
            Subject::Group(id) => group = Some(id.to_string()),
            Subject::Transaction(id) => transactional_id = Some(id.to_string()),
            Subject::Broker(id) => decision.broker = Some(id.0),
            Subject::Connection(conn) => decision.inputs.insert(0, ("connection", conn.0.into())),
        }
        Event {
            partition,
            group,
            transactional_id,
            ..Event::new(at, Some(node), Kind::Decision(Box::new(decision)))
        }
    }

    /// The input of this name.
    pub fn input(&self, name: &str) -> Option<&Value> {
        let (_, value) = self.inputs.iter().find(|(input, _)| *input == name)?;
        Some(value)
    }

    /// The input of this name, if it is a number.
    pub fn number(&self, name: &str) -> Option<i64> {
        self.input(name)?.as_i64()
    }

    /// Decisions of different nodes, or about different logs or followers, are no repetitions.
    pub fn entry(&self, event: &Event, rating: Rating, text: String) -> Entry {
        let subject = [&event.partition, &event.group, &event.transactional_id];
        let parties = (event.node, self.broker, self.number("follower"));
        Entry {
            relevance: rating.relevance,
            count: rating.count,
            is_of_other_node: rating.is_of_other_node,
            actor: format!("{parties:?} {subject:?}"),
            kind: format!("{}, {}", self.action, self.reason),
            text,
        }
    }

    /// Whether its action has a word in capitals that is longer than an abbreviation such as ISR.
    pub fn is_alarming(&self) -> bool {
        let mut words = self.action.split(' ');
        words.any(|word| word.len() > 3 && word.bytes().all(|byte| byte.is_ascii_uppercase()))
    }

    /// Whether it is about offsets of the deciding node's log, and not about a follower.
    pub fn concerns_own_records(&self) -> bool {
        self.start.is_some() && self.number("follower").is_none()
    }

    pub fn affects(&self, offset: i64) -> bool {
        // A decision about a group has its offsets among the inputs.
        let (start, end) = match (self.start, self.number("below")) {
            (None, Some(below)) => (self.number("from"), Some(below)),
            (start, _) => (start, self.end),
        };
        start.is_some_and(|start| start <= offset) && end.is_none_or(|end| offset < end)
    }

    /// Whether it is a fetch's, and its input `partitions` has this one.
    pub fn lists(&self, partition: &str) -> bool {
        let listed = self.input("partitions").and_then(Value::as_array);
        listed.is_some_and(|names| names.iter().any(|name| name == partition))
    }

    /// Whether it belongs to an activity that holds nothing up.
    pub fn is_passive(&self) -> bool {
        self.activity.is_some_and(Activity::is_passive)
    }
}

impl Event {
    pub(crate) fn decision(&self) -> Option<&Decision> {
        match &self.kind {
            Kind::Decision(decision) => Some(decision),
            _ => None,
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.action)?;
        match (self.start, self.end, self.broker) {
            (Some(start), Some(end), _) => write!(f, " ({})", offsets(start, end - 1))?,
            (Some(start), None, _) => write!(f, " (from offset {start})")?,
            (None, _, Some(broker)) => write!(f, " (broker {broker})")?,
            (None, _, None) => {}
        }
        write!(f, ", because {}", self.reason)?;
        let known = self.inputs.iter().filter(|(_, value)| !value.is_null());
        for (nth, (name, value)) in known.enumerate() {
            write!(
                f,
                "{} {}",
                if nth == 0 { ":" } else { "" },
                field(name, value)
            )?;
        }
        Ok(())
    }
}

fn json(value: reported::Value) -> Value {
    match value {
        reported::Value::Absent => Value::Null,
        reported::Value::Flag(flag) => flag.into(),
        reported::Value::Number(number) => number.into(),
        reported::Value::Text(text) => text.into(),
        reported::Value::List(items) => items.into_iter().map(json).collect(),
    }
}
