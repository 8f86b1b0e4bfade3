//! Checks the metadata quorum from the messages between nodes and the contents of their disks (KIP-595).
//!
//! An epoch has one leader. A batch that a leader has reported as committed is never lost or changed: every node that knows of the commit has
//! the same batches up to it, and a majority has all of them. Owns the history of these messages; never reads a node's memory.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::io::Parts;
use trialog_quorum::records::{Content, Control, decode};
use trialog_quorum::{Checkpoint, SnapshotId};
use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::Model;
use trialog_sim_model::image::{METADATA_LOG, segments};
use trialog_sim_model::observation::{Check, PeerRequest};
use trialog_sim_model::traffic::response_body;
use trialog_wire::ids::{ConnId, Offset, Uuid};
use trialog_wire::wire::batch::{self, BatchView};
use trialog_wire::wire::{
    ApiKey, BeginQuorumEpochRequest, EndQuorumEpochRequest, ErrorCode, FetchRequest,
    FetchSnapshotRequest, Message, Reader, RequestHeader, VoteRequest,
};

/// The topic of the metadata log, for requests that name topics.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A request that has no response yet.
#[derive(Clone, Debug)]
struct InFlight {
    header: RequestHeader,
    /// For a Fetch of the metadata log, the sender's node id and the fetch offset.
    fetches: Option<(i32, i64)>,
}

/// Identifies the contents of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    last: Offset,
    epoch: i32,
    crc: u32,
}

/// The model of the quorum.
#[derive(Clone, Debug, Default)]
pub struct Quorum {
    in_flight: BTreeMap<ConnId, VecDeque<InFlight>>,
    /// The leader of each epoch, and the message or log that first named it.
    leaders: BTreeMap<i32, (i32, String)>,
    /// The offset below which each machine's log is known to be committed.
    known: BTreeMap<MachineId, i64>,
    /// The committed batches by base offset, each as it was first seen.
    committed: BTreeMap<Offset, Fingerprint>,
    /// The highest end of a log that was lost with its disk. That log may have completed the majority of the batches below.
    lost_end: Option<Offset>,
}

impl Check for Quorum {
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, model: &mut Model) {
        self.request_received(
            request.conn,
            request.header.clone(),
            request.body.clone(),
            model,
        );
    }

    fn on_peer_response(
        &mut self,
        machine: MachineId,
        _: &Disk,
        conn: ConnId,
        parts: &Parts,
        model: &mut Model,
    ) {
        self.response_sent(machine, conn, parts, model);
    }

    fn on_cluster_audit(&mut self, machines: &[Machine], model: &mut Model) {
        let disks = Vec::from_iter(machines.iter().map(|machine| &machine.disk));
        // A pending voter set can commit the records before it, so a majority of that set is enough too.
        let possible = Vec::from_iter(model.voters.possible().cloned());
        let is_majority = |having: &[MachineId]| {
            let replicas = having.iter().map(|at| machines[*at].replica());
            possible
                .iter()
                .any(|voters| voters.is_majority(replicas.clone()))
        };
        self.audit(&disks, &is_majority, model);
    }
}

impl Quorum {
    /// A node receives a request from another node.
    fn request_received(
        &mut self,
        conn: ConnId,
        header: RequestHeader,
        mut reader: Reader,
        model: &mut Model,
    ) {
        let version = header.version;
        let mut fetches = None;
        match header.api {
            ApiKey::Fetch => {
                let body = FetchRequest::decode(&mut reader, version).ok();
                fetches = body.and_then(|body| {
                    let mut topics = body.topics.iter();
                    let of_log = topics.find(|topic| is_metadata(&topic.topic, topic.topic_id))?;
                    let from = of_log.partitions.first()?.fetch_offset;
                    Some((body.replica_id.max(body.replica_state.replica_id), from))
                });
            }
            ApiKey::BeginQuorumEpoch => {
                let body = BeginQuorumEpochRequest::decode(&mut reader, version).ok();
                let topics = body.into_iter().flat_map(|body| body.topics);
                for partition in topics.flat_map(|topic| topic.partitions) {
                    self.note_leader(
                        partition.leader_epoch,
                        partition.leader_id,
                        "BeginQuorumEpoch",
                        model,
                    );
                }
            }
            ApiKey::EndQuorumEpoch => {
                let body = EndQuorumEpochRequest::decode(&mut reader, version).ok();
                let topics = body.into_iter().flat_map(|body| body.topics);
                for partition in topics.flat_map(|topic| topic.partitions) {
                    self.note_leader(
                        partition.leader_epoch,
                        partition.leader_id,
                        "EndQuorumEpoch",
                        model,
                    );
                }
            }
            _ => {}
        }
        let in_flight = self.in_flight.entry(conn).or_default();
        in_flight.push_back(InFlight { header, fetches });
    }

    /// The node of `machine` responds to another node.
    fn response_sent(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        parts: &Parts,
        model: &mut Model,
    ) {
        let in_flight = self.in_flight.get_mut(&conn).and_then(VecDeque::pop_front);
        let Some(InFlight { header, fetches }) = in_flight else {
            return;
        };
        let version = header.version;
        let mut claims = Vec::new();
        match header.api {
            ApiKey::Vote => {
                let topics = response_body::<VoteRequest>(parts, version).map(|body| body.topics);
                let partitions = topics
                    .into_iter()
                    .flatten()
                    .flat_map(|topic| topic.partitions);
                claims.extend(
                    partitions.map(|partition| (partition.leader_epoch, partition.leader_id)),
                );
            }
            ApiKey::BeginQuorumEpoch => {
                let body = response_body::<BeginQuorumEpochRequest>(parts, version);
                let partitions = body.into_iter().flat_map(|body| body.topics);
                let partitions = partitions.flat_map(|topic| topic.partitions);
                claims.extend(
                    partitions.map(|partition| (partition.leader_epoch, partition.leader_id)),
                );
            }
            ApiKey::EndQuorumEpoch => {
                let body = response_body::<EndQuorumEpochRequest>(parts, version);
                let partitions = body.into_iter().flat_map(|body| body.topics);
                let partitions = partitions.flat_map(|topic| topic.partitions);
                claims.extend(
                    partitions.map(|partition| (partition.leader_epoch, partition.leader_id)),
                );
            }
            ApiKey::FetchSnapshot => {
                let body = response_body::<FetchSnapshotRequest>(parts, version);
                let partitions = body.into_iter().flat_map(|body| body.topics);
                let leaders = partitions
                    .flat_map(|topic| topic.partitions)
                    .map(|partition| partition.current_leader);
                claims.extend(leaders.map(|leader| (leader.leader_epoch, leader.leader_id)));
            }
            ApiKey::Fetch => {
                let body = response_body::<FetchRequest>(parts, version);
                let topics = body.into_iter().flat_map(|body| body.responses);
                let of_log = topics.filter(|topic| is_metadata(&topic.topic, topic.topic_id));
                for partition in of_log.flat_map(|topic| topic.partitions) {
                    let leader = &partition.current_leader;
                    claims.push((leader.leader_epoch, leader.leader_id));
                    let is_consistent =
                        partition.diverging_epoch.epoch < 0 && partition.snapshot_id.end_offset < 0;
                    if let Some((node, from)) = fetches
                        && partition.error_code == ErrorCode::NONE
                        && is_consistent
                    {
                        self.note_committed(machine, partition.high_watermark);
                        // The follower's log is known to match its leader's only up to the fetch offset.
                        if let Some(follower) = machine_of(node) {
                            self.note_committed(follower, partition.high_watermark.min(from));
                        }
                    }
                }
            }
            _ => {}
        }
        for (epoch, leader) in claims {
            self.note_leader(
                epoch,
                leader,
                &format!("a response to {}", header.api.name()),
                model,
            );
        }
    }

    fn note_committed(&mut self, machine: MachineId, end: i64) {
        let known = self.known.entry(machine).or_default();
        *known = end.max(*known);
    }

    /// `source` names the leader of an epoch. A negative id means that it knows none.
    fn note_leader(&mut self, epoch: i32, leader: i32, source: &str, model: &mut Model) {
        if leader < 0 {
            return;
        }
        let first = || (leader, source.to_owned());
        let (known, before) = self.leaders.entry(epoch).or_insert_with(first);
        if *known != leader {
            let message = format!(
                "epoch {epoch} of the metadata quorum has two leaders: node {known} according to {before}, and node {leader} according to {source}"
            );
            model.violate_of(Subject::Quorum, Invariant::LeaderEpoch, message);
        }
    }

    /// Compares the metadata logs of all machines with the messages, and with each other. `is_majority` takes the machines that have a batch.
    fn audit(
        &mut self,
        disks: &[&Disk],
        is_majority: &dyn Fn(&[MachineId]) -> bool,
        model: &mut Model,
    ) {
        let logs: Vec<Vec<BatchView>> = disks.iter().map(|disk| log(disk)).collect();
        for (machine, log) in logs.iter().enumerate() {
            let node = machine + 1;
            for view in log {
                if let Some(leader) = leader_in(view) {
                    let source = format!("the log of node {node}");
                    self.note_leader(view.header.leader_epoch.0, leader, &source, model);
                }
            }
            let end = self.known.get(&machine).copied().unwrap_or(0);
            let known = log
                .iter()
                .take_while(|view| view.header.last_offset().0 < end);
            for view in known {
                self.check_unchanged(node, view, model);
            }
        }
        let Some((base, fingerprint)) = self.committed.last_key_value() else {
            return;
        };
        let having = Vec::from_iter(
            (0..disks.len()).filter(|at| has(disks[*at], &logs[*at], *base, fingerprint)),
        );
        let has_lost_replica = Some(*base) < self.lost_end;
        if having.is_empty() || !(has_lost_replica || is_majority(&having)) {
            let (last, nodes) = (
                fingerprint.last,
                Vec::from_iter(having.iter().map(|at| at + 1)),
            );
            let message = format!(
                "the metadata up to offset {last} was committed, but only the nodes {} have it, which are no majority of the voters",
                plain(&nodes)
            );
            model.violate_of(Subject::Quorum, Invariant::Lost, message);
        }
    }

    /// The metadata log on `disk` is about to be destroyed.
    pub fn log_lost(&mut self, machine: MachineId, disk: &Disk) {
        let end = log(disk).last().map(|view| view.header.next_offset());
        self.lost_end = self.lost_end.max(end).max(snapshot_end(disk));
        self.known.remove(&machine);
    }

    /// Whether one of these disks has the last batch that is known to be committed.
    pub fn is_held_by_any(&self, disks: &[&Disk]) -> bool {
        let last = self.committed.last_key_value();
        last.is_none_or(|(base, fingerprint)| {
            let mut disks = disks.iter();
            disks.any(|disk| has(disk, &log(disk), *base, fingerprint))
        })
    }

    /// Checks that a committed batch equals the one first seen at its offsets, in any node's log.
    fn check_unchanged(&mut self, node: usize, view: &BatchView, model: &mut Model) {
        let (base, fingerprint) = (view.header.base_offset, fingerprint_of(view));
        let before = self.committed.range(..=fingerprint.last).next_back();
        match before.filter(|(_, before)| before.last >= base) {
            None => {
                self.committed.insert(base, fingerprint);
            }
            Some((at, before)) if (*at, *before) != (base, fingerprint) => {
                let message = format!(
                    "the committed metadata at offset {base} has changed: it was a batch of epoch {} at offset {at}, and node {node} now has a different one of epoch {}",
                    before.epoch, fingerprint.epoch
                );
                model.violate_of(Subject::Quorum, Invariant::InconsistentOffset, message);
            }
            Some(_) => {}
        }
    }
}

/// Whether the batch is in this metadata log, or covered by a snapshot on its disk.
fn has(disk: &Disk, log: &[BatchView], base: Offset, fingerprint: &Fingerprint) -> bool {
    let mut log = log.iter();
    log.any(|view| view.header.base_offset == base && fingerprint_of(view) == *fingerprint)
        || snapshot_end(disk).is_some_and(|end| end > fingerprint.last)
}

fn is_metadata(name: &str, id: Uuid) -> bool {
    name == METADATA_TOPIC || id == Uuid::METADATA_TOPIC
}

fn fingerprint_of(view: &BatchView) -> Fingerprint {
    Fingerprint {
        last: view.header.last_offset(),
        epoch: view.header.leader_epoch.0,
        crc: view.header.crc,
    }
}

/// The intact batches of a machine's metadata log.
pub fn log(disk: &Disk) -> Vec<BatchView> {
    let root = root(disk);
    let segments = root.map(|root| segments(disk, root)).unwrap_or_default();
    let batches = segments.iter().flat_map(|segment| {
        let batches = batch::batches(segment).map_while(Result::ok);
        // The checksum does not cover the base offset, which a torn write can leave zero.
        let mut next = None;
        batches.take_while(move |view| {
            let expected = next.replace(view.header.next_offset());
            view.crc_holds() && expected.is_none_or(|base| base == view.header.base_offset)
        })
    });
    batches.collect()
}

fn root(disk: &Disk) -> Option<usize> {
    (0..disk.roots()).find(|root| disk.list(*root, &[METADATA_LOG]).is_some())
}

/// The leader that a batch names, if it opens an epoch.
fn leader_in(view: &BatchView) -> Option<i32> {
    if !view.header.is_control() {
        return None;
    }
    let batches = decode(&view.bytes).ok()?;
    let Content::Control(controls) = &batches.first()?.content else {
        return None;
    };
    controls.iter().find_map(|control| match control {
        Control::LeaderChange(change) => Some(change.leader_id),
        _ => None,
    })
}

/// One past the last offset that an intact snapshot covers.
fn snapshot_end(disk: &Disk) -> Option<Offset> {
    let root = root(disk)?;
    let names = disk.list(root, &[METADATA_LOG])?;
    let ends = names.iter().filter_map(|name| {
        let id = SnapshotId::from_file_name(name)?;
        let content = disk.content(root, &[METADATA_LOG], name)?;
        Checkpoint::decode(&Bytes::copy_from_slice(content)).ok()?;
        Some(id.end)
    });
    ends.max()
}

#[cfg(test)]
mod tests;
