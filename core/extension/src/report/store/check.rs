//! The progress and the result of a check of every segment, as part of a broker's report.

use std::fmt;

use serde_json::{Value, json};

use super::StoreProblem;

/// The encoded report must fit in a string of the protocol.
const EXAMPLES_MAX: usize = 10;

/// A remote segment with records of which a store has no intact copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingSegment {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The offset of its last record.
    pub last_offset: i64,
}

impl fmt::Display for MissingSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "offsets {} to {} of {}-{}",
            self.first_offset, self.last_offset, self.topic, self.partition
        )
    }
}

/// What a check has found so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The segments in any state when the check started: an estimate of the final `checked`.
    pub listed: usize,
    /// The segments that were found or are missing.
    pub checked: usize,
    /// Those that are missing.
    pub missing: usize,
    /// The first few of those, in ascending order.
    pub examples: Vec<MissingSegment>,
    /// A missing segment may still be intact: it is denied, compressed or encrypted.
    pub has_inaccessible: bool,
    /// The check has ended.
    pub is_complete: bool,
}

impl CheckReport {
    /// What to do about the missing segments.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        if self.has_inaccessible {
            "Some objects are denied, compressed or encrypted, and may be intact. Check their permissions, storage class and encryption key. S3 also denies a missing object without s3:ListBucket."
        } else {
            "Copy the topics' objects that the store lacks from the previous store or a backup. If they are lost for good, `trialog topic delete-records` skips their records, and deletes all earlier ones."
        }
    }

    /// Counts `segment`, and keeps it if it is among the first.
    pub fn add_missing(&mut self, segment: MissingSegment) {
        self.missing += 1;
        self.examples.push(segment);
        self.examples.sort();
        self.examples.truncate(EXAMPLES_MAX);
    }

    /// `None` unless a segment is missing.
    #[must_use]
    pub fn problem(&self, node: i32) -> Option<StoreProblem> {
        let first = self.examples.first()?;
        let count = if self.is_complete {
            format!("{} of {}", self.missing, self.checked)
        } else {
            "some".to_owned()
        };
        let remedy = self.remedy();
        Some(StoreProblem {
            what: format!(
                "A check has found that the object store of node {node} lacks {count} remote segments, such as the {first}."
            ),
            to_do: format!(
                "{remedy} Then run `trialog cluster check-store --broker {node}`, which clears this report."
            ),
        })
    }

    pub(super) fn encode(&self) -> Value {
        let examples = self.examples.iter().map(|segment| {
            json!([
                segment.topic,
                segment.partition,
                segment.first_offset,
                segment.last_offset
            ])
        });
        json!({
            "listed": self.listed,
            "checked": self.checked,
            "missing": self.missing,
            "examples": Vec::from_iter(examples),
            "inaccessible": self.has_inaccessible,
            "complete": self.is_complete,
        })
    }

    pub(super) fn decode(report: &Value) -> Option<CheckReport> {
        let count = |name: &str| report[name].as_u64().map(|count| count as usize);
        let examples = report["examples"].as_array()?.iter().map(|segment| {
            Some(MissingSegment {
                topic: segment[0].as_str()?.to_owned(),
                partition: i32::try_from(segment[1].as_i64()?).ok()?,
                first_offset: segment[2].as_i64()?,
                last_offset: segment[3].as_i64()?,
            })
        });
        Some(CheckReport {
            listed: count("listed")?,
            checked: count("checked")?,
            missing: count("missing")?,
            examples: examples.collect::<Option<_>>()?,
            has_inaccessible: report["inaccessible"].as_bool()?,
            is_complete: report["complete"].as_bool()?,
        })
    }
}
