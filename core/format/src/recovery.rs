//! The metadata log that `trialog recover` writes: one snapshot of a surviving copy, whose only voter is the local node.
//!
//! Pure: the caller reads and writes the files. The lost nodes may have committed more than the copy holds, so every counter that they
//! could have advanced jumps ahead. No offset, epoch or producer id is then used twice.

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_metadata::{Delta, Image, Listing};
use trialog_quorum::checkpoint::{
    BATCH_RECORDS, CheckpointWriter, Head, RECOVERY_EPOCH_STEP, RECOVERY_OFFSET_STEP,
};
use trialog_quorum::{
    Checkpoint, Content, Control, QuorumState, SnapshotId, VoterSet, records, state_file,
};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::{MetadataRecord, batch};

use super::{FormatFile, file, standalone_voters};

/// Added to the next producer id.
const PRODUCER_ID_STEP: i64 = 1_000_000_000;

/// One node's copy of the metadata log, replayed to its end. Its uncommitted records count, because they may have been committed since.
#[derive(Clone, Debug, Default)]
pub struct MetadataCopy {
    /// The metadata, without an unfinished metadata transaction.
    pub image: Image,
    /// One past the last replayed offset.
    pub end: Offset,
    /// The epoch of the last replayed record.
    pub epoch: LeaderEpoch,
    /// When that record was written, in ms.
    pub last_timestamp: i64,
    /// The latest voters. Empty in a static quorum.
    pub voters: VoterSet,
    /// Why the replay ended before the end of the files.
    pub damage: Option<String>,
}

impl MetadataCopy {
    /// Starts the replay at a snapshot.
    ///
    /// # Errors
    /// The snapshot is corrupt.
    pub fn from_snapshot(id: SnapshotId, content: &Bytes) -> Result<MetadataCopy, String> {
        let checkpoint = Checkpoint::decode(content)?;
        let mut copy = MetadataCopy {
            end: id.end,
            epoch: id.epoch,
            last_timestamp: checkpoint.last_timestamp,
            voters: checkpoint
                .voters
                .as_ref()
                .map(VoterSet::from)
                .unwrap_or_default(),
            ..MetadataCopy::default()
        };
        // The first leader appends the records of the bootstrap snapshot to the log.
        if id != SnapshotId::BOOTSTRAP {
            copy.apply(checkpoint.records)?;
        }
        Ok(copy)
    }

    /// Replays the next segment. The replay ends for good at the first torn, corrupt or missing batch.
    ///
    /// # Errors
    /// An intact record cannot be decoded, or contradicts the earlier ones.
    pub fn replay_segment(&mut self, segment: &Bytes) -> Result<(), String> {
        if self.damage.is_some() {
            return Ok(());
        }
        let mut position = 0;
        for view in batch::batches(segment).map_while(Result::ok) {
            let header = view.header;
            if header.base_offset >= self.end {
                // An older epoch is the diverged tail of a log that a fetched snapshot was about to replace.
                if header.base_offset != self.end
                    || header.leader_epoch < self.epoch
                    || !view.crc_holds()
                {
                    break;
                }
                for batch in records::decode(&view.bytes)? {
                    match batch.content {
                        Content::Records(records) => self.apply(records)?,
                        Content::Control(controls) => self.take_voters(&controls),
                    }
                    (self.end, self.epoch) = (batch.last.next(), batch.epoch);
                    self.last_timestamp = batch.timestamp;
                }
            }
            position += view.bytes.len();
        }
        // Apache Kafka may preallocate a segment with zeros.
        if segment[position..].iter().any(|byte| *byte != 0) {
            self.damage = Some(format!(
                "the log is torn or corrupt at offset {}, so the records from there on are dropped",
                self.end
            ));
        }
        Ok(())
    }

    /// Can the quorum stay static? Only if `controller.quorum.voters` names this node alone.
    #[must_use]
    pub fn stays_static(&self, config: &Config) -> bool {
        self.voters.is_empty() && matches!(config.voters(), [only] if only.id == config.node_id())
    }

    /// The files of the new `__cluster_metadata-0` in the log directory `directory`. `used` has the greatest offset and epoch that the
    /// caller has seen outside this copy.
    ///
    /// # Errors
    /// The node has no controller listener, or a counter is exhausted.
    pub fn into_files(
        mut self,
        config: &Config,
        directory: Uuid,
        used: SnapshotId,
        now_ms: i64,
    ) -> Result<Vec<FormatFile>, String> {
        const EXHAUSTED: &str = "an offset or epoch of the metadata cannot be raised any further";
        let raise = |epoch: i32| epoch.checked_add(RECOVERY_EPOCH_STEP).ok_or(EXHAUSTED);
        let recoveries = self.end.max(used.end).0 / RECOVERY_OFFSET_STEP + 1;
        // The copy may be from before earlier recoveries, each of which has taken a step too.
        let steps = recoveries - self.end.0 / RECOVERY_OFFSET_STEP;
        let id = SnapshotId {
            end: Offset(
                recoveries
                    .checked_mul(RECOVERY_OFFSET_STEP)
                    .ok_or(EXHAUSTED)?,
            ),
            epoch: LeaderEpoch(raise(self.epoch.max(used.epoch).0)?),
        };
        let head = Head {
            last_timestamp: now_ms,
            kraft_version: i16::from(!self.stays_static(config)),
            voters: Some(standalone_voters(config, directory)?.to_record()),
        };
        let image = &mut self.image;
        image.next_producer_id = image
            .next_producer_id
            .saturating_add(PRODUCER_ID_STEP.saturating_mul(steps));
        // Their addresses may have changed. Each controller registers again.
        image.controllers.clear();
        let mut writer = CheckpointWriter::new(&head, id.epoch, now_ms);
        let mut listing = Listing::default();
        while listing != Listing::Done {
            let mut records = image.list(&mut listing, BATCH_RECORDS);
            for (record, _) in &mut records {
                if let MetadataRecord::Partition(partition) = record {
                    partition.leader_epoch =
                        (0..steps).try_fold(partition.leader_epoch, |epoch, _| raise(epoch))?;
                }
            }
            writer.add(&records);
        }
        let state = QuorumState {
            epoch: id.epoch,
            leader: NodeId::NONE,
            voted: NodeId::NONE,
            voted_directory: Uuid::ZERO,
        };
        let state = state.to_text(head.kraft_version, [NodeId(config.node_id())]);
        let topic = format!("version: 0\ntopic_id: {}", Uuid::METADATA_TOPIC);
        let segment = |suffix| file(None, &format!("{:020}.{suffix}", id.end.0), Bytes::new());
        let mut files = Vec::from(["log", "index", "timeindex"].map(segment));
        files.push(file(None, &id.file_name(), writer.finish()));
        files.push(file(None, state_file::FILE_NAME, state.into()));
        files.push(file(None, "partition.metadata", topic.into()));
        Ok(files)
    }

    fn apply(&mut self, records: Vec<MetadataRecord>) -> Result<(), String> {
        let mut delta = Delta::default();
        let mut records = records.into_iter();
        let applied = records.try_for_each(|record| self.image.apply(record, &mut delta));
        applied.map_err(|error| error.message)
    }

    fn take_voters(&mut self, controls: &[Control]) {
        for control in controls {
            if let Control::Voters(record) = control {
                self.voters = record.into();
            }
        }
    }
}
