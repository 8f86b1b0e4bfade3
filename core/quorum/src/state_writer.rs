//! This node's epoch, leader and vote, and their writes to `quorum-state` (KIP-595).
//!
//! One write is in progress at a time. Requests wait here until the latest state is synced.

mod lost_state;
mod vote_record;

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::peer::PeerRequest;
use trialog_log::ReadId;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Uuid};

use super::membership::Membership;
use super::{LogEnd, MetadataLog, QuorumState, ReplicaKey, SentRequest, state_file};
use lost_state::CopyStatus;
use vote_record::VoteRecord;

/// A request that is sent once `quorum-state` is synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HeldRequest {
    pub to: NodeId,
    pub request: PeerRequest,
    pub waiter: SentRequest,
}

/// The situation after a write has completed.
pub(super) enum SaveProgress {
    /// The other of the two files is still being written.
    Pending,
    /// The state has changed meanwhile, and must be saved again.
    Outdated,
    /// The latest state is synced, so these requests may be sent.
    Synced(Vec<HeldRequest>),
}

/// The election state. A change reaches the disk with the next [`StateWriter::save`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StateWriter {
    state: QuorumState,
    /// Whether `state` has all votes of this node.
    record: VoteRecord,
    copy: CopyStatus,
    /// The result of the survey: this node elects no shorter log, not even its own. The copy keeps
    /// it across restarts, so it can hold with any `record`.
    min_log_end: Option<LogEnd>,
    /// The epoch of the last leader with which this node has begun to catch up. The copy keeps it
    /// across restarts.
    required_epoch: Option<LeaderEpoch>,
    /// The `quorum-state` on disk is missing or from a backup. The copy says so until that file is
    /// replaced, because the next start must not trust the copy, and may no longer see the signs of a
    /// restore.
    is_file_restored: bool,
    /// The writes of `quorum-state` and its copy that are in progress.
    saving: Vec<ReadId>,
    /// `state` has changed since those writes began.
    unsaved: bool,
    held: Vec<HeldRequest>,
}

impl StateWriter {
    pub fn new() -> StateWriter {
        let state = QuorumState {
            epoch: LeaderEpoch(0),
            leader: NodeId::NONE,
            voted: NodeId::NONE,
            voted_directory: Uuid::ZERO,
        };
        StateWriter {
            state,
            record: VoteRecord::Blank,
            copy: CopyStatus::Unneeded,
            min_log_end: None,
            required_epoch: None,
            is_file_restored: false,
            saving: Vec::new(),
            unsaved: false,
            held: Vec::new(),
        }
    }

    /// Takes the content of `quorum-state` at startup.
    pub fn load(&mut self, file: Option<&Bytes>, membership: &Membership) -> Result<(), String> {
        if let Some(bytes) = file {
            let text = String::from_utf8_lossy(bytes);
            self.record = VoteRecord::Known;
            self.state = QuorumState::parse(&text).map_err(|why| {
                format!("quorum-state is damaged: {why}. It records this voter's epoch and vote; restore it from a backup")
            })?;
        } else if membership.is_controller() {
            self.record = VoteRecord::Missing;
        }
        Ok(())
    }

    /// The latest state, which may not be synced yet.
    pub fn current(&self) -> &QuorumState {
        &self.state
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.state.epoch
    }

    pub fn leader(&self) -> NodeId {
        self.state.leader
    }

    /// Enters an epoch whose leader is unknown, with its vote unused or counted as cast.
    pub fn enter_epoch(&mut self, epoch: LeaderEpoch, vote: Option<ReplicaKey>) {
        self.state.epoch = epoch;
        self.state.leader = NodeId::NONE;
        self.state.set_vote(vote);
    }

    /// Goes back to an epoch, and forgets the leader. Only a node that never votes may do that.
    pub fn return_to_epoch(&mut self, epoch: LeaderEpoch) {
        self.state.epoch = epoch;
        self.state.leader = NodeId::NONE;
    }

    pub fn vote(&mut self, candidate: ReplicaKey) {
        self.state.set_vote(Some(candidate));
        self.record.become_known();
    }

    pub fn follow(&mut self, epoch: LeaderEpoch, leader: NodeId) {
        if epoch > self.state.epoch {
            self.state.set_vote(None);
        }
        self.state.epoch = epoch;
        self.state.leader = leader;
    }

    pub fn lead(&mut self, me: NodeId) {
        self.state.leader = me;
        self.state.set_vote(None);
        self.record.become_known();
    }

    /// Writes the state. A node whose disk may have been replaced writes none until it has caught
    /// up.
    pub fn save<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        membership: &Membership,
    ) {
        if self.record.is_lacking() {
            return;
        }
        if self.is_saving() {
            self.unsaved = true;
            return;
        }
        let text = self
            .state
            .to_text(membership.kraft_version(), membership.voters().ids());
        let name = state_file::FILE_NAME;
        let write = store.replace_file(cx, log, name, Bytes::from(text));
        let copy = self.save_vote_copy(cx, store, log, membership);
        self.saving.extend([write].into_iter().chain(copy));
    }

    pub fn is_saving(&self) -> bool {
        !self.saving.is_empty()
    }

    /// Is no write in progress or due?
    pub fn is_synced(&self) -> bool {
        !self.is_saving() && !self.unsaved
    }

    /// Is `write` one of the writes in progress?
    pub fn awaits(&self, write: ReadId) -> bool {
        self.saving.contains(&write)
    }

    pub fn send_after_sync(&mut self, request: HeldRequest) {
        self.held.push(request);
    }

    pub fn on_synced(&mut self, write: ReadId) -> SaveProgress {
        self.saving.retain(|other| *other != write);
        if self.is_saving() {
            SaveProgress::Pending
        } else if std::mem::take(&mut self.unsaved) {
            SaveProgress::Outdated
        } else if self.is_file_restored && !self.record.is_lacking() {
            self.is_file_restored = false;
            SaveProgress::Outdated
        } else {
            SaveProgress::Synced(std::mem::take(&mut self.held))
        }
    }

    /// Asserts that the held requests will be released.
    pub fn check(&self) {
        assert!(
            self.held.is_empty() || !self.is_synced(),
            "requests wait for a write of quorum-state that is not in progress"
        );
    }
}
