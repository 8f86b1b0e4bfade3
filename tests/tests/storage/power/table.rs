//! Every sync of the broker and of its `format`: what breaks without it, or why nothing does.

use super::scenarios;
use super::stage::{Checked, Stage, missing};
use std::collections::BTreeSet;
use trialog_tests::crashfs::SyncKind::{self, Directory, File};

/// A sync, its target, and the scenario that fails without it.
pub struct Sync {
    /// The place in the code, and what it is for.
    pub site: &'static str,
    kind: SyncKind,
    path: &'static str,
    /// For a directory with concurrent syncs: only those count that find an unsynced change of this entry.
    entry: Option<&'static str>,
    /// Which of the path's syncs after the scenario is armed, from 0; and how many, if the next ones would do its work at once.
    nth: u64,
    count: u64,
    pub scenario: fn(&mut Stage) -> Checked,
    /// Part of the scenario's failure message without the sync.
    pub shows: &'static str,
}

impl Sync {
    pub fn rule(&self) -> trialog_tests::crashfs::Rule {
        let rule = missing(self.kind, self.path, self.nth, self.count);
        match self.entry {
            Some(entry) => rule.covering(entry),
            None => rule,
        }
    }
}

macro_rules! syncs {
    ($($site:literal: $kind:ident $path:literal $([$entry:literal])? $nth:literal + $count:literal, $scenario:ident => $shows:literal;)*) => {
        &[$(Sync {
            site: $site, kind: $kind, path: $path, nth: $nth, count: $count, scenario: scenarios::$scenario, shows: $shows,
            entry: syncs!(@ $($entry)?),
        }),*]
    };
    (@) => { None };
    (@ $entry:literal) => { Some($entry) };
}

/// The kinds of files and directories that the table covers, as [`of`] names them.
pub fn kinds() -> BTreeSet<(SyncKind, String)> {
    let shown = SYNCS
        .iter()
        .chain(REPAIRED)
        .map(|sync| (sync.kind, of(sync.path)));
    let spared = SPARED.iter().map(|spared| (spared.kind, of(spared.path)));
    shown.chain(spared).collect()
}

/// The kind of file or directory at a path: its last component without numbers. All topic logs are one kind.
pub fn of(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or_default();
    let mut kind = String::new();
    for c in name.chars() {
        match c.is_ascii_digit() {
            true if kind.ends_with('#') => {}
            true => kind.push('#'),
            false => kind.push(c),
        }
    }
    match kind.strip_suffix("-#") {
        Some("__cluster_metadata" | "trialog-journal") => kind,
        None => kind.trim_start_matches(['#', '-']).to_owned(),
        Some(_) => "t-#".to_owned(),
    }
}

/// A sync that no scenario here needs.
pub struct Spared {
    pub site: &'static str,
    kind: SyncKind,
    path: &'static str,
    /// Why omitting it only costs time, or which test shows the damage.
    pub why: &'static str,
}

/// Parts of operations that sync what promises rest on, ways of replacing files that others need, and what takes another world.
pub const SPARED: &[Spared] = &[
    Spared {
        site: "log/partition: the renames of indexes and producers",
        kind: Directory,
        path: "/t-0",
        why: "a rolled segment without indexes is read again at the next start, and the producers with it",
    },
    Spared {
        site: "log/partition: the rename of the leader epochs",
        kind: Directory,
        path: "/t-0",
        why: "recovery reads the last segment, whose batches tell them again, and a later segment's name is synced after them in the same directory; on one node none begins behind what is durable, and what would come of one that does the log's own tests show (OpenOverLostEpochs)",
    },
    Spared {
        site: "log/partition: the names of segments that a full disk took back",
        kind: Directory,
        path: "/t-0",
        why: "a real disk that is full for one batch and not for the next, in another segment, takes a disk of the tests' own: the log's tests show it (KeepRolledBackSegment)",
    },
    Spared {
        site: "log/directory: a checkpoint's rename, high watermarks",
        kind: Directory,
        path: "/data",
        why: "an older one is as good: a start raises it to what is durable",
    },
    Spared {
        site: "log/directory: that Apache Kafka crashed here",
        kind: Directory,
        path: "/data",
        why: "it takes a directory of a crashed Apache Kafka's, whose first start the power cuts short; the log's own tests show it",
    },
    Spared {
        site: "log/directory: the list before its rename",
        kind: File,
        path: "/data/trialog-incarnations.tmp",
        why: "one that is damaged proves nothing, and of a single node nobody asks for a proof: its replicas lead all the same",
    },
    Spared {
        site: "log/directory: the recovery points, before and after their rename",
        kind: File,
        path: "/data/recovery-point-offset-checkpoint.tmp",
        why: "each recovery repeats the proof in its new journal, so it takes the reuse of a journal file: the storage simulation shows it (RetireFrontierTooSoon)",
    },
    Spared {
        site: "log/directory: the manifest before its rename",
        kind: File,
        path: "/data/trialog-manifest.tmp",
        why: "a damaged manifest is written again; only a second damage, to the journal, would go unnoticed",
    },
    Spared {
        site: "log/partition: a length marker leaves before its segment",
        kind: Directory,
        path: "/t-0",
        why: "it takes a disk that reorders two changes of one directory: the storage simulation shows it (DeleteSegmentBeforeItsMarker)",
    },
    Spared {
        site: "log/directory: the index intervals before their rename",
        kind: File,
        path: "/data/trialog-index-intervals.tmp",
        why: "the file is only a hint: without it, rebuilt indexes are denser or sparser, and still correct",
    },
    Spared {
        site: "log/store/shutdown: the offset index",
        kind: File,
        path: "t-0/00000000000000000000.index",
        why: "one that ends early is gone on from where it ends, one that is wrong is made anew",
    },
];

pub const SYNCS: &[Sync] = syncs! {
    "format: bootstrap.checkpoint": File "/data/bootstrap.checkpoint.tmp" 0 + 1, formatted => "does not start";
    "format: meta.properties": File "/data/meta.properties.tmp" 0 + 1, formatted => "does not start";
    "format: the name of the log directory": Directory "/" 0 + 1, formatted => "does not start";
    "format: the name of meta.properties": Directory "/data" 1 + 1, formatted => "does not start";
    "format: the name of bootstrap.checkpoint, before that of meta.properties": Directory "/data" 0 + 1, half_formatted => "without bootstrap.checkpoint";

    "log/directory: a round, the logs": File "t-0/00000000000000000000.log" 0 + 1, acknowledged => "first was promised at offset 0, and is lost";
    "log/directory: a journal round, its marks": File "/data/trialog-journal-00000000000000000001" 0 + 100, proven => "rot passed for a torn tail";
    "log/directory: a journal round, its batches": File "/data/trialog-journal-00000000000000000001" 0 + 100, journaled => "second was promised at offset 1, and is lost";
    "log/directory: the version that keeps Apache Kafka out": File "/data/meta.properties" 0 + 1, locked => "does not keep other readers out";
    "log/directory: a new journal, and that the clean marker is gone": Directory "/data" 0 + 3, unclean_from_the_start => "does not start";
    "log/directory: a checkpoint before its rename, start offsets": File "/data/log-start-offset-checkpoint.tmp" 0 + 1, records_deleted => "DeleteRecords up to 2 is undone";
    "log/directory: a checkpoint's rename, start offsets": Directory "/data" ["log-start-offset-checkpoint"] 0 + 1, records_deleted => "DeleteRecords up to 2 is undone";
    "log/directory: a checkpoint before its rename, high watermarks": File "/data/replication-offset-checkpoint.tmp" 0 + 1, stopped_and_hollow => "damaged";

    "log/partition: partition.metadata before its rename": File "t-0/partition.metadata.tmp" 0 + 1, created => "cannot be read";
    "log/partition: the first names in a log's directory": Directory "/t-0" 0 + 2, created => "first was promised at offset 0, and is lost";
    "log/partition: the name of a log's directory": Directory "/data" ["t-0"] 0 + 100, created => "first was promised at offset 0, and is lost";
    "log/partition: the new name of a deleted log": Directory "/data" ["t-0"] 0 + 100, topic_deleted => "partition.metadata is missing";

    "log/partition: the name of a new segment": Directory "/t-0" 0 + 2, rolled => "second was promised at offset 1, and is lost";
    "log/partition: the offset index of a rolled segment before its rename": File "t-0/00000000000000000000.index.tmp" 0 + 1, sealed => "missing or wrong";
    "log/partition: the time index of a rolled segment before its rename": File "t-0/00000000000000000000.timeindex.tmp" 0 + 1, sealed => "missing or wrong";
    "log/partition: the producers at the end of a rolled segment before its rename": File "t-0/00000000000000000003.snapshot.tmp" 0 + 1, sealed => "snapshot is damaged";
    "log/partition: what a full disk took back": File "t-0/00000000000000000000.log" 0 + 1, space_again => "cannot be read";
    "log/partition: the file of a segment that a full disk refused": Directory "/t-0" 0 + 2, space_for_a_segment => "is lost";

    "log/partition: a segment leaves its log": Directory "/t-0" 1 + 1, expired => "the log begins at 0 again";

    "log/partition: the names that a killed life left": Directory "/t-0" 0 + 3, found_after_a_kill => "cannot be read";
    "log/partition: a torn tail that was cut": File "t-0/00000000000000000000.log" 0 + 1, tail_truncated => "cannot be read";

    "log/store/shutdown: the producers": File "t-0/00000000000000000001.snapshot" 0 + 1, stopped_and_lost => "damaged";
    "log/store/shutdown: the time index": File "t-0/00000000000000000000.timeindex" 0 + 1, found_by_timestamp => "is at 1050, and -1 was told";
    "log/store/shutdown: the names of indexes and producers, and that the journal marker is gone": Directory "/t-0" 0 + 1, stopped_and_lost => "with error 56";
    "log/store/shutdown: the clean-shutdown marker": File "/data/.kafka_cleanshutdown" 0 + 1, stopped_and_lost => "the clean-shutdown marker tells no epoch";
    "log/store/shutdown: the name of the marker, and that our files are gone": Directory "/data" [".kafka_cleanshutdown"] 0 + 3, stopped_and_lost => "is left after a clean stop";

    "quorum: quorum-state before its rename": File "__cluster_metadata-0/quorum-state.tmp" 0 + 1, started => "does not start";
    "quorum: the rename of quorum-state": Directory "/__cluster_metadata-0" 0 + 1, epoch_taken => "was taken twice";
    "quorum: a snapshot before its rename": File ".checkpoint.tmp" 0 + 1, snapshot_taken => "does not start";
    "quorum: the rename of a snapshot": Directory "/__cluster_metadata-0" 0 + 2, snapshot_taken => "does not start";
};

/// The syncs whose damage a start repairs.
pub const REPAIRED: &[Sync] = syncs! {
    "log/partition: the leader epochs before their rename": File "t-0/leader-epoch-checkpoint.tmp" 0 + 1, epochs_remembered => "";
};
