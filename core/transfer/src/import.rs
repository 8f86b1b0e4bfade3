//! The value of `trialog.import.TOPIC`: the name of the source, a space, and a JSON object.
//!
//! A reader ignores unknown fields, but takes an unknown [`Stop`] for a value set by hand.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trialog_extension::import::source_of;

use crate::Stop;
use crate::topic::Properties;

/// How the source name of a restore begins.
pub const RESTORE_PREFIX: &str = "backup:";

/// Imports by topic.
pub type Imports = BTreeMap<String, Import>;

/// What the cluster stores of an import. Times are in ms since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct Import {
    #[serde(skip)]
    pub source: String,
    /// The retention properties that the topic gets when its import is complete.
    pub retention: Properties,
    /// Those among them that the operator has chosen, so they do not follow a mirror's source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub chosen: Vec<String>,
    /// All properties that the operator of a mirror has chosen. Release 0.6.0 does not save them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set: Option<Properties>,
    /// The import continues where its source or its backup lacks records.
    pub accepts_gaps: bool,
    pub started_ms: i64,
    /// A mirror has all records from before this time.
    pub covers_ms: Option<i64>,
    /// A mirror's lag in offsets, and when it was measured.
    pub lag: i64,
    pub lag_ms: i64,
    /// The partition that has stopped a mirror, and why.
    pub stop: Option<(i32, Stop)>,
    /// Any other reason for which a mirror has stopped the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The patterns of other topics that its mirror selects, but may not describe.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hidden: Vec<String>,
    /// The same for groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hidden_groups: Vec<String>,
    /// A partition in which a mirror could not tell whether the source's topic is the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unverified: Option<i32>,
    /// The sum of the leader epochs of a source without topic ids. Only a new topic has a lower one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epochs: Option<i64>,
    /// The `--at` of a restore, as it was typed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

impl Import {
    /// A value that was set by hand belongs to no mirror or restore.
    #[must_use]
    pub fn parse(value: &str) -> Import {
        let source = source_of(value).to_owned();
        let parsed = serde_json::from_str(&value[source.len()..]);
        parsed
            .map(|import| Import { source, ..import })
            .unwrap_or_default()
    }

    /// The value of the property.
    #[must_use]
    pub fn value(&self) -> String {
        let json = serde_json::to_string(self).expect("its keys are strings");
        format!("{} {json}", self.source)
    }
}
