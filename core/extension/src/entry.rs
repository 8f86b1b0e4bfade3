//! The names of the cluster-wide broker properties that hold state instead of a setting.
//!
//! Apache Kafka stores any such property, but stops at an unknown kind of metadata record.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound::{Excluded, Included, Unbounded};

use trialog_wire::ids::Uuid;

use crate::balance;

const IMPORT: &str = "trialog.import.";
const MIRROR_BLOCKED: &str = "trialog.mirror.blocked.";
const SUSPENDED: &str = "trialog.suspended.";
const STATE: &str = "trialog.replication.state.";
/// The first name that sorts after all those with [`STATE`].
const STATE_END: &str = "trialog.replication.state/";

/// A property that holds state. It displays as its name.
///
/// A broker hides the value of a property that it does not know. So the notes that only commands
/// read, `MirrorBlocked` and `Suspended`, have all their data in their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEntry<'a> {
    /// This topic is being [imported](crate::import).
    Import(&'a str),
    /// A mirror cannot copy this topic, because the target has an ordinary one of its name.
    MirrorBlocked(&'a str),
    /// A restore has lifted a limit.
    Suspended(Suspension),
    /// The [`balance::State`] of self-healing. Only the controller writes it.
    Balance,
    /// State of the controller that no client sees or changes.
    Hidden(StateKey<'a>),
}

/// A hidden property of the controller. It displays as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKey<'a> {
    /// The random id that the first controller has stored.
    FoundingId,
    /// The [`Origin`](crate::replication::Origin) of the cluster's minimum ISR.
    MinIsrOrigin,
    /// The [`Growth`](crate::replication::Growth) of a topic.
    Growth(Uuid),
    /// An internal topic's own minimum ISR, while that is lowered.
    SavedMinIsr(Uuid),
    /// The brokers that have not run since they got the replicas of a topic.
    Unstarted(Uuid),
    /// A key that a later release has stored. The text is the end of the property's name.
    Unknown(&'a str),
}

/// A limit that a restore has lifted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspension {
    /// The topic's name.
    pub topic: String,
    /// `retention.ms` or `retention.bytes`.
    pub property: &'static str,
    /// The original value.
    pub value: i64,
}

impl ClusterEntry<'_> {
    /// The value of the notes that have all their data in their names.
    pub const NOTE_VALUE: &'static str = "true";

    /// `None` if the property `name` is a setting.
    #[must_use]
    pub fn parse(name: &str) -> Option<ClusterEntry<'_>> {
        if let Some(topic) = name.strip_prefix(IMPORT) {
            Some(ClusterEntry::Import(topic))
        } else if let Some(topic) = name.strip_prefix(MIRROR_BLOCKED) {
            Some(ClusterEntry::MirrorBlocked(topic))
        } else if let Some(rest) = name.strip_prefix(SUSPENDED) {
            Suspension::parse(rest).map(ClusterEntry::Suspended)
        } else if let Some(rest) = name.strip_prefix(STATE) {
            Some(ClusterEntry::Hidden(
                StateKey::parse(rest).unwrap_or(StateKey::Unknown(rest)),
            ))
        } else {
            (name == balance::State::PROPERTY).then_some(ClusterEntry::Balance)
        }
    }
}

impl fmt::Display for ClusterEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterEntry::Import(topic) => write!(f, "{IMPORT}{topic}"),
            ClusterEntry::MirrorBlocked(topic) => write!(f, "{MIRROR_BLOCKED}{topic}"),
            ClusterEntry::Suspended(limit) => {
                write!(
                    f,
                    "{SUSPENDED}{}.{}.{}",
                    limit.property, limit.value, limit.topic
                )
            }
            ClusterEntry::Balance => f.write_str(balance::State::PROPERTY),
            ClusterEntry::Hidden(key) => key.fmt(f),
        }
    }
}

impl StateKey<'_> {
    fn parse(rest: &str) -> Option<Self> {
        Some(match rest.split_once('.') {
            Some(("founding", "id")) => StateKey::FoundingId,
            Some(("min", "isr")) => StateKey::MinIsrOrigin,
            Some((topic, "min.isr")) => StateKey::SavedMinIsr(topic.parse().ok()?),
            Some((topic, "unstarted")) => StateKey::Unstarted(topic.parse().ok()?),
            _ => StateKey::Growth(rest.parse().ok()?),
        })
    }
}

impl fmt::Display for StateKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StateKey::FoundingId => write!(f, "{STATE}founding.id"),
            StateKey::MinIsrOrigin => write!(f, "{STATE}min.isr"),
            StateKey::Growth(topic) => write!(f, "{STATE}{topic}"),
            StateKey::SavedMinIsr(topic) => write!(f, "{STATE}{topic}.min.isr"),
            StateKey::Unstarted(topic) => write!(f, "{STATE}{topic}.unstarted"),
            StateKey::Unknown(rest) => write!(f, "{STATE}{rest}"),
        }
    }
}

impl Suspension {
    fn parse(name: &str) -> Option<Suspension> {
        ["retention.ms", "retention.bytes"]
            .into_iter()
            .find_map(|property| {
                let (value, topic) = name
                    .strip_prefix(property)?
                    .strip_prefix('.')?
                    .split_once('.')?;
                Some(Suspension {
                    topic: topic.to_owned(),
                    property,
                    value: value.parse().ok()?,
                })
            })
    }
}

/// Whether the cluster's `properties` mark `topic` as being imported. Every Produce calls this, so
/// it allocates only if some topic is being imported.
#[must_use]
pub fn is_importing(properties: &BTreeMap<String, String>, topic: &str) -> bool {
    let mut later = properties.range::<str, _>((Included(IMPORT), Unbounded));
    later
        .next()
        .is_some_and(|(name, _)| name.starts_with(IMPORT))
        && properties.contains_key(&ClusterEntry::Import(topic).to_string())
}

/// The `properties` without the [hidden](ClusterEntry::Hidden) ones, of which each topic may have some.
pub fn without_hidden(
    properties: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&String, &String)> {
    let before = properties.range::<str, _>((Unbounded, Excluded(STATE)));
    before.chain(properties.range::<str, _>((Included(STATE_END), Unbounded)))
}
