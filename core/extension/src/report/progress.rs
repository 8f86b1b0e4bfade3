//! The report with which commands tell a stuck group from a slow one. Kafka's APIs return a group's
//! offsets, but not their age.
//!
//! The request names the group as its resource, and goes to its coordinator. Like OffsetFetch, it
//! needs Describe on the group, and lists only the topics that its reader may describe. The first
//! line is `assigned MILLISECONDS`, and each further one `TOPIC PARTITION OFFSET MILLISECONDS`.

use std::time::Duration;

use trialog_wire::Str;

use super::{Report, Right, Spec, Subject};

/// How long a group has stood still.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgressReport {
    /// The time since the group's last rebalance. `None` if that time is unknown, or if the broker
    /// is not the group's coordinator. The report's text is empty then.
    pub assigned_for: Option<Duration>,
    /// The group's committed offsets.
    pub offsets: Vec<OffsetAge>,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetAge {
    /// The topic's name.
    pub topic: Str,
    /// The partition's index.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// No other offset has been committed for at least this long.
    pub unchanged_for: Duration,
}

impl Report for ProgressReport {
    const SPEC: Spec = Spec {
        key: "trialog.progress.report",
        subject: Subject::Group,
        right: Right::Describe,
        since: "0.8.0",
        purpose: "How long a group's offsets have not changed, for commands that find stuck groups",
    };

    fn encode(&self) -> String {
        let assigned = self
            .assigned_for
            .map(|time| format!("assigned {}\n", time.as_millis()));
        let offsets = self.offsets.iter().map(|age| {
            let ms = age.unchanged_for.as_millis();
            format!("{} {} {} {ms}\n", age.topic, age.partition, age.offset)
        });
        assigned.into_iter().chain(offsets).collect()
    }

    fn decode(text: &str) -> Option<ProgressReport> {
        let duration = |ms: &str| ms.parse().ok().map(Duration::from_millis);
        let mut lines = text.lines();
        let assigned_for = lines
            .next()
            .and_then(|line| duration(line.strip_prefix("assigned ")?));
        let offsets = lines.filter_map(|line| {
            let mut words = line.split(' ');
            Some(OffsetAge {
                topic: words.next()?.to_owned().into(),
                partition: words.next()?.parse().ok()?,
                offset: words.next()?.parse().ok()?,
                unchanged_for: duration(words.next()?)?,
            })
        });
        Some(ProgressReport {
            assigned_for,
            offsets: offsets.collect(),
        })
    }
}
