//! The metadata quorum, judged by what nodes say to each other and by what is on their disks (KIP-595).
//!
//! One leader an epoch. What a leader has told to be committed is never lost or changed: every log of a node that knows it has the same
//! batches there, and a majority has all of them. Owns what was said; never looks into the memory of a node.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_core::ids::{ConnId, Offset, Uuid};
use trialog_core::io::Parts;
use trialog_core::quorum::records::{Content, Control, decode};
use trialog_core::quorum::{Checkpoint, SnapshotId};
use trialog_core::wire::batch::{self, BatchView};
use trialog_core::wire::{
    ApiKey, BeginQuorumEpochRequest, EndQuorumEpochRequest, ErrorCode, FetchRequest,
    FetchSnapshotRequest, Message, Reader, Request, RequestHeader, VoteRequest, decode_response,
};

use super::image::{METADATA_LOG, segments};
use super::{Checker, Invariant};
use crate::disk::Disk;
use crate::machine::machine_of;
use crate::net::MachineId;

/// The topic of the metadata log, for requests that name topics.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// Bytes of a frame's length.
const LENGTH: usize = 4;

/// A request that waits for its answer.
#[derive(Clone, Debug)]
struct Waiting {
    header: RequestHeader,
    /// Of a Fetch of the metadata log: whose node asks, and from which offset on.
    fetches: Option<(i32, i64)>,
}

/// What a batch is known by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    last: Offset,
    epoch: i32,
    crc: u32,
}

/// What is known of the quorum.
#[derive(Clone, Debug, Default)]
pub struct Quorum {
    waiting: BTreeMap<ConnId, VecDeque<Waiting>>,
    /// Who leads each epoch, and where that was said first.
    leaders: BTreeMap<i32, (i32, String)>,
    /// Below which offset the log of each machine is known to be committed.
    known: BTreeMap<MachineId, i64>,
    /// The committed batches by their first offset, each as it was first seen.
    committed: BTreeMap<Offset, Stamp>,
}

pub(super) fn answer<R: Request>(parts: &Parts, version: i16) -> Option<R::Response> {
    let frame = parts.to_bytes().slice(LENGTH..);
    let answer = decode_response::<R>(frame, version).ok();
    answer.map(|(_, body)| body)
}

impl Quorum {
    /// A node is given a request of another one. Returns what it asks for.
    pub fn request_comes(
        &mut self,
        conn: ConnId,
        frame: &Bytes,
        checker: &mut Checker,
    ) -> Option<ApiKey> {
        let mut reader = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut reader).ok()?;
        let api = header.api;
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
                for told in topics.flat_map(|topic| topic.partitions) {
                    self.leads(
                        told.leader_epoch,
                        told.leader_id,
                        "BeginQuorumEpoch",
                        checker,
                    );
                }
            }
            ApiKey::EndQuorumEpoch => {
                let body = EndQuorumEpochRequest::decode(&mut reader, version).ok();
                let topics = body.into_iter().flat_map(|body| body.topics);
                for told in topics.flat_map(|topic| topic.partitions) {
                    self.leads(told.leader_epoch, told.leader_id, "EndQuorumEpoch", checker);
                }
            }
            _ => {}
        }
        let waiting = self.waiting.entry(conn).or_default();
        waiting.push_back(Waiting { header, fetches });
        Some(api)
    }

    /// The node of `machine` answers another one.
    pub fn answer_leaves(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        parts: &Parts,
        checker: &mut Checker,
    ) {
        let waiting = self.waiting.get_mut(&conn).and_then(VecDeque::pop_front);
        let Some(Waiting { header, fetches }) = waiting else {
            return;
        };
        let version = header.version;
        let mut told = Vec::new();
        match header.api {
            ApiKey::Vote => {
                let topics = answer::<VoteRequest>(parts, version).map(|body| body.topics);
                let partitions = topics.into_iter().flatten().flat_map(|of| of.partitions);
                told.extend(partitions.map(|one| (one.leader_epoch, one.leader_id)));
            }
            ApiKey::BeginQuorumEpoch => {
                let body = answer::<BeginQuorumEpochRequest>(parts, version);
                let partitions = body.into_iter().flat_map(|body| body.topics);
                let partitions = partitions.flat_map(|of| of.partitions);
                told.extend(partitions.map(|one| (one.leader_epoch, one.leader_id)));
            }
            ApiKey::EndQuorumEpoch => {
                let body = answer::<EndQuorumEpochRequest>(parts, version);
                let partitions = body.into_iter().flat_map(|body| body.topics);
                let partitions = partitions.flat_map(|of| of.partitions);
                told.extend(partitions.map(|one| (one.leader_epoch, one.leader_id)));
            }
            ApiKey::FetchSnapshot => {
                let body = answer::<FetchSnapshotRequest>(parts, version);
                let partitions = body.into_iter().flat_map(|body| body.topics);
                let leaders = partitions
                    .flat_map(|of| of.partitions)
                    .map(|one| one.current_leader);
                told.extend(leaders.map(|leader| (leader.leader_epoch, leader.leader_id)));
            }
            ApiKey::Fetch => {
                let body = answer::<FetchRequest>(parts, version);
                let topics = body.into_iter().flat_map(|body| body.responses);
                let of_log = topics.filter(|topic| is_metadata(&topic.topic, topic.topic_id));
                for one in of_log.flat_map(|topic| topic.partitions) {
                    let leader = &one.current_leader;
                    told.push((leader.leader_epoch, leader.leader_id));
                    let goes_on = one.diverging_epoch.epoch < 0 && one.snapshot_id.end_offset < 0;
                    if let Some((node, from)) = fetches
                        && one.error_code == ErrorCode::NONE
                        && goes_on
                    {
                        self.is_committed(machine, one.high_watermark);
                        // Only up to there the follower is known to have the log of its leader.
                        if let Some(follower) = machine_of(node) {
                            self.is_committed(follower, one.high_watermark.min(from));
                        }
                    }
                }
            }
            _ => {}
        }
        for (epoch, leader) in told {
            self.leads(
                epoch,
                leader,
                &format!("a response to {:?}", header.api),
                checker,
            );
        }
    }

    fn is_committed(&mut self, machine: MachineId, end: i64) {
        let known = self.known.entry(machine).or_default();
        *known = end.max(*known);
    }

    /// Somebody says who leads an epoch; nobody does if it is no node's id.
    fn leads(&mut self, epoch: i32, leader: i32, said_by: &str, checker: &mut Checker) {
        if leader < 0 {
            return;
        }
        let first = || (leader, said_by.to_owned());
        let (known, before) = self.leaders.entry(epoch).or_insert_with(first);
        if *known != leader {
            let message = format!(
                "epoch {epoch} of the metadata quorum has two leaders: node {known} according to {before}, and node {leader} according to {said_by}"
            );
            checker.violate(Invariant::LeaderEpoch, message);
        }
    }

    /// Compares the metadata logs of all machines with what was said, and with each other. `is_majority` takes the machines that have a batch.
    pub fn audit(
        &mut self,
        disks: &[&Disk],
        is_majority: &dyn Fn(&[MachineId]) -> bool,
        checker: &mut Checker,
    ) {
        let logs: Vec<Vec<BatchView>> = disks.iter().map(|disk| log(disk)).collect();
        for (machine, log) in logs.iter().enumerate() {
            let node = machine + 1;
            for view in log {
                if let Some(leader) = leader_in(view) {
                    let place = format!("the log of node {node}");
                    self.leads(view.header.leader_epoch.0, leader, &place, checker);
                }
            }
            let end = self.known.get(&machine).copied().unwrap_or(0);
            let known = log
                .iter()
                .take_while(|view| view.header.last_offset().0 < end);
            for view in known {
                self.is_as_before(node, view, checker);
            }
        }
        let Some((base, stamp)) = self.committed.last_key_value() else {
            return;
        };
        let having =
            Vec::from_iter((0..disks.len()).filter(|at| has(disks[*at], &logs[*at], *base, stamp)));
        if !is_majority(&having) {
            let (last, nodes) = (stamp.last, Vec::from_iter(having.iter().map(|at| at + 1)));
            let message = format!(
                "the metadata up to offset {last} was committed, but only the nodes {nodes:?} have it, which are no majority of the voters"
            );
            checker.violate(Invariant::Lost, message);
        }
    }

    /// Does each of these disks have the last batch that is known to be committed?
    pub fn is_held_by_all(&self, disks: &[&Disk]) -> bool {
        let last = self.committed.last_key_value();
        last.is_none_or(|(base, stamp)| {
            let mut disks = disks.iter();
            disks.all(|disk| has(disk, &log(disk), *base, stamp))
        })
    }

    /// A committed batch in the log of a node is the one that was there before, in whichever log.
    fn is_as_before(&mut self, node: usize, view: &BatchView, checker: &mut Checker) {
        let (base, stamp) = (view.header.base_offset, stamp_of(view));
        let before = self.committed.range(..=stamp.last).next_back();
        match before.filter(|(_, before)| before.last >= base) {
            None => {
                self.committed.insert(base, stamp);
            }
            Some((at, before)) if (*at, *before) != (base, stamp) => {
                let message = format!(
                    "the committed metadata at offset {base} has changed: it was a batch of epoch {} at offset {at}, and node {node} now has a different one of epoch {}",
                    before.epoch, stamp.epoch
                );
                checker.violate(Invariant::InconsistentOffset, message);
            }
            Some(_) => {}
        }
    }
}

/// Is this batch on the disk with this metadata log, or in a snapshot?
fn has(disk: &Disk, log: &[BatchView], base: Offset, stamp: &Stamp) -> bool {
    let mut log = log.iter();
    log.any(|view| view.header.base_offset == base && stamp_of(view) == *stamp)
        || snapshot_end(disk).is_some_and(|end| end > stamp.last)
}

fn is_metadata(name: &str, id: Uuid) -> bool {
    name == METADATA_TOPIC || id == Uuid::METADATA_TOPIC
}

fn stamp_of(view: &BatchView) -> Stamp {
    Stamp {
        last: view.header.last_offset(),
        epoch: view.header.leader_epoch.0,
        crc: view.header.crc,
    }
}

/// The whole batches of a machine's metadata log.
pub(crate) fn log(disk: &Disk) -> Vec<BatchView> {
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

/// One past the last offset that a whole snapshot covers.
fn snapshot_end(disk: &Disk) -> Option<Offset> {
    let root = root(disk)?;
    let names = disk.list(root, &[METADATA_LOG])?;
    let whole = names.iter().filter_map(|name| {
        let id = SnapshotId::from_file_name(name)?;
        let content = disk.content(root, &[METADATA_LOG], name)?;
        Checkpoint::decode(&Bytes::copy_from_slice(content)).ok()?;
        Some(id.end)
    });
    whole.max()
}

#[cfg(test)]
mod tests;
