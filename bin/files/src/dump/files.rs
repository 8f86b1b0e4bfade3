//! Opens and lists files, read-only.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use trialog_log::format::checkpoint::{PARTITION_METADATA, decode_partition_metadata};
use trialog_log::format::length_marker::{LengthMarker, Mismatch};
use trialog_log::format::names::{self, LOG, parse_file_name, parse_log_name};
use trialog_log::format::truncation::Target;
use trialog_quorum::SnapshotId;
use trialog_terminal::exit::Failure;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};

/// The limit for a file that is read at once, such as a checkpoint.
const SMALL_FILE_BYTES_MAX: u64 = 256 << 20;

/// Opens a regular file. A pipe or a device could block, or never end.
pub fn open(path: &Path) -> io::Result<File> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    File::open(path)
}

pub fn read(path: &Path) -> io::Result<Bytes> {
    let (file, mut content) = (open(path)?, Vec::new());
    if file.metadata()?.len() > SMALL_FILE_BYTES_MAX {
        return Err(io::Error::other("it is too large for its kind of file"));
    }
    file.take(SMALL_FILE_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content.into())
}

pub fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format_args!("cannot read {path:?}: {error}."))
}

/// The names in a directory.
#[derive(Clone)]
pub struct Listing {
    pub path: PathBuf,
    pub names: BTreeSet<String>,
}

impl Listing {
    pub fn read(path: &Path) -> io::Result<Listing> {
        let entries = fs::read_dir(path)?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        Ok(Listing {
            path: path.to_owned(),
            names: names.collect::<io::Result<_>>()?,
        })
    }

    /// The offsets in the names of the files with `suffix`, ascending.
    pub fn offsets(&self, suffix: &str) -> Vec<Offset> {
        let files = self.names.iter().filter_map(|name| parse_file_name(name));
        let files = files.filter(|file| file.1 == suffix);
        files.map(|file| file.0).collect()
    }

    /// The offset of the last producer snapshot. After a clean shutdown, the log reached that far.
    pub fn last_producer_snapshot(&self) -> Option<Offset> {
        self.offsets(names::PRODUCER_SNAPSHOT).pop()
    }

    /// The closed segments that contradict their length markers, oldest first.
    pub fn mismatches(&self, pending: Option<Target>) -> Vec<Mismatch> {
        let length = |base| Some((base, fs::metadata(self.file(base, LOG)).ok()?.len()));
        let lengths = self.offsets(LOG).into_iter().filter_map(length).collect();
        let markers = self
            .names
            .iter()
            .filter_map(|name| LengthMarker::parse(name));
        Vec::from_iter(markers.filter_map(|marker| marker.check(&lengths, pending)))
    }

    /// The metadata snapshots, oldest first.
    pub fn snapshots(&self) -> Vec<SnapshotId> {
        let names = self.names.iter();
        names
            .filter_map(|name| SnapshotId::from_file_name(name))
            .collect()
    }

    pub fn file(&self, offset: Offset, suffix: &str) -> PathBuf {
        self.path.join(names::file_name(offset, suffix).as_str())
    }

    /// Whether it looks like the directory of a partition.
    pub fn is_partition(&self) -> bool {
        self.names.contains(PARTITION_METADATA)
            || !self.offsets(LOG).is_empty()
            || !self.snapshots().is_empty()
    }
}

/// The last component of `path`, or an empty string.
pub fn name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

/// The partition that a directory holds. The name may have a suffix such as `.ID-stray`.
pub fn partition_of(dir: &Path) -> Option<(String, PartitionIndex)> {
    let dir = dir.canonicalize().ok()?;
    let name = name(&dir);
    parse_log_name(name).or_else(|| parse_log_name(name.rsplit_once('.')?.0))
}

pub fn topic_id(dir: &Path) -> Option<Uuid> {
    decode_partition_metadata(&read(&dir.join(PARTITION_METADATA)).ok()?)
}
