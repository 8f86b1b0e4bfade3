//! Requests of clients: decode, call, encode; and the order of it all.
//!
//! Owns every request from its arrival to its answer, and what each waits for. One file a request family. Decides
//! no rule of a partition, a group or the metadata: it asks the rooms, which [`Rooms`] holds together for the length of a step.
//!
//! A request that cannot be decoded closes its connection with the reason in the log; one in a version that is not served does
//! too, but for ApiVersions, which is answered so that a newer client can find out (KIP-511).

pub mod alter_configs;
mod alter_partition;
pub mod api_versions;
mod assign_directories;
mod brokers;
mod cluster;
mod cluster_id;
mod config_listing;
pub mod connection;
pub mod connection_quotas;
pub mod create_partitions;
pub mod create_topics;
mod delete_records;
pub mod delete_topics;
pub mod describe_cluster;
pub mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_topic_partitions;
mod dispatch;
mod elect_leaders;
mod fetch;
mod find_coordinator;
mod forward;
mod groups;
pub mod init_producer_id;
mod list_config_resources;
mod list_offsets;
mod list_transactions;
mod listing;
pub mod metadata;
mod metadata_listing;
mod new_logs;
mod offset_for_leader_epoch;
mod produce;
mod quorum;
mod reassignments;
mod replica_fetch;
mod rooms;
mod sasl;
pub mod served;
mod sync_wait;
mod unregister_broker;
pub mod update_features;
mod waking;
mod write_txn_markers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use connection::{Answer, Connections, Limits};
use connection_quotas::ConnectionQuotas;

use crate::config::Config;
use crate::controller::Controller;
use crate::coordinator::Coordinator;
use crate::event::{Event, Level};
use crate::fetch::session::Sessions;
use crate::group::Groups;
use crate::ids::{ConnId, LeaderEpoch, ListenerId, LogId, NodeId, Offset, RequestId};
use crate::io::{CloseWhy, Cx, Room};
use crate::log::{LogStore, ReadId, Sizes};
use crate::mark::Mark;
use crate::metadata::Image;
use crate::partition::Partitions;
use crate::pending::Pending;
use crate::quorum::Quorum;
use crate::situation::Situation;
use crate::time::Instant;
use crate::wire::{
    ApiKey, CreateTopicsRequest, DecodeError, EncodeError, FetchSnapshotRequest, Message, Reader,
    Request, RequestHeader, Str, response_frame,
};

/// At most so many requests begin in one step; the others go on in the next.
const BEGUN_AT_ONCE: usize = 64;
/// At most so many connections are looked at for idleness in one step.
const IDLE_AT_ONCE: usize = 256;
/// Bytes of unanswered requests when `queued.max.request.bytes` is not set.
const REQUEST_BYTES: u64 = 256 << 20;
/// Bytes of unsent answers above which fetches bring one batch only.
const ANSWER_BYTES: u64 = 256 << 20;
/// So long a creation waits for its logs when it is committed. Kafka does not wait at all; but then who writes to a new topic at once is
/// told that nobody leads it. A Produce waits no longer for a new log either.
const LOGS_PATIENCE: Duration = Duration::from_secs(5);

/// What the requests of one step work on.
#[derive(Clone, Debug)]
pub struct Rooms {
    /// This node.
    pub node: NodeId,
    /// `server.properties`.
    pub file: Config,
    /// What this node goes by: the same with the dynamic properties of committed metadata over it.
    pub config: Config,
    /// The logs.
    pub store: LogStore,
    /// The metadata log.
    pub quorum: Quorum,
    /// Decides on metadata.
    pub controller: Controller,
    /// What committed metadata says.
    pub image: Image,
    /// The partitions of this node.
    pub partitions: Partitions,
    /// The coordinators of groups.
    pub groups: Coordinator<Groups>,
    /// Topics that another node should create: a client asked for their metadata.
    pub wanted: Option<CreateTopicsRequest>,
    /// Replication factors for which the log has warned of too few brokers.
    pub unmet_factors: BTreeSet<i16>,
}

/// One request: what its answer needs to know of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// Its name.
    pub id: RequestId,
    /// Its connection.
    pub conn: ConnId,
    /// Where the connection came in.
    pub listener: ListenerId,
    /// What is asked.
    pub api: ApiKey,
    /// In which version.
    pub version: i16,
    /// The client's number of it.
    pub correlation_id: i32,
    /// Another broker forwarded it: version and number of its Envelope.
    pub envelope: Option<(i16, i32)>,
}

/// A request that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Waiting {
    /// For checks of its records, then for the disk.
    Produce(produce::ProduceWait),
    /// For data, or for reads of the disk.
    Fetch(fetch::FetchWait),
    /// For the sync of earlier appends.
    Sync(sync_wait::SyncWait),
    /// For lookups on disk.
    ListOffsets(list_offsets::ListOffsetsWait),
    /// For durable starts.
    DeleteRecords(delete_records::DeleteRecordsWait),
    /// For markers of transactions to be committed.
    Markers(write_txn_markers::MarkersWait),
    /// For the coordinators of groups.
    Groups(groups::GroupsWait),
    /// For its turn to tell more.
    Listing(listing::ListingWait),
    /// For the metadata log to commit; the answer is made. It then waits for the logs of `topics`.
    Commit { answer: Answer, topics: Vec<Str> },
    /// For the logs of what was created; the answer is made.
    Logs(new_logs::LogsWait),
    /// For the last record of a large creation; the answer is made.
    Creation { answer: Answer, topics: Vec<Str> },
    /// For the records of a broker's registration.
    Registration((Asked, NodeId)),
    /// For news of the metadata log, or for the disk.
    Quorum(quorum::QuorumFetch),
    /// For a snapshot of the metadata, from disk.
    Snapshot((Asked, Box<FetchSnapshotRequest>)),
}

/// A request that changes the metadata and waits until the controller takes the next one.
#[derive(Clone, Debug)]
struct Queued {
    asked: Asked,
    header: RequestHeader,
    body: Reader,
    /// All of it, as it came.
    frame: Bytes,
}

/// Who leads a partition, and where a client reaches it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Leader {
    id: NodeId,
    epoch: LeaderEpoch,
    endpoint: Option<Endpoint>,
}

/// Where a client reaches a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Endpoint {
    host: Str,
    port: i32,
    rack: Option<Str>,
}

/// Every connection and every request in work.
#[derive(Clone, Debug)]
pub struct Api {
    connections: Connections,
    sessions: Sessions,
    requests: BTreeMap<RequestId, Waiting>,
    /// Checks of records under way.
    pending: Pending<produce::Checking>,
    /// Produce requests of a connection that have not been appended, oldest first.
    appends: BTreeMap<ConnId, VecDeque<RequestId>>,
    /// At most so many partitions of a produce request are appended to in one go.
    appends_at_once: usize,
    /// Connections whose next request is so large that it is appended in pieces, in turn.
    appending: VecDeque<ConnId>,
    /// Connections whose next append waits until a log is open.
    opening: BTreeSet<(LogId, ConnId)>,
    /// Reads and lookups of the disk, and the place in the request that they are for.
    reads: BTreeMap<ReadId, (RequestId, usize)>,
    /// Waits for commit, by offset of the metadata log.
    commits: BTreeSet<(Offset, RequestId)>,
    /// Creations that are committed and wait for their logs.
    creations: new_logs::Creations,
    /// Requests for the controller, which is busy.
    queue: VecDeque<Queued>,
    /// The request whose creation the controller is busy with.
    creator: Option<RequestId>,
    timers: BTreeSet<(Instant, RequestId)>,
    /// Answers that are put together piece by piece, in turn.
    listings: VecDeque<RequestId>,
    /// Bytes of them.
    listed: u64,
    /// The fetch that waits in each fetch session.
    session_waits: BTreeMap<i32, RequestId>,
    /// The producer ids that this broker may give away.
    producer_ids: init_producer_id::ProducerIds,
    /// Requests that another node decides on.
    forwards: forward::Forwards,
    cluster_id: cluster_id::ClusterIdCheck,
    /// Registrations of brokers whose records are being written.
    registrations: Vec<RequestId>,
    /// Answers to other controllers that wait until `quorum-state` is on disk.
    unsaved: Vec<(RequestId, Answer)>,
    /// Fetches of the metadata log that wait, and what they have seen of it.
    quorum_fetches: BTreeSet<RequestId>,
    quorum_news: Option<(LeaderEpoch, bool, Offset, Offset)>,
    /// What may begin.
    serving: Serving,
}

/// Whose requests begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Serving {
    Nobody,
    /// Of other controllers and of brokers.
    Controllers,
    All,
}

impl Api {
    /// Nothing is connected yet.
    #[must_use]
    pub fn new(config: &Config) -> Api {
        let positive = |name: &str| {
            u64::try_from(config.int(name))
                .ok()
                .filter(|value| *value > 0)
        };
        let limits = Limits {
            request_bytes: positive("queued.max.request.bytes").unwrap_or(REQUEST_BYTES),
            answer_bytes: ANSWER_BYTES,
            idle: positive("connections.max.idle.ms").map_or(Duration::MAX, Duration::from_millis),
            frame_bytes: config.socket_request_max_bytes(),
            requests: usize::try_from(config.int("queued.max.requests")).unwrap_or(usize::MAX),
        };
        let slots = config.int("max.incremental.fetch.session.cache.slots");
        Api {
            connections: Connections::new(limits, ConnectionQuotas::new(config)),
            sessions: Sessions::new(usize::try_from(slots).unwrap_or(0)),
            requests: BTreeMap::new(),
            pending: Pending::new(Room::Api),
            appends: BTreeMap::new(),
            appends_at_once: Sizes::default().appends,
            appending: VecDeque::new(),
            opening: BTreeSet::new(),
            reads: BTreeMap::new(),
            commits: BTreeSet::new(),
            creations: new_logs::Creations::default(),
            queue: VecDeque::new(),
            creator: None,
            timers: BTreeSet::new(),
            listings: VecDeque::new(),
            listed: 0,
            session_waits: BTreeMap::new(),
            producer_ids: init_producer_id::ProducerIds::default(),
            forwards: forward::Forwards::new(config),
            cluster_id: cluster_id::ClusterIdCheck::default(),
            registrations: Vec::new(),
            unsaved: Vec::new(),
            quorum_fetches: BTreeSet::new(),
            quorum_news: None,
            serving: Serving::Nobody,
        }
    }

    /// Appends to at most so many partitions of a request in one go. For the simulator.
    pub fn resize(&mut self, appends_at_once: usize) {
        self.appends_at_once = appends_at_once;
    }

    /// The connections.
    pub fn connections(&mut self) -> &mut Connections {
        &mut self.connections
    }

    /// From now on requests begin.
    pub fn serve(&mut self) {
        self.serving = Serving::All;
    }

    /// From now on requests begin that came in at listeners of controllers.
    pub fn serve_controllers(&mut self) {
        self.serving = Serving::Controllers;
    }

    /// From now on no request begins; those in work are still answered.
    pub fn pause(&mut self) {
        self.serving = Serving::Nobody;
    }

    /// Every connection closes when what it was given has left.
    pub fn stop(&mut self, cx: &mut Cx) {
        self.connections.close_all(cx.out);
    }

    /// A connection has ended. What it only asked ends; what changes something goes on, as it would if the answer were lost, but
    /// for batches behind such an answer.
    pub fn closed(&mut self, rooms: &mut Rooms, cx: &mut Cx, conn: ConnId) {
        let begun = self.connections.closed(cx.now.mono, conn, cx.out);
        self.abandon_produce(cx, conn, &begun);
        for id in begun {
            match self.requests.remove(&id) {
                Some(Waiting::Fetch(wait)) => self.abandon_fetch(rooms, cx, wait),
                Some(Waiting::ListOffsets(wait)) => self.abandon_list_offsets(rooms, cx, wait),
                Some(other) => {
                    self.requests.insert(id, other);
                }
                None => {}
            }
        }
        self.append_in_order(rooms, cx, conn);
    }

    fn malformed(&mut self, cx: &mut Cx, id: RequestId, error: DecodeError) {
        cx.out.mark(Mark::FrameRejected);
        let why = CloseWhy::Malformed(error.to_string());
        self.connections.finish(id, Answer::Close(why), cx.out);
    }

    fn unsupported(&mut self, cx: &mut Cx, asked: Asked) {
        if asked.api == ApiKey::ApiVersions {
            return self.unknown_api_versions(cx, asked);
        }
        cx.out.mark(Mark::FrameRejected);
        let why = CloseWhy::Unsupported {
            key: asked.api.code(),
            version: asked.version,
        };
        self.connections
            .finish(asked.id, Answer::Close(why), cx.out);
    }

    /// Answers a request.
    fn reply<M: Message>(&mut self, cx: &mut Cx, asked: Asked, response: &M) {
        let answer = self.encode(cx, asked, asked.version, response);
        self.connections.finish(asked.id, answer, cx.out);
    }

    /// Makes an answer. One that cannot be written is a mistake of ours: the client is told by closing, the operator by the log.
    fn encode<M: Message>(&self, cx: &mut Cx, asked: Asked, version: i16, response: &M) -> Answer {
        let frame = response_frame(asked.api, version, asked.correlation_id, response);
        let frame = match asked.envelope {
            Some(outer) => frame.and_then(|frame| forward::enclose(outer, &frame)),
            None => frame,
        };
        match frame {
            Ok(parts) => Answer::Frame(parts),
            Err(error) => self.unwritable(cx, asked, version, &error),
        }
    }

    fn unwritable(&self, cx: &mut Cx, asked: Asked, version: i16, error: &EncodeError) -> Answer {
        let message = format!(
            "the response to {:?} version {version} cannot be encoded: {error}",
            asked.api
        );
        debug_assert!(false, "{message}");
        cx.out.event(Event::Note {
            level: Level::Error,
            message: message.clone(),
        });
        Answer::Close(CloseWhy::Malformed(message))
    }

    /// Tells what clients have asked for and wait for.
    pub fn describe(&self, out: &mut Situation) {
        self.connections.describe(out);
        out.count(self.requests.len());
        for (id, waiting) in &self.requests {
            out.request(*id);
            match waiting {
                Waiting::Produce(wait) => wait.describe(out),
                Waiting::Fetch(wait) => wait.describe(out),
                Waiting::ListOffsets(wait) => wait.describe(out),
                Waiting::DeleteRecords(wait) => wait.describe(out),
                Waiting::Sync(wait) => wait.describe(out),
                Waiting::Markers(wait) => wait.describe(out),
                Waiting::Groups(wait) => wait.describe(out),
                Waiting::Listing(wait) => wait.describe(out),
                Waiting::Commit { .. } => out.number(4),
                Waiting::Creation { .. } => out.number(5),
                Waiting::Logs(_) => out.number(6),
                Waiting::Registration(_) => out.number(7),
                Waiting::Quorum(_) => out.number(8),
                Waiting::Snapshot(_) => out.number(9),
            }
        }
        for (conn, requests) in &self.appends {
            out.connection(*conn);
            requests.iter().for_each(|request| out.request(*request));
        }
        out.count(self.queue.len());
        self.queue
            .iter()
            .for_each(|queued| out.request(queued.asked.id));
        for (offset, request) in &self.commits {
            out.number(offset.0);
            out.request(*request);
        }
        for (due, request) in &self.timers {
            out.moment(*due);
            out.request(*request);
        }
        self.sessions.describe(out);
        for (session, request) in &self.session_waits {
            out.session(*session);
            out.request(*request);
        }
        out.flag(self.serving == Serving::All);
    }

    /// Asserts what must hold whenever a step has ended.
    pub fn check(&self) {
        self.connections.check();
        self.sessions.check();
        let listed = self.requests.values().map(|waiting| match waiting {
            Waiting::Listing(wait) => wait.bytes(),
            _ => 0,
        });
        assert_eq!(listed.sum::<u64>(), self.listed, "bytes of answers in work");
    }
}

/// Reads a request's body, all of it.
fn body<R: Request>(reader: &mut Reader, asked: Asked) -> Result<R, DecodeError> {
    R::decode(reader, asked.version)
}

/// `isolation_level`: committed transactions only.
const READ_COMMITTED: i8 = 1;

/// Is there such an `isolation_level`: read uncommitted or read committed?
fn is_isolation_level(level: i8) -> bool {
    matches!(level, 0 | READ_COMMITTED)
}

/// A client's timeout; a negative one is none.
fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
