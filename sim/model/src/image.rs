//! Checks that a node's metadata image equals the replay of its metadata log (`Invariant::Replay`).
//!
//! Reads the log from the simulated disk as a process would see it now, replays it with all mutants disabled, and compares. Owns no state.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::mutant::Mutants;
use trialog_metadata::{Delta, Image};
use trialog_quorum::records::{Content, decode};
use trialog_quorum::{Checkpoint, SnapshotId};
use trialog_sim_base::Subject;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::text::plain;
use trialog_wire::ids::Offset;
use trialog_wire::wire::{MetadataRecord, batch};

use crate::leadership::Leadership;
use crate::{Names, describe};

/// The directory of the metadata log.
pub const METADATA_LOG: &str = "__cluster_metadata-0";

/// Compares `image` with the replay of the metadata log on `disk` up to its offset. With `lags`, the disk may be behind the image, because
/// other nodes have committed those records.
///
/// # Errors
/// The first difference and its subject, or why the log cannot be replayed.
pub fn equals_replay(
    disk: &Disk,
    image: &Image,
    lags: bool,
    names: &Names,
) -> Result<(), (Subject, String)> {
    let replayed = replayed(disk, image, lags).map_err(|why| (Subject::Quorum, why))?;
    let Some(replayed) = replayed.filter(|replayed| replayed != image) else {
        return Ok(());
    };
    let (subject, difference) = difference(&replayed, image, names);
    let message = format!(
        "the metadata image at offset {} differs from a replay of its log: {difference}",
        image.offset
    );
    Err((subject, message))
}

/// The replay of the log up to the offset of `image`; `None` if the log does not reach that offset.
fn replayed(disk: &Disk, image: &Image, lags: bool) -> Result<Option<Image>, String> {
    let root = (0..disk.roots())
        .find(|root| disk.list(*root, &[METADATA_LOG]).is_some())
        .ok_or("there is no metadata log on the disk")?;
    let mut replayed = Image::default();
    let mut delta = Delta::default();
    let mut leadership = Leadership::default();
    let snapshot = newest_snapshot(disk, root, image.offset);
    let newest = newest_snapshot(disk, root, Offset(i64::MAX - 1));
    if newest.is_some_and(|(id, _)| id.end > image.offset.next()) {
        // A follower that was far behind has replaced its log with its leader's snapshot, and is still loading it.
        return Ok(None);
    }
    let begins = snapshot.as_ref().map_or(Offset(0), |(id, _)| id.end);
    if let Some((id, records)) = snapshot {
        leadership.read(&records);
        replayed
            .replay(
                Offset(id.end.0 - 1),
                id.epoch,
                records,
                &mut delta,
                &mut Mutants::default(),
            )
            .map_err(|error| format!("the snapshot cannot be replayed: {error}"))?;
    }
    let mut reached = Offset(begins.0 - 1);
    for segment in segments(disk, root) {
        for batch in complete_batches(&segment)? {
            if batch.base < begins {
                continue;
            }
            if batch.last > image.offset {
                break;
            }
            // Writes to several new segments complete in any order: the disk lags from the first missing batch on.
            if lags && batch.base > reached.next() {
                return Ok(None);
            }
            reached = batch.last;
            let Content::Records(records) = batch.content else {
                continue;
            };
            leadership.read(&records);
            replayed
                .replay(
                    batch.last,
                    batch.epoch,
                    records,
                    &mut delta,
                    &mut Mutants::default(),
                )
                .map_err(|error| format!("the metadata log cannot be replayed: {error}"))?;
        }
    }
    if lags && reached < image.offset {
        return Ok(None);
    }
    if let Some(difference) = leadership.difference(image) {
        return Err(difference);
    }
    // Control records move the image's offset, not its content.
    replayed.offset = image.offset;
    replayed.epoch = image.epoch;
    Ok(Some(replayed))
}

/// The newest intact snapshot that holds nothing beyond `offset`, and its records.
fn newest_snapshot(
    disk: &Disk,
    root: usize,
    offset: Offset,
) -> Option<(SnapshotId, Vec<MetadataRecord>)> {
    let names = disk.list(root, &[METADATA_LOG])?;
    let snapshots = names.iter().filter_map(|name| {
        let id = SnapshotId::from_file_name(name).filter(|id| id.end.0 <= offset.0 + 1)?;
        let content = disk.content(root, &[METADATA_LOG], name)?;
        let checkpoint = Checkpoint::decode(&Bytes::copy_from_slice(content)).ok()?;
        Some((id, checkpoint.records))
    });
    snapshots.max_by_key(|(id, _)| *id)
}

/// The bytes of the log's segments, in order.
pub fn segments(disk: &Disk, root: usize) -> Vec<Bytes> {
    let mut names = disk.list(root, &[METADATA_LOG]).unwrap_or_default();
    names.retain(|name| name.ends_with(".log"));
    names.sort_unstable();
    let segments = names.iter().filter_map(|name| {
        let content = disk.content(root, &[METADATA_LOG], name)?;
        Some(Bytes::copy_from_slice(content))
    });
    segments.collect()
}

/// The complete batches of a segment. An append in flight may have written part of another.
fn complete_batches(segment: &Bytes) -> Result<Vec<trialog_quorum::records::Batch>, String> {
    let end = batch::batches(segment)
        .map_while(Result::ok)
        .take_while(|view| view.header.crc == batch::checksum(&view.bytes))
        .map(|view| view.at + view.bytes.len())
        .last()
        .unwrap_or(0);
    decode(&segment.slice(..end))
}

/// The first part that differs, in a few words.
fn difference(replayed: &Image, image: &Image, names: &Names) -> (Subject, String) {
    let mut topics = replayed.topics.iter().chain(image.topics.iter());
    let topic =
        topics.find(|topic| replayed.topics.by_id(topic.id) != image.topics.by_id(topic.id));
    let number = topic.and_then(|topic| names.topic_number(&topic.name));
    let (replayed, image) = (parts(replayed), parts(image));
    let mut all = replayed.keys().chain(image.keys());
    let differing = all.find(|part| replayed.get(*part) != image.get(*part));
    let difference = differing.map_or("in other parts".to_owned(), |part| {
        format!(
            "{part}: the log has {}, but the image has {}",
            plain(&replayed.get(part)),
            plain(&image.get(part))
        )
    });
    (number.map_or(Subject::Quorum, Subject::Topic), difference)
}

/// The description of each part of an image, by the name of that part.
fn parts(image: &Image) -> BTreeMap<String, String> {
    let mut parts = BTreeMap::new();
    for topic in image.topics.iter() {
        parts.insert(topic.name.to_string(), format!("topic id {}", topic.id));
        for (index, state) in &topic.partitions {
            let name = format!("{}-{index}", topic.name);
            parts.insert(name, describe::partition(Some(state)));
        }
    }
    for (name, level) in &image.features {
        parts.insert(format!("feature {name}"), format!("level {level}"));
    }
    for (id, broker) in &image.brokers {
        parts.insert(format!("broker {id}"), describe::broker(Some(broker)));
    }
    for (resource, properties) in &image.configs {
        for (name, value) in properties {
            let (owner, kind) = (plain(&resource.name), resource.kind);
            let name = format!("property {name} of {owner} (resource type {kind})");
            parts.insert(name, value.clone());
        }
    }
    let next = image.next_producer_id.to_string();
    parts.insert("the next producer id".to_owned(), next);
    parts
}
