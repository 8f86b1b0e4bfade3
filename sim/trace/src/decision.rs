//! The decisions that nodes report, as events. No code here knows a particular decision.

use std::fmt;

use serde::Serialize;
use serde_json::Value;
use trialog_core::decision::{self as reported, Subject};

use crate::event::{Event, Kind, METADATA_LOG, as_map};
use crate::phrases::{field, offsets};

/// A node deletes, truncates, skips or elects.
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
        }
        Event {
            partition,
            group,
            transactional_id,
            ..Event::new(at, Some(node), Kind::Decision(Box::new(decision)))
        }
    }

    pub fn affects(&self, offset: i64) -> bool {
        self.start.is_some_and(|start| start <= offset) && self.end.is_none_or(|end| offset < end)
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

/// A decision and its subject, for a trace that consists of plain lines.
#[must_use]
pub fn decision_line(reported: reported::Decision) -> String {
    let event = Decision::event(0, 0, reported);
    let Kind::Decision(decision) = &event.kind else {
        unreachable!("the event is a decision")
    };
    match event.partition.or(event.group).or(event.transactional_id) {
        Some(subject) => format!("{subject}: {decision}"),
        None => decision.to_string(),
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
