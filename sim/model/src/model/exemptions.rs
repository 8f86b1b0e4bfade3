//! The catalogue of exemptions, and what each has covered in a run.
//!
//! A checker that skips a rule, or accepts what the rule forbids, reports it here. The table in
//! `docs/invariants.md` is generated from the one here.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_sim_base::ids::TopicPartition;

use crate::{Model, Offsets};

macro_rules! exemptions {
    ($($variant:ident = $name:literal, when $situation:literal, skips $unchecked:literal, evidence $evidence:literal;)+) => {
        /// A situation in which a rule does not apply.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption {
            $(#[doc = $situation] $variant,)+
        }

        impl Exemption {
            /// The catalogue.
            pub const ALL: &[Exemption] = &[$(Exemption::$variant),+];

            /// Its name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Exemption::$variant => $name,)+
                }
            }

            /// For the manual: its situation, what is not checked there, and the evidence.
            #[must_use]
            pub fn description(self) -> [&'static str; 3] {
                match self {
                    $(Exemption::$variant => [$situation, $unchecked, $evidence],)+
                }
            }
        }
    };
}

exemptions! {
    DamagedReplica = "damaged-replica",
        when "A fault corrupted or damaged a replica's files",
        skips "Until the replica is repaired, or a new replica starts without those files: its files, that it has the committed records, and the records that it compacted away before the checker saw them. An intact ISR member must still take over, and an offline replica must return if the leader is intact.",
        evidence "`LogLoader.recoverLog`";
    NoIntactReplica = "no-intact-replica",
        when "A replica is corrupt, and no intact one is in the ISR or ELR, or the metadata version cannot report it",
        skips "The partition's compaction, client progress on it, and its final read",
        evidence "`LogLoader.recoverLog`";
    CorruptTimeIndex = "corrupt-time-index",
        when "A fault corrupted a time index",
        skips "Timestamp lookups of that partition, and the derived files, moves and removals of that replica",
        evidence "`LogSegment.sanityCheck`";
    UnreadableBatches = "unreadable-batches",
        when "The transaction model cannot read all batches of a replica",
        skips "That replica, until the model can read it. If damage to its files hides a batch when that batch is first committed, the coordinator's records and responses go unchecked for the rest of the run.",
        evidence "A limit of the checker";
    DestroyedDisks = "destroyed-disks",
        when "A disk is wiped or restored after the final read",
        skips "The clients' history. Nodes must still not fail, and the other replicas must keep their records.",
        evidence "A limit of the checker";
    EarlyTimeouts = "early-timeouts",
        when "A node's monotonic clock has leapt",
        skips "The rules that compare a deadline, a session or a lock with the true time, for the rest of the run. The other rules of `isr`, `election`, `broker-session` and `transaction-model` still apply.",
        evidence "A limit of the checker";
    Rollback = "rollback",
        when "An election was unclean. Or all electable replicas of a partition with relaxed flushing lost power. Or the only electable replica lost its disk.",
        skips "The [void offsets](simulation-reference.md#rollbacks). A tiered follower that has diverged may be emptying its log when it wins the election; those offsets are void too. Losses are [counted](simulation-reference.md#figures-of-risk).",
        evidence "`PartitionChangeBuilder.electAnyLeader` and `canElectLastKnownLeader`, `LogManager.flushDirtyLogs`, `UnifiedLog.truncateTo`";
    WeakAck = "weak-ack",
        when "A replicated partition acknowledges with `acks=1`, or with relaxed flushing",
        skips "That the next leader has the record, unless a consumer has read it",
        evidence "`Partition.makeLeader`";
    DeposedLeader = "deposed-leader",
        when "A leader or coordinator has not learned of its successor",
        skips "Agreement with the successor on log, epoch and committed offsets, DeleteRecords, fenced members, accepted share records, and whether a share state exists, also in a ShareFetch response",
        evidence "`Partition.isLeader`, `SharePartition.acquire` and `fetchPersisterError`, `GroupCoordinatorService.fetchOffsets`, `ShareCoordinatorShard.maybeGetReadStateError`";
    ForgottenProducer = "forgotten-producer",
        when "A producer's batches may have been deleted, or producers expire within the run",
        skips "After a deletion on a replicated topic, a retry may get OUT_OF_ORDER_SEQUENCE_NUMBER, or be stored twice and out of order. In transactions, epochs may decrease (after compaction, coordinator epochs). If producers expire, a batch may lie outside a transaction.",
        evidence "`UnifiedLog.truncateFullyAndStartAt`, `ProducerStateEntry.findDuplicateBatch`, `ProducerStateManager.removeExpiredProducers`";
    FormerProducerId = "former-producer-id",
        when "An idempotent producer gives up a batch, and takes a new id because its epochs have run out",
        skips "That this batch is not appended after those of the new id, which does not fence it",
        evidence "`ProducerAppendInfo.checkProducerEpoch`";
    InvalidLateBatch = "invalid-late-batch",
        when "A late batch of an old producer epoch exceeds a size or timestamp limit",
        skips "That its error is INVALID_PRODUCER_EPOCH",
        evidence "`UnifiedLog.append`";
    PartialBatch = "partial-batch",
        when "Compaction, a deletion or a rollback may hide part of a batch that a plain producer then retries",
        skips "The order in which the records of that batch first appear",
        evidence "`Cleaner.shouldRetainRecord`";
    EmptiedBatch = "emptied-batch",
        when "Compaction may have emptied a batch",
        skips "That a lookup of the maximum timestamp finds a record",
        evidence "`UnifiedLog.fetchOffsetByTimestamp`";
    MissedDeletion = "missed-deletion",
        when "A replica was fenced during DeleteRecords, and is then elected from the ELR, or it became live while the request waited for another partition. Or a replica is assigned, wiped, damaged or repaired after another replica has cleaned a tombstone.",
        skips "That it lacks the deleted records",
        evidence "`Partition.lowWatermarkIfLeader`, `DelayedDeleteRecords`, `Cleaner.shouldRetainRecord`, `LogManager.isStrayReplica`";
    InheritedTransaction = "inherited-transaction",
        when "A transaction is incomplete when its coordinator changes",
        skips "That later writes of its producer epoch are inside a transaction",
        evidence "`TransactionCoordinator.handleVerifyPartitionsInTransaction`";
    RecoveredMarkers = "recovered-markers",
        when "A replica is opened or truncated",
        skips "That its uncommitted transaction markers hold back the last stable offset",
        evidence "`ProducerStateManager.unreplicatedTxns`";
    ExpiredGroup = "expired-group",
        when "A group has expired, or has only outdated records; in a cluster, `offsets.retention.minutes` is 30 or less",
        skips "That its generations keep increasing, whether it exists after a load, and that a member finds its offset under another coordinator's clock. The group model still checks each expiry.",
        evidence "`GroupCoordinatorShard.cleanupGroupMetadata`, `OffsetMetadataManager.replay`, `OffsetExpirationConditionImpl.isOffsetExpired`";
    ChangedRacks = "changed-racks",
        when "The racks of a subscribed partition have changed",
        skips "A new group epoch at the first heartbeat after a load or topic change",
        evidence "`Utils.computeTopicHash`";
    ElectionOutsideIsr = "election-outside-isr",
        when "A leader is elected from the ELR, or one record empties the ELR",
        skips "That a reassignment completes in that record; the election of the last known leader in it",
        evidence "`PartitionChangeBuilder.build` and `canElectLastKnownLeader`";
    ReturnedReplica = "returned-replica",
        when "A replica was removed from a broker and assigned to it again, and the broker restarts without its log. Either the replica has been electable since, or it is no longer being added while the disk still lists the deleted log.",
        skips "That the broker keeps its previous broker epoch. It cannot tell the deleted log from a lost one.",
        evidence "A rule of Trialog";
    AbandonedRegistration = "abandoned-registration",
        when "A registration is committed after its broker has stopped. The request has no previous epoch, as at a first start, or one that was replaced while it was delayed.",
        skips "That its next incarnation has a previous epoch. It is eligible for no partition.",
        evidence "A rule of Trialog";
    UnknownOutcome = "unknown-outcome",
        when "An admin request timed out, lost its connection or overlapped another",
        skips "Whether that change happened, until the request's deadline has passed",
        evidence "`NodeToControllerRequestThread.handleResponse`";
    PendingDownload = "short-response",
        when "A fetch has several partitions, and the first one with records waits for the object store",
        skips "That this partition has a batch",
        evidence "`DelayedRemoteFetch.onComplete`";
    FinalGap = "final-gap",
        when "Compaction has left an intact replica no record between the fetch offset and the end of what the consumer may read. Or kafka-go's fetch has only empty batches there.",
        skips "That the fetch returns a batch",
        evidence "`LocalLog.read`, `LogSegment.read`";
}

/// How much a run has relied on one exemption.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// How often a checker has applied it.
    pub uses: u64,
    /// The offsets that it has covered, by the name of their log.
    pub offsets: BTreeMap<String, Offsets>,
}

impl Usage {
    /// The number of distinct offsets that it has covered.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.offsets.values().map(Offsets::count).sum()
    }
}

impl Model {
    /// A checker applies an exemption that concerns no particular record.
    pub fn exempt(&mut self, exemption: Exemption) {
        self.exemptions.entry(exemption).or_default().uses += 1;
    }

    /// A checker applies an exemption to these offsets of the log with this name.
    pub fn exempt_in_log(&mut self, exemption: Exemption, log: &str, offsets: Range<i64>) {
        let usage = self.exemptions.entry(exemption).or_default();
        usage.uses += 1;
        if !offsets.is_empty() {
            usage
                .offsets
                .entry(log.to_owned())
                .or_default()
                .insert(offsets);
        }
    }

    /// A checker applies an exemption to these offsets of a partition.
    pub fn exempt_records(
        &mut self,
        exemption: Exemption,
        tp: TopicPartition,
        offsets: Range<i64>,
    ) {
        self.exempt_in_log(exemption, &self.label(tp), offsets);
    }

    /// A checker applies an exemption to all committed records that a partition must still have.
    pub fn exempt_partition(&mut self, exemption: Exemption, tp: TopicPartition) {
        let offsets = self.partitions.kept_from(tp)..self.partitions.committed_end(tp);
        self.exempt_records(exemption, tp, offsets);
    }

    /// The exemptions that the run has used so far.
    #[must_use]
    pub fn exemptions(&self) -> BTreeMap<Exemption, Usage> {
        let mut used = self.exemptions.clone();
        if let abandoned @ 1.. = self.topics.admin.abandoned_count() {
            used.entry(Exemption::UnknownOutcome).or_default().uses += abandoned;
        }
        used
    }
}
