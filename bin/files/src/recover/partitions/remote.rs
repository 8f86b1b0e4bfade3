//! Finds what the object store has of a tiered log. Like a broker, it relies on
//! `__remote_log_metadata`, and never lists the store.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::Path;

use bytes::Bytes;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_log::format::LogKey;
use trialog_log::format::names::LOG;
use trialog_metadata::Image;
use trialog_remote::RemoteListing;
use trialog_terminal::exit::Failure;

use crate::dump::files::{Listing, unreadable};
use crate::dump::log_dir::LogDir;
use crate::dump::segment::{Item, Segment, each_record};

/// Where the segments of a log are listed.
pub enum Remote<'a> {
    /// The log has no remote segments.
    None,
    Listed(&'a RemoteListing),
    /// In this partition of the metadata topic, of which the node has no replica.
    Elsewhere(String),
}

/// The partitions of the metadata topic that have been read, by name.
#[derive(Default)]
pub struct Listings(BTreeMap<String, RemoteListing>);

impl Listings {
    /// `key` is a tiered log.
    pub fn of(
        &mut self,
        key: LogKey,
        image: &Image,
        dirs: &[LogDir],
    ) -> Result<Remote<'_>, Failure> {
        let topic = image.topics.by_name(METADATA_TOPIC);
        let count = topic.map_or(0, |topic| topic.partitions.len());
        let Some(index) = RemoteListing::partition_of(key, count) else {
            return Ok(Remote::None);
        };
        let name = format!("{METADATA_TOPIC}-{index}");
        let Some(dir) = dirs.iter().find(|dir| dir.listing.names.contains(&name)) else {
            return Ok(Remote::Elsewhere(name));
        };
        let path = dir.listing.path.join(&name);
        Ok(Remote::Listed(match self.0.entry(name) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(replay(&path, dir).map_err(|error| unreadable(&path, &error))?)
            }
        }))
    }
}

/// Skips damaged batches. The segments that they list are lost to the broker too.
fn replay(path: &Path, dir: &LogDir) -> io::Result<RemoteListing> {
    let (log, mut listing) = (Listing::read(path)?, RemoteListing::default());
    let journaled = dir.journaled(path);
    for base in log.offsets(LOG) {
        let mut segment = Segment::open(&log.file(base, LOG))?;
        if let Some(journaled) = &journaled {
            segment = segment.with_journal(journaled, base);
        }
        while let Some(item) = segment.next_item()? {
            if let Item::Batch(_, batch) = item {
                let _ = each_record(&batch, |record| {
                    listing.apply(Bytes::copy_from_slice(record.value.unwrap_or_default()));
                });
            }
        }
    }
    Ok(listing)
}
