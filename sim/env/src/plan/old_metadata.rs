//! A metadata log with a long past, whose offsets, and so the brokers' epochs, exceed 32 bits.
//!
//! The controllers of a static quorum start from a snapshot, and have deleted the log below it. All
//! brokers and topics of that past are gone, so the snapshot has only what Kafka begins a cluster with,
//! and the end of the allocated producer ids.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trialog_base::io::Name;
use trialog_metadata::{Resource, features};
use trialog_quorum::checkpoint::BOOTSTRAP_FILE_NAME;
use trialog_quorum::{Checkpoint, QuorumState, SnapshotId, state_file};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::EPOCH_MS;
use trialog_sim_base::message;
use trialog_sim_base::old_offsets::draw_first_offset;
use trialog_sim_machine::Machine;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::wire::MetadataRecord;

const METADATA_LOG: &str = "__cluster_metadata-0";

/// The end of the snapshot that the controllers start from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OldMetadata {
    /// The offset of the run's first record.
    pub offset: i64,
    /// The last epoch of the quorum.
    pub epoch: i32,
    /// The first producer id that is not allocated yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_producer_id: Option<i64>,
}

impl OldMetadata {
    /// The first registrations fall on either side of a limit, and so do the first elections.
    pub fn draw(draws: &mut Draws) -> OldMetadata {
        let lead_max = draws.pick(&[10, 100]);
        OldMetadata {
            offset: draw_first_offset(draws, lead_max),
            epoch: draws.pick(&[1 << 15, 1 << 16, 1 << 30]) - draws.between(1, 3) as i32,
            next_producer_id: Some(draws.pick(&[1 << 31, 1 << 32]) - draws.between(1, 5) as i64),
        }
    }

    /// Writes the files of the metadata log to the controllers, which are newly formatted.
    pub fn install(self, machines: &mut [Machine]) {
        let name = |text: &str| Name::new(text).expect("a file name");
        for machine in machines.iter_mut().filter(|it| it.roles().controller) {
            for (file, content) in self.files(machine) {
                let dir = name(METADATA_LOG);
                machine.disk.install(0, Some(&dir), &name(&file), &content);
            }
        }
    }

    fn files(self, machine: &Machine) -> Vec<(String, Bytes)> {
        let (end, epoch) = (Offset(self.offset), LeaderEpoch(self.epoch));
        let mut records = first_records(machine);
        records.extend(self.next_producer_id.map(|next_producer_id| {
            MetadataRecord::from(message!(ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id
            }))
        }));
        let snapshot = Checkpoint {
            last_timestamp: EPOCH_MS,
            records,
            ..Checkpoint::default()
        };
        let state = QuorumState {
            epoch,
            leader: NodeId::NONE,
            voted: NodeId::NONE,
            voted_directory: Uuid::ZERO,
        };
        let voters = machine.initial_voters().0.iter();
        let state = state.to_text(0, voters.map(|voter| NodeId(voter.id)));
        let topic = format!("version: 0\ntopic_id: {}", Uuid::METADATA_TOPIC);
        let mut files = vec![
            (
                SnapshotId { end, epoch }.file_name(),
                snapshot.encode(epoch, EPOCH_MS, |_| 0),
            ),
            (state_file::FILE_NAME.to_owned(), state.into()),
            ("partition.metadata".to_owned(), topic.into()),
        ];
        let segment = |suffix| (format!("{:020}.{suffix}", end.0), Bytes::new());
        files.extend(["log", "index", "timeindex"].map(segment));
        files
    }
}

/// What Kafka's first controller writes: the bootstrap records, and with eligible leader replicas
/// the cluster's minimum ISR (KIP-966).
fn first_records(machine: &Machine) -> Vec<MetadataRecord> {
    let file = machine.disk.content(0, &[], BOOTSTRAP_FILE_NAME);
    let file = Bytes::copy_from_slice(file.expect("the disk is formatted"));
    let mut records = Checkpoint::decode(&file)
        .expect("it was just written")
        .records;
    let has_elr = records.iter().any(|record| {
        matches!(record, MetadataRecord::FeatureLevel(level)
            if level.name == features::ELIGIBLE_LEADER_REPLICAS_VERSION)
    });
    let min_isr = message!(ConfigRecord {
        resource_type: Resource::BROKER,
        name: "min.insync.replicas".into(),
        value: Some(machine.config().min_insync_replicas().to_string().into())
    });
    records.extend(has_elr.then(|| min_isr.into()));
    records
}
