//! How violations and traces name the members of a group and their assignments.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_wire::wire::streams_group_describe_response::Assignment;
use trialog_wire::wire::{ConsumerProtocolAssignment, Message, Reader};

/// A member id with only the first characters of its random part. Other ids are unchanged.
#[must_use]
pub fn short_id(id: &str) -> &str {
    const UUID: usize = 36;
    let start = id.len().saturating_sub(UUID);
    let is_uuid =
        |tail: &str| tail.len() == UUID && tail.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
    match id.get(start..).is_some_and(is_uuid) {
        true => &id[..start + 4],
        false => id,
    }
}

/// The partitions in an assignment of the classic consumer protocol; `None` if it has another format.
#[must_use]
pub fn assigned_partitions(bytes: &Bytes) -> Option<Vec<String>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    let mut reader = Reader::new(bytes.clone());
    let version = reader
        .int16("version")
        .ok()?
        .clamp(0, ConsumerProtocolAssignment::MAX_VERSION);
    let topics = ConsumerProtocolAssignment::decode(&mut reader, version)
        .ok()?
        .assigned_partitions;
    let names = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|index| format!("{}-{index}", topic.topic))
    });
    Some(names.collect())
}

/// The name of a task of a streams group.
#[must_use]
pub fn task_name(subtopology: &str, partition: i32, is_active: bool) -> String {
    let role = if is_active { "" } else { " (standby)" };
    format!("{subtopology}_{partition}{role}")
}

/// The tasks of an assignment, in order.
#[must_use]
pub fn task_names(assignment: &Assignment) -> Vec<String> {
    let mut tasks = BTreeSet::new();
    for (list, is_active) in [
        (&assignment.active_tasks, true),
        (&assignment.standby_tasks, false),
    ] {
        for entry in list {
            for partition in &entry.partitions {
                tasks.insert((&entry.subtopology_id, *partition, is_active));
            }
        }
    }
    let tasks = tasks.into_iter();
    tasks
        .map(|(subtopology, partition, is_active)| task_name(subtopology, partition, is_active))
        .collect()
}
