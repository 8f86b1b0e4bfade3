//! Ties the property `trialog.import.TOPIC` to the lifetime of its topic.
//!
//! A client sets the property, and then creates the topic. No existing topic can start an import.

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_extension::{ClusterEntry, import};
use trialog_metadata::{Image, Resource};
use trialog_wire::{ConfigRecord, ErrorCode, MetadataRecord};

use super::ApiError;
use crate::instrumentation::Mutant;

/// Checks the new value of a broker property.
///
/// An import starts only before its topic exists, and then keeps its source. So a restore cannot
/// take over a topic, and a mirror that is late with its progress cannot undo a promotion.
pub(super) fn check_property(
    image: &Image,
    resource: &Resource,
    name: &str,
    value: &str,
    mutants: &mut Mutants,
) -> Result<(), ApiError> {
    let Some(ClusterEntry::Import(topic)) = ClusterEntry::parse(name) else {
        return Ok(());
    };
    let source = image
        .config(resource)
        .get(name)
        .map(|old| import::source_of(old));
    mutate!(mutants, Mutant::ResumePromotedImport if image.topics.by_name(topic).is_some()
        => let source = source.or(Some(import::source_of(value))));
    let why = if *resource != Resource::all_brokers() {
        format!("{name} applies to the cluster, and cannot be set for one broker.")
    } else if super::is_internal_topic(topic) {
        format!("The internal topic '{topic}' cannot be imported.")
    } else if image.topics.by_name(topic).is_some() && source != Some(import::source_of(value)) {
        format!("Topic '{topic}' already exists, and is not being imported from this source.")
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, why))
}

/// The record that ends the import of a deleted topic, so that a new one of that name is writable.
pub(super) fn end_record(image: &Image, topic: &str) -> Option<MetadataRecord> {
    image.is_importing(topic).then(|| {
        MetadataRecord::from(ConfigRecord {
            resource_type: Resource::BROKER,
            name: import::property(topic).into(),
            value: None,
            ..Default::default()
        })
    })
}
