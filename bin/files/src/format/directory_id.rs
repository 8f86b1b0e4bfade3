//! Gives a log directory an id if its `meta.properties` has none, as Apache Kafka does (KIP-858).
//!
//! Kafka before 3.7 wrote no id, and damage can remove the line. Without one, a broker could report
//! a corrupt replica as lost, but never as repaired.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use trialog_log::format::checkpoint::decode_meta_properties;
use trialog_wire::ids::Uuid;

use super::random_id;
use crate::meta_properties::META_PROPERTIES;

/// The caller holds the lock of `dir`. Any other fault of the file is left to the node to report.
pub fn add_if_missing(dir: &Path, node_id: i32) {
    let path = dir.join(META_PROPERTIES);
    let content = fs::read(&path).unwrap_or_default();
    let lacks_id = decode_meta_properties(&content).is_ok_and(|meta| {
        meta.cluster_id.is_some()
            && meta.node_id.is_none_or(|owner| owner == node_id)
            && meta.directory_id.is_none_or(|id| id == Uuid::ZERO)
    });
    if !lacks_id {
        return;
    }
    let (id, shown) = (random_id(), path.display());
    match append(&path, &format!("\ndirectory.id={id}\n")) {
        Ok(()) => tracing::warn!(
            "{shown} had no directory.id, and now has {id}. Unless an old release of Apache Kafka wrote the file, it was damaged, and the directory counts as a new disk."
        ),
        Err(error) => tracing::warn!(
            "{shown} has no directory.id, and cannot be written: {error}. Its replicas cannot be repaired or moved until it has one."
        ),
    }
}

/// In place, because a new inode would make the directory look like a restored copy.
fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file = File::options().append(true).open(path)?;
    file.write_all(line.as_bytes())?;
    file.sync_all()
}
