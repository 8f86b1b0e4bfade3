//! The metadata log as a quorum keeps it: KRaft (KIP-595), of one voter or of several.
//!
//! Owns the epoch (in `quorum-state`, on disk before anything of it leaves this node), who leads it, the leader-change record that opens
//! an epoch, the order in which batches are handed on, and the high watermark: what a majority of the voters has synced. One voter is the
//! degenerate case: it elects itself, and its own log is the majority. Knows nothing of what the records mean.

pub mod checkpoint;
mod cluster_id;
mod commits;
mod copying;
mod follower;
mod invariants;
mod leader;
mod observer;
mod outage;
pub mod records;
mod serving;
mod snapshots;
pub mod state_file;
pub mod status;
mod store;
mod voting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use checkpoint::CheckpointReader;
pub use checkpoint::{Checkpoint, SnapshotId};
use copying::Copying;
pub(crate) use outage::Outage;
pub use records::{Batch, Content, Control};
pub use serving::Fetched;
pub use state_file::QuorumState;
pub use store::MetadataLog;

use follower::Following;
use leader::Leading;
use observer::Search;
use snapshots::Snapshots;
use voting::Campaign;

use crate::config::Config;
use crate::event::{Event, Level};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, Uuid};
use crate::io::{Cx, Room, Wake};
use crate::log::{
    Append, AppendError, LogEvent, Origin, Read, ReadError, ReadId, ReadOutcome, Records,
};
use crate::mutant::Mutant;
use crate::peer::{Ask, Peers, SetupTimeout};
use crate::time::Instant;
use crate::wire::leader_change_message::Voter as GrantingVoter;
use crate::wire::voters_record::{Endpoint, KRaftVersionFeature, Voter};
use crate::wire::{MetadataRecord, Str, VotersRecord};
use crate::work::ValidBatch;

/// The greatest `kraft.version` that is implemented: voters as records, with the directory of each (KIP-853).
pub const KRAFT_VERSION_MAX: i16 = 1;

/// How much of the log is read at a time when it is replayed, in bytes: some hundred records.
const PIECE_BYTES: u32 = 64 << 10;

/// Who this voter is, and when it writes snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `node.id`.
    pub node_id: NodeId,
    /// `controller.quorum.voters`, with host and port of each; empty with a dynamic quorum.
    pub static_voters: BTreeMap<NodeId, (String, u16)>,
    /// `controller.quorum.election.timeout.ms`: a voter that knows no leader stands after this time, or up to twice as long.
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`: a leader that did not answer for so long is given up, and one that a majority did not ask.
    pub fetch_timeout: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// How long connecting to a voter may take.
    pub setup_timeout: SetupTimeout,
    /// `sasl.mechanism.controller.protocol`, if the controller listener has SASL.
    pub mechanism: Option<trialog_sasl::Mechanism>,
    /// `controller.quorum.election.backoff.max.ms`: who was not elected stands again within this time.
    pub election_backoff_max: Duration,
    /// Name, host and port of the first controller listener, which a dynamic quorum keeps in its voters.
    pub endpoint: (String, String, u16),
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0: no limit.
    pub snapshot_interval_ms: u64,
    /// `metadata.max.retention.bytes`; `None`: no limit.
    pub retention_bytes: Option<u64>,
    /// `metadata.max.retention.ms`; `None`: no limit.
    pub retention_ms: Option<u64>,
}

impl QuorumConfig {
    /// What `config` says of it. A listener without a host stands for this machine.
    #[must_use]
    pub fn of(config: &Config) -> QuorumConfig {
        let at_least =
            |name: &str, least: u64| u64::try_from(config.int(name)).unwrap_or(least).max(least);
        let time = |name: &str| Duration::from_millis(at_least(name, 1));
        let listener = config
            .listeners()
            .iter()
            .find(|listener| config.is_controller_listener(&listener.name));
        let endpoint = listener.map_or_else(Default::default, |listener| {
            let host = if listener.host.is_empty() {
                "localhost"
            } else {
                &listener.host
            };
            (listener.name.clone(), host.to_owned(), listener.port)
        });
        QuorumConfig {
            node_id: NodeId(config.node_id()),
            static_voters: config
                .voters()
                .iter()
                .map(|voter| (NodeId(voter.id), (voter.host.clone(), voter.port)))
                .collect(),
            election_timeout: time("controller.quorum.election.timeout.ms"),
            fetch_timeout: time("controller.quorum.fetch.timeout.ms"),
            setup_timeout: SetupTimeout::of(config),
            mechanism: config.channel_mechanism(Room::Quorum.channel()),
            request_timeout: time("controller.quorum.request.timeout.ms"),
            election_backoff_max: time("controller.quorum.election.backoff.max.ms"),
            endpoint,
            snapshot_bytes: at_least("metadata.log.max.record.bytes.between.snapshots", 1),
            snapshot_interval_ms: at_least("metadata.log.max.snapshot.interval.ms", 0),
            retention_bytes: u64::try_from(config.int("metadata.max.retention.bytes")).ok(),
            retention_ms: u64::try_from(config.int("metadata.max.retention.ms")).ok(),
        }
    }
}

/// What the quorum tells: what is in the log already, that it leads, what it committed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumEvent {
    /// A batch of metadata records that an earlier life or another leader wrote. It is committed; that of a lone voter is when it leads.
    Loaded {
        /// Offset of its last record.
        last: Offset,
        /// The epoch that it was written in.
        epoch: LeaderEpoch,
        /// Its records.
        records: Vec<MetadataRecord>,
    },
    /// The first record of this node's epoch is committed, and with it everything that was loaded: the controller may write.
    Leads {
        /// The new epoch.
        epoch: LeaderEpoch,
    },
    /// Everything comes anew, up to [`QuorumEvent::Whole`]: the leader's log begins after the end of this one.
    Anew,
    /// The snapshot that took the place of the log is handed on.
    Whole,
    /// This node leads no more. What it appended and no event has called committed may be lost, or be committed by another leader.
    Resigned,
    /// A batch of metadata records that this node appended as the leader is committed.
    Committed {
        /// Offset of its last record.
        last: Offset,
        /// The epoch that it was written in.
        epoch: LeaderEpoch,
        /// Its records.
        records: Vec<MetadataRecord>,
    },
    /// The node cannot go on: what, why, what to do.
    Fatal(String),
}

/// How far the start has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Stopped,
    /// `quorum-state` is read.
    State(ReadId),
    /// The newest snapshot is read.
    Snapshot(ReadId),
    /// The records of the snapshot are handed on.
    Restoring,
    /// The log is emptied, to begin behind this snapshot.
    Emptying(SnapshotId),
    /// `bootstrap.checkpoint` is read.
    Bootstrap(ReadId),
    /// A lone voter reads its log, all of which is committed when it leads; `None`: the next piece is due.
    Loading(Option<ReadId>),
    /// It takes part: its [`Role`] says how.
    Voting,
    Failed,
}

/// What a voter is in its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    /// It knows no leader, and stands when its time comes.
    Unattached {
        stands_at: Instant,
    },
    /// It asks the others for their votes.
    Candidate(Campaign),
    /// It copies the leader's log.
    Follower(Following),
    Leader(Leading),
}

/// What a request to another voter was for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Asked {
    Vote { epoch: LeaderEpoch, pre: bool },
    BeginEpoch { epoch: LeaderEpoch },
    Fetch { epoch: LeaderEpoch, from: Offset },
    Snapshot { epoch: LeaderEpoch, position: i64 },
    EndEpoch { epoch: LeaderEpoch, is_retry: bool },
    Leader,
}

/// One voter or observer of the metadata quorum.
///
/// Invariants: whatever leaves this node in an epoch, that epoch is in `quorum-state` on disk; no voter leads an epoch in two lives;
/// `handed <= high_watermark <= next`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    config: QuorumConfig,
    phase: Phase,
    log: Option<LogId>,
    directory_id: Uuid,
    cluster_id: Option<Str>,
    state: QuorumState,
    /// There is no `quorum-state`: this voter has never taken part, or its disk was replaced and it has not copied everything yet.
    blank: bool,
    role: Role,
    /// The operator was told what that means.
    warned: bool,
    /// `quorum-state` is being written.
    saving: Option<ReadId>,
    /// It has changed since.
    unsaved: bool,
    /// What leaves when it is on disk.
    held: Vec<(NodeId, Ask, Duration, Asked)>,
    peers: Peers<Asked>,
    /// The voters whose last response was INCONSISTENT_CLUSTER_ID.
    foreign_voters: BTreeSet<NodeId>,
    search: Search,
    kraft_version: i16,
    voters: Option<VotersRecord>,
    /// The voters are in the log, not only in the snapshot of the format.
    voters_in_log: bool,
    bootstrap: Vec<MetadataRecord>,
    /// Where the next record goes; while the log is loaded, where to read on.
    next: Offset,
    /// The log survives power loss up to here.
    synced: Offset,
    high_watermark: Offset,
    /// Everything before it was handed on.
    handed: Offset,
    /// What comes next is read.
    handing: Option<ReadId>,
    /// Batches that were appended as the leader and not handed on, in order; those of control records too.
    in_flight: VecDeque<Batch>,
    events: VecDeque<QuorumEvent>,
    snapshots: Snapshots,
    /// A snapshot that comes from the leader.
    copying: Option<Copying>,
    /// What is restored takes the place of what was handed on before.
    anew: bool,
    /// The epoch of the last record in the snapshot that was loaded.
    restored_epoch: LeaderEpoch,
    /// The next piece is due.
    resume_at: Option<Instant>,
}

impl Quorum {
    /// A quorum that has not started.
    #[must_use]
    pub fn new(config: QuorumConfig) -> Quorum {
        let state = QuorumState {
            epoch: LeaderEpoch(0),
            leader: NodeId::NONE,
            voted: NodeId::NONE,
            voted_directory: Uuid::ZERO,
        };
        let client_id = format!("controller-{}", config.node_id);
        let peers =
            Peers::new(Room::Quorum, client_id, config.setup_timeout).with_login(config.mechanism);
        Quorum {
            config,
            phase: Phase::Stopped,
            log: None,
            directory_id: Uuid::ZERO,
            cluster_id: None,
            state,
            blank: true,
            warned: false,
            role: Role::Unattached {
                stands_at: Instant(u64::MAX),
            },
            saving: None,
            unsaved: false,
            held: Vec::new(),
            peers,
            foreign_voters: BTreeSet::new(),
            search: Search::default(),
            kraft_version: 0,
            voters: None,
            voters_in_log: false,
            bootstrap: Vec::new(),
            next: Offset(0),
            synced: Offset(0),
            high_watermark: Offset(0),
            handed: Offset(0),
            handing: None,
            in_flight: VecDeque::new(),
            events: VecDeque::new(),
            snapshots: Snapshots::default(),
            copying: None,
            anew: false,
            restored_epoch: LeaderEpoch(0),
            resume_at: None,
        }
    }

    /// The channel to the other voters has news.
    pub fn on_peers<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        act: impl FnOnce(&mut Peers<Asked>, &mut Cx),
    ) {
        act(&mut self.peers, cx);
        self.take_replies(cx, store);
    }

    /// The connections to other voters.
    #[must_use]
    pub fn peers(&self) -> &Peers<Asked> {
        &self.peers
    }

    /// Starts on `log`, the opened metadata log.
    pub fn start<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log: LogId) {
        self.log = Some(log);
        self.directory_id = store.directory_id(log);
        self.cluster_id = store.cluster_id();
        self.phase = Phase::State(store.read_file(cx, log, state_file::FILE_NAME));
    }

    /// What happened, in order.
    pub fn next_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    /// The log that it keeps.
    #[must_use]
    pub fn log(&self) -> Option<LogId> {
        self.log
    }

    /// Is this node the one that may append?
    #[must_use]
    pub fn is_leading(&self) -> bool {
        let leads = matches!(&self.role, Role::Leader(leading) if leading.opened);
        leads && self.phase == Phase::Voting
    }

    /// Who leads, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.config.node_id),
            Role::Follower(following) => Some(following.leader),
            Role::Unattached { .. } | Role::Candidate(_) => None,
        }
    }

    /// Where another voter is reached.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<(&str, u16)> {
        let known = self.config.static_voters.get(&node);
        known.map(|(host, port)| (host.as_str(), *port))
    }

    /// Is this node the only voter?
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.config.static_voters.len() <= 1 && !self.is_observer()
    }

    /// The epoch that this node is in.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.state.epoch
    }

    /// Where the next record goes.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next
    }

    /// One past the last committed record.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Has this node, as a follower, learnt everything that was committed when the leader last answered?
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let complete = matches!(&self.role, Role::Follower(following) if following.complete);
        complete && self.handed >= self.high_watermark && self.events.is_empty()
    }

    /// The finalized `kraft.version`.
    #[must_use]
    pub fn kraft_version(&self) -> i16 {
        self.kraft_version
    }

    /// The records that an empty cluster starts with; none if there is no `bootstrap.checkpoint`.
    #[must_use]
    pub fn bootstrap(&self) -> &[MetadataRecord] {
        &self.bootstrap
    }

    /// When it wants to be woken: the next piece of the log or of a snapshot is due, or something about the other voters.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let piece = self.resume_at.map(|at| (at, Wake::Continue));
        if self.phase != Phase::Voting || self.is_alone() {
            return piece;
        }
        let role = self.role_due().map(|at| (at, Wake::Quorum));
        let wakes = [piece, role, self.peers.next_wakeup()];
        wakes.into_iter().flatten().min()
    }

    /// Goes on with the next piece of the log or of a snapshot, if one is due, and with the other voters.
    pub fn on_wakeup<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if self.resume_at.take().is_some() {
            match self.phase {
                Phase::Restoring => self.restore(cx, store),
                Phase::Loading(None) => self.load(cx, store),
                Phase::Voting => self.hand_on(cx, store),
                _ => {}
            }
        }
        if self.phase == Phase::Voting && !self.is_alone() {
            self.peers.on_wakeup(cx);
            self.take_replies(cx, store);
            self.role_wakes(cx, store);
        }
    }

    /// Takes what the store tells. False if it concerns others.
    pub fn on_log_event<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        event: &LogEvent,
    ) -> bool {
        match event {
            LogEvent::FileRead(id, result) => self.on_file_read(cx, store, *id, result),
            LogEvent::FileReplaced(id, result) => self.on_file_replaced(cx, store, *id, result),
            LogEvent::ReadDone(id, result) => self.on_read(cx, store, *id, result),
            LogEvent::Written(log, end) => self.on_written(cx, store, *log, *end),
            LogEvent::Durable(log, end) => self.on_durable(cx, store, *log, *end),
            LogEvent::Truncated(log, end) if self.log == Some(*log) => {
                self.on_truncated(cx, store, *end);
                true
            }
            LogEvent::AppendsLost(log, from, message) => self.on_lost(
                *log,
                &format!("the records appended from offset {from} on are lost: {message}"),
            ),
            LogEvent::Offline(log, message) => self.on_lost(*log, message),
            _ => false,
        }
    }

    /// A file that was asked for is here. False if it is not ours.
    fn on_file_read<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<Option<Bytes>, String>,
    ) -> bool {
        let step = match self.phase {
            Phase::State(read) if read == id => self.on_state(cx, store, result),
            Phase::Snapshot(read) if read == id => self.on_snapshot(cx, store, result),
            Phase::Bootstrap(read) if read == id => self.on_bootstrap(cx, store, result),
            _ => return false,
        };
        if let Err(message) = step {
            self.fail(message);
        }
        true
    }

    /// A file was replaced. False if it is not ours.
    fn on_file_replaced<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        if self.saving.take_if(|saving| *saving == id).is_none() {
            return self.on_copy_stored(cx, store, id, result)
                || self.on_snapshot_stored(cx, store, id, result);
        }
        match result {
            Ok(()) => self.saved(cx, store),
            Err(why) => self.fail(format!("quorum-state cannot be written: {why}. Repair the disk of the metadata log and start again")),
        }
        true
    }

    /// A read of the log is done. False if it is not ours.
    fn on_read<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<Records, ReadError>,
    ) -> bool {
        if self.handing.take_if(|handing| *handing == id).is_some() {
            self.on_committed_piece(cx, result.clone());
            return true;
        }
        if self.phase != Phase::Loading(Some(id)) {
            return false;
        }
        self.on_piece(cx, store, result.clone());
        true
    }

    /// The log survives a killed process up to `end`.
    fn on_written<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        end: Offset,
    ) -> bool {
        // etcd #14370: a single voter that commits what its disk has not promised.
        if cx.mutants.has(Mutant::AckBeforeSync) {
            return self.on_durable(cx, store, log, end);
        }
        self.log == Some(log)
    }

    /// The log survives power loss up to `end`.
    fn on_durable<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        end: Offset,
    ) -> bool {
        if self.log != Some(log) {
            return false;
        }
        self.synced = self.synced.max(end.min(self.next));
        if self.phase == Phase::Voting {
            self.advance(cx, store);
            self.fetch_if_due(cx, store);
        }
        true
    }

    /// A leader that cannot keep its log must stop.
    fn on_lost(&mut self, log: LogId, message: &str) -> bool {
        if self.log != Some(log) {
            return false;
        }
        self.fail(format!("the metadata log failed: {message}"));
        true
    }

    /// Appends `records`, which must not be none, as one batch and names the offset of its last. They are committed when an event says
    /// so. If the log takes nothing, an event says that the node cannot go on, and the offset is never committed.
    pub fn append<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        records: &[(MetadataRecord, i16)],
    ) -> Offset {
        let bytes = records::encode_records(records, cx.now.wall.0);
        let content = Content::Records(records.iter().map(|(record, _)| record.clone()).collect());
        self.append_batch(cx, store, &bytes, content)
    }

    fn append_batch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        bytes: &Bytes,
        content: Content,
    ) -> Offset {
        let batch = ValidBatch::trusted(bytes).expect("a batch that was just made is whole");
        let expected = Offset(self.next.0 + i64::from(batch.header.last_offset_delta));
        // Whoever appends has not heard yet that another node leads: nothing is written, and nobody is told that it was.
        let Some(log) = self.log.filter(|_| self.is_leading()) else {
            return expected;
        };
        let append = Append {
            batch,
            epoch: self.state.epoch,
            origin: Origin::Coordinator,
        };
        match store.append(cx, log, append) {
            Ok(appended) => {
                assert_eq!(
                    appended.base, self.next,
                    "nobody else appends to the metadata log"
                );
                let batch = Batch {
                    base: appended.base,
                    last: appended.last,
                    epoch: self.state.epoch,
                    timestamp: cx.now.wall.0,
                    content,
                };
                self.next = batch.last.next();
                self.snapshots.note_bytes(bytes.len());
                self.in_flight.push_back(batch);
            }
            // What comes too late for a stop is never committed, and nobody was promised it.
            Err(AppendError::Stopping) => {}
            Err(error) => self.fail(format!("the metadata log cannot be appended to: {error}")),
        }
        expected
    }

    fn on_state<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        if let Some(bytes) = readable(state_file::FILE_NAME, file)? {
            let text = String::from_utf8_lossy(bytes);
            self.blank = false;
            self.state = QuorumState::parse(&text).map_err(|why| {
                format!("quorum-state is damaged: {why}. It records this voter's epoch and vote; restore it from a backup")
            })?;
        }
        self.find_snapshot(cx, store)
    }

    fn on_bootstrap<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let name = checkpoint::BOOTSTRAP_FILE_NAME;
        self.bootstrap = match readable(name, file)? {
            Some(bytes) => Checkpoint::decode(bytes).map_err(|why| format!("{name} is damaged: {why}. Format the log directory again if it was never started"))?.records,
            None => Vec::new(),
        };
        if self.is_alone() {
            self.phase = Phase::Loading(None);
            self.load(cx, store);
        } else {
            self.take_part(cx, store);
        }
        Ok(())
    }

    fn load<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some(log) = self.log.filter(|_| self.phase == Phase::Loading(None)) else {
            return;
        };
        let (_, end) = store.bounds(log);
        if self.next >= end {
            return self.lead_alone(cx, store);
        }
        let read = Read {
            from: self.next,
            max_bytes: PIECE_BYTES,
            below: end,
            at_least_one: true,
            skips_empty: false,
            room: Room::Quorum,
        };
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) => self.on_piece(cx, store, Ok(records)),
            Ok(ReadOutcome::Later(id)) => self.phase = Phase::Loading(Some(id)),
            Err(error) => self.on_piece(cx, store, Err(error)),
        }
    }

    /// Takes a piece of the log; the next comes with the next step.
    fn on_piece<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        piece: Result<Records, ReadError>,
    ) {
        self.phase = Phase::Loading(None);
        // A stop in the middle of the start: there is nothing left to load for.
        if piece == Err(ReadError::Stopping) {
            return;
        }
        let batches = piece
            .map_err(|error| format!("the metadata log cannot be read: {error:?}"))
            .and_then(|records| {
                let progress = records.next > self.next;
                let bytes = records.parts.to_bytes();
                self.snapshots.note_bytes(bytes.len());
                let batches = records::decode(&bytes)?;
                if !progress {
                    return Err(format!(
                        "the metadata log has no record at offset {}",
                        self.next
                    ));
                }
                self.next = records.next;
                Ok(batches)
            });
        match batches {
            Err(message) => return self.fail(message),
            Ok(batches) => batches
                .into_iter()
                .for_each(|batch| self.take_loaded(batch)),
        }
        let (_, end) = self
            .log
            .map_or((Offset(0), Offset(0)), |log| store.bounds(log));
        if self.next >= end {
            self.lead_alone(cx, store);
        } else {
            self.resume_at = Some(cx.now.mono);
        }
    }

    fn take_loaded(&mut self, batch: Batch) {
        match batch.content {
            Content::Records(records) => self.events.push_back(QuorumEvent::Loaded {
                last: batch.last,
                epoch: batch.epoch,
                records,
            }),
            Content::Control(controls) => self.take_controls(controls),
        }
    }

    fn take_controls(&mut self, controls: Vec<Control>) {
        for control in controls {
            match control {
                Control::KRaftVersion(record) => self.kraft_version = record.kraft_version,
                Control::Voters(record) => {
                    self.voters = Some(record);
                    self.voters_in_log = true;
                }
                Control::LeaderChange(_)
                | Control::SnapshotHeader(_)
                | Control::SnapshotFooter(_)
                | Control::Unknown(_) => {}
            }
        }
    }

    /// The only voter leads in an epoch that nobody has used: its own vote is the majority.
    fn lead_alone<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        if let Err(message) = self.check_voters() {
            return self.fail(message);
        }
        self.phase = Phase::Voting;
        self.handed = self.next;
        self.state.epoch = self.last_epoch(store);
        self.state.epoch.0 += 1;
        self.lead(cx, store, Vec::new());
    }

    /// The latest epoch that this voter has seen. KAFKA-10527: an epoch whose unsynced tail was lost must not be used again, so every life takes
    /// a new one.
    fn last_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        let in_log = self.log.map_or(LeaderEpoch(0), |log| store.last_epoch(log));
        self.state.epoch.max(in_log).max(self.restored_epoch)
    }

    fn check_voters(&self) -> Result<(), String> {
        let me = self.config.node_id;
        if self.kraft_version == 0 {
            let voters: Vec<NodeId> = self.config.static_voters.keys().copied().collect();
            return match voters.as_slice() {
                [only] if *only == me => Ok(()),
                [] => Err("the directory was formatted for a static quorum, but controller.quorum.voters is not set: set it to this node, or format with --standalone".to_owned()),
                _ => Err(format!("controller.quorum.voters must name node {me}")),
            };
        }
        if self.kraft_version > KRAFT_VERSION_MAX {
            return Err(format!(
                "the cluster has finalized kraft.version {}; this release implements {}",
                self.kraft_version, KRAFT_VERSION_MAX
            ));
        }
        let voters = self
            .voters
            .as_ref()
            .map(|record| record.voters.as_slice())
            .unwrap_or_default();
        match voters {
            [only] if only.voter_id == me.0 && only.voter_directory_id == self.directory_id => {
                Ok(())
            }
            [only] if only.voter_id == me.0 => Err(format!(
                "the voter of node {me} has directory id {}, but this log directory has {}, so it cannot vote. Restore the original directory, or format a new cluster",
                only.voter_directory_id, self.directory_id
            )),
            _ => {
                let ids: Vec<String> = voters
                    .iter()
                    .map(|voter| voter.voter_id.to_string())
                    .collect();
                Err(format!(
                    "the voters of the quorum are [{}]: this release supports a dynamic quorum of one voter only, which must be node {me}",
                    ids.join(", ")
                ))
            }
        }
    }

    /// This node as the only voter, at its present address.
    fn present_voters(&self) -> VotersRecord {
        let (name, host, port) = &self.config.endpoint;
        let endpoint = Endpoint {
            name: Str::from(name.clone()),
            host: Str::from(host.clone()),
            port: *port,
            ..Default::default()
        };
        let voter = Voter {
            voter_id: self.config.node_id.0,
            voter_directory_id: self.directory_id,
            endpoints: vec![endpoint],
            kraft_version_feature: KRaftVersionFeature {
                min_supported_version: 0,
                max_supported_version: KRAFT_VERSION_MAX,
                ..Default::default()
            },
            ..Default::default()
        };
        VotersRecord {
            voters: vec![voter],
            ..Default::default()
        }
    }

    fn fail(&mut self, message: String) {
        if self.phase != Phase::Failed {
            self.phase = Phase::Failed;
            self.events.push_back(QuorumEvent::Fatal(message));
        }
    }
}

fn note(cx: &mut Cx, message: String) {
    let level = Level::Warn;
    cx.out.event(Event::Note { level, message });
}

fn readable<'a>(
    name: &str,
    file: &'a Result<Option<Bytes>, String>,
) -> Result<Option<&'a Bytes>, String> {
    file.as_ref()
        .map(Option::as_ref)
        .map_err(|why| format!("{name} cannot be read: {why}"))
}

#[cfg(test)]
mod tests;
