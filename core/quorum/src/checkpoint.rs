//! Encodes and decodes snapshots of the metadata log (KIP-630) and `bootstrap.checkpoint`, which has the same format: a header, records, a
//! footer.
//!
//! The caller chooses the records and does the I/O.

use bytes::{Bytes, BytesMut};
use trialog_wire::batch::{self, PREFIX_LEN, prefix};
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::{
    KRaftVersionRecord, MetadataRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};

use super::records::{Batch, Content, Control, decode, encode_control, encode_records};

/// The file with the initial records of a node whose log is empty.
pub const BOOTSTRAP_FILE_NAME: &str = "bootstrap.checkpoint";

/// The maximum number of records in one batch of a snapshot.
pub const BATCH_RECORDS: usize = 1_000;

pub use trialog_base::metadata_log::RECOVERY_OFFSET_STEP;

/// `trialog recover` raises the quorum's epoch, and each partition's leader epoch, by this much.
pub const RECOVERY_EPOCH_STEP: i32 = 1_000_000;

/// Identifies a snapshot by the prefix of the log that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// One past the last offset that it covers.
    pub end: Offset,
    /// The epoch of that last record.
    pub epoch: LeaderEpoch,
}

impl SnapshotId {
    /// The initial snapshot of a dynamic quorum. It has the voters, and covers no offset.
    pub const BOOTSTRAP: SnapshotId = SnapshotId {
        end: Offset(0),
        epoch: LeaderEpoch(0),
    };

    /// The file's name.
    #[must_use]
    pub fn file_name(&self) -> String {
        format!("{:020}-{:010}.checkpoint", self.end.0, self.epoch.0)
    }

    /// Parses a file name.
    #[must_use]
    pub fn from_file_name(name: &str) -> Option<SnapshotId> {
        let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        let digits =
            |text: &str, len: usize| text.len() == len && text.bytes().all(|b| b.is_ascii_digit());
        (digits(end, 20) && digits(epoch, 10)).then_some(())?;
        Some(SnapshotId {
            end: Offset(end.parse().ok()?),
            epoch: LeaderEpoch(epoch.parse().ok()?),
        })
    }
}

/// The content of a checkpoint file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The timestamp of the last log record that it covers, in ms.
    pub last_timestamp: i64,
    /// Its `kraft.version`; 0 if it has no such record.
    pub kraft_version: i16,
    /// Its voters; `None` without dynamic voters.
    pub voters: Option<VotersRecord>,
    /// Its records, in order.
    pub records: Vec<MetadataRecord>,
}

impl Checkpoint {
    /// Encodes the entire file at once. The batches get `epoch` (0 in `bootstrap.checkpoint`), and `version` selects each record's version.
    #[must_use]
    pub fn encode(
        &self,
        epoch: LeaderEpoch,
        now_ms: i64,
        version: impl Fn(&MetadataRecord) -> i16,
    ) -> Bytes {
        let head = Head {
            last_timestamp: self.last_timestamp,
            kraft_version: self.kraft_version,
            voters: self.voters.clone(),
        };
        let records = self
            .records
            .iter()
            .map(|record| (record.clone(), version(record)));
        let records: Vec<_> = records.collect();
        let mut writer = CheckpointWriter::new(&head, epoch, now_ms);
        for chunk in records.chunks(BATCH_RECORDS) {
            writer.add(chunk);
        }
        writer.finish()
    }

    /// Decodes an entire file at once.
    ///
    /// # Errors
    /// A checksum is wrong, header or footer is missing, or a record cannot be read.
    pub fn decode(file: &Bytes) -> Result<Checkpoint, String> {
        let mut reader = CheckpointReader::new(file.clone());
        let mut records = Vec::new();
        while let Some(chunk) = reader.resume()? {
            records.extend(chunk);
        }
        let Head {
            last_timestamp,
            kraft_version,
            voters,
        } = reader.head;
        Ok(Checkpoint {
            last_timestamp,
            kraft_version,
            voters,
            records,
        })
    }
}

/// The control data that precedes the records of a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The timestamp of the last log record that it covers, in ms.
    pub last_timestamp: i64,
    /// Its `kraft.version`; 0 if it has no such record.
    pub kraft_version: i16,
    /// Its voters; `None` without dynamic voters.
    pub voters: Option<VotersRecord>,
}

/// Reads a checkpoint batch by batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointReader {
    /// The head as read so far. It is complete once the first metadata records have been returned.
    pub head: Head,
    remaining: Bytes,
    next: Offset,
    begun: bool,
    ended: bool,
}

impl CheckpointReader {
    /// Reads `file`.
    #[must_use]
    pub fn new(file: Bytes) -> CheckpointReader {
        CheckpointReader {
            head: Head::default(),
            remaining: file,
            next: Offset(0),
            begun: false,
            ended: false,
        }
    }

    /// The records of the next batch, which are empty for a control batch; `None` after the footer.
    ///
    /// # Errors
    /// A checksum is wrong, header or footer is missing, or a record cannot be read.
    pub fn resume(&mut self) -> Result<Option<Vec<MetadataRecord>>, String> {
        let Some(view) = batch::batches(&self.remaining).next() else {
            return if self.ended {
                Ok(None)
            } else {
                Err("it is incomplete: it has no footer".to_owned())
            };
        };
        let view = view.map_err(|error| format!("it contains an invalid batch: {error:?}"))?;
        if batch::checksum(&view.bytes) != view.header.crc {
            return Err(format!(
                "the checksum of the batch at offset {} is wrong",
                self.next
            ));
        }
        // The checksum does not cover the base offset.
        if view.header.base_offset != self.next {
            return Err(format!(
                "found offset {}, expected {}",
                view.header.base_offset, self.next
            ));
        }
        if self.ended {
            return Err("records follow its footer".to_owned());
        }
        self.next = view.header.next_offset();
        self.remaining = self.remaining.slice(view.bytes.len()..);
        let mut records = Vec::new();
        for Batch { content, .. } in decode(&view.bytes)? {
            match content {
                Content::Records(decoded) if self.begun => records = decoded,
                Content::Records(_) => return Err("it does not begin with a header".to_owned()),
                Content::Control(controls) => {
                    controls.into_iter().for_each(|control| self.take(control))
                }
            }
        }
        Ok(Some(records))
    }

    fn take(&mut self, control: Control) {
        match control {
            Control::SnapshotHeader(record) => {
                self.begun = true;
                self.head.last_timestamp = record.last_contained_log_timestamp;
            }
            Control::KRaftVersion(record) => self.head.kraft_version = record.kraft_version,
            Control::Voters(record) => self.head.voters = Some(record),
            Control::SnapshotFooter(_) => self.ended = true,
            Control::LeaderChange(_) | Control::Unknown(_) => {}
        }
    }
}

/// Writes a checkpoint batch by batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointWriter {
    epoch: LeaderEpoch,
    now_ms: i64,
    bytes: BytesMut,
    next: Offset,
}

impl CheckpointWriter {
    /// Starts a file with `head`. Its batches get `epoch`.
    #[must_use]
    pub fn new(head: &Head, epoch: LeaderEpoch, now_ms: i64) -> CheckpointWriter {
        let mut writer = CheckpointWriter {
            epoch,
            now_ms,
            bytes: BytesMut::new(),
            next: Offset(0),
        };
        let mut controls = vec![Control::SnapshotHeader(SnapshotHeaderRecord {
            last_contained_log_timestamp: head.last_timestamp,
            ..Default::default()
        })];
        if head.kraft_version > 0 {
            controls.push(Control::KRaftVersion(KRaftVersionRecord {
                kraft_version: head.kraft_version,
                ..Default::default()
            }));
            controls.extend(head.voters.clone().map(Control::Voters));
        }
        writer.push(&encode_control(&controls, now_ms), controls.len());
        writer
    }

    /// Adds `records` as one batch, each in its given version. Does nothing if there are none.
    pub fn add(&mut self, records: &[(MetadataRecord, i16)]) {
        if !records.is_empty() {
            self.push(&encode_records(records, self.now_ms), records.len());
        }
    }

    /// Adds the footer and returns the file's bytes.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        let foot = [Control::SnapshotFooter(SnapshotFooterRecord::default())];
        self.push(&encode_control(&foot, self.now_ms), foot.len());
        self.bytes.freeze()
    }

    /// Adds a batch at the next offset. The checksum does not cover the base offset and epoch, so it stays valid.
    fn push(&mut self, batch: &Bytes, records: usize) {
        let length = i32::try_from(batch.len() - batch::LOG_OVERHEAD).unwrap_or(i32::MAX);
        self.bytes
            .extend_from_slice(&prefix(self.next, length, self.epoch));
        self.bytes.extend_from_slice(&batch[PREFIX_LEN..]);
        self.next = Offset(self.next.0 + records as i64);
    }
}
