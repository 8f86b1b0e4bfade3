//! How a controller votes again after it has lost `quorum-state`. Common start scripts delete that file at every start.
//!
//! Kafka starts such a voter as if it had never voted, so it can vote twice in one epoch. And in Trialog the missing file also marks a
//! restored backup or a new disk, which may lack committed records. Two rules avoid both dangers.
//!
//! **The copy.** Every write of `quorum-state` also writes `trialog-vote`, and messages wait for both syncs. So the copy has every vote
//! that left this node, the node has forgotten nothing, and Raft's argument applies unchanged: a majority of the voters is enough. The
//! node distrusts the copy in a restored directory, and if the log has a later epoch, which means that other software has run there.
//!
//! **The survey.** Without a copy, the node neither votes nor stands until it has caught up with a leader, or until *every* other voter has
//! reported its epoch and log end to this process. Voters without a leader do that with each pre-vote. The node then votes only in epochs
//! above all reported ones, and only for logs that reach the greatest reported end. A voter reports only a synced end, so a power loss
//! cannot leave all logs below it.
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
use crate::{MetadataLog, QuorumConfig};

/// Whether this node keeps the copy, `trialog-vote`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyStatus {
    /// The node has none, and writes one only as a controller that is not the only voter.
    Unneeded,
    /// Even the only voter must write it: startup has found one, or the node has had to skip epochs.
    Due,
    /// The last write of `quorum-state` included it, and so will all later ones.
    Written,
}

impl StateWriter {
    /// Does this node have no record of its votes?
    pub fn is_lacking(&self) -> bool {
        self.record.is_lacking()
    }

    /// Did the last write include the copy?
    pub fn has_copy(&self) -> bool {
        self.copy == CopyStatus::Written
    }

    /// No committed record is missing, so this node can vote from now on.
    pub fn on_caught_up(&mut self) {
        self.record.become_known();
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
        let Some(copy) = file.and_then(|bytes| VoteCopy::parse(&String::from_utf8_lossy(bytes)))
        else {
            return;
        };
        self.min_log_end = copy.min_log_end;
        self.copy = CopyStatus::Due;
        if self.record != VoteRecord::Missing {
            return;
        }
        mutate!(cx.mutants, Mutant::AwaitLeaderWithoutState => return);
        mutate!(cx.mutants, Mutant::VoteWithoutState => return);
        let origin = store.origin(log);
        // The manual has the operator delete the list of incarnations after a restore that the file system does not reveal.
        let is_restored = origin.is_copy
            || origin.fingerprint != copy.fingerprint
            || (config.is_broker && !origin.lists_incarnations);
        if is_restored {
            // The next start may no longer see those signs.
            store.remove_file(cx, log, state_file::COPY_NAME);
        } else {
            self.state = copy.state;
            self.record = VoteRecord::Copied;
        }
    }

    /// Decides at the end of startup whether a missing `quorum-state` suspends this node's vote, and logs the result.
    pub fn assess_missing_state<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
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
        let was_missing = self.record.awaits_scan();
        self.record = self.record.after_scan(scanned, membership);
        if !was_missing || scanned == ScannedLog::Empty {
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
                "This node is the only voter, and continues from its metadata log.",
            ),
            (false, false) => (
                Level::Info,
                "This node continues from the copy in trialog-vote.",
            ),
            (false, true) => (
                Level::Warn,
                "There is no usable copy in trialog-vote, so this node may have forgotten a vote. It votes again once it has caught up with an active controller, or once all other voters are running.",
            ),
        };
        let message = format!("__cluster_metadata-0/quorum-state is missing. {result}");
        cx.out.event(Event::Note { level, message });
    }

    /// Starts to write the copy. A broker never votes, and a node that has always been the only voter
    /// continues from its log, so they write none. An outdated copy would let a node repeat an epoch.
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
        let copy = VoteCopy {
            state: self.state,
            fingerprint: store.origin(log).fingerprint,
            min_log_end: self.min_log_end,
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

    /// Does this node have metadata, but no record of its votes?
    pub fn is_surveying(&self, log: &LocalLog, membership: &Membership) -> bool {
        match self.record {
            VoteRecord::Lost => true,
            VoteRecord::Missing | VoteRecord::Blank => {
                membership.is_controller() && log.end() > Offset(0)
            }
            VoteRecord::Copied | VoteRecord::Known => false,
        }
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
