//! Checks each response against its request at the moment the node sends it.
//!
//! A client receives a response late, when a premature claim may have become true. Here no time has passed: offsets reported as committed or
//! deleted must be synced, the response must respect the requested sizes, and it must not be overdue. Owns the requests in flight, the fetch
//! sessions (KIP-227), and the timeline of each log's committed offset.

mod brokers;
mod deadlines;
mod epoch_ends;
mod fetch;
mod followers;
mod memory;
mod offsets;
mod produce;
mod quotas;
mod selection;
mod timeline;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_base::config::memory::Budget;
use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_sim_base::medium::{self, Cursor};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Rule, Subject};
use trialog_sim_model::ledger::Obligation;
use trialog_sim_model::observation::{Check, NodeAudit, PeerRequest, Step};
use trialog_sim_model::replicas::{ReplicaChange, ReplicaId};
use trialog_sim_model::traffic::{LENGTH, body, response_body};
use trialog_sim_model::{Log, Model, NodeView, admin};
use trialog_wire::ids::{ConnId, Offset, Uuid};
use trialog_wire::wire::{
    AddPartitionsToTxnRequest, ApiKey, DeleteRecordsRequest, FetchRequest, InitProducerIdRequest,
    ListOffsetsRequest, Parts, ProduceRequest, Reader, RequestHeader, ShareFetchRequest, Str,
};

use crate::healing;
use memory::{Content, NodeMemory, RequestMemory};
use timeline::{Term, Timeline};

/// A topic as a request identifies it: by name, or by id.
type TopicRef = (Str, Uuid);

#[derive(Clone, Debug)]
enum RequestKind {
    Fetch(fetch::FetchParams),
    Produce(produce::Produce),
    Offsets(ListOffsetsRequest),
    DeleteRecords(DeleteRecordsRequest),
    /// The changes of topics that an admin requests.
    Topics(Vec<admin::Change>),
    /// InitProducerId with a transactional id.
    InitTransactions,
    Other,
}

#[derive(Clone, Debug)]
struct InFlight {
    machine: MachineId,
    conn: ConnId,
    api: ApiKey,
    version: i16,
    correlation: i32,
    client_id: Option<Str>,
    arrived: u64,
    kind: RequestKind,
    /// Set with its response.
    memory: RequestMemory,
}

/// The progress of a log, according to the responses sent so far.
#[derive(Clone, Debug, Default)]
struct LogProgress {
    cursors: BTreeMap<ReplicaId, Cursor>,
    /// The offsets that responses have reported as committed.
    ends: Timeline,
    /// The last stable offsets that fetch responses have reported.
    stable: Timeline,
}

/// The checker of the responses of all nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Responses {
    waiting: BTreeMap<ConnId, VecDeque<InFlight>>,
    sessions: BTreeMap<MachineId, fetch::Sessions>,
    logs: BTreeMap<Log, LogProgress>,

    terms: BTreeMap<(MachineId, Log), Term>,
    peers: followers::Peers,
    quotas: quotas::Quotas,
    memory: BTreeMap<MachineId, NodeMemory>,
    fetches: fetch::FetchHistory,
    selection: selection::Selection,
    acks: produce::LeaderAcks,
    sole_leaders: produce::SoleLeaders,
    /// The greatest log start offset that each follower has reported in a fetch.
    follower_starts: BTreeMap<(Log, i32), Timeline>,
    /// Connections on which a node fetches the metadata log.
    quorum_conns: BTreeSet<ConnId>,
    /// Connections that have carried a JoinGroup request.
    member_conns: BTreeSet<ConnId>,
    /// When the network last dropped a connection between nodes without notifying them.
    silent_drop: Option<u64>,
    /// When the last response on each connection was sent. The next one cannot be sent earlier.
    last_response_at: BTreeMap<ConnId, u64>,
    /// When each node first saw each topic, and the offset of its last observed image.
    first_seen: BTreeMap<(MachineId, Uuid), u64>,
    image_offsets: BTreeMap<MachineId, Offset>,
    /// The topics that transactions have used, as their requests identified them.
    transactional: BTreeSet<TopicRef>,
    /// Topics that have or had a partition with several replicas.
    replicated: BTreeSet<Uuid>,
}

impl InFlight {
    fn after_memory_wait(&self, obligation: Obligation) -> Obligation {
        obligation.excused_until(self.memory.waited_until, "a wait for memory")
    }

    fn changes(&self) -> &[admin::Change] {
        match &self.kind {
            RequestKind::Topics(changes) => changes,
            _ => &[],
        }
    }
}

impl Check for Responses {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        let machine = &step.machines[step.machine];
        if let Some(node) = machine.node() {
            let memory = self
                .memory
                .entry(step.machine)
                .or_insert_with(|| NodeMemory::new(step.machine, node, machine.config()));
            memory.on_input(input, step.now);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        if let Some(memory) = self.memory.get_mut(&step.machine)
            && let Some(node) = step.machines[step.machine].node()
        {
            memory.on_step(node, effects, model);
        }
    }

    fn on_client_request(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        frame: &Bytes,
        image: &Image,
        model: &mut Model,
    ) {
        self.request_received(machine, conn, frame, image, model);
    }

    fn on_peer_request(&mut self, request: &PeerRequest<'_>, model: &mut Model) {
        self.peer_request_received(request, model);
    }

    fn on_response(
        &mut self,
        conn: ConnId,
        parts: &Parts,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        self.response_sent(conn, parts, node_view, model);
    }

    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        self.replica_changed(change.machine, change.node, change.replica, model);
    }

    fn on_step_end(&mut self, machine: MachineId, node: &Node, model: &mut Model) {
        self.observe_image(machine, node.image(), model);
    }

    fn on_close(&mut self, conn: ConnId, model: &mut Model) {
        self.connection_ends(conn, model);
    }

    fn on_process_end(&mut self, machine: MachineId, model: &mut Model) {
        self.process_ended(machine, model);
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        self.audit_waiting(audit.view, model);
        if let Some((memory, node)) = self.memory.get(&audit.view.machine).zip(audit.view.node()) {
            memory.check_returned(node, model);
        }
    }
}

impl Responses {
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
        let first_seen = self.first_seen.get(&(node_view.machine, topic));
        first_seen
            .is_some_and(|first_seen| *first_seen <= since)
            .then_some(Log { topic, index })
    }

    fn violate_at(
        &mut self,
        log: Log,
        offset: i64,
        rule: impl Into<Rule>,
        message: &str,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let name = node_view.name(log);
        model.violate_of(
            model.topics.subject_of_dir(&name, Some(offset)),
            rule,
            format!("{name}: {message}"),
        );
    }

    /// Records new topics: a topic may be recreated under the same name while a request waits.
    fn observe_image(&mut self, machine: MachineId, image: &Image, model: &mut Model) {
        let now = model.now;
        if self.image_offsets.insert(machine, image.offset) != Some(image.offset) {
            self.peers.image_changed(machine, image, now);
            self.selection.image_changed(machine, image, now);
            self.quotas.image_changed(machine, image, now);
            self.sole_leaders.image_changed(machine, image, now);
            for ((leader, log), term) in &mut self.terms {
                if *leader == machine {
                    term.observe_replicas(image, *log, now);
                }
            }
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
        }
    }

    /// The node of `machine` receives a request from another node. The fetches of followers are checked like those of consumers.
    fn peer_request_received(&mut self, request: &PeerRequest<'_>, model: &Model) {
        let (machine, conn, header) = (request.machine, request.conn, &request.header);
        if self.quorum_conns.contains(&conn) {
            return;
        }
        if header.api == ApiKey::Fetch
            && let Some(request) = body::<FetchRequest>(&mut request.body.clone(), header.version)
        {
            let from = request.replica_state.replica_id;
            for topic in &request.topics {
                if topic.topic_id == Uuid::METADATA_TOPIC {
                    self.quorum_conns.insert(conn);
                    return;
                }
                for partition in &topic.partitions {
                    let log = Log {
                        topic: topic.topic_id,
                        index: partition.partition,
                    };
                    let start = self.follower_starts.entry((log, from)).or_default();
                    start.advance(model.now, partition.log_start_offset);
                }
            }
            self.peers.fetch_arrives(machine, from, conn, model.now);
            self.enqueue(
                machine,
                conn,
                header,
                RequestKind::Fetch(fetch::FetchParams::of(&request)),
                model,
            );
        }
    }

    /// True if a request on `conn` waits for a response that must be checked.
    pub fn awaits_response(&self, conn: ConnId) -> bool {
        self.waiting
            .get(&conn)
            .is_some_and(|waiting| !waiting.is_empty())
    }

    /// The node of `machine` receives a request from a client.
    fn request_received(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        frame: &Bytes,
        image: &Image,
        model: &mut Model,
    ) {
        self.observe_image(machine, image, model);
        let mut reader = Reader::new(frame.clone());
        let Ok(header) = RequestHeader::decode(&mut reader) else {
            return;
        };
        let version = header.version;
        let kind = match header.api {
            ApiKey::Fetch => body(&mut reader, version).map(|body| {
                let mut params = fetch::FetchParams::of(&body);
                params.is_from_member = self.member_conns.contains(&conn);
                RequestKind::Fetch(params)
            }),
            ApiKey::JoinGroup => {
                self.member_conns.insert(conn);
                None
            }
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
            ApiKey::AddPartitionsToTxn => {
                let topics = body::<AddPartitionsToTxnRequest>(&mut reader, version)
                    .into_iter()
                    .flat_map(|body| body.v3_and_below_topics);
                self.transactional
                    .extend(topics.map(|topic| (topic.name, Uuid::ZERO)));
                None
            }
            api => admin::changes(api, &mut reader, version, &model.topics.admin)
                .map(RequestKind::Topics),
        };
        if let Some(RequestKind::Topics(changes)) = &kind {
            self.note_overlap(changes, model);
        }
        if let Some(RequestKind::Produce(produce)) = &kind
            && produce.is_transactional
        {
            self.transactional.extend(produce.topics().cloned());
        }
        self.enqueue(
            machine,
            conn,
            &header,
            kind.unwrap_or(RequestKind::Other),
            model,
        );
    }

    fn enqueue(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        header: &RequestHeader,
        kind: RequestKind,
        model: &Model,
    ) {
        self.waiting.entry(conn).or_default().push_back(InFlight {
            machine,
            conn,
            api: header.api,
            version: header.version,
            correlation: header.correlation_id,
            client_id: header.client_id.clone(),
            arrived: model.now,
            kind,
            memory: RequestMemory::default(),
        });
    }

    /// A connection has closed, so its requests in flight get no response.
    fn connection_ends(&mut self, conn: ConnId, model: &mut Model) {
        self.last_response_at.remove(&conn);
        self.member_conns.remove(&conn);
        self.quotas.pauses.remove(&conn);
        self.fetches.omissions.remove(&conn);
        let waiting = self.waiting.remove(&conn);
        for change in waiting.iter().flatten().flat_map(InFlight::changes) {
            model.topics.admin.abandon(change, model.now);
        }
    }

    /// The process of a machine has ended, and its connections and fetch sessions with it.
    fn process_ended(&mut self, machine: MachineId, model: &mut Model) {
        let waiting = self.waiting.iter();
        // An idle connection may be another node's. Its id is never reused, so its state can stay.
        let hosted = waiting.filter(|(_, waiting)| {
            let first = waiting.front();
            first.is_some_and(|first| first.machine == machine)
        });
        for conn in hosted.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.connection_ends(conn, model);
        }
        self.sessions.remove(&machine);
        self.fetches.log_starts.retain(|(at, _), _| *at != machine);
        self.memory.remove(&machine);
        self.terms.retain(|(leader, _), _| *leader != machine);
        self.acks.process_ended(machine);
    }

    /// Checks a response that the node sends.
    fn response_sent(
        &mut self,
        conn: ConnId,
        parts: &Parts,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        self.observe_image(node_view.machine, node_view.image, model);
        let correlation = correlation_of(parts);
        let waiting = self.waiting.get_mut(&conn).filter(|waiting| {
            waiting
                .front()
                .is_some_and(|first| first.correlation == correlation)
        });
        let Some(mut request) = waiting.and_then(VecDeque::pop_front) else {
            return;
        };
        request.memory = self.memory_of(&request);
        self.check_deadline(&request, node_view, model);
        let version = request.version;
        match &request.kind {
            RequestKind::Fetch(params) => {
                if let Some(response) = response_body::<FetchRequest>(parts, version) {
                    self.check_fetch(&request, params, &response, node_view, model);
                }
            }
            RequestKind::Produce(produce) => {
                if let Some(response) = response_body::<ProduceRequest>(parts, version) {
                    self.check_produce(&request, produce, &response, node_view, model);
                }
            }
            RequestKind::Offsets(body) => {
                if let Some(response) = response_body::<ListOffsetsRequest>(parts, version) {
                    self.check_list_offsets(&request, body, &response, node_view, model);
                }
            }
            RequestKind::DeleteRecords(body) => {
                if let Some(response) = response_body::<DeleteRecordsRequest>(parts, version) {
                    self.check_delete_records(&request, body, &response, node_view, model);
                }
            }
            RequestKind::Topics(changes) => {
                let results = admin::results(request.api, parts, version).unwrap_or_default();
                for change in changes {
                    let error = results.get(change.topic()).copied();
                    model
                        .topics
                        .admin
                        .complete(change, error, node_view.newest, model.now);
                }
            }
            RequestKind::Other => {
                brokers::check_listed(&request, parts, node_view, model);
                epoch_ends::check_unknown(&request, parts, node_view, model);
                self.check_other_memory(&request, parts, model);
            }
            RequestKind::InitTransactions => {}
        }
        self.last_response_at.insert(conn, model.now);
    }

    fn memory_of(&self, request: &InFlight) -> RequestMemory {
        let memory = self.memory.get(&request.machine);
        memory
            .and_then(|memory| memory.of_request(request.conn, request.correlation))
            .unwrap_or_default()
    }

    /// Checks the memory of the most frequent responses beside Fetch that can wait for it.
    fn check_other_memory(&mut self, request: &InFlight, parts: &Parts, model: &mut Model) {
        let (budget, bytes) = match request.api {
            ApiKey::Metadata => (Budget::Responses, parts.len()),
            ApiKey::ShareFetch => {
                let response = response_body::<ShareFetchRequest>(parts, request.version);
                let topics = response.iter().flat_map(|response| &response.responses);
                let partitions = topics.flat_map(|topic| &topic.partitions);
                let bytes = partitions.map(|partition| partition.records.len()).sum();
                (Budget::ShareFetches, bytes)
            }
            _ => return,
        };
        if let Some(memory) = self.memory.get_mut(&request.machine) {
            let contents = vec![(Content::Private, bytes as u64)];
            memory.check_admission(request.conn, request.correlation, budget, contents, model);
        }
    }

    /// Compares the responses to admins with the newest image of the metadata.
    pub fn audit_topics(&mut self, node_view: &NodeView<'_>, model: &mut Model) {
        let waiting = self.waiting.values().flatten();
        let changing = waiting
            .flat_map(InFlight::changes)
            .map(admin::Change::topic);
        let changing: BTreeSet<&str> = set_of(changing);
        let image = healing::without_throttles(node_view.image);
        let node_view = &NodeView {
            image: &image,
            ..*node_view
        };
        if let Some(difference) = model.topics.admin.difference(node_view.image, &changing) {
            return model.violate_of(Subject::Quorum, Invariant::Replay, difference);
        }
        model
            .topics
            .admin
            .settle(node_view, &changing, &model.ledger, model.now);
        model.topics.settle_deleted(node_view.image);
    }

    /// A response reports that a log is committed up to `end`. Checks that it is synced that far.
    fn check_committed(
        &mut self,
        request: &InFlight,
        what: &str,
        log: Log,
        end: i64,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let now = model.now;
        let known = self.logs.entry(log).or_default();
        if known.ends.last() >= end {
            return;
        }
        let rules = model.topics.rules_in(node_view.image, log.topic);
        if rules.loose_flush {
            return;
        }
        let known = self.logs.entry(log).or_default();
        known.ends.advance(now, end);
        let Some((root, dir)) = node_view.location(log) else {
            return;
        };
        let (machine, replicas) = (node_view.machine, model.replicas());
        let replica = replicas.held_by(machine, log);
        let was_compacted = rules.compact || model.topics.was_compacted(&dir);
        let known = self.logs.entry(log).or_default();
        let cursor = known.cursors.entry(replica).or_default();
        let mut reached = cursor.reach(node_view.disk, (root, &dir), end);
        if reached.is_err() && was_compacted {
            reached = cursor.reach_compacted(node_view.disk, (root, &dir), end);
        } else if reached.is_err() && cursor.has_advanced() {
            // A log that was truncated or repaired has other batches at the cursor by now.
            *cursor = medium::Cursor::default();
            reached = cursor.reach(node_view.disk, (root, &dir), end);
        }
        if let Err(why) = reached
            && !replicas.is_faulty(machine, log)
            && !(model.is_cluster() && replicas.has_discarded(machine, log, end, request.arrived))
        {
            model.violate_of(
                model.topics.subject_of_dir(&dir, Some(end - 1)),
                Invariant::Unsynced,
                format!("{what} implies that {dir} is committed up to {end}, but {why}"),
            );
        }
    }

    /// Two brokers that forward changes of one topic may respond in a different order than the controller applied them.
    fn note_overlap(&mut self, changes: &[admin::Change], model: &mut Model) {
        for other in self.waiting.values().flatten().flat_map(InFlight::changes) {
            for change in changes
                .iter()
                .filter(|change| change.topic() == other.topic())
            {
                model.topics.admin.abandon(change, model.now);
                model.topics.admin.abandon(other, model.now);
            }
        }
    }

    /// Whether a producer has tried to use the topic in a transaction.
    fn has_transactions(&self, topic: Uuid, image: &Image) -> bool {
        let by_name = |name: &Str| self.transactional.contains(&(name.clone(), Uuid::ZERO));
        self.transactional.contains(&(Str::default(), topic))
            || image
                .topics
                .by_id(topic)
                .is_some_and(|topic| by_name(&topic.name))
    }
}

fn correlation_of(response: &Parts) -> i32 {
    // A forwarded response is in a separate slice after the length prefix.
    let bytes = response.slices().iter().flat_map(|slice| slice.iter());
    bytes
        .skip(LENGTH)
        .take(4)
        .fold(0, |id, byte| id << 8 | i32::from(*byte))
}
