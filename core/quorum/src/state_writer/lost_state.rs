//! How a controller votes again if it may have forgotten votes or records.
//!
//! Raft needs a voter to remember both. One that was formatted again with its directory id, has
//! lost its metadata log or was restored from a backup does not. Suppose that A and B commit a
//! record while C is down, and B then forgets it. B and C would elect a leader without it. Kafka
//! lets such a voter vote at once, and also one whose start script has deleted `quorum-state`.
//!
//! **The rule.** A voter without a `quorum-state` of its own neither votes nor stands until it has
//! caught up with a leader, or has completed a survey. `survey` applies the rule, and has its one
//! exception: blank voters may begin a new cluster.
//!
//! **The copy.** Every write of `quorum-state` also writes `trialog-vote`, and messages wait for
//! both syncs. So the copy has every vote that left this node, and can replace a deleted
//! `quorum-state`, unless the log has a later epoch, which means that other software has run there.
//! The copy also identifies the directory in which it was written, and so reveals a restore.
//!
//! **The survey.** *Every* other voter must report its epoch and log end to this process. Voters
//! without a leader do that with each pre-vote. The node then votes only in epochs above all
//! reported ones, and only for logs that reach the greatest reported end. A voter reports only a
//! synced end, so a power loss cannot leave all logs below it.
//!
//! - *One leader per epoch.* Suppose that this node voted for C in epoch E and forgot it. C's report is later than that vote. If C still
//!   runs or has its state, it reports E or more. Otherwise C has restarted, so its campaign or leadership is over. A leader serves no record
//!   before the first of its epoch is synced, so either no node has a record of E, or C's log has, and C reports E or more. (Only a later
//!   leader truncates that record, and the argument then holds for its epoch.)
//! - *No committed record is lost.* A majority has synced it, so this node or a reporting voter has it, unless all of those lost their
//!   logs. A log that reaches the greatest end then has it too, by Raft's leader completeness.
//!
//! No fewer reports are enough: the missing voter could be C, or have the last replica of a committed record.
//!
//! In a dynamic quorum, C may be a new voter that this node's log does not list, so the survey misses it. The node therefore also skips
//! the 1,000 epochs after that of the greatest log. It does so only when it would stand or vote, so that it disturbs no leader,
//! and only until its own log is greater.

use bytes::Bytes;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::ReadId;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use super::StateWriter;
use super::vote_record::{ScannedLog, VoteRecord};
use crate::instrumentation::Mutant;
use crate::local_log::LocalLog;
use crate::log_end::{LogEnd, SyncedLogEnd};
use crate::membership::Membership;
use crate::state_file::{self, VoteCopy};
use crate::{DirectoryOrigin, MetadataLog, QuorumConfig};

const SUSPENDED: &str = "so this node may have forgotten a vote. It votes again once it has caught up with an active controller, or once all other voters are running.";

/// Whether this node keeps the copy, `trialog-vote`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyStatus {
    /// The node has no copy, and writes one only as a controller that is not the only voter.
    Unneeded,
    /// Even the only voter must write the copy: startup has found a copy, or the node has had to
    /// skip epochs.
    Due,
    /// The last write of `quorum-state` included the copy, and so will all later writes.
    Written,
}

impl StateWriter {
    /// Does this node have no record of its votes?
    pub fn is_lacking(&self) -> bool {
        self.record.is_lacking()
    }

    /// Has this node neither voted nor caught up since it started with an empty log?
    pub fn is_blank(&self) -> bool {
        self.record == VoteRecord::Blank
    }

    /// Did the last write include the copy?
    pub fn has_copy(&self) -> bool {
        self.copy == CopyStatus::Written
    }

    /// No committed record is missing, so this node can vote from now on.
    pub fn on_caught_up(&mut self) {
        self.record.become_known();
    }

    /// Whether a log whose last record has `epoch` ends before the records of the leader with which
    /// this node has begun to catch up.
    pub fn may_lack_committed(&self, epoch: LeaderEpoch) -> bool {
        self.required_epoch.is_some_and(|required| epoch < required)
    }

    /// Has this node begun to catch up with the leader of its epoch?
    pub fn requires_current_epoch(&self) -> bool {
        self.required_epoch >= Some(self.state.epoch)
    }

    /// Starts to store that this node catches up with the leader of its epoch.
    pub fn require_current_epoch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        membership: &Membership,
    ) {
        self.required_epoch = Some(self.state.epoch);
        self.is_file_restored |= self.is_lacking();
        self.copy = CopyStatus::Due;
        let write = self.save_vote_copy(cx, store, log, membership);
        self.saving.extend(write);
    }

    /// Takes the content of `trialog-vote` at startup. A corrupt copy counts as missing.
    pub fn load_copy<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        config: &QuorumConfig,
        file: Option<&Bytes>,
    ) {
        let copy = file.and_then(|bytes| VoteCopy::parse(&String::from_utf8_lossy(bytes)));
        if let Some(copy) = copy {
            self.min_log_end = copy.min_log_end;
            self.required_epoch = copy.required_epoch;
            self.copy = CopyStatus::Due;
        }
        let origin = store.origin(log);
        if self.record == VoteRecord::Known {
            if is_restored(origin, copy) {
                mutate!(cx.mutants, Mutant::TrustRestoredVotes => return);
                self.record = VoteRecord::Restored;
            }
            return;
        }
        let Some(copy) = copy else {
            return;
        };
        mutate!(cx.mutants, Mutant::AwaitLeaderWithoutState => return);
        mutate!(cx.mutants, Mutant::VoteWithoutState => return);
        // Without `quorum-state`, weaker signs count too. The manual has the operator delete the list
        // of incarnations after a restore that the file system does not reveal.
        let may_be_restored = is_restored(origin, Some(copy))
            || (copy.created_ns.is_none() && origin.fingerprint != copy.fingerprint)
            || (config.is_broker && !origin.lists_incarnations);
        if !may_be_restored {
            self.state = copy.state;
            self.record = VoteRecord::Copied;
        } else if !copy.is_restored {
            // The next start may no longer see those signs, so it must not trust this copy. A copy
            // that says how far the log must reach is marked as restored instead of removed.
            if copy.required_epoch.is_some() || copy.min_log_end.is_some() {
                self.is_file_restored = true;
            } else {
                store.remove_file(cx, log, state_file::COPY_NAME);
            }
        }
    }

    /// Decides at the end of startup whether this node may have forgotten a vote, and logs why.
    pub fn assess_vote_record<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: &LocalLog,
        membership: &Membership,
        log_end: Offset,
    ) {
        let scanned = if log_end == Offset(0) {
            ScannedLog::Empty
        } else if log.last_epoch(store) > self.state.epoch {
            ScannedLog::BeyondEpoch
        } else {
            ScannedLog::WithinEpoch
        };
        let found = self.record;
        self.record = found.after_scan(scanned, membership);
        mutate!(cx.mutants, Mutant::TrustFormattedVoter
            if found == VoteRecord::Missing && self.is_blank() && membership.kraft_version() > 0
            => self.record = VoteRecord::Known);
        if found == VoteRecord::Restored {
            if let Some(log) = log.id().filter(|_| self.is_lacking()) {
                self.is_file_restored = true;
                let write = self.save_vote_copy(cx, store, log, membership);
                self.saving.extend(write);
                let message = format!("The metadata log was restored or copied, {SUSPENDED}");
                crate::note(cx, message);
            }
            return;
        }
        if let Some(log) = log
            .id()
            .filter(|_| found.awaits_scan() && self.is_file_restored)
        {
            let write = self.save_vote_copy(cx, store, log, membership);
            self.saving.extend(write);
        }
        if !found.awaits_scan() || scanned == ScannedLog::Empty {
            return;
        }
        mutate!(cx.mutants, Mutant::VoteWithoutState if self.is_lacking()
            => self.record = VoteRecord::Known);
        if membership.kraft_version() > 0 {
            self.copy = CopyStatus::Due;
        }
        let (level, result) = match (membership.is_alone(), self.is_lacking()) {
            (true, _) => (
                Level::Info,
                "This node is the only voter, and continues from its metadata log.".to_owned(),
            ),
            (false, false) => (
                Level::Info,
                "This node continues from the copy in trialog-vote.".to_owned(),
            ),
            (false, true) => (
                Level::Warn,
                format!("There is no usable copy in trialog-vote, {SUSPENDED}"),
            ),
        };
        let message = format!("__cluster_metadata-0/quorum-state is missing. {result}");
        cx.out.event(Event::Note { level, message });
    }

    /// Starts to write the copy. A broker never votes, and a node that has always been the only
    /// voter continues from its log, so they write no copy. An outdated copy would let a node
    /// repeat an epoch.
    pub(super) fn save_vote_copy<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        membership: &Membership,
    ) -> Option<ReadId> {
        let is_unneeded = membership.is_alone() && self.copy == CopyStatus::Unneeded;
        if !membership.is_controller() || is_unneeded {
            return None;
        }
        mutate!(cx.mutants, Mutant::KeepOutdatedVoteCopy if membership.is_alone() => {
            self.copy = CopyStatus::Due;
            return None;
        });
        self.copy = CopyStatus::Written;
        let origin = store.origin(log);
        let copy = VoteCopy {
            state: self.state,
            fingerprint: origin.fingerprint,
            created_ns: Some(origin.created_ns),
            is_restored: self.is_file_restored,
            min_log_end: self.min_log_end,
            required_epoch: self.required_epoch,
        };
        Some(store.replace_file(cx, log, state_file::COPY_NAME, Bytes::from(copy.to_text())))
    }

    /// Every other voter has reported, and the longest of their logs ends at `greatest`.
    pub fn end_survey<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: LogId,
        membership: &Membership,
        greatest: Option<SyncedLogEnd>,
    ) {
        self.record.become_known();
        self.min_log_end = greatest.map(SyncedLogEnd::get);
        if self.state.leader == NodeId::NONE {
            // The forgotten vote may be from this epoch.
            self.state.set_vote(Some(membership.replica_key()));
        }
        // The copy goes first: with only `quorum-state` on disk, a restart would lose the minimum.
        let write = self.save_vote_copy(cx, store, log, membership);
        self.saving.extend(write);
        self.save(cx, store, log, membership);
        let (level, epoch) = (Level::Info, self.state.epoch);
        let message = format!(
            "All other voters have responded. This node writes a new quorum-state, and votes in the epochs after {epoch}."
        );
        cx.out.event(Event::Note { level, message });
    }

    /// The last epoch of the greatest log that a survey has found, unless this node's `end` is beyond it.
    pub fn surveyed_log_epoch(&self, end: LogEnd) -> Option<LeaderEpoch> {
        self.min_log_end
            .filter(|greatest| end <= *greatest)
            .map(|greatest| greatest.epoch)
    }

    /// Could a log that ends at `end` lack committed records, according to the survey?
    pub fn is_below_survey(&self, end: LogEnd) -> bool {
        Some(end) < self.min_log_end
    }
}

/// Whether the directory is a copy of the one in which this voter last saved its vote.
///
/// A new fingerprint alone proves nothing: some file systems renumber their inodes at each mount,
/// and their intact voters must not wait. Nor does a new time, which may be that of a `chown`.
fn is_restored(origin: DirectoryOrigin, copy: Option<VoteCopy>) -> bool {
    let is_foreign = |copy: VoteCopy| {
        copy.fingerprint != origin.fingerprint
            && copy.created_ns.is_some_and(|ns| ns != origin.created_ns)
    };
    origin.has_copied_files || copy.is_some_and(|copy| copy.is_restored || is_foreign(copy))
}
