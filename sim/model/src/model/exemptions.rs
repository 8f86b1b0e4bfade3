//! The catalogue of exemptions, and what each has covered in a run.
//!
//! A checker that skips a rule, or accepts what the rule forbids, reports it here. The simulation
//! reference has a row for each name, with the evidence from Kafka's source.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_sim_base::ids::TopicPartition;

use crate::{Model, Offsets};

macro_rules! exemptions {
    ($($(#[$doc:meta])+ $variant:ident = $name:literal,)+) => {
        /// A situation in which a rule does not apply.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption {
            $($(#[$doc])+ $variant,)+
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
        }
    };
}

exemptions! {
    /// A fault has changed the files of a replica.
    DamagedReplica = "damaged-replica",
    /// No intact replica can take over from a corrupt one.
    NoIntactReplica = "no-intact-replica",
    /// Lookups trust a time index that a fault has changed.
    CorruptTimeIndex = "corrupt-time-index",
    /// A fault hides committed batches from the transaction model.
    UnreadableBatches = "unreadable-batches",
    /// A fault has destroyed records or metadata on purpose.
    DestroyedDisks = "destroyed-disks",
    /// A node's monotonic clock has leapt, so its timeouts are early by the true time.
    EarlyTimeouts = "early-timeouts",
    /// The configuration permits the loss of committed offsets.
    Rollback = "rollback",
    /// An acknowledgement precedes the commit or the sync of its records.
    WeakAck = "weak-ack",
    /// A leader or coordinator responds without knowing of its successor.
    DeposedLeader = "deposed-leader",
    /// A leader may have lost a producer's state to expiry, deletion or compaction.
    ForgottenProducer = "forgotten-producer",
    /// A producer has given up a batch, and has taken a new id because its epochs have run out.
    FormerProducerId = "former-producer-id",
    /// A late batch is rejected for its contents before its epoch is checked.
    InvalidLateBatch = "invalid-late-batch",
    /// A plain producer retries a batch of which readers have seen only a part.
    PartialBatch = "partial-batch",
    /// Compaction may have emptied the batch with the greatest timestamp.
    EmptiedBatch = "emptied-batch",
    /// A replica was absent while records were deleted, or a tombstone was cleaned.
    MissedDeletion = "missed-deletion",
    /// A transaction was incomplete when its coordinator changed.
    InheritedTransaction = "inherited-transaction",
    /// A recovered replica does not know which of its markers are uncommitted.
    RecoveredMarkers = "recovered-markers",
    /// A group or its offsets have expired, or compaction has removed its last records.
    ExpiredGroup = "expired-group",
    /// A group starts an epoch because the racks of a partition have changed.
    ChangedRacks = "changed-racks",
    /// A leader is elected from outside the ISR.
    ElectionOutsideIsr = "election-outside-isr",
    /// A restarted broker cannot tell the deleted log of a returned replica from a lost one.
    ReturnedReplica = "returned-replica",
    /// A broker without a previous epoch has stopped before its registration was committed.
    AbandonedRegistration = "abandoned-registration",
    /// No response shows whether an admin's change has happened.
    UnknownOutcome = "unknown-outcome",
    /// A fetch of several partitions returns no records of one that it must first download.
    PendingDownload = "short-response",
    /// A replica has no record between the fetch offset and the end of what the consumer may read.
    FinalGap = "final-gap",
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
