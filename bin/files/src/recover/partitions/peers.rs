//! Decides whether a stopped node is the whole cluster.
//!
//! Every cluster that has grown from one node looks like a single node at the start of its metadata
//! log. So if that log is damaged, the part before the damage proves nothing, and any other trace
//! of a second node counts.

use std::path::Path;

use trialog_base::config::Config;
use trialog_format::recovery::MetadataCopy;
use trialog_log::format::names::{LOG, METADATA_LOG};
use trialog_quorum::{Content, Control, QuorumState, VoterSet, records, state_file};
use trialog_wire::ids::Offset;
use trialog_wire::wire::MetadataRecord;

use crate::dump::files::{self, Listing};
use crate::dump::segment::{Item, Segment};
use crate::format;

/// `copy` is the replay of the metadata log in `metadata_dir`, up to its first damage.
pub fn is_single_node(config: &Config, metadata_dir: &Path, copy: &MetadataCopy) -> bool {
    let id = config.node_id();
    let is_only_voter = matches!(copy.voters.ids()[..], [only] if only.0 == id);
    let Ok(log) = Listing::read(&metadata_dir.join(METADATA_LOG)) else {
        return false;
    };
    let mut nodes = Vec::from_iter(copy.image.brokers.keys().copied());
    nodes.extend(nodes_of_last_election(&log));
    nodes.extend(nodes_from(&log, copy.end));
    (is_only_voter || copy.stays_static(config))
        && !format::has_other_nodes(config)
        && nodes.iter().all(|node| *node == id || *node < 0)
}

fn nodes_of_last_election(log: &Listing) -> Vec<i32> {
    let content = files::read(&log.path.join(state_file::FILE_NAME)).unwrap_or_default();
    let state = QuorumState::parse(&String::from_utf8_lossy(&content));
    state.map_or(Vec::new(), |state| vec![state.leader.0, state.voted.0])
}

/// The nodes in the intact batches that the replay, which ended at `end`, has not reached.
fn nodes_from(log: &Listing, end: Offset) -> Vec<i32> {
    let segments = log.offsets(LOG).into_iter();
    let segments = segments.map(|base| (log.file(base, LOG), end));
    let snapshots = log.snapshots().into_iter().filter(|id| id.end > end);
    let snapshots = snapshots.map(|id| (log.path.join(id.file_name()), Offset(0)));
    let mut nodes = Vec::new();
    for (path, from) in segments.chain(snapshots) {
        let Ok(mut file) = Segment::open(&path) else {
            continue;
        };
        while let Ok(Some(item)) = file.next_item() {
            if let Item::Batch(_, view) = item
                && view.header.base_offset >= from
            {
                let batches = records::decode(&view.bytes).unwrap_or_default();
                nodes.extend(batches.iter().flat_map(|batch| nodes_in(&batch.content)));
            }
        }
    }
    nodes
}

fn nodes_in(content: &Content) -> Vec<i32> {
    match content {
        Content::Records(records) => records.iter().flat_map(nodes_of_record).collect(),
        Content::Control(controls) => controls.iter().flat_map(nodes_of_control).collect(),
    }
}

fn nodes_of_record(record: &MetadataRecord) -> Vec<i32> {
    match record {
        MetadataRecord::RegisterBroker(record) => vec![record.broker_id],
        MetadataRecord::BrokerRegistrationChange(record) => vec![record.broker_id],
        MetadataRecord::ProducerIds(record) => vec![record.broker_id],
        MetadataRecord::Partition(record) => record.replicas.clone(),
        MetadataRecord::PartitionChange(record) => {
            let lists = [&record.replicas, &record.isr].into_iter();
            lists.flatten().flatten().copied().collect()
        }
        _ => Vec::new(),
    }
}

fn nodes_of_control(control: &Control) -> Vec<i32> {
    match control {
        Control::Voters(record) => {
            Vec::from_iter(VoterSet::from(record).ids().iter().map(|id| id.0))
        }
        Control::LeaderChange(record) => record.voters.iter().map(|voter| voter.voter_id).collect(),
        _ => Vec::new(),
    }
}
