//! Checks the epochs and votes between nodes, when a response is sent.
//!
//! A node that accepts an outdated request loses records only after several more faults. So the checker notes on arrival which requests a node
//! must reject: a follower's fetch in an older leader epoch (KIP-320), an ISR member that has restarted or is shutting down (KIP-903, KIP-841),
//! a second candidate in one epoch. It also checks Raft's commit rule, check-quorum, and that an unclean start ends a broker's eligibility
//! (KIP-966).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_core::ids::{ConnId, LeaderEpoch, Offset, PartitionIndex, Uuid};
use trialog_core::metadata::Image;
use trialog_core::node::Node;
use trialog_core::quorum::{QuorumState, state_file};
use trialog_core::wire::alter_partition_request::BrokerState;
use trialog_core::wire::{
    AlterPartitionRequest, ApiKey, BrokerRegistrationRequest, ErrorCode, FetchRequest,
    FetchSnapshotRequest, Message, Parts, Reader, RequestHeader, VoteRequest,
    response_correlation_id,
};

use super::image::METADATA_LOG;
use super::quorum::response_body;
use super::voters::{Replica, State, VoterHistory};
use super::{Checker, Invariant};
use crate::client::SECOND;
use crate::disk::Disk;
use crate::machine::{Machine, machine_of};
use crate::net::MachineId;

/// A quorum leader that no majority fetches from must resign within this many nanoseconds: three fetch timeouts.
const RESIGN_TIMEOUT: u64 = 6 * SECOND;

/// Partitions that a response must reject, each with the reason.
type Outdated = BTreeMap<(Uuid, i32), String>;

#[derive(Clone, Debug)]
enum Watched {
    Fetch(Outdated),
    AlterPartition(Outdated),
    Vote { epoch: i32, candidate: i32 },
}

/// The requests and votes that nodes have exchanged.
#[derive(Clone, Debug, Default)]
pub struct Fencing {
    /// Requests and their versions, by connection and correlation id.
    watched: BTreeMap<ConnId, BTreeMap<i32, (i16, Watched)>>,
    /// The candidate that each voter voted for in each epoch.
    votes: BTreeMap<(MachineId, i32), i32>,
    /// When a node last received a metadata fetch from each replica.
    fetched: BTreeMap<(MachineId, Replica), u64>,
    /// When each quorum epoch first had a leader, and that leader's high watermark.
    epochs: BTreeMap<LeaderEpoch, (u64, Offset)>,
    /// Incarnations that requested a registration without a previous broker epoch.
    unclean: BTreeSet<Uuid>,
    /// Incarnations that have appeared in the metadata.
    registered: BTreeSet<Uuid>,
}

impl Fencing {
    /// The node of `machine` is about to receive a request from another node.
    pub fn request_received(
        &mut self,
        (machine, node): (MachineId, &Node),
        conn: ConnId,
        frame: &Bytes,
        checker: &mut Checker,
    ) {
        let mut body = Reader::new(frame.clone());
        if let Ok(header) = RequestHeader::decode(&mut body)
            && let Some(watched) = self.watch((machine, node), &header, &mut body, checker)
        {
            let of_conn = self.watched.entry(conn).or_default();
            of_conn.insert(header.correlation_id, (header.version, watched));
        }
    }

    fn watch(
        &mut self,
        (machine, node): (MachineId, &Node),
        header: &RequestHeader,
        body: &mut Reader,
        checker: &mut Checker,
    ) -> Option<Watched> {
        let version = header.version;
        match header.api {
            ApiKey::Fetch => {
                let request = FetchRequest::decode(body, version).ok()?;
                if request.topics.first()?.topic_id == Uuid::METADATA_TOPIC {
                    let from = Replica {
                        id: request.replica_state.replica_id,
                        directory: request
                            .topics
                            .first()?
                            .partitions
                            .first()?
                            .replica_directory_id,
                    };
                    self.fetched.insert((machine, from), checker.now);
                }
                let outdated = outdated_fetches(node, &request);
                (!outdated.is_empty()).then_some(Watched::Fetch(outdated))
            }
            ApiKey::FetchSnapshot => {
                let request = FetchSnapshotRequest::decode(body, version).ok()?;
                let from = Replica {
                    id: request.replica_id,
                    directory: request
                        .topics
                        .first()?
                        .partitions
                        .first()?
                        .replica_directory_id,
                };
                self.fetched.insert((machine, from), checker.now);
                None
            }
            ApiKey::AlterPartition => {
                let request = AlterPartitionRequest::decode(body, version).ok()?;
                Some(Watched::AlterPartition(outdated_isrs(
                    node.image(),
                    &request,
                )))
            }
            ApiKey::Vote => {
                let request = VoteRequest::decode(body, version).ok()?;
                let vote = request
                    .topics
                    .first()?
                    .partitions
                    .first()
                    .filter(|vote| !vote.pre_vote)?;
                let (epoch, candidate) = (vote.replica_epoch, vote.replica_id);
                self.record_vote(machine_of(candidate)?, epoch, candidate, checker);
                Some(Watched::Vote { epoch, candidate })
            }
            ApiKey::BrokerRegistration => {
                let request = BrokerRegistrationRequest::decode(body, version).ok()?;
                match request.previous_broker_epoch {
                    -1 => self.unclean.insert(request.incarnation_id),
                    _ => self.unclean.remove(&request.incarnation_id),
                };
                None
            }
            _ => None,
        }
    }

    fn record_vote(&mut self, voter: MachineId, epoch: i32, candidate: i32, checker: &mut Checker) {
        let first = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if first != candidate {
            let message = format!(
                "node {} voted for both {first} and {candidate} in epoch {epoch}",
                voter + 1
            );
            checker.violate(Invariant::Fencing, message);
        }
    }

    /// The node of `machine` responds to another node.
    pub fn response_sent(
        &mut self,
        (machine, disk): (MachineId, &Disk),
        conn: ConnId,
        parts: &Parts,
        checker: &mut Checker,
    ) {
        let of_conn = self
            .watched
            .get_mut(&conn)
            .filter(|requests| !requests.is_empty());
        let watched = of_conn.and_then(|requests| {
            let frame = parts.to_bytes().slice(size_of::<u32>()..);
            requests.remove(&response_correlation_id(&frame).ok()?)
        });
        let id = machine + 1;
        let mut check = |outdated: &Outdated, partition, code| {
            if let Some(why) = outdated.get(&partition).filter(|_| code == ErrorCode::NONE) {
                checker.violate(Invariant::Fencing, format!("node {id} accepted {why}"));
            }
        };
        match watched {
            None => {}
            Some((version, Watched::Fetch(outdated))) => {
                for topic in response_body::<FetchRequest>(parts, version)
                    .unwrap_or_default()
                    .responses
                {
                    for result in topic.partitions {
                        check(
                            &outdated,
                            (topic.topic_id, result.partition_index),
                            result.error_code,
                        );
                    }
                }
            }
            Some((version, Watched::AlterPartition(outdated))) => {
                for topic in response_body::<AlterPartitionRequest>(parts, version)
                    .unwrap_or_default()
                    .topics
                {
                    for result in topic.partitions {
                        check(
                            &outdated,
                            (topic.topic_id, result.partition_index),
                            result.error_code,
                        );
                    }
                }
            }
            Some((version, Watched::Vote { epoch, candidate })) => {
                let topics = response_body::<VoteRequest>(parts, version)
                    .unwrap_or_default()
                    .topics;
                if !topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .any(|result| result.vote_granted)
                {
                    return;
                }
                self.record_vote(machine, epoch, candidate, checker);
                if !is_saved(disk, epoch, candidate) {
                    let message = format!(
                        "node {id} voted for {candidate} in epoch {epoch} before quorum-state was synced"
                    );
                    checker.violate(Invariant::Unsynced, message);
                }
            }
        }
    }

    /// Checks `image`, the newest metadata image that any node has.
    pub fn observe_metadata(&mut self, image: &Image, checker: &mut Checker) {
        for (id, broker) in &image.brokers {
            let is_new = self.registered.insert(broker.incarnation_id) && broker.fenced;
            let mut partitions = image.topics.partitions_after(None);
            if is_new
                && self.unclean.contains(&broker.incarnation_id)
                && partitions.any(|(.., partition)| partition.elr.contains(id))
            {
                let message =
                    format!("broker {id} registered after an unclean start and is still in an ELR");
                checker.violate(Invariant::Fencing, message);
            }
        }
    }

    /// A node has made a step. A quorum leader moves its high watermark only to a record of its own epoch (Raft, figure 8).
    pub fn stepped(&mut self, node: &Node, checker: &mut Checker) {
        let quorum = node.quorum();
        let Some(log) = quorum.log().filter(|_| quorum.is_leading()) else {
            return;
        };
        let (epoch, end) = (quorum.epoch(), quorum.high_watermark());
        let (_, before) = self.epochs.entry(epoch).or_insert((checker.now, end));
        if std::mem::replace(before, end) < end {
            let last = node.store().epoch_at(log, Offset(end.0 - 1));
            if last != epoch && last != LeaderEpoch::NONE {
                let message = format!(
                    "the leader of epoch {epoch} committed the metadata up to {end} by a record of epoch {last}"
                );
                checker.violate(Invariant::LeaderEpoch, message);
            }
        }
    }

    /// Checks that no quorum leader keeps leading after it has lost its majority, or after its removal is committed.
    pub fn audit(&self, machines: &[Machine], history: &VoterHistory, checker: &mut Checker) {
        let now = checker.now;
        let is_recent = |at: &u64| at + RESIGN_TIMEOUT > now;
        for (at, machine) in machines.iter().enumerate() {
            let quorum = machine
                .node()
                .map(Node::quorum)
                .filter(|quorum| quorum.is_leading());
            let Some((since, _)) = quorum.and_then(|quorum| self.epochs.get(&quorum.epoch()))
            else {
                continue;
            };
            let (voters, record) = (history.in_force(machine), history.record_in_force(machine));
            let fetches = self
                .fetched
                .iter()
                .filter(|((to, _), time)| *to == at && is_recent(time));
            let following = fetches
                .map(|((_, from), _)| *from)
                .chain([machine.replica()]);
            let changed_at = record.map_or(0, |record| record.appended_at);
            if let Some(State::Committed { at: removed_at }) = record.map(|record| record.state)
                && !voters.contains(machine.replica())
                && !is_recent(&removed_at.max(machine.paused_until).max(*since))
            {
                let message = format!(
                    "node {} still leads the quorum, though its removal is committed",
                    at + 1
                );
                checker.violate(Invariant::VoterSet, message);
            }
            if !voters.is_majority(following)
                && !is_recent(&changed_at.max(*since).max(machine.paused_until))
            {
                let message = format!(
                    "node {} still leads the quorum, though no majority has fetched for {} s",
                    at + 1,
                    RESIGN_TIMEOUT / SECOND
                );
                checker.violate(Invariant::Progress, message);
            }
        }
    }
}

/// Whether this vote, or a later epoch, would survive a power loss.
fn is_saved(disk: &Disk, epoch: i32, candidate: i32) -> bool {
    let file = disk.durable_content(0, METADATA_LOG, state_file::FILE_NAME);
    let state = QuorumState::parse(&String::from_utf8_lossy(file.unwrap_or_default()));
    state.is_ok_and(|state| {
        state.epoch.0 > epoch || (state.epoch.0, state.voted.0) == (epoch, candidate)
    })
}

fn outdated_fetches(node: &Node, request: &FetchRequest) -> Outdated {
    let mut outdated = Outdated::new();
    for topic in &request.topics {
        for fetch in &topic.partitions {
            let (index, theirs) = (fetch.partition, fetch.current_leader_epoch);
            if let Some(replica) = node
                .partitions()
                .find(topic.topic_id, PartitionIndex(index))
                && theirs < replica.assignment().leader_epoch.0
            {
                let ours = replica.assignment().leader_epoch;
                let why = format!(
                    "a follower's fetch of {}-{index} with leader epoch {theirs}, although the current epoch is {ours}",
                    replica.topic
                );
                outdated.insert((topic.topic_id, index), why);
            }
        }
    }
    outdated
}

fn outdated_isrs(image: &Image, request: &AlterPartitionRequest) -> Outdated {
    let is_ineligible = |member: &&BrokerState| {
        image.brokers.get(&member.broker_id).is_some_and(|known| {
            (0..known.broker_epoch).contains(&member.broker_epoch)
                || known.broker_epoch == member.broker_epoch && known.in_controlled_shutdown
        })
    };
    let mut outdated = Outdated::new();
    for topic in &request.topics {
        for proposal in &topic.partitions {
            let known = image
                .topics
                .partition(topic.topic_id, proposal.partition_index);
            let name = || {
                let name = image
                    .topics
                    .by_id(topic.topic_id)
                    .map_or("unknown", |known| &known.name);
                format!("{name}-{}", proposal.partition_index)
            };
            if let Some(known) =
                known.filter(|known| proposal.partition_epoch < known.partition_epoch)
            {
                let why = format!(
                    "an ISR change of {} with partition epoch {}, although the current one is {}",
                    name(),
                    proposal.partition_epoch,
                    known.partition_epoch
                );
                outdated.insert((topic.topic_id, proposal.partition_index), why);
            }
            if let Some(member) = proposal.new_isr_with_epochs.iter().find(is_ineligible) {
                let why = format!(
                    "an ISR of {} with broker {} in broker epoch {}, although that broker had restarted or was shutting down",
                    name(),
                    member.broker_id,
                    member.broker_epoch
                );
                outdated.insert((topic.topic_id, proposal.partition_index), why);
            }
        }
    }
    outdated
}
