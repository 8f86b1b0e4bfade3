//! The metadata quorum: KRaft (KIP-595), with static or dynamic voters (KIP-853).
//!
//! Owns the epoch and its leader, the leader change record that opens an epoch, the order in which batches are applied, and the high watermark,
//! which is the offset that a majority of the voters has synced. An epoch is synced to `quorum-state` before any message of it is sent. A
//! single voter elects itself and is its own majority. The quorum does not interpret metadata records.
#![forbid(unsafe_code)]

mod applier;
mod campaign;
mod changes;
pub mod checkpoint;
mod commits;
mod config;
mod contacts;
mod divergence;
mod epoch_check;
mod epochs;
mod fetch_snapshot;
mod follower;
mod founding;
mod history;
mod instrumentation;
mod invariants;
mod joining;
mod leader;
mod local_log;
mod log_end;
mod membership;
mod observer;
mod outage;
mod progress;
pub mod records;
mod restore;
mod role;
mod sending;
mod serving;
mod snapshots;
mod startup;
pub mod state_file;
mod state_writer;
pub mod status;
mod store;
mod survey;
mod suspicion;
mod voter_reports;
mod voters;
mod voting;

use bytes::Bytes;
use trialog_base::event::{Event, Level};
use trialog_base::io::{Component, Cx, Wake};
use trialog_base::peer::Peers;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::ValidBatch;
use trialog_base::{invariant, mutate};
use trialog_log::{AppendError, LogEvent, ReadError, ReadId, Records};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};
use trialog_wire::{ApiKey, MetadataRecord};

use applier::Applier;
use changes::Addition;
use contacts::Contacts;
use divergence::Divergence;
use epoch_check::EpochCheck;
use founding::Founding;
use local_log::LocalLog;
use membership::Membership;
use observer::Search;
use role::Role;
use snapshots::Snapshots;
use state_writer::StateWriter;
use suspicion::LeaderLoss;
use voter_reports::VoterReports;

pub use changes::{AppendedChange, Rejection};
use checkpoint::CheckpointReader;
pub use checkpoint::{Checkpoint, SnapshotId};
pub use config::QuorumConfig;
use fetch_snapshot::SnapshotFetch;
pub use instrumentation::{Mark, Mutant};
pub use log_end::LogEnd;
pub use outage::Outage;
pub use records::{Batch, Content, Control};
pub use serving::{FetchOutcome, FetchState};
pub use state_file::QuorumState;
pub use store::{DirectoryOrigin, MetadataLog};
pub use voters::{Address, Endpoints, ReplicaKey, Voter, VoterSet};

/// The greatest `kraft.version` that is implemented: voters as records, with the directory of each (KIP-853).
pub const KRAFT_VERSION_MAX: i16 = 1;

/// The metadata log's topic.
const TOPIC: &str = "__cluster_metadata";

/// The size of one read during replay: a few hundred records.
const CHUNK_BYTES: u32 = 64 << 10;

/// The quorum's output to the node: replayed records, leadership changes and commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumEvent {
    /// A batch of metadata records from a previous incarnation or another leader. It is committed, except on a single voter, where it commits
    /// with [`QuorumEvent::Leads`].
    Loaded {
        /// Offset of its last record. In a snapshot, it is -1 for every batch but the last.
        last: Offset,
        /// The epoch that it was written in.
        epoch: LeaderEpoch,
        /// Its records.
        records: Vec<MetadataRecord>,
    },
    /// The first record of this node's epoch is committed, and with it all loaded records. The controller may write.
    Leads {
        /// The new epoch.
        epoch: LeaderEpoch,
    },
    /// The cluster may have other voters, whose requests this node must serve from now on.
    Joined,
    /// The leader's snapshot replaces the log. The image must be rebuilt from the events up to [`QuorumEvent::SnapshotLoaded`].
    SnapshotStarted,
    /// All records of the snapshot that replaced the log have been emitted.
    SnapshotLoaded,
    /// This node is no longer the leader. Its uncommitted appends may be lost, or be committed by another leader.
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
    /// The node cannot continue. The message gives the problem, its cause and the remedy.
    Fatal(String),
}

/// The progress of startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Stopped,
    /// `quorum-state` is read.
    State(ReadId),
    /// A controller reads its copy of `quorum-state`.
    VoteCopy(ReadId),
    /// A broker reads its last recorded high watermark.
    Committed(ReadId),
    /// The marker of an earlier divergence is read.
    Marker(ReadId),
    /// The newest snapshot is read.
    Snapshot(ReadId),
    /// The newest snapshot does not fit the log. It is read for its voters.
    Inspecting(ReadId),
    /// The records of the snapshot are being emitted.
    Restoring,
    /// The log is being emptied, to start at the end of this snapshot.
    Emptying(SnapshotId),
    /// `bootstrap.checkpoint` is read.
    Bootstrap(ReadId),
    /// The log is searched for voter sets from this offset on; `None`: the next read is due.
    Scanning(Offset, Option<ReadId>),
    /// At its first start, a single voter checks that no bootstrap server has a quorum.
    Founding,
    /// A single voter replays its log, all of which commits when it leads; `None`: the next read is due.
    Loading(Option<ReadId>),
    /// Startup is complete, and the node acts in its [`Role`].
    Voting,
    Failed,
}

/// The request to another node that a response belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum SentRequest {
    Vote { epoch: LeaderEpoch, pre: bool },
    BeginEpoch { epoch: LeaderEpoch },
    Fetch { epoch: LeaderEpoch, from: Offset },
    Snapshot { epoch: LeaderEpoch, position: i64 },
    EndEpoch { epoch: LeaderEpoch, is_retry: bool },
    Witness { epoch: LeaderEpoch },
    Leader,
    Probe,
    Versions,
    Membership { epoch: LeaderEpoch, api: ApiKey },
}

/// One voter or observer of the metadata quorum.
///
/// Invariants: an epoch is synced to `quorum-state` before any message of it is sent; no voter leads the same epoch in two incarnations;
/// `applied <= high_watermark <= log end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    config: QuorumConfig,
    phase: Phase,
    role: Role,
    state: StateWriter,
    log: LocalLog,
    membership: Membership,
    applier: Applier,
    snapshots: Snapshots,
    /// The snapshot that is being fetched from the leader.
    snapshot_fetch: Option<SnapshotFetch>,
    reports: VoterReports,
    epoch_check: EpochCheck,
    divergence: Divergence,
    peers: Peers<SentRequest>,
    contacts: Contacts,
    search: Search,
    founding: Founding,
    leader_loss: LeaderLoss,
    head_start: suspicion::HeadStart,
    addition: Addition,
    bootstrap: Vec<MetadataRecord>,
    /// A warning about why this node cannot be elected has been logged.
    warned: bool,
    /// When the next chunk of startup or replay is due.
    resume_at: Option<Instant>,
}

impl Quorum {
    /// A quorum that has not started.
    #[must_use]
    pub fn new(config: QuorumConfig) -> Quorum {
        let client_id = format!("controller-{}", config.node_id);
        let peers = Peers::new(Component::Quorum, client_id, config.setup_timeout)
            .with_login(config.mechanism);
        Quorum {
            membership: Membership::new(&config),
            config,
            phase: Phase::Stopped,
            role: Role::Unattached {
                election_at: Instant(u64::MAX),
            },
            state: StateWriter::new(),
            log: LocalLog::new(),
            applier: Applier::default(),
            snapshots: Snapshots::default(),
            snapshot_fetch: None,
            reports: VoterReports::default(),
            epoch_check: EpochCheck::default(),
            divergence: Divergence::default(),
            peers,
            contacts: Contacts::default(),
            search: Search::default(),
            founding: Founding::default(),
            leader_loss: LeaderLoss::default(),
            head_start: suspicion::HeadStart::default(),
            addition: Addition::default(),
            bootstrap: Vec::new(),
            warned: false,
            resume_at: None,
        }
    }

    /// Passes a connection event to `peers` through `act`, then handles the resulting responses.
    pub fn on_peers<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        act: impl FnOnce(&mut Peers<SentRequest>, &mut Cx),
    ) {
        act(&mut self.peers, cx);
        self.take_replies(cx, store);
        self.suspect_dead_leader(cx);
        self.continue_founding(cx, store);
    }

    /// The connections to other voters.
    #[must_use]
    pub fn peers(&self) -> &Peers<SentRequest> {
        &self.peers
    }

    /// Starts on `log`, the opened metadata log.
    pub fn start<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log: LogId) {
        cx.wake(Trigger::Quorum);
        self.log.open(log);
        self.membership
            .identify(store.directory_id(log), store.cluster_id());
        self.phase = Phase::State(store.read_file(cx, log, state_file::FILE_NAME));
    }

    /// The next event, in order.
    pub fn next_event(&mut self) -> Option<QuorumEvent> {
        self.applier.next_event()
    }

    /// Whether [`Quorum::next_event`] has an event.
    #[must_use]
    pub fn has_events(&self) -> bool {
        self.applier.has_events()
    }

    /// The metadata log.
    #[must_use]
    pub fn log(&self) -> Option<LogId> {
        self.log.id()
    }

    /// Is this node a leader that may append?
    #[must_use]
    pub fn is_leading(&self) -> bool {
        let leads = matches!(&self.role, Role::Leader(leading) if leading.opened);
        leads && self.phase == Phase::Voting
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.config.node_id),
            Role::Follower(following) => Some(following.leader),
            Role::Unattached { .. } | Role::Candidate(_) => None,
        }
    }

    /// The epoch that this node is in.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.state.epoch()
    }

    /// The log end offset.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.log.end()
    }

    /// One past the last committed record.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.log.high_watermark()
    }

    /// Has this follower caught up with the leader's epoch, and applied all records that it knows to be committed?
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let complete = matches!(&self.role, Role::Follower(following) if following.is_caught_up);
        complete && self.applier.applied() >= self.log.high_watermark() && !self.has_events()
    }

    /// The records that an empty cluster starts with; none if formatting wrote none.
    #[must_use]
    pub fn bootstrap(&self) -> &[MetadataRecord] {
        &self.bootstrap
    }

    /// The next wakeup: for a chunk of the log or of a snapshot, for the role's timer, or for a connection.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let chunk = self.resume_at.map(|at| (at, Wake::Continue));
        let deadline = match self.phase {
            Phase::Voting => self.role_deadline(),
            Phase::Founding => self.founding.next_wakeup(),
            _ => return chunk,
        };
        let timer = deadline.map(|at| (at, Wake::Quorum));
        let wakes = [chunk, timer, self.peers.next_wakeup()];
        wakes.into_iter().flatten().min()
    }

    /// Processes the next chunk of the log or of a snapshot, if one is due, and then the expired timers.
    pub fn on_wakeup<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        cx.wake(Trigger::Quorum);
        if self.resume_at.take().is_some() {
            match self.phase {
                Phase::Restoring => self.restore(cx, store),
                Phase::Scanning(from, None) => self.scan(cx, store, from),
                Phase::Loading(None) => self.load(cx, store),
                Phase::Voting => self.apply_committed(cx, store),
                _ => {}
            }
        }
        if self.phase == Phase::Voting {
            self.peers.on_wakeup(cx);
            self.take_replies(cx, store);
            self.on_role_timer(cx, store);
        } else if self.phase == Phase::Founding {
            self.on_peers(cx, store, |peers, cx| peers.on_wakeup(cx));
        }
    }

    /// Handles an event of the log store. False if it is for another component.
    pub fn on_log_event<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        event: &LogEvent,
    ) -> bool {
        let is_taken = match event {
            LogEvent::FileRead(id, result) => self.on_file_read(cx, store, *id, result),
            LogEvent::FileReplaced(id, result) => self.on_file_replaced(cx, store, *id, result),
            LogEvent::ReadDone(id, result) => self.on_read(cx, store, *id, result),
            LogEvent::Written(log, end) => self.on_written(cx, store, *log, *end),
            LogEvent::Acknowledged(log, end) => self.on_durable(cx, store, *log, *end),
            LogEvent::Truncated(log, end) if self.log.id() == Some(*log) => {
                self.on_truncated(cx, store, *end);
                true
            }
            LogEvent::AppendsLost(log, from, message) => self.on_lost(
                *log,
                &format!("the records appended from offset {from} on are lost: {message}"),
            ),
            LogEvent::Offline(log, message) => self.on_lost(*log, message),
            _ => false,
        };
        if is_taken {
            cx.wake(Trigger::Quorum);
        }
        is_taken
    }

    /// Handles the result of a file read. False if the quorum did not request it.
    fn on_file_read<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<Option<Bytes>, String>,
    ) -> bool {
        let step = match self.phase {
            Phase::State(read) if read == id => self.on_state(cx, store, result),
            Phase::VoteCopy(read) if read == id => self.on_state_copy(cx, store, result),
            Phase::Committed(read) if read == id => self.on_committed_end(cx, store, result),
            Phase::Marker(read) if read == id => self.on_marker(cx, store, result),
            Phase::Snapshot(read) if read == id => self.on_snapshot(cx, store, result),
            Phase::Inspecting(read) if read == id => self.on_unfit_snapshot(cx, store, result),
            Phase::Bootstrap(read) if read == id => self.on_bootstrap(cx, store, result),
            _ => return false,
        };
        if let Err(message) = step {
            self.fail(message);
        }
        true
    }

    /// Handles the result of a file replacement. False if the quorum did not request it.
    fn on_file_replaced<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        if let Some(message) = self.divergence.on_marker_written(id) {
            self.applier.emit(QuorumEvent::Fatal(message));
            return true;
        }
        if !self.state.awaits(id) {
            return self.divergence.on_committed_end_written(id)
                || self.on_fetched_snapshot_stored(cx, store, id, result)
                || self
                    .snapshots
                    .on_stored(cx, store, &self.config, &self.log, id, result);
        }
        match result {
            Ok(()) => self.on_saved(cx, store, id),
            Err(why) => self.fail(format!("quorum-state cannot be written: {why}. Repair the disk of the metadata log and start again")),
        }
        true
    }

    /// Handles the result of a log read. False if the quorum did not request it.
    fn on_read<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<Records, ReadError>,
    ) -> bool {
        if self.applier.finish_read(id) {
            self.on_committed_chunk(cx, result.clone());
            return true;
        }
        match self.phase {
            Phase::Scanning(from, Some(read)) if read == id => {
                self.on_scanned(cx, store, from, result.clone());
            }
            Phase::Loading(Some(read)) if read == id => self.on_chunk(cx, store, result.clone()),
            _ => return false,
        }
        true
    }

    /// The log survives a process crash up to `end`.
    fn on_written<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        end: Offset,
    ) -> bool {
        // etcd #14370: a single voter commits records that are not synced.
        mutate!(cx.mutants, trialog_log::Mutant::AckBeforeSync
            => return self.on_durable(cx, store, log, end));
        self.log.id() == Some(log)
    }

    /// The log survives power loss up to `end`.
    fn on_durable<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        end: Offset,
    ) -> bool {
        if self.log.id() != Some(log) {
            return false;
        }
        self.log.on_synced(end);
        if self.phase == Phase::Voting {
            self.advance(cx, store);
            self.fetch_if_due(cx, store);
            self.resume_campaign(cx, store);
        }
        true
    }

    /// Stops the node if the failed log is the metadata log.
    fn on_lost(&mut self, log: LogId, message: &str) -> bool {
        if self.log.id() != Some(log) {
            return false;
        }
        self.fail(format!("the metadata log failed: {message}"));
        true
    }

    /// Appends `records`, which must not be empty, as one batch and returns its last offset. [`QuorumEvent::Committed`] reports the commit. If
    /// the append fails, [`QuorumEvent::Fatal`] follows and the offset never commits.
    pub fn append<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        records: &[(MetadataRecord, i16)],
    ) -> Offset {
        cx.wake(Trigger::Quorum);
        let bytes = records::encode_records(records, cx.now.wall.0);
        let content = Content::Records(records.iter().map(|(record, _)| record.clone()).collect());
        self.append_batch(cx, store, &bytes, content)
    }

    /// Appends control records as one batch, and returns the offset of the last. A voter set among them is in force at once.
    fn append_controls<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        controls: Vec<Control>,
    ) -> Offset {
        let bytes = records::encode_control(&controls, cx.now.wall.0);
        let last = self.append_batch(cx, store, &bytes, Content::Control(controls.clone()));
        if last < self.log.end() {
            self.membership.append(last, &controls);
            self.track_voters(cx);
            if !self.state.has_copy() && !self.is_alone() {
                // The only voter kept no copy of `quorum-state`.
                self.save(cx, store);
            }
        }
        last
    }

    fn append_batch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        bytes: &Bytes,
        content: Content,
    ) -> Offset {
        let batch = ValidBatch::trusted(bytes).expect("a batch that was just encoded is valid");
        let base = self.log.end();
        let expected = base.plus(i64::from(batch.header.last_offset_delta));
        // The caller has not seen `Resigned` yet. Nothing is written, and the offset is never reported as committed.
        let Some(log) = self.log.id().filter(|_| self.is_leading()) else {
            return expected;
        };
        invariant!(
            cx.mutants,
            self.state.leader() == self.config.node_id,
            "appending in epoch {}, which node {} leads",
            self.state.epoch(),
            self.state.leader()
        );
        match self.log.append(cx, store, log, batch, self.state.epoch()) {
            Ok(appended) => {
                assert_eq!(
                    appended.base, base,
                    "only the quorum appends to the metadata log"
                );
                let batch = Batch {
                    base: appended.base,
                    last: appended.last,
                    epoch: self.state.epoch(),
                    timestamp: cx.now.wall.0,
                    content,
                };
                self.snapshots.note_bytes(bytes.len());
                self.applier.on_appended(batch);
            }
            // An append during shutdown never commits, so it is never acknowledged.
            Err(AppendError::Stopping) => {}
            Err(error) => self.fail(format!("the metadata log cannot be appended to: {error}")),
        }
        expected
    }

    /// The latest epoch that this voter has seen. KAFKA-10527: an epoch whose unsynced tail was lost must not be reused, so every incarnation
    /// leads a new one.
    fn last_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        self.state.epoch().max(self.log.last_epoch(store))
    }

    fn fail(&mut self, message: String) {
        if self.phase != Phase::Failed {
            self.phase = Phase::Failed;
            self.applier.emit(QuorumEvent::Fatal(message));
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
