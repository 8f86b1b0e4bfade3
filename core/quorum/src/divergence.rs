//! Keeps this node's committed metadata from a leader that lacks it, because the leader's disk was formatted again or restored.
//!
//! This node's log may then be the last replica, so the node exits instead of changing it, at every start. Raft's log matching cannot
//! protect it: a new history reuses the same epochs and offsets, and a restart forgets the high watermark. Each way in which a leader can
//! change the log has its own check.
//!
//! | The leader's log is | It would | Check |
//! |---|---|---|
//! | shorter | truncate this one | No truncation goes below [`Divergence::committed_end`], which survives a restart, or removes an observer's records of the leader's own epoch. |
//! | longer, or in a later epoch | append to this one, or truncate its tail | An observer first compares one batch, the witness, with the leader's. |
//! | trimmed beyond this one | replace it with a snapshot | The snapshot must have this broker, or the topic of one of its partitions. |
//!
//! A broker can miss the loss in two cases: if it was down and the leader lacks only the last 5 s
//! of its metadata, and if the leader's restored log starts beyond the end of the broker's.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::ReadId;
use trialog_wire::batch::{self, BatchView};
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::{FetchResponse, MetadataRecord};

use super::follower::Fetching;
use super::local_log::LocalLog;
use super::membership::Membership;
use super::{Batch, CheckpointReader, Control, MetadataLog, Phase, Quorum, Role, SentRequest};
use crate::instrumentation::Mutant;

/// Exists from a rejection until a leader has the committed records again. It holds their end offset, in decimal.
/// `founding` leaves it in an empty log.
pub(super) const MARKER_NAME: &str = "trialog-diverged";
/// A broker's recent high watermark, in decimal. It reveals a controller that was restored from a backup while the broker was down.
pub(super) const COMMITTED_NAME: &str = "trialog-committed";
/// The minimum time between two writes of that file.
const COMMITTED_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies a batch. The timestamp distinguishes histories that have the same epoch at the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Witness {
    pub base: Offset,
    pub epoch: LeaderEpoch,
    pub timestamp: i64,
}

/// The evidence about this node's history, apart from the high watermark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Divergence {
    /// The files on disk show the log to be committed below this offset.
    proven_end: Option<Offset>,
    /// The latest batch that is known to be committed, or else the first one after the snapshot.
    witness: Option<Witness>,
    /// The last batch of the startup scan. It becomes the witness if the leader has trimmed the first one.
    last_scanned: Option<Witness>,
    /// During the startup scan: the last leader change, until a metadata record follows it.
    epoch_start: Option<Witness>,
    has_marker: bool,
    /// The write of `trialog-committed` that is in progress.
    committed_write: Option<ReadId>,
    /// The next such write starts no sooner.
    committed_due: Instant,
    /// The write of the marker, and the message with which the node then exits.
    exit: Option<(ReadId, String)>,
}

impl Witness {
    fn of(view: &BatchView) -> Witness {
        Witness {
            base: view.header.base_offset,
            epoch: view.header.leader_epoch,
            timestamp: view.header.max_timestamp,
        }
    }
}

impl Divergence {
    /// Takes the content of the marker at startup.
    pub fn load_marker(&mut self, file: &Bytes) {
        self.has_marker = true;
        self.load_committed(file);
    }

    pub fn has_marker(&self) -> bool {
        self.has_marker
    }

    /// Takes a committed offset from a file. A corrupt file proves nothing.
    pub fn load_committed(&mut self, file: &Bytes) {
        let end = String::from_utf8_lossy(file).trim().parse().ok();
        self.proven_end = self.proven_end.max(end.map(Offset));
    }

    /// A snapshot replaces the log.
    pub fn forget_batches(&mut self) {
        (self.witness, self.last_scanned, self.epoch_start) = (None, None, None);
    }

    /// Takes the next batch of the startup scan. A controller writes metadata only once the first record of its epoch is committed, in
    /// Kafka too. So metadata records prove the commit of the leader change before them.
    pub fn scan(&mut self, view: &BatchView, controls: &[Control]) {
        self.witness.get_or_insert(Witness::of(view));
        self.last_scanned = Some(Witness::of(view));
        if matches!(controls.first(), Some(Control::LeaderChange(_))) {
            self.epoch_start = Some(Witness::of(view));
        } else if let Some(start) = self.epoch_start.take_if(|_| !view.header.is_control()) {
            self.witness = Some(start);
            self.proven_end = self.proven_end.max(Some(start.base.next()));
        }
    }

    /// The log now ends at `end`.
    pub fn truncate(&mut self, end: Offset) {
        self.witness.take_if(|witness| witness.base >= end);
        self.last_scanned.take_if(|last| last.base >= end);
    }

    /// A committed batch becomes the witness.
    pub fn on_applied(&mut self, batch: &Batch) {
        self.witness = Some(Witness {
            base: batch.base,
            epoch: batch.epoch,
            timestamp: batch.timestamp,
        });
    }

    /// The offset below which this node knows its log to be committed.
    pub fn committed_end(&self, log: &LocalLog) -> Offset {
        let proven = self.proven_end.unwrap_or(Offset(0));
        log.high_watermark().max(proven.min(log.end()))
    }

    /// Does the leader's response for the `requested` witness show another history?
    fn is_contradicted(
        &self,
        cx: &mut Cx,
        log: &LocalLog,
        requested: Witness,
        partition: PartitionData,
    ) -> bool {
        let records = partition.records.unwrap_or_default().to_bytes();
        let first = batch::batches(&records).next().and_then(Result::ok);
        // This node may have applied further batches meanwhile, and so have a newer witness than the one that the response is about.
        mutate!(cx.mutants, Mutant::CompareLatestWitness if self.witness.is_none() => return false);
        mutate!(cx.mutants, Mutant::CompareLatestWitness
            => let requested = self.witness.unwrap_or(requested));
        let is_committed = requested.base < self.committed_end(log);
        match first.as_ref().map(Witness::of) {
            Some(theirs) if theirs == requested => false,
            // A later leader may have replaced an uncommitted batch. The leader compares no epochs for offset 0.
            Some(theirs) if requested.base == Offset(0) => {
                is_committed || theirs.epoch == requested.epoch
            }
            Some(theirs) => is_committed || theirs.epoch <= requested.epoch,
            // The leader has trimmed that offset, or has not reached it. The next fetch decides.
            None => is_committed && partition.diverging_epoch.epoch >= 0,
        }
    }

    /// Must this node keep its log rather than replace it with the leader's snapshot `file`?
    pub fn is_foreign_snapshot<L: MetadataLog>(
        &self,
        cx: &mut Cx,
        store: &L,
        log: &LocalLog,
        membership: &Membership,
        file: Bytes,
    ) -> bool {
        if log.end() == Offset(0) {
            return false;
        }
        // A snapshot cannot show that the records of an earlier rejection are back.
        let is_foreign = self.has_marker
            || (!membership.is_voter()
                && lacks_broker(file, membership.replica_key().id, &store.topic_ids()));
        mutate!(cx.mutants, Mutant::TrustForeignSnapshot => let is_foreign = false);
        is_foreign
    }

    /// The leader's log continues this one, so an earlier rejection is resolved.
    pub fn clear<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log: &LocalLog) {
        if std::mem::take(&mut self.has_marker)
            && let Some(log) = log.id()
        {
            store.remove_file(cx, log, MARKER_NAME);
        }
    }

    /// Writes a broker's high watermark to disk, if that is due.
    pub fn save_committed_end<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        log: &LocalLog,
    ) {
        let end = log.high_watermark().min(log.synced());
        let is_due = self.committed_due <= cx.now.mono
            && self.committed_write.is_none()
            && self.proven_end.unwrap_or(Offset(0)) < end;
        if let Some(log) = log.id().filter(|_| is_due) {
            let content = Bytes::from(format!("{end}\n"));
            self.committed_write = Some(store.replace_file(cx, log, COMMITTED_NAME, content));
            self.proven_end = Some(end);
            self.committed_due = cx.now.mono + COMMITTED_INTERVAL;
        }
    }

    /// A write has ended, successfully or not. False if it was not that of the high watermark.
    pub fn on_committed_end_written(&mut self, write: ReadId) -> bool {
        self.committed_write.take_if(|id| *id == write).is_some()
    }

    /// A write has ended, successfully or not. If it was the marker's, returns the exit message.
    pub fn on_marker_written(&mut self, write: ReadId) -> Option<String> {
        let exit = self.exit.take_if(|(id, _)| *id == write);
        exit.map(|(_, message)| message)
    }
}

impl Quorum {
    /// Requests the leader's batch at the offset of the witness, if this observer has not compared it lately. True if it did.
    pub(super) fn request_witness<L: MetadataLog>(&mut self, cx: &mut Cx, store: &L) -> bool {
        let (Role::Follower(following), Some(witness)) = (&self.role, self.divergence.witness)
        else {
            return false;
        };
        // A voter skips this round trip, which would delay every failover: one new disk among several voters cannot begin a history.
        if cx.now.mono < following.verified_until || self.is_voter() {
            return false;
        }
        mutate!(cx.mutants, Mutant::SkipHistoryCheck => return false);
        let (leader, epoch) = (following.leader, self.state.epoch());
        let mut request = self.fetch_request(store, 0, 1);
        // Without a replica id, the leader does not take the offset for this node's progress.
        request.replica_state.replica_id = NodeId::NONE.0;
        for partition in request
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            partition.replica_directory_id = Uuid::ZERO;
            partition.fetch_offset = witness.base.0;
            partition.last_fetched_epoch = witness.epoch.0;
        }
        self.role.set_fetching(Fetching::Verifying(witness));
        let timeout = self.config.request_timeout;
        self.send(
            cx,
            leader,
            request.into(),
            timeout,
            SentRequest::Witness { epoch },
        );
        true
    }

    /// The leader has responded to [`Quorum::request_witness`], or has failed to.
    pub(super) fn on_witness<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        epoch: LeaderEpoch,
        response: Option<FetchResponse>,
    ) {
        let requested = match &self.role {
            Role::Follower(following)
                if epoch == self.state.epoch()
                    && let Fetching::Verifying(witness) = following.fetching =>
            {
                witness
            }
            _ => return,
        };
        let Some(partition) = self.accept_response(cx, store, response) else {
            return;
        };
        if differs_by_corruption(&partition, requested) {
            let retry_at = cx.now.mono + Duration::from_secs(1);
            self.role.set_fetching(Fetching::Due(retry_at));
            let message = format!(
                "the metadata batch at offset {} from the active controller is damaged; fetching it again",
                requested.base
            );
            return super::note(cx, message);
        }
        // The leader's log may start between the witness and this log's end, so that the next fetch would append to this log unchecked.
        let is_trimmed = partition.snapshot_id.end_offset >= 0;
        let next_witness = self
            .divergence
            .last_scanned
            .take_if(|last| is_trimmed && last.base > requested.base);
        mutate!(cx.mutants, Mutant::TrustTrimmedWitness => let next_witness = None);
        if let Some(last) = next_witness {
            self.divergence.witness = Some(last);
            self.role.set_fetching(Fetching::Due(cx.now.mono));
            return self.fetch_if_due(cx, store);
        }
        if self
            .divergence
            .is_contradicted(cx, &self.log, requested, partition)
        {
            return self.reject_leader(cx, store);
        }
        if let Role::Follower(following) = &mut self.role {
            following.verified_until = cx.now.mono + self.config.fetch_timeout;
            following.fetching = Fetching::Due(cx.now.mono);
        }
        self.fetch_if_due(cx, store);
    }

    /// Stops this node, because the leader lacks committed records. The node exits once the marker is on disk.
    pub(super) fn reject_leader<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let (leader, log_end) = (self.leader().unwrap_or(NodeId::NONE), self.log.end());
        let message = format!(
            "active controller {leader} lacks records that were committed: its disk was formatted again, or restored from an older copy. \
             This node may have their last copy (its metadata log ends at offset {log_end}), so it keeps them, and exits at every start until you decide. \
             To keep this node's metadata, stop all nodes, and either put the controller's original disk back, or run `trialog recover --from DIR` on the controller, with a copy of this node's log directory. \
             To continue with the controller's metadata instead, stop all nodes, run `trialog recover` on the controller, so that it repeats no producer id or epoch, and then `trialog recover --join` on every other node: partitions of topics that the controller lacks are then renamed to *-stray and no longer served"
        );
        // Only the check of a snapshot uses this broker's registration and topics.
        let message = match self.snapshot_fetch.is_some() && !self.is_voter() {
            true => format!(
                "the active controller knows neither this broker nor its topics. If this broker was unregistered and its topics were deleted, run `trialog recover --join` on it, and start it. Otherwise {message}"
            ),
            false => message,
        };
        self.exit_at_every_start(cx, store, message);
    }

    /// Writes the marker, and then exits with `message`.
    pub(super) fn exit_at_every_start<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        message: String,
    ) {
        let Some(log) = self.log.id().filter(|_| self.phase != Phase::Failed) else {
            return;
        };
        let content = format!(
            "{}\n",
            self.divergence
                .committed_end(&self.log)
                .min(self.log.synced())
        );
        let write = store.replace_file(cx, log, MARKER_NAME, Bytes::from(content));
        self.divergence.exit = Some((write, message));
        self.phase = Phase::Failed;
    }
}

/// True if `broker` has partitions of `topics`, and the snapshot has neither its registration nor any of them.
fn lacks_broker(snapshot: Bytes, broker: NodeId, topics: &BTreeSet<Uuid>) -> bool {
    let mut reader = CheckpointReader::new(snapshot);
    let mut records = std::iter::from_fn(|| reader.resume().ok().flatten()).flatten();
    !topics.is_empty()
        && !records.any(|record| match record {
            MetadataRecord::RegisterBroker(record) => record.broker_id == broker.0,
            MetadataRecord::Topic(record) => topics.contains(&record.topic_id),
            _ => false,
        })
}

/// Whether the first batch is corrupt and unlike the witness, so that it neither confirms nor
/// contradicts this log. A matching header is enough, because this node has the records.
fn differs_by_corruption(partition: &PartitionData, witness: Witness) -> bool {
    let records = partition.records.clone().unwrap_or_default().to_bytes();
    let first = batch::batches(&records).next();
    first.is_some_and(|view| {
        !view.is_ok_and(|view| Witness::of(&view) == witness || view.crc_holds())
    })
}
