//! Known bugs of the controller's self-healing.

bank! {
    /// The controller moves replicas during planned work, for which an operator has paused it.
    HealWhilePaused: on replication [SelfHealing],

    /// The controller takes the failure of a zone for dead brokers, and fills the remaining ones.
    HealDuringOutage: on replication [SelfHealing],

    /// The controller replaces a broker as soon as it is fenced, so each restart moves replicas.
    ReplaceRestartingBroker: on replication [SelfHealing],

    /// The controller's moves leave a partition on fewer racks.
    HealWithoutRacks: on replication [SelfHealing],

    /// The controller never cancels a move whose target has died.
    AwaitDeadTarget: on replication [Progress],

    /// The controller never replaces the replicas in a failed log directory of a live broker.
    KeepReplicasInFailedDirectory: on 3 []
        missed "only a scenario awaits their replacement: see cluster_healing_directory.txt",

    /// The controller starts a planned move after an operator has reassigned the partition.
    StartOutdatedMove: on replication [SelfHealing],

    /// The controller leaves its throttles behind after the last move.
    LeaveBalanceThrottle: on replication [SelfHealing],

    /// The controller overwrites an operator's throttle rate, and deletes it after the moves.
    ReplaceOperatorRate: on replication [SelfHealing],
}
