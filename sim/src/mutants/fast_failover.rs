//! Bugs in the replacement of a node that refuses connections.

bank! {
    /// A follower waits for its fetch timeout although the quorum leader refuses connections.
    AwaitFetchTimeout: on quorum [Progress],

    /// A voter takes a closed connection for the death of its leader, so resets cause elections.
    SuspectLeaderOnDisconnect: on quorum [Election],

    /// A voter suspects a leader that it has never reached, so a firewall causes one election after the other.
    SuspectUnreachedLeader: on 3 [Election],

    /// A voter that the leader refuses starts an epoch without the consent of a majority.
    SkipPreVoteOnSuspicion: on quorum [Election],

    /// All voters stand for election as soon as they notice the leader's death, and split the vote.
    CampaignTogether: on quorum [Progress],

    /// The voter with the longest log does not repeat a pre-vote that came before the others noticed the leader's death.
    RequestPreVoteOnce: on quorum [Progress],

    /// A voter keeps requesting pre-votes although the suspected leader responds again.
    CampaignAgainstLiveLeader: on quorum [Progress],

    /// An ISR member is fenced early although its partition may elect a lagging replica, so a wrong suspicion loses records.
    FenceIntoUncleanElection: on replication [BrokerSession],

    /// A clone takes the id of a broker that was fenced early, and may be alive.
    AdmitCloneAfterEarlyFence: on 3 [Assignment, Fencing],

    /// A broker that is fenced early leaves the ELR, even as the last ISR member.
    DisqualifyDeadBroker: on replication [Isr],

    /// The controller fences a broker whose connection has closed, although it accepts new ones.
    FenceOnDisconnect: on replication [BrokerSession],

    /// The controller believes the refusals of an address that it has never reached. (Ceph tracker 78385.)
    FenceUnreachedBroker: on replication [BrokerSession],

    /// A heartbeat does not end the suspicion of a broker behind a firewall.
    FenceDespiteHeartbeat: on replication [BrokerSession],

    /// The first refused probe fences a broker, before its heartbeat can arrive.
    FenceAfterOneProbe: on replication [BrokerSession],

    /// Brokers that die one after the other are all fenced early, so only the last stays electable.
    FenceSecondBrokerEarly: on replication [BrokerSession],

    /// A broker is fenced early although others are missing too, so an ISR can shrink to a dead broker.
    FenceAmongSilentBrokers: on replication [BrokerSession],

    /// A heartbeat from before the suspicion vouches for another broker, which has lost power since.
    TrustOldHeartbeat: on replication [BrokerSession],

    /// Each restart of a proxy fences the live broker behind it again.
    RepeatWrongFence: on replication [BrokerSession],

    /// A new controller suspects no broker before its first heartbeat, so its dead predecessor gets a full session.
    AwaitSessionOfDeadController: on 3 [BrokerSession],
}
