//! Suspends the vote of a voter that may have forgotten votes or records, and runs its survey: how
//! the other voters' log ends reach it, and which epochs it skips afterwards. `lost_state` has the
//! rule and its proof.
//!
//! A blank voter cannot know whether it is new. So it may elect a candidate whose log is empty too,
//! unless a voter has reported records. That takes a majority of empty logs: a new cluster, or one
//! that has lost its quorum anyway. In a static quorum such a candidate needs every vote.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use super::epochs::EPOCH_LIMIT;
use super::log_end::{LogEnd, SyncedLogEnd};
use super::{MetadataLog, Quorum, ReplicaKey};
use crate::instrumentation::Mutant;

/// A voter of a dynamic quorum skips so many epochs if it has lost the record of its votes.
///
/// Suppose that the voters are A and B, and B removes itself in epoch 10. A elects B in epoch 11,
/// fetches the removal, and forgets its vote. Its log ends in epoch 10, but observers may have
/// records of epoch 11, and no other voter can report that epoch.
const FORGOTTEN_EPOCHS_MAX: i32 = 1_000;

impl Quorum {
    /// May this controller have forgotten votes or records?
    pub(super) fn is_surveying(&self) -> bool {
        self.config.is_controller && self.state.is_lacking()
    }

    /// Whether what this node may have forgotten forbids its vote for a log that ends at `end`, which
    /// may be its own.
    pub(super) fn is_vote_suspended(&self, cx: &mut Cx, end: LogEnd) -> bool {
        let begins_cluster =
            self.has_blank_log() && end.offset == Offset(0) && !self.reports.has_records();
        // A node can become the only voter during its survey, which no report then ends.
        let awaits_reports = self.is_surveying() && !begins_cluster && !self.is_alone();
        mutate!(cx.mutants, Mutant::VoteWithBlankDisk if self.has_blank_log()
            => let awaits_reports = false);
        awaits_reports || self.is_known_short(cx, end)
    }

    /// Whether a log that ends at `end` lacks records that are, or may be, committed.
    ///
    /// The only voter needs no other vote, so nothing else would stop it. Suppose that A was the only
    /// voter, added B and C, and has lost its log. It catches up from a snapshot of the time when it
    /// was alone, and would then lead without all later records. So a voter that catches up first
    /// stores its leader's epoch, and does not stand alone before it has a record of that epoch.
    ///
    /// That is enough. The first such record follows all that earlier leaders have committed. From
    /// there on, the voters include the leader, unless that is removed; it then resigns as soon as
    /// its removal is committed. The leader's high watermark would not do: a new leader reports none.
    pub(super) fn is_known_short(&self, cx: &mut Cx, end: LogEnd) -> bool {
        // The voters of a static quorum come from the configuration, and not from the log.
        let is_alone_in_log = self.is_alone() && self.kraft_version() > 0;
        let lacks_committed = is_alone_in_log && self.state.may_lack_committed(end.epoch);
        mutate!(cx.mutants, Mutant::LeadAloneBehindLeader => let lacks_committed = false);
        lacks_committed || self.state.is_below_survey(end)
    }

    /// Stores the leader's epoch, if this controller is catching up with that leader. True if the
    /// leader's `response` must be dropped: a crash may leave any prefix of it, so the write comes
    /// first.
    pub(super) fn stores_required_epoch<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        response: &PartitionData,
    ) -> bool {
        let has_snapshot = response.snapshot_id.end_offset >= 0;
        let changes_log = has_snapshot
            || response.diverging_epoch.epoch >= 0
            || (response.records.as_ref()).is_some_and(|records| !records.is_empty());
        // Also in a static quorum, because the response may upgrade it.
        let is_catching_up = has_snapshot
            || self.is_surveying()
            || self
                .state
                .may_lack_committed(self.last_written_epoch(store));
        let is_due = self.config.is_controller
            && changes_log
            && is_catching_up
            && !self.state.requires_current_epoch();
        if let Some(log) = self.log.id().filter(|_| is_due && !self.is_saving()) {
            self.state
                .require_current_epoch(cx, store, log, &self.membership);
        }
        is_due
    }

    fn has_blank_log(&self) -> bool {
        self.state.is_blank() && self.log.end() == Offset(0)
    }

    /// Whether a majority of the voters, this blank one included, is known to have empty logs. They
    /// may have been the only ones with a committed record, so no survey can clear them.
    pub(super) fn is_majority_blank(&self) -> bool {
        let others = self.membership.other_voters().into_iter();
        let empty = others.filter(|voter| self.reports.has_empty_log(voter.id));
        self.has_blank_log() && self.is_voter() && empty.count() + 1 >= self.voters().majority()
    }

    /// Records that the log of `voter` ends at or before `end`. This node must already be in that voter's epoch, or a later one.
    pub(super) fn on_voter_report<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        voter: ReplicaKey,
        end: SyncedLogEnd,
    ) {
        if !self.voters().contains(voter) {
            return;
        }
        self.reports
            .insert(cx.now.mono, &self.membership, voter.id, end);
        let Some(log) = self.log.id().filter(|_| self.is_surveying()) else {
            return;
        };
        let is_complete = self.reports.unreported(&self.membership).is_empty();
        // The write that records a restore must end first. The voters repeat their reports.
        if !is_complete || self.is_majority_blank() || self.is_saving() {
            return;
        }
        mutate!(cx.mutants, Mutant::AwaitLeaderWithoutState => return);
        self.state
            .end_survey(cx, store, log, &self.membership, self.reports.greatest());
    }

    /// A removed voter starts no election, but the survey of a voter that has missed the removal
    /// waits for its log end. So it sends a pre-vote to that one voter, and ignores the response.
    ///
    /// It reports only its committed records, which include its removal. It has fetched the later
    /// ones as an observer, so no voter may have them, and the survey would then reject every log.
    pub(super) fn report_longer_log<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        voter: NodeId,
        voter_end: LogEnd,
    ) {
        if voter_end < self.log_end(store)
            && !self.membership.may_campaign(self.log.high_watermark())
            && let Some(end) = self.committed_log_end(store)
        {
            mutate!(cx.mutants, Mutant::HideLogOfRemovedVoter => return);
            self.send_vote_requests(cx, store, end, true, |other| other == voter);
        }
    }

    /// A new voter whose log does not list it yet starts no election either, so a removed voter has
    /// no reason to report to its survey. The new voter therefore sends the pre-votes that request
    /// reports when a candidate needs its vote.
    ///
    /// The candidate gets one too, because it may be surveying. Suppose that A adds D, and then loses
    /// its vote files, while neither B nor D has that change. B cannot reach D, so D's survey ends
    /// only with a new leader. The election needs A, and A's survey needs D's report.
    pub(super) fn request_reports<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &L,
        candidate: NodeId,
        candidate_end: LogEnd,
    ) {
        if candidate_end > self.log_end(store)
            && self.is_surveying()
            && !self.membership.may_campaign(self.log.high_watermark())
            && (self.reports).begin_requests(cx.now.mono, self.config.election_timeout / 2)
        {
            let unreported = self.reports.unreported(&self.membership);
            self.request_votes(cx, store, true, |voter| {
                voter == candidate || unreported.contains(&voter)
            });
        }
    }

    /// Returns whether this node may have forgotten a vote in its epoch. It then moves on to the last
    /// such epoch, and the candidate follows.
    pub(super) fn skip_unsurveyed_epochs<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
    ) -> bool {
        let (current, last) = (self.state.epoch(), self.last_unsurveyed_epoch(cx, store));
        if current < last && last < EPOCH_LIMIT {
            self.enter_epoch(cx, store, last);
        }
        current <= last
    }

    /// The last epoch in which this node may have elected a voter that its survey did not know of.
    pub(super) fn last_unsurveyed_epoch<L: MetadataLog>(
        &self,
        cx: &mut Cx,
        store: &L,
    ) -> LeaderEpoch {
        let end = self.log_end(store);
        match self.state.surveyed_log_epoch(end) {
            Some(epoch) if self.kraft_version() > 0 => {
                mutate!(cx.mutants, Mutant::ReuseEpochOfUnlistedVoter => return LeaderEpoch::NONE);
                LeaderEpoch(epoch.0.saturating_add(FORGOTTEN_EPOCHS_MAX))
            }
            _ => LeaderEpoch::NONE,
        }
    }

    /// The last epoch in which this node may have voted, if `known` is the last that it remembers.
    pub(super) fn last_possible_epoch(&self, cx: &mut Cx, known: LeaderEpoch) -> LeaderEpoch {
        let is_unknown = self.is_alone() && self.state.is_lacking() && self.kraft_version() > 0;
        mutate!(cx.mutants, Mutant::ReuseEpochOfRemovedLeader => let is_unknown = false);
        if is_unknown {
            LeaderEpoch(known.0.saturating_add(FORGOTTEN_EPOCHS_MAX))
        } else {
            known
        }
    }
}
