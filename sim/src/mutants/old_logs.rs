//! Known bugs that need offsets beyond 32 bits, or replicas whose segments end at different offsets.

bank! {
    /// A segment takes an offset that is too far from its base for its indexes.
    GrowSegmentBeyondIndexRange: on 1 [Damaged],

    /// The cleaner merges segments that lie more than 2^31 offsets apart (KAFKA-5413).
    MergeDistantSegments: on 1 [Damaged],

    /// A follower's Fetch has only the lower 32 bits of its broker epoch.
    TruncateBrokerEpoch: on replication [Progress, Isr],

    /// A lookup of the greatest timestamp looks only for the upload time of a segment that has no timestamps.
    TrustRemoteMaxTimestamp: on 1 [TimestampLookup],

    /// The uploaded part of a log ends before a copy that overlaps the previous one, so its leader
    /// uploads that segment again and again.
    IgnoreOverlappingCopy: on 3 [Progress, Tiered, Retained],
}
