//! Known bugs of replication throttles, rack-aware reads and cordoned log directories.

bank! {
    /// A leader serves throttled followers at full speed.
    IgnoreLeaderThrottle: on 3 [Throttle],

    /// A follower fetches throttled replicas at full speed.
    IgnoreFollowerThrottle: on 3 [Throttle],

    /// A leader with any credit fills the whole fetch, which can be worth many seconds of its rate.
    OvershootLeaderThrottle: on 3 [Throttle],

    /// A leader holds back members of the ISR. `acks=all` waits for the throttle, and the ISR shrinks.
    ThrottleInSyncOnLeader: on 3 [Late],

    /// A follower holds back replicas that are in the ISR.
    ThrottleInSyncOnFollower: on 3 [Throttle],

    /// A leader holds back the partitions that no list names, too.
    ThrottleUnlistedPartition: on 3 [Late],

    /// The bytes that a leader sends to in-sync replicas do not count towards its rate.
    ExemptInSyncBytes: on 3 [Throttle],

    /// A leader does not wake a held partition when it has credit again. The fetch session skips it until the next append.
    ForgetHeldPartition: on 3 [Late, Progress],

    /// A follower keeps holding its replicas after their throttle is removed.
    HoldAfterThrottleEnds: on 3 [Throttle, Progress],

    /// A follower holds a replica that has caught up and fallen behind again, while the leader's high watermark waits for it.
    HoldJoiningFollower: on replication [Throttle],

    /// The high watermark waits for a throttled follower that has only skipped to the leader's log start.
    AwaitFollowerThatSkipped: on replication [Throttle],


    /// A leader does not throttle the fetch which shows that a joining follower has lagged for `replica.lag.time.max.ms`.
    ExemptLaggingFollower: on 3 [Throttle]
        missed "the fetch must arrive between the end of that time and the leader's next ISR check; a unit test covers the rule",

    /// A leader sends consumers to a follower outside the ISR, which may lag for ever. (KAFKA-14372.)
    RedirectOutsideIsr: on 3 [Protocol],

    /// A leader ignores the rack of a consumer.
    IgnoreClientRack: on 3 [Protocol],

    /// Followers that serve consumers learn a new high watermark only with their next records or timeout.
    DelayFollowerHighWatermark: on 3 [Late, Protocol],

    /// A broker's heartbeats omit its cordoned directories.
    HideCordons: on 3 [Assignment],

    /// The controller ignores the cordoned directories in heartbeats.
    DropCordonReport: on 3 [Assignment],

    /// The controller records cordoned directories, but places replicas as if there were none.
    PlaceInCordonedDirectory: on 3 [Assignment],
}
