//! The *founding id*: a random id that the first controller stores in a cluster's first records.
//!
//! An operator chooses the cluster id, and may format a lost cluster with it again. The founding id
//! then changes, whereas `trialog recover` keeps it with the rest of the metadata.

use trialog_extension::entry::StateKey;
use trialog_wire::ids::Uuid;
use trialog_wire::{ConfigRecord, MetadataRecord};

use crate::{Image, Resource};

/// The record that stores `id`.
#[must_use]
pub fn record(id: Uuid) -> MetadataRecord {
    MetadataRecord::from(ConfigRecord {
        resource_type: Resource::BROKER,
        name: StateKey::FoundingId.to_string().into(),
        value: Some(id.to_string().into()),
        ..Default::default()
    })
}

/// `None` if Apache Kafka or a release before 0.9.0 has founded the cluster.
#[must_use]
pub fn id(image: &Image) -> Option<&str> {
    let properties = image.config(&Resource::all_brokers());
    properties
        .get(&StateKey::FoundingId.to_string())
        .map(String::as_str)
}
