//! Checks the epochs and votes between nodes, when a response is sent.
//!
//! A node that accepts an outdated request loses records only after several more faults. So the checker notes on arrival which requests a node
//! must reject: a follower's fetch in an older leader epoch (KIP-320), an ISR member that has restarted or is shutting down (KIP-903, KIP-841),
//! a second candidate in one epoch, a candidate that needs the vote of a new disk, a marker of an earlier transaction (KIP-1228).
//! It also checks Raft's commit rule and check-quorum.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::node::Node;
use trialog_metadata::Image;
use trialog_quorum::{QuorumState, state_file};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::voter_set::Replica;
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::Model;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::observation::{Check, PeerRequest};
use trialog_sim_model::traffic::response_body;
use trialog_sim_model::voters::State;
use trialog_wire::ids::{ConnId, LeaderEpoch, Offset, PartitionIndex, ProducerId, Uuid};
use trialog_wire::wire::alter_partition_request::BrokerState;
use trialog_wire::wire::{
    AlterPartitionRequest, ApiKey, ErrorCode, FetchRequest, FetchSnapshotRequest, Message, Parts,
    Reader, RequestHeader, Str, VoteRequest, WriteTxnMarkersRequest, response_correlation_id,
};

/// Partitions that a response must reject, each with the reason.
type Outdated = BTreeMap<(Uuid, i32), String>;

#[derive(Clone, Debug)]
enum Watched {
    Fetch(Outdated),
    AlterPartition(Outdated),
    /// The producer id, topic and partition of each marker that must be rejected.
    Markers(BTreeSet<(i64, Str, i32)>),
    Vote {
        epoch: i32,
        candidate: i32,
    },
    /// In a static quorum, a candidate with records requests the pre-vote of a node without any.
    PreVoteOfEmptyLog {
        candidate: i32,
    },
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
}

impl Check for Fencing {
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, model: &mut Model) {
        let (receiver, header) = ((request.machine, request.node), &request.header);
        if let Some(watched) = self.watch(receiver, header, &mut request.body.clone(), model) {
            let of_conn = self.watched.entry(request.conn).or_default();
            of_conn.insert(header.correlation_id, (header.version, watched));
        }
    }

    fn on_peer_response(
        &mut self,
        machine: MachineId,
        disk: &Disk,
        conn: ConnId,
        parts: &Parts,
        model: &mut Model,
    ) {
        self.response_sent((machine, disk), conn, parts, model);
    }

    fn on_step_end(&mut self, _: MachineId, node: &Node, model: &mut Model) {
        self.stepped(node, model);
    }

    fn on_cluster_audit(&mut self, machines: &[Machine], model: &mut Model) {
        self.audit(machines, model);
    }
}

impl Fencing {
    fn watch(
        &mut self,
        (machine, node): (MachineId, &Node),
        header: &RequestHeader,
        body: &mut Reader,
        model: &mut Model,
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
                    self.fetched.insert((machine, from), model.now);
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
                self.fetched.insert((machine, from), model.now);
                None
            }
            ApiKey::AlterPartition => {
                let request = AlterPartitionRequest::decode(body, version).ok()?;
                Some(Watched::AlterPartition(outdated_isrs(
                    node.image(),
                    &request,
                )))
            }
            ApiKey::WriteTxnMarkers => {
                let request = WriteTxnMarkersRequest::decode(body, version).ok()?;
                let late = late_markers(node, &request);
                (node.is_ready() && !late.is_empty()).then_some(Watched::Markers(late))
            }
            ApiKey::Vote => {
                let request = VoteRequest::decode(body, version).ok()?;
                let vote = request.topics.first()?.partitions.first()?;
                let (epoch, candidate) = (vote.replica_epoch, vote.replica_id);
                if vote.pre_vote {
                    let is_watched = vote.voter_directory_id == Uuid::ZERO
                        && vote.last_offset > 0
                        && node.quorum().next_offset() == Offset(0);
                    return is_watched.then_some(Watched::PreVoteOfEmptyLog { candidate });
                }
                self.record_vote(machine_of(candidate)?, epoch, candidate, model);
                Some(Watched::Vote { epoch, candidate })
            }
            _ => None,
        }
    }

    fn record_vote(&mut self, voter: MachineId, epoch: i32, candidate: i32, model: &mut Model) {
        let first = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if first != candidate {
            let message = format!(
                "node {} voted for both {first} and {candidate} in epoch {epoch}",
                voter + 1
            );
            model.violate_of(Subject::Quorum, Invariant::Fencing, message);
        }
    }

    /// The node of `machine` responds to another node.
    fn response_sent(
        &mut self,
        (machine, disk): (MachineId, &Disk),
        conn: ConnId,
        parts: &Parts,
        model: &mut Model,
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
                model.violate_of(
                    Subject::Conn(conn),
                    Invariant::Fencing,
                    format!("node {id} accepted {why}"),
                );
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
            Some((version, Watched::Markers(late))) => {
                let response = response_body::<WriteTxnMarkersRequest>(parts, version);
                for marker in response.unwrap_or_default().markers {
                    for topic in marker.topics {
                        for result in topic.partitions {
                            let (producer, index) = (marker.producer_id, result.partition_index);
                            if result.error_code == ErrorCode::NONE
                                && late.contains(&(producer, topic.name.clone(), index))
                            {
                                let message = format!(
                                    "node {id} ended the open transaction of producer {producer} in {}-{index} with the marker of an earlier one",
                                    topic.name
                                );
                                model.violate_of(
                                    Subject::log(format_args!("{}-{index}", topic.name)),
                                    Invariant::Fencing,
                                    message,
                                );
                            }
                        }
                    }
                }
            }
            Some((version, Watched::PreVoteOfEmptyLog { candidate })) => {
                let mut files = [state_file::FILE_NAME, state_file::COPY_NAME].into_iter();
                if is_granted(parts, version)
                    && files.all(|name| disk.content(0, &[METADATA_LOG], name).is_none())
                {
                    let message = format!(
                        "node {id} supported candidate {candidate} with a new disk, before it had caught up. The candidate may lack records that the old disk had committed"
                    );
                    model.violate_of(Subject::Quorum, Invariant::Election, message);
                }
            }
            Some((version, Watched::Vote { epoch, candidate })) => {
                if !is_granted(parts, version) {
                    return;
                }
                self.record_vote(machine, epoch, candidate, model);
                if !is_saved(disk, epoch, candidate) {
                    let message = format!(
                        "node {id} voted for {candidate} in epoch {epoch} before quorum-state was synced"
                    );
                    model.violate_of(Subject::Quorum, Invariant::Unsynced, message);
                }
            }
        }
    }

    /// A node has made a step. A quorum leader moves its high watermark only to a record of its own epoch (Raft, figure 8).
    fn stepped(&mut self, node: &Node, model: &mut Model) {
        let quorum = node.quorum();
        let Some(log) = quorum.log().filter(|_| quorum.is_leading()) else {
            return;
        };
        let (epoch, end) = (quorum.epoch(), quorum.high_watermark());
        let (_, before) = self.epochs.entry(epoch).or_insert((model.now, end));
        if std::mem::replace(before, end) < end {
            let last = node.store().epoch_at(log, Offset(end.0 - 1));
            if last != epoch && last != LeaderEpoch::NONE {
                let message = format!(
                    "the leader of epoch {epoch} committed the metadata up to {end} by a record of epoch {last}"
                );
                model.violate_of(Subject::Quorum, Invariant::LeaderEpoch, message);
            }
        }
    }

    /// Checks that no quorum leader keeps leading after it has lost its majority, or after its removal is committed.
    fn audit(&self, machines: &[Machine], model: &mut Model) {
        let fetch_timeout_ms = machines[0].config().controller_quorum_fetch_timeout_ms();
        // A leader resigns at its first check after 1.5 fetch timeouts of silence.
        let timeout = 2 * fetch_timeout_ms.unsigned_abs() * MILLISECOND;
        for (at, machine) in machines.iter().enumerate() {
            let quorum = machine
                .node()
                .map(Node::quorum)
                .filter(|quorum| quorum.is_leading());
            let Some((since, _)) = quorum.and_then(|quorum| self.epochs.get(&quorum.epoch()))
            else {
                continue;
            };
            let voters = model.voters.in_force(machine).clone();
            let record = model.voters.record_in_force(machine);
            let resignation = |from: u64| {
                model.overdue(
                    Debtor::Timer(at)
                        .owes_since(from.max(*since))
                        .within(timeout),
                )
            };
            if let Some(State::Committed { at: removed_at }) = record.map(|record| record.state)
                && !voters.contains(machine.replica())
                && let Some(overdue) = resignation(removed_at)
            {
                let message = format!(
                    "node {} has not resigned, though its removal is committed: {overdue}",
                    at + 1
                );
                return model.violate_of(Subject::Quorum, Invariant::VoterSet.suspected(), message);
            }
            let fetches = self.fetched.iter().filter(|((to, _), _)| *to == at);
            let has_majority_since = |start: &u64| {
                let recent = fetches.clone().filter(|(_, time)| *time >= start);
                voters.is_majority(
                    recent
                        .map(|((_, from), _)| *from)
                        .chain([machine.replica()]),
                )
            };
            let times = fetches.clone().map(|(_, time)| *time).chain([model.now]);
            let followed_at = times.filter(has_majority_since).max().unwrap_or(0);
            let changed_at = record.map_or(0, |record| record.appended_at);
            if let Some(overdue) = resignation(followed_at.max(changed_at)) {
                let message = format!(
                    "node {} has not resigned, though no majority fetches from it: {overdue}",
                    at + 1
                );
                model.violate_of(Subject::Quorum, Invariant::Progress.suspected(), message);
            }
        }
    }
}

fn is_granted(response: &Parts, version: i16) -> bool {
    let response = response_body::<VoteRequest>(response, version).unwrap_or_default();
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    results.any(|result| result.vote_granted)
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

/// The markers of `request` that would end a later transaction on `node`, by producer id, topic and partition.
///
/// From transaction version 2 on, a marker has a higher epoch than the transaction that it ends, unless the epochs are exhausted.
pub fn late_markers(node: &Node, request: &WriteTxnMarkersRequest) -> BTreeSet<(i64, Str, i32)> {
    let mut late = BTreeSet::new();
    let markers = request.markers.iter();
    for marker in
        markers.filter(|marker| marker.transaction_version >= 2 && marker.producer_epoch < i16::MAX)
    {
        for topic in &marker.topics {
            for index in &topic.partition_indexes {
                if let Some(id) = node.image().topics.id(&topic.name)
                    && let Some(replica) = node.partitions().find(id, PartitionIndex(*index))
                    && replica.usable(None).is_ok()
                    && let Some(producer) = node
                        .store()
                        .producer(replica.log, ProducerId(marker.producer_id))
                    && producer.transaction.is_some()
                    && producer.epoch >= marker.producer_epoch
                {
                    late.insert((marker.producer_id, topic.name.clone(), *index));
                }
            }
        }
    }
    late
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
