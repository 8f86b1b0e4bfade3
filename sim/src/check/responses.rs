//! Checks each response against its request at the moment the node sends it.
//!
//! A client receives a response late, when a premature claim may have become true. Here no time has passed: offsets reported as committed or
//! deleted must be synced, the response must respect the requested sizes, and it must not be overdue. Owns the requests in flight, the fetch
//! sessions (KIP-227), and the timeline of each log's committed offset.

mod deadlines;
mod fetch;
mod followers;
mod offsets;
mod produce;
mod quotas;
mod selection;
mod timeline;
mod topics;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_core::config::BrokerKey;
use trialog_core::ids::{ConnId, Offset, PartitionIndex, Uuid};
use trialog_core::log::LogView;
use trialog_core::metadata::Image;
use trialog_core::node::Node;
use trialog_core::partition::Partition;
use trialog_core::wire::{
    ApiKey, DeleteRecordsRequest, FetchRequest, InitProducerIdRequest, ListOffsetsRequest, Message,
    Parts, ProduceRequest, Reader, Request, RequestHeader, Str, decode_response,
};

use super::medium::{self, Cursor};

use super::{Checker, Invariant, Subject, TopicNo, TopicPartition, name_of};
use crate::client::{MILLISECOND, SECOND, topic_number};
use crate::disk::Disk;
use crate::machine::Machine;
use crate::net::MachineId;
use timeline::{Term, Timeline};

/// The size of a frame's length prefix.
const LENGTH: usize = 4;

/// A broker keeps forwarding a client's request to the controller for this many nanoseconds.
pub const FORWARDED: u64 = 60 * SECOND;

/// The state of a node that the checker reads when it sends a response.
#[derive(Clone, Copy, Debug)]
pub struct NodeView<'a> {
    /// The disk of the node.
    pub disk: &'a Disk,
    /// The node's metadata image, which maps topic names to ids.
    pub image: &'a Image,
    /// The newest image of any node.
    pub newest: &'a Image,
    /// The machine of the node.
    pub machine: MachineId,
    /// All machines.
    pub machines: &'a [Machine],
    /// No fault of this node's own process or disk has delayed it since this time.
    pub local_fault_free_since: u64,
    /// No fault on any node has delayed this node since this time.
    pub fault_free_since: u64,
    /// The most nanoseconds that the node needs for work without a sync.
    pub latency_max: u64,
    /// The most nanoseconds that the node needs for a request that waits for no other client.
    pub response_timeout: u64,
    /// `fetch.max.bytes`: no Fetch response has more bytes, apart from its first batch.
    pub fetch_max_bytes: i64,
}

/// A partition by topic id, because a recreated topic reuses the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Log {
    topic: Uuid,
    index: i32,
}

/// A topic as a request identifies it: by name, or by id.
type TopicRef = (Str, Uuid);

#[derive(Clone, Debug)]
enum RequestKind {
    Fetch(fetch::FetchParams),
    Produce(produce::Produce),
    Offsets(ListOffsetsRequest),
    DeleteRecords(DeleteRecordsRequest),
    /// The changes of topics that an admin requests.
    Topics(Vec<topics::Change>),
    /// InitProducerId with a transactional id.
    InitTransactions,
    Other,
}

#[derive(Clone, Debug)]
pub(super) struct InFlight {
    machine: MachineId,
    conn: ConnId,
    api: ApiKey,
    version: i16,
    correlation: i32,
    client_id: Option<Str>,
    arrived: u64,
    kind: RequestKind,
}

/// The progress of a log, according to the responses sent so far.
#[derive(Clone, Debug, Default)]
struct LogProgress {
    cursors: BTreeMap<MachineId, Cursor>,
    /// The offsets that responses have reported as committed.
    ends: Timeline,
    /// The last stable offsets that fetch responses have reported.
    stable: Timeline,
}

/// The model of the requests and responses of all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct ResponseModel {
    pub(super) waiting: BTreeMap<ConnId, VecDeque<InFlight>>,
    sessions: BTreeMap<MachineId, fetch::Sessions>,
    logs: BTreeMap<Log, LogProgress>,
    topics: topics::Topics,
    /// How many processes of each machine have ended.
    ended: BTreeMap<MachineId, u64>,
    terms: BTreeMap<(MachineId, Log), Term>,
    peers: followers::Peers,
    quotas: quotas::Quotas,
    selection: selection::Selection,
    acks: produce::LeaderAcks,
    /// The greatest log start offset that each follower has reported in a fetch.
    follower_starts: BTreeMap<(Log, i32), i64>,
    /// Connections on which a node fetches the metadata log.
    quorum_conns: BTreeSet<ConnId>,
    /// When the network last dropped a connection between nodes without notifying them.
    silent_drop: Option<u64>,
    /// When the last response on each connection was sent. The next one cannot be sent earlier.
    last_response_at: BTreeMap<ConnId, u64>,
    /// When each node last completed a move to another log directory, by the name of the partition's directory.
    moved_at: BTreeMap<(MachineId, String), u64>,
    /// When each node first saw each topic, and the offset of its last observed image.
    first_seen: BTreeMap<(MachineId, Uuid), u64>,
    image_offsets: BTreeMap<MachineId, Offset>,
    /// The machine of each single-replica partition, by [`name_of`] its topic, and the offset of the image that this is from.
    hosts: BTreeMap<(TopicNo, i32), MachineId>,
    hosts_offset: Option<Offset>,
    /// Topics that have or had a partition with several replicas.
    replicated: BTreeSet<Uuid>,
}

impl InFlight {
    fn changes(&self) -> &[topics::Change] {
        match &self.kind {
            RequestKind::Topics(changes) => changes,
            _ => &[],
        }
    }
}

impl ResponseModel {
    /// Records new topics: a topic may be recreated under the same name while a request waits.
    fn observe_image(&mut self, machine: MachineId, image: &Image, now: u64) {
        if self.image_offsets.insert(machine, image.offset) != Some(image.offset) {
            self.peers.image_changed(machine, image, now);
            self.selection.image_changed(machine, image, now);
            self.quotas.image_changed(machine, image, now);
            for topic in image.topics.iter() {
                self.first_seen.entry((machine, topic.id)).or_insert(now);
                if topic
                    .partitions
                    .values()
                    .any(|partition| partition.replicas.len() > 1)
                {
                    self.replicated.insert(topic.id);
                }
            }
            if self.hosts_offset < Some(image.offset) {
                self.hosts_offset = Some(image.offset);
                self.hosts = hosts(image);
            }
        }
    }

    /// Two brokers that forward changes of one topic may respond in a different order than the controller applied them.
    fn note_overlap(&mut self, changes: &[topics::Change], now: u64) {
        for other in self.waiting.values().flatten().flat_map(InFlight::changes) {
            for change in changes
                .iter()
                .filter(|change| change.topic() == other.topic())
            {
                self.topics.abandon(change, now);
                self.topics.abandon(other, now);
            }
        }
    }
}

impl<'a> NodeView<'a> {
    fn node(&self) -> Option<&'a Node> {
        self.machines.get(self.machine)?.node()
    }

    fn replica(&self, log: Log) -> Option<&'a Partition> {
        self.node()?
            .partitions()
            .find(log.topic, PartitionIndex(log.index))
    }

    fn view(&self, log: Log) -> Option<LogView<'a>> {
        self.node()?.store().view(self.replica(log)?.log)
    }

    fn property(&self, key: BrokerKey<i64>) -> i64 {
        self.machines
            .get(self.machine)
            .map_or(0, |machine| machine.property(key))
    }

    /// The most nanoseconds that this node needs for work without a sync.
    fn local_latency_max(&self) -> u64 {
        let pace = self.machines.get(self.machine).map(|machine| machine.pace);
        30 * MILLISECOND + pace.map_or(0, |pace| 100 * (pace.disk + pace.work + pace.chunk))
    }

    /// The most nanoseconds that this node needs for a request that waits for no other node or client.
    fn local_slack(&self) -> u64 {
        let pace = self.machines.get(self.machine).map(|machine| machine.pace);
        2 * SECOND
            + pace.map_or(0, |pace| {
                100 * (pace.disk + pace.sync + pace.work + pace.chunk)
            })
    }

    fn name(&self, log: Log) -> String {
        let topic = self.image.topics.by_id(log.topic);
        let name = topic.map_or_else(|| log.topic.to_string(), |topic| topic.name.to_string());
        format!("{name}-{}", log.index)
    }

    /// The index of the log directory that holds a log, and the name of its partition directory.
    fn location(&self, log: Log) -> Option<(usize, String)> {
        let topic = self.image.topics.by_id(log.topic)?;
        let (dir, id) = (
            format!("{}-{}", topic.name, log.index),
            topic.id.to_string(),
        );
        let holds = |root: &usize| {
            let metadata = self.disk.content(*root, &[&dir], "partition.metadata");
            metadata.is_some_and(|metadata| metadata.ends_with(id.as_bytes()))
        };
        // During a move, the original counts until the copy durably has its name.
        let is_durable = |root: &usize| {
            let metadata = self.disk.durable_content(*root, &dir, "partition.metadata");
            metadata.is_some()
        };
        let (serving, all) = (self.view(log).map(|view| view.dir), 0..self.disk.roots());
        let durable = serving.into_iter().chain(all.clone()).filter(is_durable);
        let root = durable.chain(all).find(holds)?;
        Some((root, dir))
    }
}

/// The machine of each single-replica partition. Node ids count from 1, machines from 0.
fn hosts(image: &Image) -> BTreeMap<(TopicNo, i32), MachineId> {
    let topics = image.topics.iter();
    let numbered = topics.filter_map(|topic| Some((topic_number(&topic.name)?, topic)));
    let hosts = numbered.flat_map(|(number, topic)| {
        let partitions = topic.partitions.iter();
        let single = partitions.filter(|(_, partition)| partition.replicas.len() == 1);
        single.filter_map(move |(index, partition)| {
            let node = usize::try_from(*partition.replicas.first()?).ok()?;
            Some(((number, *index), node.checked_sub(1)?))
        })
    });
    hosts.collect()
}

fn body<M: Message>(reader: &mut Reader, version: i16) -> Option<M> {
    M::decode(reader, version).ok()
}

fn response_body<R: Request>(parts: &Parts, version: i16) -> Option<R::Response> {
    let frame = parts.to_bytes().slice(LENGTH..);
    decode_response::<R>(frame, version)
        .ok()
        .map(|(_, body)| body)
}

impl Checker {
    /// The log that a request that arrived at `since` refers to; `None` if the node learned of the topic only later.
    fn log(
        &self,
        since: u64,
        (name, id): &TopicRef,
        index: i32,
        node_view: &NodeView<'_>,
    ) -> Option<Log> {
        let topic = match *id == Uuid::ZERO {
            true => node_view.image.topics.id(name)?,
            false => node_view.image.topics.by_id(*id)?.id,
        };
        let first_seen = self.responses.first_seen.get(&(node_view.machine, topic));
        first_seen
            .is_some_and(|first_seen| *first_seen <= since)
            .then_some(Log { topic, index })
    }

    fn violate_at(
        &mut self,
        log: Log,
        offset: i64,
        invariant: Invariant,
        message: &str,
        node_view: &NodeView<'_>,
    ) {
        let name = node_view.name(log);
        self.violate_of(
            self.subject_of_dir(&name, Some(offset)),
            invariant,
            format!("{name}: {message}"),
        );
    }

    /// Records the image of the node of `machine` after a step.
    pub(super) fn observe_image(&mut self, machine: MachineId, image: &Image) {
        self.responses.observe_image(machine, image, self.now);
    }

    /// The node of `machine` receives a request from another node. The fetches of followers are checked like those of consumers.
    pub fn peer_request_received(&mut self, machine: MachineId, conn: ConnId, frame: &Bytes) {
        if self.responses.quorum_conns.contains(&conn) {
            return;
        }
        let mut reader = Reader::new(frame.clone());
        if let Ok(header) = RequestHeader::decode(&mut reader)
            && header.api == ApiKey::Fetch
            && let Some(request) = body::<FetchRequest>(&mut reader, header.version)
        {
            let from = request.replica_state.replica_id;
            for topic in &request.topics {
                if topic.topic_id == Uuid::METADATA_TOPIC {
                    self.responses.quorum_conns.insert(conn);
                    return;
                }
                for partition in &topic.partitions {
                    let log = Log {
                        topic: topic.topic_id,
                        index: partition.partition,
                    };
                    let start = self
                        .responses
                        .follower_starts
                        .entry((log, from))
                        .or_default();
                    *start = partition.log_start_offset.max(*start);
                }
            }
            self.responses
                .peers
                .fetch_arrives(machine, from, conn, self.now);
            self.enqueue(
                machine,
                conn,
                &header,
                RequestKind::Fetch(fetch::FetchParams::of(&request)),
            );
        }
    }

    /// True if a request on `conn` waits for a response that must be checked.
    #[must_use]
    pub fn awaits_response(&self, conn: ConnId) -> bool {
        self.responses
            .waiting
            .get(&conn)
            .is_some_and(|waiting| !waiting.is_empty())
    }

    /// The node of `machine` receives a request from a client.
    pub fn request_received(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        frame: &Bytes,
        image: &Image,
    ) {
        self.responses.observe_image(machine, image, self.now);
        let mut reader = Reader::new(frame.clone());
        let Ok(header) = RequestHeader::decode(&mut reader) else {
            return;
        };
        let version = header.version;
        let kind = match header.api {
            ApiKey::Fetch => body(&mut reader, version)
                .map(|body| RequestKind::Fetch(fetch::FetchParams::of(&body))),
            ApiKey::Produce => match body::<ProduceRequest>(&mut reader, version) {
                // acks=0 gets no response.
                Some(body) if body.acks == 0 => return,
                body => body.map(produce::Produce::of).map(RequestKind::Produce),
            },
            ApiKey::ListOffsets => body(&mut reader, version).map(RequestKind::Offsets),
            ApiKey::DeleteRecords => body(&mut reader, version).map(RequestKind::DeleteRecords),
            ApiKey::InitProducerId => body::<InitProducerIdRequest>(&mut reader, version)
                .and_then(|body| body.transactional_id)
                .map(|_| RequestKind::InitTransactions),
            api => topics::changes(api, &mut reader, version, &self.responses.topics)
                .map(RequestKind::Topics),
        };
        if let Some(RequestKind::Topics(changes)) = &kind {
            self.responses.note_overlap(changes, self.now);
        }
        self.enqueue(machine, conn, &header, kind.unwrap_or(RequestKind::Other));
    }

    fn enqueue(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        header: &RequestHeader,
        kind: RequestKind,
    ) {
        self.responses
            .waiting
            .entry(conn)
            .or_default()
            .push_back(InFlight {
                machine,
                conn,
                api: header.api,
                version: header.version,
                correlation: header.correlation_id,
                client_id: header.client_id.clone(),
                arrived: self.now,
                kind,
            });
    }

    /// A connection has closed, so its requests in flight get no response.
    pub fn connection_ends(&mut self, conn: ConnId) {
        self.responses.last_response_at.remove(&conn);
        self.responses.quotas.pauses.remove(&conn);
        let waiting = self.responses.waiting.remove(&conn);
        for change in waiting.iter().flatten().flat_map(InFlight::changes) {
            self.responses.topics.abandon(change, self.now);
        }
    }

    /// The process of a machine has ended, and its connections and fetch sessions with it.
    pub(super) fn process_ended(&mut self, machine: MachineId) {
        let waiting = self.responses.waiting.iter();
        let hosted = waiting.filter(|(_, waiting)| {
            let first = waiting.front();
            first.is_none_or(|first| first.machine == machine)
        });
        for conn in hosted.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.connection_ends(conn);
        }
        self.responses.sessions.remove(&machine);
        self.responses
            .terms
            .retain(|(leader, _), _| *leader != machine);
        self.responses.acks.process_ended(machine);
        *self.responses.ended.entry(machine).or_default() += 1;
        self.due.remove(&machine);
    }

    /// True if an abandoned request may still create or delete a topic of this name.
    pub(super) fn is_unclear(&self, name: &str) -> bool {
        self.responses.topics.may_be_created(name) || self.responses.topics.may_be_deleted(name)
    }

    /// True if an abandoned request may still create a topic of this name.
    pub(super) fn may_be_created(&self, name: &str) -> bool {
        self.responses.topics.may_be_created(name)
    }

    /// The partition counts that abandoned requests may still give a topic of this name.
    pub(super) fn may_grow_to(&self, name: &str) -> BTreeSet<i32> {
        self.responses.topics.may_grow_to(name)
    }

    /// How many processes of a node have ended so far.
    #[must_use]
    pub fn ended(&self, node: i32) -> u64 {
        let machine = usize::try_from(node).unwrap_or(0).wrapping_sub(1);
        self.responses.ended.get(&machine).copied().unwrap_or(0)
    }

    /// Whether the partition is on this machine, or not known to be on another one.
    pub(super) fn is_on(&self, machine: MachineId, tp: TopicPartition) -> bool {
        let host = self.responses.hosts.get(&(name_of(tp.topic), tp.index));
        host.is_none_or(|home| *home == machine)
    }

    /// Checks a response that the node sends.
    pub fn response_sent(&mut self, conn: ConnId, parts: &Parts, node_view: &NodeView<'_>) {
        self.responses
            .observe_image(node_view.machine, node_view.image, self.now);
        // A forwarded response is in a separate slice after the length prefix.
        let bytes = parts.slices().iter().flat_map(|slice| slice.iter());
        let correlation = bytes
            .skip(LENGTH)
            .take(4)
            .fold(0, |id, byte| id << 8 | i32::from(*byte));
        let waiting = self.responses.waiting.get_mut(&conn).filter(|waiting| {
            waiting
                .front()
                .is_some_and(|first| first.correlation == correlation)
        });
        let Some(request) = waiting.and_then(VecDeque::pop_front) else {
            return;
        };
        let node_view = &self.after_throttling(conn, node_view);
        self.check_deadline(&request, node_view);
        let version = request.version;
        match &request.kind {
            RequestKind::Fetch(params) => {
                if let Some(response) = response_body::<FetchRequest>(parts, version) {
                    let had_no_violation = self.violation.is_none();
                    self.check_fetch(&request, params, &response, node_view);
                    if had_no_violation {
                        self.set_subject(Subject::Conn(conn));
                    }
                }
            }
            RequestKind::Produce(produce) => {
                if let Some(response) = response_body::<ProduceRequest>(parts, version) {
                    self.check_produce(&request, produce, &response, node_view);
                }
            }
            RequestKind::Offsets(body) => {
                if let Some(response) = response_body::<ListOffsetsRequest>(parts, version) {
                    self.check_list_offsets(&request, body, &response, node_view);
                }
            }
            RequestKind::DeleteRecords(body) => {
                if let Some(response) = response_body::<DeleteRecordsRequest>(parts, version) {
                    self.check_delete_records(&request, body, &response, node_view);
                }
            }
            RequestKind::Topics(changes) => {
                let results = topics::results(request.api, parts, version).unwrap_or_default();
                for change in changes {
                    let error = results.get(change.topic()).copied();
                    self.responses
                        .topics
                        .complete(change, error, node_view.newest, self.now);
                }
            }
            RequestKind::InitTransactions | RequestKind::Other => {}
        }
        self.responses.last_response_at.insert(conn, self.now);
    }

    /// Those properties of a topic that no abandoned request can still change.
    pub(super) fn topic_properties(&self, topic: Uuid) -> Option<&BTreeMap<String, String>> {
        self.responses.topics.properties(topic)
    }

    /// How often the properties of a topic were set.
    pub(super) fn topic_altered(&self, topic: Uuid) -> u64 {
        self.responses.topics.altered(topic)
    }

    /// Compares the responses to admins with the newest image of the metadata.
    pub fn audit_topics(&mut self, node_view: &NodeView<'_>) {
        let waiting = self.responses.waiting.values().flatten();
        let changing = waiting
            .flat_map(InFlight::changes)
            .map(topics::Change::topic);
        let changing: BTreeSet<&str> = changing.collect();
        if let Some(difference) = self.responses.topics.difference(node_view.image, &changing) {
            return self.violate(Invariant::Replay, difference);
        }
        self.responses.topics.settle(node_view, &changing, self.now);
        self.settle_deleted_topics(node_view.image);
    }

    /// A response reports that a log is committed up to `end`. Checks that it is synced that far.
    fn check_committed(
        &mut self,
        what: &str,
        log: Option<Log>,
        end: i64,
        node_view: &NodeView<'_>,
    ) {
        let Some(log) = log else {
            return;
        };
        let now = self.now;
        let known = self.responses.logs.entry(log).or_default();
        if known.ends.last() >= end {
            return;
        }
        let rules = self.rules_in(node_view.image, log.topic);
        if rules.loose_flush {
            return;
        }
        let known = self.responses.logs.entry(log).or_default();
        known.ends.advance(now, end);
        let Some((root, dir)) = node_view.location(log) else {
            return;
        };
        let was_compacted = rules.compact || self.was_compacted(&dir);
        let known = self.responses.logs.entry(log).or_default();
        let cursor = known.cursors.entry(node_view.machine).or_default();
        let mut reached = cursor.reach(node_view.disk, (root, &dir), end);
        if reached.is_err() && was_compacted {
            reached = cursor.reach_compacted(node_view.disk, (root, &dir), end);
        } else if reached.is_err() && cursor.has_advanced() {
            // A log that was truncated or recreated has other batches at the cursor by now.
            *cursor = medium::Cursor::default();
            reached = cursor.reach(node_view.disk, (root, &dir), end);
        }
        if let Err(why) = reached
            && !self.is_dir_corrupt(&dir)
        {
            self.violate_of(
                self.subject_of_dir(&dir, Some(end - 1)),
                Invariant::Unsynced,
                format!("{what} implies that {dir} is committed up to {end}, but {why}"),
            );
        }
    }

    /// Whether the log in this directory was created with `cleanup.policy=compact`. The admin may have changed that since.
    pub(super) fn was_compacted(&self, dir: &str) -> bool {
        matches!(self.subject_of_dir(dir, None), Subject::Partition(tp, _) if self.rules(tp.topic).compact)
    }

    /// Whether the partition with this directory name has a corrupt file.
    pub(super) fn is_dir_corrupt(&self, dir: &str) -> bool {
        matches!(self.subject_of_dir(dir, None), Subject::Partition(tp, _) if self.is_corrupt(tp))
    }
}
