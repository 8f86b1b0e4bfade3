//! The metadata log as a quorum keeps it: KRaft (KIP-595), with static or dynamic voters (KIP-853).
//!
//! Owns the epoch (in `quorum-state`, on disk before anything of it leaves this node), who leads it, the leader-change record that opens
//! an epoch, the order in which batches are handed on, and the high watermark: what a majority of the voters has synced. One voter is the
//! degenerate case: it elects itself, and its own log is the majority. Knows nothing of what the records mean.

mod changes;
pub mod checkpoint;
mod cluster_id;
mod commits;
mod config;
mod copying;
mod divergence;
mod follower;
mod history;
mod invariants;
mod joining;
mod leader;
mod lost_state;
mod membership;
mod observer;
mod outage;
mod progress;
pub mod records;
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

pub use changes::{AppendedChange, Rejection};
use checkpoint::CheckpointReader;
pub use checkpoint::{Checkpoint, SnapshotId};
pub use config::QuorumConfig;
use copying::Copying;
pub(crate) use outage::Outage;
pub use records::{Batch, Content, Control};
pub use serving::Fetched;
pub use state_file::QuorumState;
pub use store::{DirectoryOrigin, MetadataLog};
pub(crate) use voters::endpoints_of;
pub use voters::{Address, Endpoints, ReplicaKey, Voter, VoterSet};

use changes::Addition;
use divergence::Divergence;
use follower::Following;
use history::VoterHistory;
use leader::Leading;
use lost_state::LostState;
use membership::LeaderAddress;
use observer::Search;
use outage::Contacts;
use snapshots::Snapshots;
use voting::Campaign;

use crate::event::{Event, Level};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, Uuid};
use crate::io::{Cx, Room, Wake};
use crate::log::{Append, AppendError, LogEvent, Origin, ReadError, ReadId, Records};
use crate::mutant::Mutant;
use crate::peer::{Ask, Peers};
use crate::time::Instant;
use crate::wire::{ApiKey, MetadataRecord, Str};
use crate::work::ValidBatch;

/// The greatest `kraft.version` that is implemented: voters as records, with the directory of each (KIP-853).
pub const KRAFT_VERSION_MAX: i16 = 1;

/// How much of the log is read at a time when it is replayed, in bytes: some hundred records.
const PIECE_BYTES: u32 = 64 << 10;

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
    /// The log has other voters, whose requests this node must serve from now on.
    Joined,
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
    /// The records of the snapshot are handed on.
    Restoring,
    /// The log is emptied, to begin behind this snapshot.
    Emptying(SnapshotId),
    /// `bootstrap.checkpoint` is read.
    Bootstrap(ReadId),
    /// The log is searched for voter sets from this offset on; `None`: the next read is due.
    Scanning(Offset, Option<ReadId>),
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
    Witness { epoch: LeaderEpoch },
    Leader,
    Versions,
    Membership { epoch: LeaderEpoch, api: ApiKey },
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
    /// This node has no record of its votes: it has never taken part, or it has lost `quorum-state` and not recovered from that yet.
    blank: bool,
    lost_state: LostState,
    divergence: Divergence,
    contacts: Contacts,
    role: Role,
    /// The operator was told what that means.
    warned: bool,
    /// The writes of `quorum-state` and its copy that are in progress.
    saving: Vec<ReadId>,
    /// It has changed since.
    unsaved: bool,
    /// What leaves when it is on disk.
    held: Vec<(NodeId, Ask, Duration, Asked)>,
    peers: Peers<Asked>,
    /// The voters whose last response was INCONSISTENT_CLUSTER_ID.
    foreign_voters: BTreeSet<NodeId>,
    search: Search,
    history: VoterHistory,
    leader_address: Option<LeaderAddress>,
    addition: Addition,
    /// The log is being truncated.
    truncating: bool,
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
            history: VoterHistory::new(config.static_voter_set()),
            config,
            phase: Phase::Stopped,
            log: None,
            directory_id: Uuid::ZERO,
            cluster_id: None,
            state,
            blank: true,
            lost_state: LostState::default(),
            divergence: Divergence::default(),
            contacts: Contacts::default(),
            warned: false,
            role: Role::Unattached {
                stands_at: Instant(u64::MAX),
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

    /// The records that an empty cluster starts with; none if formatting wrote none.
    #[must_use]
    pub fn bootstrap(&self) -> &[MetadataRecord] {
        &self.bootstrap
    }

    /// When it wants to be woken: the next piece of the log or of a snapshot is due, or something about the other voters.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let piece = self.resume_at.map(|at| (at, Wake::Continue));
        if self.phase != Phase::Voting {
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
                Phase::Scanning(from, None) => self.scan(cx, store, from),
                Phase::Loading(None) => self.load(cx, store),
                Phase::Voting => self.hand_on(cx, store),
                _ => {}
            }
        }
        if self.phase == Phase::Voting {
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

    /// A file was replaced. False if it is not ours.
    fn on_file_replaced<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: ReadId,
        result: &Result<(), String>,
    ) -> bool {
        if !self.saving.contains(&id) {
            return self.on_offset_written(id)
                || self.on_copy_stored(cx, store, id, result)
                || self.on_snapshot_stored(cx, store, id, result);
        }
        match result {
            Ok(()) if self.saving.len() > 1 => self.saving.retain(|write| *write != id),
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
        match self.phase {
            Phase::Scanning(from, Some(read)) if read == id => {
                self.on_scanned(cx, store, from, result.clone());
            }
            Phase::Loading(Some(read)) if read == id => self.on_piece(cx, store, result.clone()),
            _ => return false,
        }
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

    /// The latest epoch that this voter has seen. KAFKA-10527: an epoch whose unsynced tail was lost must not be used again, so every life takes
    /// a new one.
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
