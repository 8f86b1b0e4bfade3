//! Known bugs of authorization.

bank! {
    /// The controller authorizes a forwarded request with the rights of the broker, not of its client.
    ForwardWithBrokerRights: on 3 [Authorization],

    /// Any client may send an Envelope, and so act as any principal.
    TrustAnyEnvelope: on 1 [Authorization],

    /// Metadata creates a missing topic for a client that may only describe it.
    AutoCreateWithoutRight: on 1 [Authorization],

    /// A Fetch with a replica id needs only Read, although it sees uncommitted records and moves the high watermark.
    FollowWithoutClusterAction: on 1 [Authorization],

    /// A fetch session keeps the permission that it had when it was created.
    KeepReadInSession: on 1 [Authorization],

    /// A long poll returns records that were written after its permission was revoked.
    KeepReadInLongPoll: on 1 [Authorization],

    /// Metadata reports an unknown topic as such to a client without Describe, which can thus learn which topics exist.
    RevealMissingTopic: on 1 [Authorization],

    /// A starting node authorizes with the ACLs that it has replayed so far. Without any, it may allow everyone.
    AuthorizeBeforeLoad: on 3 [Authorization],

    /// Version 1 of OffsetFetch needs no right on the group.
    SkipCheckOfOldOffsetFetch: on 1 [Authorization],

    /// Any client may alter quotas.
    AlterQuotasWithoutRight: on 1 [Authorization],

    /// ListGroups lists the groups that the client may not describe.
    ListHiddenGroups: on 1 [Authorization],

    /// DescribeGroups reports every operation as authorized.
    ReportAllGroupOperations: on 1 [Authorization],

    /// An OffsetFetch for all topics returns those that the client may not describe.
    ShowHiddenOffsets: on 1 [Authorization],

    /// ConsumerGroupDescribe shows an assignment with a topic that the client may not describe.
    ShowHiddenAssignment: on 1 [Authorization],

    /// DescribeTransactions shows the topics that the client may not describe.
    ShowHiddenTransactionTopics: on 1 [Authorization],

    /// ListTransactions lists the transactional ids that the client may not describe.
    ListHiddenTransactions: on 1 [Authorization],

    /// A broker forwards a request without its client's address, so ACLs for a host do not apply.
    ForwardWithoutAddress: on 3 [Authorization],

    /// CreateTopics returns the properties of a new topic to a client without DescribeConfigs.
    DescribeCreatedTopic: on 1 [Authorization],
}
