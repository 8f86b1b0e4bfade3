//! Lookups by timestamp, and the rule for their responses.

use trialog_sim_base::ids::{Bounds, TopicPartition};

/// The target of a lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The first record that is not older than this, in milliseconds.
    AtLeast(i64),
    /// A record with the greatest timestamp. KIP-734.
    Greatest,
}

/// A lookup by timestamp and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The partition.
    pub tp: TopicPartition,
    /// The requested timestamp.
    pub target: Target,
    /// The returned offset and timestamp; `None` if no record was found.
    pub response: Option<(i64, i64)>,
    /// The bounds when the request was sent. The broker may ignore records that were not committed by then.
    pub bounds: Bounds,
    /// Records below this offset may have been deleted when the response arrived.
    pub delete_limit: i64,
}

impl Lookup {
    /// Checks the response against the `known` records, given as `(offset, timestamp)` in offset order. `label` names the partition.
    pub fn violation(
        &self,
        label: impl Fn() -> String,
        known: impl Iterator<Item = (i64, i64)>,
    ) -> Option<String> {
        let returned_text = match self.response {
            Some((offset, timestamp)) => format!("offset {offset} with timestamp {timestamp}"),
            None => "no record".to_owned(),
        };
        let complain = |what: String| {
            let target = match self.target {
                Target::AtLeast(timestamp) => format!("timestamp {timestamp}"),
                Target::Greatest => "the greatest timestamp".to_owned(),
            };
            Some(format!(
                "{}: ListOffsets for {target} returned {returned_text}, but {what}",
                label()
            ))
        };
        // As in Kafka the greatest timestamp may be that of a deleted record.
        if let (Target::AtLeast(target), Some((offset, timestamp))) = (self.target, self.response) {
            if timestamp < target {
                return complain("that is older".to_owned());
            }
            if offset < self.bounds.deleted {
                return complain(format!("all below {} is deleted", self.bounds.deleted));
            }
        }
        for (offset, timestamp) in known {
            if let Some((_, returned)) = self.response.filter(|(at, _)| *at == offset) {
                if returned != timestamp {
                    return complain(format!("the record at {offset} has {timestamp}"));
                }
                continue;
            }
            if offset < self.delete_limit {
                continue;
            }
            let overlooked = match (self.target, self.response) {
                (Target::AtLeast(target), Some((returned, _))) => {
                    offset < returned && timestamp >= target
                }
                (Target::AtLeast(target), None) => {
                    offset < self.bounds.committed && timestamp >= target
                }
                (Target::Greatest, Some((_, greatest))) => {
                    offset < self.bounds.committed && timestamp > greatest
                }
                (Target::Greatest, None) => offset < self.bounds.committed,
            };
            if overlooked {
                return complain(format!("the record at {offset} has {timestamp}"));
            }
        }
        None
    }
}
