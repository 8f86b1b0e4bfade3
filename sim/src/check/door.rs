//! What passes the door of the node: each request, and the answer that leaves, judged at that moment.
//!
//! Clients see an answer late, when what it says has become true meanwhile. Here nothing has happened since: what it says to be committed
//! or deleted is on the medium, it holds no more than was asked for, and it was not held back. Owns the requests that wait, the
//! sessions of fetches (KIP-227), and since when each log is known to be committed how far.

mod fetch;
mod topics;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_core::ids::{ConnId, Offset, Uuid};
use trialog_core::metadata::Image;
use trialog_core::wire::batch::BatchHeader;
use trialog_core::wire::{
    ApiKey, DeleteRecordsRequest, ErrorCode, FetchRequest, ListOffsetsRequest, Message, Parts,
    ProduceRequest, Reader, Request, RequestHeader, Str, decode_response,
};

use super::medium::{self, Place};
use super::replicas::is_loose;
use super::{About, Invariant, Judge, TopicNo, Tp, name_of};
use crate::client::{MILLISECOND, SECOND, number_in};
use crate::disk::Disk;
use crate::net::MachineId;

/// Bytes before the frame of an answer: its length.
const LENGTH: usize = 4;

/// A node asks the controller for so many nanoseconds for what a client has asked of it.
pub const FORWARDED: u64 = 60 * SECOND;

/// What the judge looks at when an answer leaves.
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
    pub machines: &'a [crate::machine::Machine],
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
    /// How many records each partition gets, if the answer comes when they are committed.
    Produce(Vec<(Named, i32, i64)>),
    /// The timestamps that were asked for.
    Offsets(Vec<(Str, i32, i64)>),
    DeleteRecords,
    /// It waits for the other members of a group.
    Group,
    /// What an admin wants of topics.
    Topics(Vec<topics::Change>),
    Other,
}

#[derive(Clone, Debug)]
pub(super) struct Waiting {
    machine: MachineId,
    api: ApiKey,
    version: i16,
    correlation: i32,
    arrived: u64,
    ask: Ask,
}

/// What is known of a log by the answers that left.
#[derive(Clone, Debug, Default)]
struct Known {
    places: BTreeMap<MachineId, Place>,
    /// From when on it was known to be committed up to where.
    ends: Vec<(u64, i64)>,
}

impl Known {
    /// Since when there is known to be a committed record at `offset`.
    fn since(&self, offset: i64) -> Option<u64> {
        let at = self.ends.partition_point(|(_, end)| *end <= offset);
        self.ends.get(at).map(|(since, _)| *since)
    }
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
    /// Until when each topic may be changed by a request that nobody waits for: its node may still ask the controller.
    unclear: BTreeMap<String, u64>,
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
            if changes.iter().any(|own| own.topic() == other.topic()) {
                self.unclear
                    .insert(other.topic().to_owned(), now + FORWARDED);
            }
        }
    }

    /// Nobody will know what became of these.
    fn give_up(&mut self, waiting: impl Iterator<Item = Waiting>, now: u64) {
        for waiting in waiting {
            for change in waiting.changes() {
                let until = now + FORWARDED;
                self.unclear.insert(change.topic().to_owned(), until);
            }
            self.topics
                .change(waiting.changes(), &[], &Image::default());
        }
    }
}

impl Sight<'_> {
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
        let root = (0..self.disk.roots()).find(holds)?;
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

impl Judge {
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

    /// The node of a machine receives a request from another node.
    pub fn peer_request_comes(&mut self, _: MachineId, _: ConnId, _: &Bytes) {}

    /// The network has dropped a connection between two nodes without notifying them.
    pub fn connection_dropped_silently(&mut self) {}

    /// True if a request on `conn` waits for a response that must be checked.
    #[must_use]
    pub fn awaits_response(&self, conn: ConnId) -> bool {
        self.door.waiting.contains_key(&conn)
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
                Some(body) if body.acks == -1 => Some(Ask::Produce(appended(&body))),
                Some(_) | None => None,
            },
            ApiKey::ListOffsets => {
                body(&mut reader, version).map(|body| Ask::Offsets(timestamps(&body)))
            }
            ApiKey::DeleteRecords => Some(Ask::DeleteRecords),
            ApiKey::JoinGroup | ApiKey::SyncGroup => Some(Ask::Group),
            api => topics::changes(api, &mut reader, version).map(Ask::Topics),
        };
        if let Some(Ask::Topics(changes)) = &ask {
            self.door.note_overlap(changes, self.now);
        }
        self.door
            .waiting
            .entry(conn)
            .or_default()
            .push_back(Waiting {
                machine,
                api: header.api,
                version,
                correlation: header.correlation_id,
                arrived: self.now,
                ask: ask.unwrap_or(Ask::Other),
            });
    }

    /// A connection is over: what waits there is not answered any more.
    pub fn connection_ends(&mut self, conn: ConnId) {
        self.door.free.remove(&conn);
        let waiting = self.door.waiting.remove(&conn);
        self.door.give_up(waiting.into_iter().flatten(), self.now);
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
        *self.door.ended.entry(machine).or_default() += 1;
        self.due.remove(&machine);
    }

    /// May a request that nobody waits for still change the topic of this name?
    pub(super) fn is_unclear(&self, name: &str) -> bool {
        let until = self.door.unclear.get(name);
        until.is_some_and(|until| *until > self.now)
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
        let waiting = self
            .door
            .waiting
            .get_mut(&conn)
            .and_then(VecDeque::pop_front);
        let Some(asked) = waiting.filter(|first| first.correlation == correlation) else {
            return;
        };
        self.is_in_time(conn, &asked, sight);
        self.door.free.insert(conn, self.now);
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
            Ask::Produce(batches) => {
                let answer = answer::<ProduceRequest>(parts, version);
                for topic in answer.into_iter().flat_map(|answer| answer.responses) {
                    let named = (topic.name, topic.topic_id);
                    for told in topic.partition_responses {
                        let sent = batches
                            .iter()
                            .find(|(to, index, _)| *to == named && *index == told.index);
                        let is_told = told.error_code == ErrorCode::NONE && told.base_offset >= 0;
                        if let Some((_, _, count)) = sent.filter(|_| is_told) {
                            let end = told.base_offset + count;
                            let log = self.log(asked.arrived, &named, told.index, sight);
                            self.is_committed("an acknowledgement", log, end, sight);
                        }
                    }
                }
            }
            Ask::Offsets(targets) => {
                let answer = answer::<ListOffsetsRequest>(parts, version);
                for topic in answer.into_iter().flat_map(|answer| answer.topics) {
                    let named = (topic.name, Uuid::ZERO);
                    for told in topic.partitions {
                        let target = targets.iter().find(|(name, index, _)| {
                            *name == named.0 && *index == told.partition_index
                        });
                        // What has a time is a record; the others are ends.
                        let record = target.is_some_and(|(.., at)| *at >= 0 || *at == -3);
                        let end = told.offset + i64::from(record && told.offset >= 0);
                        let log = self.log(asked.arrived, &named, told.partition_index, sight);
                        self.is_committed("a ListOffsets response", log, end, sight);
                    }
                }
            }
            Ask::DeleteRecords => {
                let answer = answer::<DeleteRecordsRequest>(parts, version);
                for topic in answer.into_iter().flat_map(|answer| answer.topics) {
                    let named = (topic.name, Uuid::ZERO);
                    for told in topic.partitions {
                        if told.error_code == ErrorCode::NONE {
                            let log = self.log(asked.arrived, &named, told.partition_index, sight);
                            self.is_deleted(log, told.low_watermark, sight);
                        }
                    }
                }
            }
            Ask::Topics(changes) => {
                let mut done = topics::done(changes, parts, version);
                // A broker may still forward an abandoned request, which then changes the new topic of that name.
                done.retain(|name| self.spread.is_none() || !self.is_unclear(name));
                self.door.topics.change(changes, &done, sight.newest);
            }
            Ask::Group | Ask::Other => {}
        }
    }

    /// The properties of a topic, if it is sure what they are.
    pub(super) fn topic_properties(&self, topic: Uuid) -> Option<&BTreeMap<String, String>> {
        self.door.topics.properties(topic)
    }

    /// How often the properties of a topic were set.
    pub(super) fn topic_altered(&self, topic: Uuid) -> u64 {
        self.door.topics.altered(topic)
    }

    /// Compares what admins were told with the node's image of the metadata.
    pub fn audit_topics(&mut self, sight: &Sight<'_>) {
        let image = sight.image;
        let waiting = self.door.waiting.values().flatten();
        let changing = waiting
            .flat_map(Waiting::changes)
            .map(topics::Change::topic);
        let mut changing: BTreeSet<&str> = changing.collect();
        if self.spread.is_some() {
            let unclear = self.door.unclear.iter();
            let unclear = unclear.filter(|(_, until)| **until > self.now);
            changing.extend(unclear.map(|(name, _)| name.as_str()));
        }
        if let Some(difference) = self.door.topics.difference(image, &changing) {
            self.violate(Invariant::Replay, difference);
        }
    }

    /// Has a request waited for so long that something has forgotten it?
    fn is_in_time(&mut self, conn: ConnId, asked: &Waiting, sight: &Sight<'_>) {
        let waits = match &asked.ask {
            Ask::Fetch(ask) => ask.max_wait(),
            Ask::Group => return,
            // Other nodes take part in it, and may be away.
            _ if self.spread.is_some() => FORWARDED,
            // These wait so long for new logs or a checkpoint, which a full disk holds up.
            Ask::Topics(_) | Ask::DeleteRecords => 5 * SECOND,
            _ => 0,
        };
        let free = self.door.free.get(&conn).copied().unwrap_or(0);
        let since = free.max(asked.arrived).max(sight.calm_since) + waits;
        let late = self.now.saturating_sub(since);
        if late > sight.patience {
            self.violate_of(
                About::Conn(conn),
                Invariant::Late,
                format!(
                    "the response to {} on {conn:?} was due {} ms ago",
                    asked.api.name(),
                    late / MILLISECOND
                ),
            );
        }
    }

    /// Looks at the requests that still wait.
    pub fn audit_waiting(&mut self, sight: &Sight<'_>) {
        let firsts = self.door.waiting.iter();
        let firsts = firsts.filter_map(|(conn, waiting)| Some((*conn, waiting.front()?.clone())));
        for (conn, first) in firsts.collect::<Vec<_>>() {
            self.is_in_time(conn, &first, sight);
        }
    }

    /// An answer says that a log is committed up to `end`.
    fn is_committed(&mut self, what: &str, log: Option<Log>, end: i64, sight: &Sight<'_>) {
        let Some(log) = log else {
            return;
        };
        let now = self.now;
        let known = self.door.logs.entry(log).or_default();
        if known.ends.last().is_some_and(|(_, last)| *last >= end) {
            return;
        }
        if is_loose(sight.image, log.topic) {
            return;
        }
        known.ends.push((now, end));
        let Some((root, dir)) = sight.place(log) else {
            return;
        };
        let place = known.places.entry(sight.machine).or_default();
        let mut reached = place.reach(sight.disk, (root, &dir), end);
        if reached.is_err() && place.is_on_the_way() {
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
                format!("{what} says that {dir} is committed up to {end}, but {why}"),
            );
        }
    }

    /// An answer says that the records of a log below `start` are deleted.
    fn is_deleted(&mut self, log: Option<Log>, start: i64, sight: &Sight<'_>) {
        let place = log.and_then(|log| sight.place(log));
        let Some((root, dir)) = place else {
            return;
        };
        let lasting = medium::start(sight.disk, (root, &dir));
        if lasting < start && !self.is_worn(&dir) {
            self.violate_of(
                self.about_dir(&dir, Some(start - 1)),
                Invariant::Unsynced,
                format!("a response gives {dir} the log start offset {start}, but on disk it is {lasting}"),
            );
        }
    }

    /// Did something of the log in this directory rot?
    pub(super) fn is_worn(&self, dir: &str) -> bool {
        matches!(self.about_dir(dir, None), About::Partition(tp, _) if self.is_rotten(tp))
    }
}

/// How many records each partition of a request gets.
fn appended(body: &ProduceRequest) -> Vec<(Named, i32, i64)> {
    let topics = body.topic_data.iter();
    let batches = topics.flat_map(|topic| {
        let named = (topic.name.clone(), topic.topic_id);
        topic.partition_data.iter().filter_map(move |partition| {
            let batch = BatchHeader::decode(partition.records.as_ref()?).ok()?;
            Some((named.clone(), partition.index, i64::from(batch.count)))
        })
    });
    batches.collect()
}

fn timestamps(body: &ListOffsetsRequest) -> Vec<(Str, i32, i64)> {
    let topics = body.topics.iter();
    let asked = topics.flat_map(|topic| {
        let name = topic.name.clone();
        let partitions = topic.partitions.iter();
        partitions.map(move |asked| (name.clone(), asked.partition_index, asked.timestamp))
    });
    asked.collect()
}
