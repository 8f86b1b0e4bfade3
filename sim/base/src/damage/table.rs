//! The rows of the table: each kind of file and folder, its names, and the outcome of damage to it.

use trialog_log_format::checksum_marker::ChecksumMarker;
use trialog_log_format::length_marker::LengthMarker;

use super::{How, Outcome, Scope};

const METADATA_LOG: &str = "__cluster_metadata-0";
/// End the names of files that a node is writing, or is about to delete.
const TEMPORARY: [&str; 4] = [".tmp", ".deleted", ".cleaned", ".part"];
/// End the names of folders that are not in service.
const RETIRED: [&str; 3] = ["-delete/", "-stray/", "-future/"];

struct Row {
    name: &'static str,
    scope: Scope,
    /// The names of its files. `*` stands for any text. [`Kind::of`] recognizes the rows without names by itself.
    patterns: &'static [&'static str],
    outcome: Outcome,
    exceptions: &'static [(&'static [How], Outcome)],
}

macro_rules! table {
    ($(#[doc = $doc:literal] $kind:ident $name:literal in $scope:ident $patterns:tt:
        $outcome:ident $(, $($how:ident)|+ => $exception:ident)*;)+) => {
        /// A kind of file or folder in a log directory.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $(#[doc = $doc] $kind,)+
        }

        impl Kind {
            /// Every kind.
            pub const ALL: [Kind; [$($name),+].len()] = [$(Kind::$kind),+];
        }

        static ROWS: [Row; Kind::ALL.len()] = [$(Row {
            name: $name,
            scope: Scope::$scope,
            patterns: &$patterns,
            outcome: Outcome::$outcome,
            exceptions: &[$((&[$(How::$how),+], Outcome::$exception)),*],
        }),+];
    };
}

table! {
    /// The log directory itself. An older one is a block-level snapshot.
    LogDirectory "log-directory" in Directory []: Reported, Older => OlderLog;
    /// The ids of the cluster, the node and the directory, and the lock against older software.
    MetaProperties "meta-properties" in Directory ["meta.properties"]: Reported;
    /// Stands for a journal on another volume, and says which of the files there are valid.
    JournalLink "journal-link" in Directory ["trialog-journal-00000000000000000000"]: Reported;
    /// The newest batches. The manifest records where its last file ends only once a second.
    Journal "journal" in Directory ["trialog-journal-*"]:
        Reported, Zeroed | Flipped => TornWrite, ZeroedEnd | Older => ShortTail;
    /// The journal's files with their recent lengths, and the logs of the directory.
    Manifest "manifest" in Directory ["trialog-manifest"]: Unaffected, Older => Reported;
    /// What releases before 0.4.0 had instead of a journal.
    Frontier "frontier" in Directory ["trialog-frontier-*"]: Unaffected;
    /// The marker of a clean shutdown.
    CleanShutdown "clean-shutdown" in Directory [".kafka_cleanshutdown"]: Unaffected, Older => Reported;
    /// The offsets below which logs need no recovery. An older one may be above the end of a truncated log.
    RecoveryPoints "recovery-points" in Directory ["recovery-point-offset-checkpoint"]:
        Unaffected, Shortened | Flipped | Older => Reported;
    /// The log start offsets.
    StartOffsets "start-offsets" in Directory ["log-start-offset-checkpoint"]: Undeleted;
    /// The high watermarks.
    HighWatermarks "high-watermarks" in Directory ["replication-offset-checkpoint"]: Unaffected;
    /// The offsets up to which logs are compacted.
    CleanerOffsets "cleaner-offsets" in Directory ["cleaner-offset-checkpoint"]: Unaffected;
    /// The incarnations whose records are all here.
    Incarnations "incarnations" in Directory ["trialog-incarnations"]: Unaffected;
    /// Each topic's index interval.
    IndexIntervals "index-intervals" in Directory ["trialog-index-intervals"]: Unaffected;
    /// Space for a full disk.
    Reserve "reserve" in Directory ["trialog-reserve"]: Unaffected;
    /// The lock against a second process.
    Lock "lock" in Directory [".lock"]: Unaffected;
    /// The first records of a new cluster.
    Bootstrap "bootstrap" in Directory ["bootstrap.checkpoint"]: Reported;
    /// A file that is being written, or is about to be deleted.
    Temporary "temporary" in Directory []: Unaffected;
    /// A deleted, stray or corrupt log, or the destination of a move.
    RetiredFolder "retired-folder" in Directory []: Unaffected;

    /// The folder of a partition.
    PartitionFolder "partition-folder" in Partition []: TornWrite, Older => OlderLog;
    /// Record batches. An older version may have batches that a truncation has replaced.
    Segment "segment" in Partition ["*.log"]: TornWrite, Older => OlderLog;
    /// The result of a compaction that has not replaced its segments yet.
    Swap "swap" in Partition ["*.swap"]: Reported;
    /// The positions of a segment's offsets.
    OffsetIndex "offset-index" in Partition ["*.index"]: Reported, Missing | Empty | Shortened | Matched => Unaffected;
    /// The offsets of a segment's timestamps. Kafka's format has no checksum.
    TimeIndex "time-index" in Partition ["*.timeindex"]: WrongLookups, Missing | Empty => Unaffected;
    /// A segment's aborted transactions. Only its checksum marker reveals damage.
    TransactionIndex "transaction-index" in Partition ["*.txnindex"]: WrongProducers;
    /// The producers at an offset. It is the only evidence of their deleted batches, and a log without producers has none.
    ProducerSnapshot "producer-snapshot" in Partition ["*.snapshot"]: WrongProducers;
    /// The start of each leader epoch. Kafka's format has no checksum.
    LeaderEpochs "leader-epochs" in Partition ["leader-epoch-checkpoint"]:
        Unaffected, Shortened | Flipped | Older => WrongEpochs;
    /// The topic id.
    PartitionMetadata "partition-metadata" in Partition ["partition.metadata"]: Reported;
    /// The topic id again, in the name of an empty file.
    TopicMarker "topic-marker" in Partition ["trialog-topic-*"]: Unaffected;
    /// An empty file that says which journal may have the only copy of the log's newest records.
    JournalMarker "journal-marker" in Partition ["trialog-unsynced-*.tmp"]: Unaffected;
    /// An empty file whose name has the length of a closed segment.
    LengthMarker "length-marker" in Partition []: Unaffected;
    /// An empty file whose name has the checksum of a transaction index.
    ChecksumMarker "checksum-marker" in Partition []: Unaffected;
    /// The offset below which compaction may have left gaps.
    Gaps "gaps" in Partition ["trialog-gaps"]: Reported;
    /// The end of the last cleaning pass.
    Compacted "compacted" in Partition ["trialog-compacted"]: Unaffected;
    /// A pending truncation, and the count that voids older journal entries.
    Truncation "truncation" in Partition ["trialog-truncation"]: Reported, Missing | Older => OlderLog;
    /// The state of a synced prefix of the active segment.
    RecoverySnapshot "recovery-snapshot" in Partition ["trialog-recovery"]: Unaffected;
    /// A copy of the records that a follower has truncated. No node reads it.
    Tail "tail" in Partition ["trialog-tail-*"]: Unaffected;

    /// The folder of the metadata log.
    MetadataFolder "metadata-folder" in Metadata []: TornWrite, Older => OlderLog;
    /// Batches of metadata records.
    MetadataSegment "metadata-segment" in Metadata ["*.log"]: TornWrite, Older => OlderLog;
    /// The metadata at an offset.
    MetadataSnapshot "metadata-snapshot" in Metadata ["*.checkpoint"]: Reported;
    /// The epoch and the vote.
    QuorumState "quorum-state" in Metadata ["quorum-state"]: Reported, Flipped | Older => ForgottenVote;
    /// The copy of the epoch and the vote.
    VoteCopy "vote-copy" in Metadata ["trialog-vote"]: Unaffected;
    /// A broker's recent high watermark of the metadata log.
    Committed "committed" in Metadata ["trialog-committed"]: Unaffected, Flipped => Reported;
    /// The committed offset that the active controller lacks.
    Diverged "diverged" in Metadata ["trialog-diverged"]: Reported;
    /// The remote segments of tiered topics.
    RemoteSnapshot "remote-snapshot" in Metadata ["trialog-remote-*"]: Unaffected;
}

impl Kind {
    /// The kind of a path below a log directory: `FILE`, `FOLDER/` or `FOLDER/FILE`. `None` if the table lacks its row.
    ///
    /// The metadata log also has the kinds of a partition's files.
    #[must_use]
    pub fn of(path: &str) -> Option<Kind> {
        let (folder, name) = path.split_at(path.find('/').map_or(0, |slash| slash + 1));
        let is_metadata = folder.strip_suffix('/') == Some(METADATA_LOG);
        let is_retired = RETIRED.iter().any(|suffix| folder.ends_with(suffix));
        let named = |scope| {
            let mut kinds = Kind::ALL.into_iter().filter(|kind| kind.scope() == scope);
            kinds.find(|kind| {
                kind.row()
                    .patterns
                    .iter()
                    .any(|pattern| matches(pattern, name))
            })
        };
        match (folder, name) {
            ("", "") => Some(Kind::LogDirectory),
            _ if is_retired => Some(Kind::RetiredFolder),
            (_, "") if is_metadata => Some(Kind::MetadataFolder),
            (_, "") => {
                let (_, index) = folder.trim_end_matches('/').rsplit_once('-')?;
                index.parse::<u32>().ok().map(|_| Kind::PartitionFolder)
            }
            _ if name.starts_with("trialog-unsynced-") => named(Scope::Partition),
            _ if LengthMarker::parse(name).is_some() => Some(Kind::LengthMarker),
            _ if ChecksumMarker::parse(name).is_some() => Some(Kind::ChecksumMarker),
            _ if TEMPORARY.iter().any(|suffix| name.ends_with(suffix)) => Some(Kind::Temporary),
            ("", _) => named(Scope::Directory),
            _ if is_metadata => named(Scope::Metadata).or_else(|| named(Scope::Partition)),
            _ => named(Scope::Partition),
        }
    }

    /// Its name in scenarios and traces.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The logs that its damage can affect.
    #[must_use]
    pub fn scope(self) -> Scope {
        self.row().scope
    }

    /// Whether it is a folder.
    #[must_use]
    pub fn is_folder(self) -> bool {
        matches!(
            self,
            Kind::LogDirectory | Kind::RetiredFolder | Kind::PartitionFolder | Kind::MetadataFolder
        )
    }

    /// The pattern with which an operator would delete the file `name` and its like from a folder.
    #[must_use]
    pub fn shell_pattern(self, name: &str) -> Option<String> {
        let pattern = match self {
            Kind::Segment => return Some(name.replace(".log", ".*")),
            Kind::Journal => "trialog-journal-*",
            Kind::StartOffsets => "*-offset-checkpoint",
            Kind::OffsetIndex => "*index*",
            Kind::TransactionIndex => "*txn*",
            Kind::ProducerSnapshot => "*.snapshot",
            Kind::LengthMarker => "*.deleted",
            _ => return None,
        };
        Some(pattern.to_owned())
    }

    pub(super) fn outcome(self, how: How) -> Outcome {
        let mut exceptions = self.row().exceptions.iter();
        let exception = exceptions.find(|(hows, _)| hows.contains(&how));
        exception.map_or(self.row().outcome, |(_, outcome)| *outcome)
    }

    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }
}

/// Whether `name` matches a shell pattern, in which `*` stands for any text.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|name| {
            (0..=name.len()).any(|at| name.get(at..).is_some_and(|name| matches(end, name)))
        }),
        None => name == pattern,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_the_kind_of_its_name_and_folder() {
        for (path, kind) in [
            ("", Some(Kind::LogDirectory)),
            ("t-0/", Some(Kind::PartitionFolder)),
            ("t-0/00000000000000000007.log", Some(Kind::Segment)),
            ("t-0/00000000000000000007.log.swap", Some(Kind::Swap)),
            ("t-0.01ab-stray/0.log", Some(Kind::RetiredFolder)),
            ("__cluster_metadata-0/0.log", Some(Kind::MetadataSegment)),
            ("__cluster_metadata-0/0.index", Some(Kind::OffsetIndex)),
            ("t-0/quorum-state", None),
            ("t-0/trialog-new", None),
            ("trialog-new", None),
            ("folder/", None),
        ] {
            assert_eq!(Kind::of(path), kind, "{path}");
        }
    }
}
