//! The terms of an import, which appends batches at their own offsets. Mirrors and restores use it.
//!
//! A topic is being imported while the cluster-wide broker property `trialog.import.TOPIC` is set.
//! It is no topic property, because release 0.5.0 rejects an unknown one, and Kafka drops it. The
//! property is set before its topic is created, so no broker sees the topic without it.

use crate::ClusterEntry;

/// The `acks` that make a Produce request an import. Kafka and release 0.5.0 reject this value.
pub const ACKS: i16 = i16::from_be_bytes(*b"im");
/// The least producer id in an import. A cluster counts its own ids from 0, and never gets here.
pub const PRODUCER_ID_MIN: i64 = 1 << 48;
/// The most batches for one partition in a request, because one step appends them.
pub const BATCHES_MAX: usize = 4096;
/// The most offsets for one partition in a request. A log needs a segment for every 2^31.
pub const OFFSETS_MAX: i64 = 1 << 35;

/// The name of the property that marks `topic`.
#[must_use]
pub fn property(topic: &str) -> String {
    ClusterEntry::Import(topic).to_string()
}

/// The first word of the property's value, which names the source. The rest is the importer's.
#[must_use]
pub fn source_of(value: &str) -> &str {
    value.split_once(' ').map_or(value, |(source, _)| source)
}
