//! Known bugs of failover.

bank! {
    /// An active controller goes on though a majority has not asked it for long. (KAFKA-15489.) Who is cut off with it waits for answers
    /// that never come.
    LeadWithoutMajority: on 3 [Progress],

    /// A broker without the controller role keeps fetching the metadata from a leader that has died, and asks no other voter. The new
    /// controller fences it.
    ObserveDeadLeader: on 5 [Progress],
}
