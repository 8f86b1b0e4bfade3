//! `trialog-topic-<id>`: an empty file in a log's directory whose name repeats the topic id.
//!
//! If `partition.metadata` is unreadable, the directory listing still shows whether the log belongs to the current topic of its name or to a
//! deleted one. Logs created by Apache Kafka or by earlier releases have no marker.

use crate::ids::Uuid;
use crate::io::Name;

const PREFIX: &str = "trialog-topic-";

pub(super) fn name(topic_id: Uuid) -> Name {
    super::segment::name(format!("{PREFIX}{topic_id}"))
}

/// The topic id in a marker's name; `None` for any other file.
pub(super) fn parse(name: &Name) -> Option<Uuid> {
    name.as_str().strip_prefix(PREFIX)?.parse().ok()
}
