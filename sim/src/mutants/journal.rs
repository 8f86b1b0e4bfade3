//! Known bugs of a journal.

bank! {
    /// A journal file is reused once its batches are written to their segments, before those are synced. A power loss takes them.
    ReuseJournalBeforeSync: on storage [Lost, Damaged, Progress, Boundary],

    /// The recovery point includes batches that only the journal has, so the replay skips them.
    CheckpointDurableOffset: on storage [Boundary, Lost, Damaged, Progress],

    /// A truncation voids a log's journal entries before the segments are synced. A power loss takes records below the truncation offset.
    TruncateBeforeDrain: on storage [Boundary, Lost, Unsynced],

    /// Entries from before a truncation are replayed, over the batches that have replaced them.
    ReplayTruncatedEntries: on storage [Lost, Damaged, Undeleted],

    /// The journal commits a batch while the segment sync of the previous one is in flight. A power loss leaves a gap before it.
    JournalPastUnsyncedBatch: on storage [Unsynced, Lost, Damaged],

    /// The replay includes entries that are known to be synced, and writes one into the compacted segment that has replaced its own.
    ReplayOverCleanedSegment: on storage [Lost, Damaged],

    /// Compaction does not record that the segments which it replaces were synced, with the same result.
    CleanWithoutSyncedOffset: on storage [Boundary, Lost, Damaged]
        missed "a whole cleaning pass must end before any mark or recovery point covers the entry",

    /// A replica that is deleted and created again gets the journal entries of its predecessor.
    ReplayIntoReturnedLog: on storage [Lost, Damaged, Progress],

    /// A log moves to another directory while the journal that it leaves has the only durable copy of its newest batches.
    MoveBeforeDrain: on storage [Boundary, Unsynced, Lost],

    /// A journaled batch whose segment finds the disk full is rolled back, although it was acknowledged.
    RollBackJournaledBatch: on storage [Lost, NodeInvariant],

    /// Recovery takes the replayed batches for synced, and frees the journal while they are in the page cache.
    TrustReplayedPageCache: on storage [Boundary, Lost, Damaged, Progress],

    /// A corrupt batch in the middle of the journal passes for a torn tail, and the broker stays eligible to lead.
    StopAtJournalDamage: on storage [Lost],

    /// The journal takes batches while `meta.properties` lets Apache Kafka open the directory, which would ignore them.
    JournalWithoutLock: on storage [Boundary, Lost],

    /// A log opens although its journal is damaged or missing, and is served without its newest records.
    TrustDamagedJournal: on storage [Lost],

    /// The journal takes a log's batches before its marker is durable. Nothing then shows that the log needed a journal that is lost.
    JournalWithoutMarker: on storage [Boundary, Lost],


    /// A start forgets that a checkpoint still has the log start of a deleted log. After another crash, a new log of that name inherits it.
    ForgetEntriesOfVanishedLog: on storage [Boundary, Damaged]
        missed "a crash must fall between two checkpoints of a deletion, and another follow the creation: one seed in hundreds; a unit test does it",

    /// A log's marker is removed while only the journal has some of its batches, with the same result.
    UnmarkJournaledLog: on storage [Boundary, Lost],

    /// A clean stop removes the journal, but leaves its markers. The logs stay offline after the next start.
    KeepMarkerAtStop: on storage [Boundary, Damaged],

    /// A start that finds the volume of `trialog.journal.dir` full reports the log directory as full.
    BlameLogDirectoryForJournal: on storage [Progress]
        missed "no invariant covers the text of a message; a unit test does it",

    /// Recovery retires a journal before the removal of its markers is durable. After a power loss, intact logs stay offline.
    RetireJournalBeforeMarker: on storage [Boundary, Damaged],

    /// A journal file is removed while the manifest lists it. After a crash, intact logs stay offline.
    RemoveListedJournalFile: on storage [Boundary, Damaged],

    /// The node continues to commit to a journal file that another process has deleted.
    WriteToDeletedJournal: on storage [Damaged, Lost],

    /// After a crash, a node starts although the volume of its journal is not mounted, and writes a second journal below the mount point.
    StartWithoutJournalVolume: on storage [Lost],

    /// A start replays files that a rollback of the journal's volume has brought back from before a clean stop.
    ReplayStaleJournalFiles: on storage [Lost, Damaged, Undeleted]
        missed "the rollback must reach across a clean stop, and a log must have been replaced since; a unit test does it",

    /// Nothing in a log directory shows that its journal is on another volume, so an earlier release opens it after a crash.
    JournalWithoutLink: on storage [Boundary, Lost, Progress],

    /// The journal's folder on its volume is not synced. A power loss takes it.
    ForgetJournalFolderSync: on storage [NodeInvariant],

    /// The journal moves to its own volume after a crash, and leaves files behind that later starts ignore.
    MoveJournalAfterCrash: on storage [Lost, Damaged]
        missed "the world changes the layout only after a clean stop; a unit test does it after a crash",

    /// The syncs of a log directory hide that the volume of its journal has stalled.
    CountStallsAcrossVolumes: on 3 [Progress]
        missed "a simulated stall blocks both volumes; a unit test blocks one",

    /// A Produce whose batch waits for space gets no response until it times out.
    WaitForSpaceToProduce: on 1 [Late]
        missed "the disk must fill between the admission of a batch and its write; the scenario journal covers it",

    /// ListOffsets waits for a batch that a full disk cannot take, and times out.
    WaitForSpaceToListOffsets: on 1 [Late]
        missed "the request must arrive while a batch waits for space; the scenario full_disk_offsets covers it",

    /// A stop does not wait for a truncation. The directory keeps its journal, so Apache Kafka cannot take it over.
    StopDuringTruncation: on storage [Derived],

    /// Records in a new segment count as durable before recovery's truncation of the previous one is synced. A second power loss brings
    /// the torn tail back, and recovery drops them.
    RollPastTornTail: on storage [Boundary, Lost, Damaged],

    /// With relaxed flushing, a transaction replaces synced records before its marker is synced. A power loss then leaves neither.
    CleanByUnsyncedMarker: on storage [Lost]
        missed "a cleaning pass and a power loss must both precede the sync of that marker; a unit test does it",
}
