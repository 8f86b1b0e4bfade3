//! The metadata quorum: KRaft (KIP-595), with static or dynamic voters (KIP-853).
//!
//! Owns the epoch and its leader, the leader change record that opens an epoch, the order in which batches are applied, and the high watermark,
//! which is the offset that a majority of the voters has synced. An epoch is synced to `quorum-state` before any message of it is sent. A
//! single voter elects itself and is its own majority. The quorum does not interpret metadata records.
#![forbid(unsafe_code)]

mod changes;
pub mod checkpoint;
mod cluster_id;
mod commits;
mod config;
mod divergence;
mod fetch_snapshot;
mod follower;
mod history;
mod instrumentation;
mod invariants;
mod joining;
mod leader;
mod lost_state;
mod membership;
mod observer;
mod outage;
mod progress;
pub mod records;
mod restart_wait;
mod serving;
mod snapshots;
mod startup;
pub mod state_file;
pub mod status;
mod store;
mod voters;
mod voting;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use trialog_base::event::{Event, Level};
use trialog_base::invariant;
use trialog_base::io::{Component, Cx, Wake};
use trialog_base::peer::{PeerRequest, Peers};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::work::ValidBatch;
use trialog_log::{Append, AppendError, LogEvent, Origin, ReadError, ReadId, Records};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, Uuid};
use trialog_wire::{ApiKey, MetadataRecord, Str};

use changes::Addition;
use divergence::Divergence;
use follower::Following;
use history::VoterHistory;
use leader::Leading;
use lost_state::LostState;
use membership::LeaderAddress;
use observer::Search;
use outage::Contacts;
use restart_wait::RestartWait;
use snapshots::Snapshots;
use voting::Campaign;

pub use changes::{AppendedChange, Rejection};
use checkpoint::CheckpointReader;
pub use checkpoint::{Checkpoint, SnapshotId};
pub use config::QuorumConfig;
use fetch_snapshot::SnapshotFetch;
pub use instrumentation::{Mark, Mutant};
pub use outage::Outage;
pub use records::{Batch, Content, Control};
pub use serving::FetchOutcome;
pub use state_file::QuorumState;
pub use store::{DirectoryOrigin, MetadataLog};
pub use voters::{Address, Endpoints, ReplicaKey, Voter, VoterSet};

/// The greatest `kraft.version` that is implemented: voters as records, with the directory of each (KIP-853).
pub const KRAFT_VERSION_MAX: i16 = 1;

/// The size of one read during replay: a few hundred records.
const CHUNK_BYTES: u32 = 64 << 10;

/// The quorum's output to the node: replayed records, leadership changes and commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumEvent {
    /// A batch of metadata records from a previous incarnation or another leader. It is committed, except on a single voter, where it commits
    /// with [`QuorumEvent::Leads`].
    Loaded {
        /// Offset of its last record.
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
    /// The log has other voters, whose requests this node must serve from now on.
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
    /// A single voter replays its log, all of which commits when it leads; `None`: the next read is due.
    Loading(Option<ReadId>),
    /// Startup is complete, and the node acts in its [`Role`].
    Voting,
    Failed,
}

/// A node's role in its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    /// It knows no leader. At `election_at` a voter starts an election, and an observer searches for the leader.
    Unattached {
        election_at: Instant,
    },
    /// It requests votes or pre-votes.
    Candidate(Campaign),
    /// It replicates the leader's log.
    Follower(Following),
    Leader(Leading),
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
    Versions,
    Membership { epoch: LeaderEpoch, api: ApiKey },
}

/// One voter or observer of the metadata quorum.
///
/// Invariants: an epoch is synced to `quorum-state` before any message of it is sent; no voter leads the same epoch in two incarnations;
/// `applied <= high_watermark <= next`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    config: QuorumConfig,
    phase: Phase,
    log: Option<LogId>,
    directory_id: Uuid,
    cluster_id: Option<Str>,
    state: QuorumState,
    /// This node has no record of its votes: it has never been in the quorum, or it has lost `quorum-state` and not recovered from that yet.
    lacks_state: bool,
    lost_state: LostState,
    restart_wait: RestartWait,
    divergence: Divergence,
    contacts: Contacts,
    role: Role,
    /// A warning about why this node cannot vote or be elected has been logged.
    warned: bool,
    /// The writes of `quorum-state` and its copy that are in progress.
    saving: Vec<ReadId>,
    /// `state` has changed since those writes began.
    unsaved: bool,
    /// The requests to send once `quorum-state` is synced, each with its destination and timeout.
    held: Vec<(NodeId, PeerRequest, Duration, SentRequest)>,
    peers: Peers<SentRequest>,
    /// The voters whose last response was INCONSISTENT_CLUSTER_ID.
    foreign_voters: BTreeSet<NodeId>,
    search: Search,
    history: VoterHistory,
    leader_address: Option<LeaderAddress>,
    addition: Addition,
    /// The log is being truncated.
    truncating: bool,
    bootstrap: Vec<MetadataRecord>,
    /// The log end offset. During startup, the offset at which replay continues.
    next: Offset,
    /// The log survives power loss up to here.
    synced: Offset,
    high_watermark: Offset,
    /// All batches below this offset have been emitted as events.
    applied: Offset,
    /// The read of committed batches that is in progress.
    apply_read: Option<ReadId>,
    /// The batches, including control batches, that this leader has appended and not applied yet, in log order.
    in_flight: VecDeque<Batch>,
    events: VecDeque<QuorumEvent>,
    snapshots: Snapshots,
    /// The snapshot that is being fetched from the leader.
    snapshot_fetch: Option<SnapshotFetch>,
    /// The snapshot being restored replaces the records that were applied before.
    is_replacing_image: bool,
    /// The epoch of the last record in the snapshot that was loaded.
    restored_epoch: LeaderEpoch,
    /// When the next chunk of startup or replay is due.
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
        let peers = Peers::new(Component::Quorum, client_id, config.setup_timeout)
            .with_login(config.mechanism);
        Quorum {
            history: VoterHistory::new(config.static_voter_set()),
            config,
            phase: Phase::Stopped,
            log: None,
            directory_id: Uuid::ZERO,
            cluster_id: None,
            state,
            lacks_state: true,
            lost_state: LostState::default(),
            restart_wait: RestartWait::NotStarted,
            divergence: Divergence::default(),
            contacts: Contacts::default(),
            warned: false,
            role: Role::Unattached {
                election_at: Instant(u64::MAX),
            },
            saving: Vec::new(),
            unsaved: false,
            held: Vec::new(),
            peers,
            foreign_voters: BTreeSet::new(),
            search: Search::default(),
            leader_address: None,
            addition: Addition::default(),
            truncating: false,
            bootstrap: Vec::new(),
            next: Offset(0),
            synced: Offset(0),
            high_watermark: Offset(0),
            applied: Offset(0),
            apply_read: None,
            in_flight: VecDeque::new(),
            events: VecDeque::new(),
            snapshots: Snapshots::default(),
            snapshot_fetch: None,
            is_replacing_image: false,
            restored_epoch: LeaderEpoch(0),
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
    }

    /// The connections to other voters.
    #[must_use]
    pub fn peers(&self) -> &Peers<SentRequest> {
        &self.peers
    }

    /// Starts on `log`, the opened metadata log.
    pub fn start<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log: LogId) {
        cx.wake(Trigger::Quorum);
        self.log = Some(log);
        self.directory_id = store.directory_id(log);
        self.cluster_id = store.cluster_id();
        self.phase = Phase::State(store.read_file(cx, log, state_file::FILE_NAME));
    }

    /// The next event, in order.
    pub fn next_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    /// Whether [`Quorum::next_event`] has an event.
    #[must_use]
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// The metadata log.
    #[must_use]
    pub fn log(&self) -> Option<LogId> {
        self.log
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
        self.state.epoch
    }

    /// The log end offset.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next
    }

    /// One past the last committed record.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Has this follower caught up with the leader's epoch, and applied all records that it knows to be committed?
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        let complete = matches!(&self.role, Role::Follower(following) if following.is_caught_up);
        complete && self.applied >= self.high_watermark && self.events.is_empty()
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
        if self.phase != Phase::Voting {
            return chunk;
        }
        let role = self.role_deadline().map(|at| (at, Wake::Quorum));
        let wakes = [chunk, role, self.peers.next_wakeup()];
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
        if !self.saving.contains(&id) {
            return self.on_offset_written(id)
                || self.on_fetched_snapshot_stored(cx, store, id, result)
                || self.on_snapshot_stored(cx, store, id, result);
        }
        match result {
            Ok(()) if self.saving.len() > 1 => self.saving.retain(|write| *write != id),
            Ok(()) => self.on_saved(cx, store),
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
        if self
            .apply_read
            .take_if(|apply_read| *apply_read == id)
            .is_some()
        {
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
        if cx.mutants.has(trialog_log::Mutant::AckBeforeSync) {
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

    /// Stops the node if the failed log is the metadata log.
    fn on_lost(&mut self, log: LogId, message: &str) -> bool {
        if self.log != Some(log) {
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
        if last < self.next {
            self.history.append(last, &controls);
            self.track_voters(cx);
            if !self.lost_state.has_copy && !self.is_alone() {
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
        let expected = Offset(self.next.0 + i64::from(batch.header.last_offset_delta));
        // The caller has not seen `Resigned` yet. Nothing is written, and the offset is never reported as committed.
        let Some(log) = self.log.filter(|_| self.is_leading()) else {
            return expected;
        };
        invariant!(
            cx.mutants,
            self.state.leader == self.config.node_id,
            "appending in epoch {}, which node {} leads",
            self.state.epoch,
            self.state.leader
        );
        let append = Append {
            batch,
            epoch: self.state.epoch,
            origin: Origin::Coordinator,
        };
        match store.append(cx, log, append) {
            Ok(appended) => {
                assert_eq!(
                    appended.base, self.next,
                    "only the quorum appends to the metadata log"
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
            // An append during shutdown never commits, so it is never acknowledged.
            Err(AppendError::Stopping) => {}
            Err(error) => self.fail(format!("the metadata log cannot be appended to: {error}")),
        }
        expected
    }

    /// The latest epoch that this voter has seen. KAFKA-10527: an epoch whose unsynced tail was lost must not be reused, so every incarnation
    /// leads a new one.
    fn last_epoch<L: MetadataLog>(&self, store: &L) -> LeaderEpoch {
        let in_log = self.log.map_or(LeaderEpoch(0), |log| store.last_epoch(log));
        self.state.epoch.max(in_log).max(self.restored_epoch)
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
