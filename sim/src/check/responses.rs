//! What passes the door of the node: each request, and the answer that leaves, judged at that moment.
//!
//! Clients see an answer late, when what it says has become true meanwhile. Here nothing has happened since: what it says to be committed
//! or deleted is on the medium, it holds no more than was asked for, and it was not held back. Owns the requests that wait, the
//! sessions of fetches (KIP-227), and since when each log is known to be committed how far.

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
use trialog_core::ids::{ConnId, Offset, PartitionIndex, Uuid};
use trialog_core::log::LogView;
use trialog_core::metadata::Image;
use trialog_core::node::Node;
use trialog_core::partition::Partition;
use trialog_core::wire::{
    ApiKey, DeleteRecordsRequest, FetchRequest, InitProducerIdRequest, ListOffsetsRequest, Message,
    Parts, ProduceRequest, Reader, Request, RequestHeader, Str, decode_response,
};

use super::medium::{self, Place};

use super::{About, Checker, Invariant, TopicNo, Tp, name_of};
use crate::client::{MILLISECOND, SECOND, number_in};
use crate::disk::Disk;
use crate::machine::Machine;
use crate::net::MachineId;
use timeline::{Term, Timeline};

/// Bytes before the frame of an answer: its length.
const LENGTH: usize = 4;

/// A node asks the controller for so many nanoseconds for what a client has asked of it.
pub const FORWARDED: u64 = 60 * SECOND;

/// What the checker looks at when an answer leaves.
#[derive(Clone, Copy, Debug)]
pub struct Sight<'a> {
    /// The disk of the node.
    pub disk: &'a Disk,
    /// Its image of the metadata: which topic has which name and id.
    pub image: &'a Image,
    /// The image of the node that knows most.
    pub newest: &'a Image,
    /// The machine of the node.
    pub machine: MachineId,
    /// All machines.
    pub machines: &'a [Machine],
    /// No fault of this node's own process or disk has delayed it since this time.
    pub local_calm_since: u64,
    /// Nothing has held the node up since.
    pub calm_since: u64,
    /// What it can do at once takes no longer than this, in nanoseconds.
    pub prompt: u64,
    /// Whatever waits for nobody is answered within this, in nanoseconds.
    pub patience: u64,
    /// `fetch.max.bytes`: no answer to a fetch has more, but for its first batch.
    pub fetch_max_bytes: i64,
}

/// A log by its topic's id: a name may come to another topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Log {
    topic: Uuid,
    index: i32,
}

/// A topic as a request has it: by name, or by id.
type Named = (Str, Uuid);

#[derive(Clone, Debug)]
enum Ask {
    Fetch(fetch::Ask),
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
pub(super) struct Waiting {
    machine: MachineId,
    conn: ConnId,
    api: ApiKey,
    version: i16,
    correlation: i32,
    client_id: Option<Str>,
    arrived: u64,
    ask: Ask,
}

/// What is known of a log by the answers that left.
#[derive(Clone, Debug, Default)]
struct Known {
    places: BTreeMap<MachineId, Place>,
    /// From when on it was known to be committed up to where.
    ends: Timeline,
    /// The last stable offsets that fetch responses have reported.
    stable: Timeline,
}

/// Everything that passed.
#[derive(Clone, Debug, Default)]
pub(super) struct Door {
    pub(super) waiting: BTreeMap<ConnId, VecDeque<Waiting>>,
    sessions: BTreeMap<MachineId, fetch::Sessions>,
    logs: BTreeMap<Log, Known>,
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
    /// When the last answer of a connection left: the next one does not leave before.
    free: BTreeMap<ConnId, u64>,
    /// When each node first saw each topic, and how far its image went that was looked at last.
    born: BTreeMap<(MachineId, Uuid), u64>,
    seen: BTreeMap<MachineId, Offset>,
    /// The machine that has each partition, by what the names of topics have in common, and how far the image went that told it.
    homes: BTreeMap<(TopicNo, i32), MachineId>,
    housed: Option<Offset>,
    /// Topics that have or had a partition with several replicas.
    replicated: BTreeSet<Uuid>,
}

impl Waiting {
    fn changes(&self) -> &[topics::Change] {
        match &self.ask {
            Ask::Topics(changes) => changes,
            _ => &[],
        }
    }
}

impl Door {
    /// Takes note of new topics: a name may come to another one while a request waits.
    fn sees(&mut self, machine: MachineId, image: &Image, now: u64) {
        if self.seen.insert(machine, image.offset) != Some(image.offset) {
            self.peers.image_changed(machine, image, now);
            self.selection.image_changed(machine, image, now);
            self.quotas.image_changed(machine, image, now);
            for topic in image.topics.iter() {
                self.born.entry((machine, topic.id)).or_insert(now);
                if topic.partitions.values().any(|own| own.replicas.len() > 1) {
                    self.replicated.insert(topic.id);
                }
            }
            if self.housed < Some(image.offset) {
                self.housed = Some(image.offset);
                self.homes = homes(image);
            }
        }
    }

    /// Two brokers that forward changes of one topic may answer in another order than the controller decided in.
    fn note_overlap(&mut self, changes: &[topics::Change], now: u64) {
        for other in self.waiting.values().flatten().flat_map(Waiting::changes) {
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

impl<'a> Sight<'a> {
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

    fn property(&self, name: &str) -> i64 {
        self.machines
            .get(self.machine)
            .map_or(0, |machine| machine.property(name))
    }

    /// The most nanoseconds that this node needs for work without a sync.
    fn local_prompt(&self) -> u64 {
        let pace = self.machines.get(self.machine).map(|machine| machine.pace);
        30 * MILLISECOND + pace.map_or(0, |pace| 100 * (pace.disk + pace.work + pace.chunk))
    }

    /// The most nanoseconds that this node needs for a request that waits for nobody else.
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

    /// The log directory and the directory of a log.
    fn place(&self, log: Log) -> Option<(usize, String)> {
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
            let metadata = self.disk.lasting_in(*root, &dir, "partition.metadata");
            metadata.is_some()
        };
        let (serving, all) = (self.view(log).map(|view| view.dir), 0..self.disk.roots());
        let durable = serving.into_iter().chain(all.clone()).filter(is_durable);
        let root = durable.chain(all).find(holds)?;
        Some((root, dir))
    }
}

/// The machine that has each partition: nodes count from 1.
fn homes(image: &Image) -> BTreeMap<(TopicNo, i32), MachineId> {
    let topics = image.topics.iter();
    let numbered = topics.filter_map(|topic| Some((number_in(&topic.name)?, topic)));
    let homes = numbered.flat_map(|(number, topic)| {
        let partitions = topic.partitions.iter();
        let single = partitions.filter(|(_, partition)| partition.replicas.len() == 1);
        single.filter_map(move |(index, partition)| {
            let node = usize::try_from(*partition.replicas.first()?).ok()?;
            Some(((number, *index), node.checked_sub(1)?))
        })
    });
    homes.collect()
}

fn body<M: Message>(reader: &mut Reader, version: i16) -> Option<M> {
    M::decode(reader, version).ok()
}

fn answer<R: Request>(parts: &Parts, version: i16) -> Option<R::Response> {
    let frame = parts.to_bytes().slice(LENGTH..);
    decode_response::<R>(frame, version)
        .ok()
        .map(|(_, body)| body)
}

impl Checker {
    /// The log that a request of `since` was about.
    fn log(&self, since: u64, (name, id): &Named, index: i32, sight: &Sight<'_>) -> Option<Log> {
        let topic = match *id == Uuid::ZERO {
            true => sight.image.topics.id(name)?,
            false => sight.image.topics.by_id(*id)?.id,
        };
        let born = self.door.born.get(&(sight.machine, topic));
        born.is_some_and(|born| *born <= since)
            .then_some(Log { topic, index })
    }

    fn violate_at(
        &mut self,
        log: Log,
        offset: i64,
        invariant: Invariant,
        message: &str,
        sight: &Sight<'_>,
    ) {
        let name = sight.name(log);
        self.violate_of(
            self.about_dir(&name, Some(offset)),
            invariant,
            format!("{name}: {message}"),
        );
    }

    /// A step has left the node of `machine` with this image.
    pub(super) fn image_is(&mut self, machine: MachineId, image: &Image) {
        self.door.sees(machine, image, self.now);
    }

    /// The node of `machine` receives a request from another node. The fetches of followers are checked like those of consumers.
    pub fn peer_request_comes(&mut self, machine: MachineId, conn: ConnId, frame: &Bytes) {
        if self.door.quorum_conns.contains(&conn) {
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
                    self.door.quorum_conns.insert(conn);
                    return;
                }
                for partition in &topic.partitions {
                    let log = Log {
                        topic: topic.topic_id,
                        index: partition.partition,
                    };
                    let start = self.door.follower_starts.entry((log, from)).or_default();
                    *start = partition.log_start_offset.max(*start);
                }
            }
            self.door.peers.fetch_arrives(machine, from, conn, self.now);
            self.enqueue(machine, conn, &header, Ask::Fetch(fetch::Ask::of(&request)));
        }
    }

    /// True if a request on `conn` waits for a response that must be checked.
    #[must_use]
    pub fn awaits_response(&self, conn: ConnId) -> bool {
        self.door
            .waiting
            .get(&conn)
            .is_some_and(|waiting| !waiting.is_empty())
    }

    /// The node of a machine is given a request.
    pub fn request_comes(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        frame: &Bytes,
        image: &Image,
    ) {
        self.door.sees(machine, image, self.now);
        let mut reader = Reader::new(frame.clone());
        let Ok(header) = RequestHeader::decode(&mut reader) else {
            return;
        };
        let version = header.version;
        let ask = match header.api {
            ApiKey::Fetch => {
                body(&mut reader, version).map(|body| Ask::Fetch(fetch::Ask::of(&body)))
            }
            ApiKey::Produce => match body::<ProduceRequest>(&mut reader, version) {
                // It is not answered.
                Some(body) if body.acks == 0 => return,
                body => body.map(produce::Produce::of).map(Ask::Produce),
            },
            ApiKey::ListOffsets => body(&mut reader, version).map(Ask::Offsets),
            ApiKey::DeleteRecords => body(&mut reader, version).map(Ask::DeleteRecords),
            ApiKey::InitProducerId => body::<InitProducerIdRequest>(&mut reader, version)
                .and_then(|body| body.transactional_id)
                .map(|_| Ask::InitTransactions),
            api => topics::changes(api, &mut reader, version, &self.door.topics).map(Ask::Topics),
        };
        if let Some(Ask::Topics(changes)) = &ask {
            self.door.note_overlap(changes, self.now);
        }
        self.enqueue(machine, conn, &header, ask.unwrap_or(Ask::Other));
    }

    fn enqueue(&mut self, machine: MachineId, conn: ConnId, header: &RequestHeader, ask: Ask) {
        self.door
            .waiting
            .entry(conn)
            .or_default()
            .push_back(Waiting {
                machine,
                conn,
                api: header.api,
                version: header.version,
                correlation: header.correlation_id,
                client_id: header.client_id.clone(),
                arrived: self.now,
                ask,
            });
    }

    /// A connection is over: what waits there is not answered any more.
    pub fn connection_ends(&mut self, conn: ConnId) {
        self.door.free.remove(&conn);
        self.door.quotas.pauses.remove(&conn);
        let waiting = self.door.waiting.remove(&conn);
        for change in waiting.iter().flatten().flat_map(Waiting::changes) {
            self.door.topics.abandon(change, self.now);
        }
    }

    /// The process of a machine is over, and its sessions with it.
    pub(super) fn door_closes(&mut self, machine: MachineId) {
        let waiting = self.door.waiting.iter();
        let there = waiting.filter(|(_, waiting)| {
            let first = waiting.front();
            first.is_none_or(|first| first.machine == machine)
        });
        for conn in there.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.connection_ends(conn);
        }
        self.door.sessions.remove(&machine);
        self.door.terms.retain(|(leader, _), _| *leader != machine);
        self.door.acks.process_ended(machine);
        *self.door.ended.entry(machine).or_default() += 1;
        self.due.remove(&machine);
    }

    /// True if an abandoned request may still create or delete a topic of this name.
    pub(super) fn is_unclear(&self, name: &str) -> bool {
        self.door.topics.may_be_created(name) || self.door.topics.may_be_deleted(name)
    }

    /// True if an abandoned request may still create a topic of this name.
    pub(super) fn may_be_created(&self, name: &str) -> bool {
        self.door.topics.may_be_created(name)
    }

    /// The partition counts that abandoned requests may still give a topic of this name.
    pub(super) fn may_grow_to(&self, name: &str) -> BTreeSet<i32> {
        self.door.topics.may_grow_to(name)
    }

    /// How many processes of a node have ended so far.
    #[must_use]
    pub fn ended(&self, node: i32) -> u64 {
        let machine = usize::try_from(node).unwrap_or(0).wrapping_sub(1);
        self.door.ended.get(&machine).copied().unwrap_or(0)
    }

    /// Is the partition on this machine, or not known to be on another one?
    pub(super) fn is_on(&self, machine: MachineId, tp: Tp) -> bool {
        let home = self.door.homes.get(&(name_of(tp.topic), tp.index));
        home.is_none_or(|home| *home == machine)
    }

    /// The node sends an answer.
    pub fn answer_leaves(&mut self, conn: ConnId, parts: &Parts, sight: &Sight<'_>) {
        self.door.sees(sight.machine, sight.image, self.now);
        // The answer of another node comes in its own slice, behind the length.
        let bytes = parts.slices().iter().flat_map(|slice| slice.iter());
        let correlation = bytes
            .skip(LENGTH)
            .take(4)
            .fold(0, |id, byte| id << 8 | i32::from(*byte));
        let waiting = self.door.waiting.get_mut(&conn).filter(|waiting| {
            waiting
                .front()
                .is_some_and(|first| first.correlation == correlation)
        });
        let Some(asked) = waiting.and_then(VecDeque::pop_front) else {
            return;
        };
        let sight = &self.after_throttling(conn, sight);
        self.check_deadline(&asked, sight);
        let version = asked.version;
        match &asked.ask {
            Ask::Fetch(ask) => {
                if let Some(answer) = answer::<FetchRequest>(parts, version) {
                    let was_innocent = self.violation.is_none();
                    self.fetch_leaves(&asked, ask, &answer, sight);
                    if was_innocent {
                        self.is_about(About::Conn(conn));
                    }
                }
            }
            Ask::Produce(produce) => {
                if let Some(response) = answer::<ProduceRequest>(parts, version) {
                    self.check_produce(&asked, produce, &response, sight);
                }
            }
            Ask::Offsets(body) => {
                if let Some(response) = answer::<ListOffsetsRequest>(parts, version) {
                    self.check_list_offsets(&asked, body, &response, sight);
                }
            }
            Ask::DeleteRecords(body) => {
                if let Some(response) = answer::<DeleteRecordsRequest>(parts, version) {
                    self.check_delete_records(&asked, body, &response, sight);
                }
            }
            Ask::Topics(changes) => {
                let results = topics::results(asked.api, parts, version).unwrap_or_default();
                for change in changes {
                    let error = results.get(change.topic()).copied();
                    self.door
                        .topics
                        .complete(change, error, sight.newest, self.now);
                }
            }
            Ask::InitTransactions | Ask::Other => {}
        }
        self.door.free.insert(conn, self.now);
    }

    /// Those properties of a topic that no abandoned request can still change.
    pub(super) fn topic_properties(&self, topic: Uuid) -> Option<&BTreeMap<String, String>> {
        self.door.topics.properties(topic)
    }

    /// How often the properties of a topic were set.
    pub(super) fn topic_altered(&self, topic: Uuid) -> u64 {
        self.door.topics.altered(topic)
    }

    /// Compares the responses to admins with the newest image of the metadata.
    pub fn audit_topics(&mut self, sight: &Sight<'_>) {
        let waiting = self.door.waiting.values().flatten();
        let changing = waiting
            .flat_map(Waiting::changes)
            .map(topics::Change::topic);
        let changing: BTreeSet<&str> = changing.collect();
        if let Some(difference) = self.door.topics.difference(sight.image, &changing) {
            return self.violate(Invariant::Replay, difference);
        }
        self.door.topics.settle(sight, &changing, self.now);
        self.settle_deleted_topics(sight.image);
    }

    /// An answer says that a log is committed up to `end`.
    fn is_committed(&mut self, what: &str, log: Option<Log>, end: i64, sight: &Sight<'_>) {
        let Some(log) = log else {
            return;
        };
        let now = self.now;
        let known = self.door.logs.entry(log).or_default();
        if known.ends.last() >= end {
            return;
        }
        let rules = self.rules_in(sight.image, log.topic);
        if rules.loose {
            return;
        }
        let known = self.door.logs.entry(log).or_default();
        known.ends.advance(now, end);
        let Some((root, dir)) = sight.place(log) else {
            return;
        };
        let was_compacted = rules.compact || self.was_compacted(&dir);
        let known = self.door.logs.entry(log).or_default();
        let place = known.places.entry(sight.machine).or_default();
        let mut reached = place.reach(sight.disk, (root, &dir), end);
        if reached.is_err() && was_compacted {
            reached = place.reach_compacted(sight.disk, (root, &dir), end);
        } else if reached.is_err() && place.is_on_the_way() {
            // A log that was cut, or made anew, has other batches there by now.
            *place = medium::Place::default();
            reached = place.reach(sight.disk, (root, &dir), end);
        }
        if let Err(why) = reached
            && !self.is_worn(&dir)
        {
            self.violate_of(
                self.about_dir(&dir, Some(end - 1)),
                Invariant::Unsynced,
                format!("{what} implies that {dir} is committed up to {end}, but {why}"),
            );
        }
    }

    /// Whether the log in this directory was created with `cleanup.policy=compact`. The admin may have changed that since.
    pub(super) fn was_compacted(&self, dir: &str) -> bool {
        matches!(self.about_dir(dir, None), About::Partition(tp, _) if self.rules(tp.topic).compact)
    }

    /// Did something of the log in this directory rot?
    pub(super) fn is_worn(&self, dir: &str) -> bool {
        matches!(self.about_dir(dir, None), About::Partition(tp, _) if self.is_rotten(tp))
    }
}
