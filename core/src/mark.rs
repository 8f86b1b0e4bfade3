//! Coverage marks: names for rare branches, so that a run can report which of them it reached.
//!
//! A mark is an event like any other ([`crate::event::Event::Mark`] carries it); the simulator counts them, production ignores them.

/// A rare branch worth proving that some scenario reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mark {
    /// Recovery truncated a torn tail that was never acknowledged as durable.
    TornTailCut,
    /// Recovery found corruption below the durable frontier and took the partition offline.
    RotDetected,
    /// An index was missing or wrong and was rebuilt.
    IndexRebuilt,
    /// A completion arrived for an operation that has no waiter any more.
    StaleCompletion,
    /// A retried batch of an idempotent producer was acknowledged with its original offset.
    DuplicateBatch,
    /// A batch came out of sequence.
    OutOfOrderSequence,
    /// A producer's epoch was fenced.
    ProducerFenced,
    /// A segment rolled.
    SegmentRolled,
    /// Retention removed a segment.
    RetentionDeletedSegment,
    /// A cleaning pass ended early, because its key map was full.
    KeyMapFull,
    /// A cleaning pass merged segments.
    SegmentsMerged,
    /// A cleaning pass found a batch whose tombstones or marker it may remove.
    DeleteHorizonPassed,
    /// Recovery found the interrupted swap of a compacted segment.
    SwapRecovered,
    /// A follower appended a batch after a gap that compaction had left.
    GapReplicated,
    /// A corrupt replica was replicated again.
    ReplicaRepaired,
    /// A log has moved to another log directory.
    LogMoved,
    /// One sync round covered appends of several partitions.
    GroupCommit,
    /// An append completed a delayed fetch.
    FetchWokenByAppend,
    /// A delayed fetch expired.
    FetchTimedOut,
    /// An incremental fetch response had fewer partitions than its session.
    IncrementalFetch,
    /// A directory failed and was fenced.
    DirectoryFenced,
    /// A connection was paused because a budget was spent.
    ConnectionPaused,
    /// A frame was rejected.
    FrameRejected,
    /// The clean-shutdown marker was found.
    CleanStart,
    /// No clean-shutdown marker: logs were scanned.
    UncleanStart,
    /// A disk was full.
    DiskFull,
    /// The frontier file was rotated.
    FrontierRotated,
    /// A creation took more than one batch of the metadata log.
    LargeCreation,
    /// A controller aborted the metadata transaction that a previous incarnation left open.
    TransactionAborted,
    /// A controller requested votes in a new epoch.
    Candidate,
    /// A controller was elected by others.
    ControllerElected,
    /// The quorum leader resigned, because a majority had stopped fetching.
    ControllerResigned,
    /// A controller found the leader.
    ControllerFollowed,
    /// A controller's fetch timeout expired without a response from its leader.
    LeaderLost,
    /// A controller truncated its metadata log where it diverged from the leader's.
    MetadataTruncated,
    /// A controller that was far behind replaced its log with the leader's snapshot.
    SnapshotCopied,
    /// A follower truncated its replica where it diverged from the leader's.
    ReplicaTruncated,
    /// A leader proposed a smaller ISR.
    InSyncShrunk,
    /// A leader proposed a larger ISR.
    InSyncGrown,
    /// After a crash a broker proved that it still has everything that it had synced.
    NothingLost,
    /// A broker reported to the controller that it may have lost records.
    MayHaveLost,
    /// A broker without the controller role learned the quorum leader from a voter.
    ObserverFoundLeader,
}

impl Mark {
    /// Every mark.
    pub const ALL: [Mark; 42] = [
        Mark::TornTailCut,
        Mark::RotDetected,
        Mark::IndexRebuilt,
        Mark::StaleCompletion,
        Mark::DuplicateBatch,
        Mark::OutOfOrderSequence,
        Mark::ProducerFenced,
        Mark::SegmentRolled,
        Mark::RetentionDeletedSegment,
        Mark::KeyMapFull,
        Mark::SegmentsMerged,
        Mark::DeleteHorizonPassed,
        Mark::SwapRecovered,
        Mark::GapReplicated,
        Mark::ReplicaRepaired,
        Mark::LogMoved,
        Mark::GroupCommit,
        Mark::FetchWokenByAppend,
        Mark::FetchTimedOut,
        Mark::IncrementalFetch,
        Mark::DirectoryFenced,
        Mark::ConnectionPaused,
        Mark::FrameRejected,
        Mark::CleanStart,
        Mark::UncleanStart,
        Mark::DiskFull,
        Mark::FrontierRotated,
        Mark::LargeCreation,
        Mark::TransactionAborted,
        Mark::Candidate,
        Mark::ControllerElected,
        Mark::ControllerResigned,
        Mark::ControllerFollowed,
        Mark::LeaderLost,
        Mark::MetadataTruncated,
        Mark::SnapshotCopied,
        Mark::ReplicaTruncated,
        Mark::InSyncShrunk,
        Mark::InSyncGrown,
        Mark::NothingLost,
        Mark::MayHaveLost,
        Mark::ObserverFoundLeader,
    ];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_every_mark_in_order() {
        for (nth, mark) in Mark::ALL.into_iter().enumerate() {
            assert_eq!(mark as usize, nth, "{mark:?}");
        }
        let last = Mark::ALL[Mark::ALL.len() - 1];
        // A mark that is added at the end must be added to the list too.
        match last {
            Mark::ObserverFoundLeader => {}
            other => panic!("{other:?} is not the last"),
        }
    }
}
