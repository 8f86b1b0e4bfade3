//! The catalogue of fault kinds: names, families, targets and rates. A plan schedules faults, and the world injects them.

use std::collections::BTreeSet;

use trialog_base::collect::set_of;

use crate::choice::Draws;
use crate::serde_as_text;
use crate::text::{Nanos, lookup};

/// The kinds that take effect after the final read. A run ends with at most one.
pub const DISASTERS: [Fault; 3] = [
    Fault::DisksWiped,
    Fault::DisksRestored,
    Fault::DisksRolledBack,
];

/// A group of related kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Crashes, pauses and clocks.
    Process,
    /// Connections and links.
    Network,
    /// I/O errors and corruption.
    Disk,
    /// Mistakes of operators.
    Operator,
    /// Faults that wait for a particular protocol step.
    Targeted,
    /// Faults that last until the other nodes have taken over.
    Lasting,
}

impl Family {
    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Family::Process => "process",
            Family::Network => "network",
            Family::Disk => "disk",
            Family::Operator => "operator",
            Family::Targeted => "targeted",
            Family::Lasting => "lasting",
        }
    }
}

/// The target that a plan specifies for a kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A node.
    Node,
    /// A node and a peer.
    Link,
    /// A client.
    Client,
    /// Nothing: the fault selects its target when it is injected.
    Any,
}

/// A row of the catalogue.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    name: &'static str,
    /// A description of the fault's effect.
    pub effect: &'static str,
    /// Its family.
    pub family: Family,
    /// Its target.
    pub scope: Scope,
    /// The smallest cluster in which it can occur.
    pub nodes_min: usize,
    /// The percentage of seeds that enable it, and the typical seconds between two. `None`: it belongs to a later phase.
    pub rate: Option<(u64, u64)>,
    /// The range of drawn durations, if it has one.
    pub duration_ms: Option<(u64, u64)>,
    /// The simpler faults among its steps. Excluding one of them excludes this kind too.
    pub involves: &'static [Fault],
}

macro_rules! catalogue {
    ($(#[doc = $effect:literal] $kind:ident $name:literal: $family:ident, on $scope:ident, nodes $nodes:literal
        $(, seeds $percent:literal every $gap:literal)? $(, lasts $low:literal to $high:literal)? $(, involves [$($step:ident),+])?;)+) => {
        /// A kind of fault. Its position keys its random draws, so new kinds go last.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $(#[doc = $effect] $kind,)+
        }

        impl Fault {
            /// Every kind.
            pub const ALL: [Fault; [$($name),+].len()] = [$(Fault::$kind),+];
        }

        static SPECS: [Spec; Fault::ALL.len()] = [$(Spec {
            name: $name,
            effect: $effect.trim_ascii(),
            family: Family::$family,
            scope: Scope::$scope,
            nodes_min: $nodes,
            rate: [$(($percent, $gap))?].first().copied(),
            duration_ms: [$(($low, $high))?].first().copied(),
            involves: &[$($(Fault::$step),+)?],
        }),+];
    };
}

catalogue! {
    /// The process is killed. The page cache survives.
    ProcessCrash "process-crash": Process, on Node, nodes 1, seeds 60 every 12, lasts 20 to 3000;
    /// The machine loses power. Unsynced writes and directory entries may be lost, torn or reordered.
    PowerCut "power-cut": Process, on Node, nodes 1, seeds 70 every 12, lasts 300 to 8000;
    /// Several machines, or all, lose power at once.
    PowerCuts "power-cuts": Process, on Any, nodes 2, seeds 30 every 20, involves [PowerCut];
    /// The node shuts down and starts again.
    CleanRestart "clean-restart": Process, on Node, nodes 1, seeds 35 every 20, lasts 0 to 0;
    /// The process freezes for a while.
    Pause "pause": Process, on Node, nodes 1, seeds 40 every 10, lasts 50 to 4000;
    /// Worker threads are starved.
    SlowWork "slow-work": Process, on Node, nodes 1, seeds 40 every 8, lasts 200 to 4000;
    /// The wall clock jumps.
    ClockJump "clock-jump": Process, on Node, nodes 1, seeds 30 every 15;
    /// A member of a stable group dies without leaving it.
    MemberDies "member-dies": Process, on Client, nodes 1;
    /// One client's traffic stalls in one direction.
    Clog "clog": Network, on Client, nodes 1, seeds 50 every 8, lasts 100 to 12000;
    /// A connection is reset.
    Reset "reset": Network, on Any, nodes 1, seeds 50 every 5;
    /// A client dies and restarts, leaving a half-open connection.
    ClientVanishes "client-vanishes": Network, on Client, nodes 1, seeds 40 every 10;
    /// Traffic between two nodes stalls in one or both directions.
    LinkClog "link-clog": Network, on Link, nodes 2, seeds 60 every 8, lasts 100 to 12000;
    /// Latency between two nodes rises.
    SlowLink "slow-link": Network, on Link, nodes 2, seeds 40 every 10, lasts 100 to 12000;
    /// A connection between nodes is reset or silently dropped.
    LinkReset "link-reset": Network, on Any, nodes 2, seeds 50 every 5;
    /// A node loses its outgoing connections, and its DNS lookups take 1 to 6 s.
    SlowConnect "slow-connect": Network, on Node, nodes 2, seeds 20 every 25, lasts 3000 to 12000;
    /// A broker restarts with 20 to 300 ms of extra latency, and must rejoin its ISRs under load.
    DistantRestart "distant-restart": Network, on Node, nodes 2, seeds 30 every 20, lasts 10000 to 16000, involves [CleanRestart, SlowLink];
    /// A node is isolated from the other nodes. Clients still reach it.
    Isolation "isolation": Network, on Node, nodes 2, seeds 50 every 12, lasts 100 to 12000;
    /// Disk operations are slow for a while.
    SlowDisk "slow-disk": Disk, on Node, nodes 1, seeds 40 every 12, lasts 200 to 4000;
    /// One disk operation fails.
    DiskError "disk-error": Disk, on Node, nodes 1, seeds 8 every 12, lasts 1000 to 4000, involves [ProcessCrash];
    /// The disk is full for a while.
    DiskFull "disk-full": Disk, on Node, nodes 1, seeds 12 every 25, lasts 300 to 4000;
    /// A bit flips in a synced record.
    Rot "rot": Disk, on Node, nodes 1, seeds 8 every 25;
    /// A bit flips in an index or producer snapshot.
    RotBeside "rot-beside": Disk, on Node, nodes 1, seeds 12 every 10;
    /// A bit flips in a log start offset or time index, and the file still looks valid.
    RotOfNumber "rot-of-number": Disk, on Node, nodes 1, seeds 12 every 10, involves [ProcessCrash];
    /// A bit is wrong in the metadata log, a metadata snapshot or the offsets log, until the file is restored.
    RotOfNode "rot-of-node": Disk, on Node, nodes 1, seeds 12 every 20, lasts 1000 to 4000, involves [ProcessCrash];
    /// A sector of synced records becomes unreadable.
    LatentError "latent-error": Disk, on Node, nodes 1, seeds 6 every 30;
    /// A sector of an index, snapshot or other small partition file becomes unreadable.
    LatentErrorBeside "latent-error-beside": Disk, on Node, nodes 1, seeds 8 every 25;
    /// A sector of the metadata log, a snapshot, a checkpoint or the offsets log is unreadable, until the file is restored.
    LatentErrorOfNode "latent-error-of-node": Disk, on Node, nodes 1, seeds 12 every 20, lasts 1000 to 4000, involves [ProcessCrash];
    /// A sector was written to the wrong position.
    MisdirectedWrite "misdirected-write": Disk, on Node, nodes 1, seeds 6 every 30;
    /// A node crashes while it deletes a topic, and the remaining log is unreadable.
    UnreadableLeftover "unreadable-leftover": Disk, on Any, nodes 1, seeds 30 every 8, involves [ProcessCrash];
    /// A clone of a running broker sends a registration request.
    ClonedBroker "cloned-broker": Operator, on Node, nodes 2, seeds 30 every 8;
    /// An outdated copy of a log appears in another log directory.
    DuplicateLog "duplicate-log": Operator, on Node, nodes 1, seeds 30 every 8, involves [ProcessCrash];
    /// After the final read, a broker is wiped and formatted, even if it has a partition's only replica.
    DisksWiped "disks-wiped": Operator, on Node, nodes 2, seeds 66 every 8, involves [ProcessCrash];
    /// After the final read, all nodes crash, and one broker is restored from a file copy.
    DisksRestored "disks-restored": Operator, on Node, nodes 2, seeds 66 every 8, involves [ProcessCrash];
    /// After the final read, all nodes crash, and one broker is rolled back to a snapshot, which it cannot detect.
    DisksRolledBack "disks-rolled-back": Operator, on Node, nodes 2, seeds 66 every 8, involves [ProcessCrash, Pause];
    /// A node returns with newly formatted disks. Unless the fault has `force`, the others have all the data.
    DisksReplaced "disks-replaced": Operator, on Node, nodes 2, seeds 30 every 10, involves [PowerCut];
    /// Two voters have a metadata change. One loses power before its sync, and the other is isolated.
    WorstMajority "worst-majority": Targeted, on Any, nodes 2, seeds 30 every 15, involves [PowerCut, Isolation, LinkClog, SlowDisk];
    /// A request to add a follower to the ISR is delayed, and that follower restarts meanwhile.
    LateExpansion "late-expansion": Targeted, on Any, nodes 2, seeds 30 every 10, lasts 1000 to 5000, involves [ProcessCrash, CleanRestart, LinkClog];
    /// A leader dies. Its successor, which lags a third replica, is isolated as soon as it is elected.
    TwoElections "two-elections": Targeted, on Any, nodes 2, seeds 30 every 10, involves [ProcessCrash, Isolation, LinkClog];
    /// A follower receives a batch of a later leader epoch than it requested, as a Kafka leader can send.
    LaterBatch "later-batch": Targeted, on Any, nodes 2, seeds 25 every 20;
    /// A node crashes while it truncates a segment.
    DeathInTruncation "death-in-truncation": Targeted, on Any, nodes 2, seeds 30 every 15, involves [ProcessCrash, PowerCut];
    /// The process is killed, so its connections reset.
    LastingCrash "lasting-crash": Lasting, on Node, nodes 2, involves [ProcessCrash];
    /// The machine is off, so its connections hang.
    LastingPowerCut "lasting-power-cut": Lasting, on Node, nodes 2, involves [PowerCut];
    /// Clients reach the node, but other nodes do not.
    LastingIsolation "lasting-isolation": Lasting, on Node, nodes 2, involves [Isolation];
    /// A node's disk and its links to other nodes are slow.
    LastingSlowness "lasting-slowness": Lasting, on Node, nodes 2, involves [SlowDisk, SlowLink];
    /// The disk is full.
    LastingDiskFull "lasting-disk-full": Lasting, on Node, nodes 2, involves [DiskFull];
    /// The disk is full, and another process takes any space that the node frees.
    LastingReserveGone "lasting-reserve-gone": Lasting, on Node, nodes 2, involves [DiskFull];
    /// The node is shut down cleanly.
    LastingStop "lasting-stop": Lasting, on Node, nodes 2, involves [CleanRestart];
    /// The machine loses power and boots at once.
    QuickReboot "quick-reboot": Lasting, on Node, nodes 2, involves [PowerCut];
    /// The active controller is lost for good, if it is no broker and a majority of voters remains.
    ControllerLoss "controller-loss": Lasting, on Any, nodes 4, involves [PowerCut];
    /// The transaction coordinator's responses to partition leaders are delayed. Some producers abort meanwhile, so markers overtake them.
    LateVerification "late-verification": Targeted, on Any, nodes 2, seeds 90 every 8, lasts 10000 to 30000;
    /// A spare controller is added to the voters of a dynamic quorum.
    AddVoter "add-voter": Operator, on Node, nodes 2, seeds 100 every 3;
    /// A voter is removed from a dynamic quorum, often the leader.
    RemoveVoter "remove-voter": Operator, on Node, nodes 2, seeds 75 every 10;
    /// A static quorum is upgraded to a dynamic one.
    UpgradeQuorum "upgrade-quorum": Operator, on Any, nodes 2, seeds 100 every 6;
    /// A voter restarts under another host name. The old name still resolves.
    MoveVoter "move-voter": Operator, on Node, nodes 2, seeds 30 every 20, involves [CleanRestart];
    /// While a node is isolated, a voter is added and the leader is removed.
    UnknownLeader "unknown-leader": Targeted, on Node, nodes 3, seeds 40 every 12, lasts 3000 to 10000, involves [Isolation, AddVoter, RemoveVoter];
    /// An isolated leader gets a voter change, and its successor gets one before it has committed a record.
    EarlyVoterChange "early-voter-change": Targeted, on Any, nodes 2, seeds 50 every 15, lasts 4000 to 8000, involves [Isolation, LinkClog, ProcessCrash, AddVoter, RemoveVoter];
    /// A leader gets a second voter change before the first is committed, and may then fail.
    OverlappingVoterChanges "overlapping-voter-changes": Targeted, on Any, nodes 2, seeds 50 every 12, involves [Isolation, LinkClog, PowerCut, AddVoter, RemoveVoter];
    /// An operator starts or cancels moves between a broker's log directories, if it has several, and changes their rate limit.
    DirectoryMove "directory-move": Operator, on Node, nodes 1, seeds 85 every 3;
    /// A bit flips in a synced record, and a consumer fetches it from that replica.
    CorruptReplica "corrupt-replica": Disk, on Node, nodes 2, seeds 30 every 6;
    /// A node crashes, or its disk fails, while it completes a move between log directories or starts a repair.
    DeathInRename "death-in-rename": Targeted, on Any, nodes 1, seeds 40 every 10, involves [ProcessCrash, PowerCut, DiskError];
    /// The file system is frozen, as by `fsfreeze`: writes block, and no error is reported.
    LastingDiskFreeze "lasting-disk-freeze": Lasting, on Node, nodes 2, involves [SlowDisk];
    /// The device hangs: writes reach the page cache, but no sync completes.
    LastingDiskHang "lasting-disk-hang": Lasting, on Node, nodes 2, involves [SlowDisk];
    /// One node crashes, or all. From then on, a start script deletes each controller's `quorum-state` at every start.
    QuorumStateDeleted "quorum-state-deleted": Operator, on Node, nodes 2, seeds 20 every 15, involves [ProcessCrash];
    /// Requests between nodes are delayed, and arrive after their senders have given up and sent the next ones on new connections.
    LateRequest "late-request": Targeted, on Any, nodes 2, seeds 40 every 15, lasts 5000 to 15000, involves [LinkReset, ProcessCrash];
    /// A leader gets neither the response nor the metadata of an ISR expansion, and retries it. It may be shutting down meanwhile.
    LostIsrResponse "lost-isr-response": Targeted, on Any, nodes 2, seeds 35 every 15, lasts 1000 to 2000, involves [LinkReset, LinkClog, CleanRestart];
    /// A voter of a static quorum returns with new disks, and the active controller loses power before that voter has caught up.
    BlankVoter "blank-voter": Targeted, on Node, nodes 3, seeds 25 every 20, involves [DisksReplaced, PowerCut];
    /// A reassignment is cancelled while only an added replica is in sync. It needs a partition that the admin has reduced to one replica.
    UnsafeCancellation "unsafe-cancellation": Targeted, on Any, nodes 3, seeds 60 every 3, lasts 3000 to 6000, involves [LinkClog, CleanRestart];
    /// The object store of tiered storage rejects or ignores every request.
    StoreOutage "store-outage": Network, on Any, nodes 1, seeds 60 every 20, lasts 500 to 12000;
    /// Requests to the object store are slow, fail before or after they take effect, or take effect after their timeout.
    StoreErrors "store-errors": Network, on Any, nodes 1, seeds 85 every 8, lasts 1000 to 8000;
    /// In a tiered topic without clients, a replica misses uploads and a deletion, and then wins an unclean election.
    DivergedUploads "diverged-uploads": Targeted, on Any, nodes 3, seeds 75 every 4, involves [LinkClog, CleanRestart];
    /// A retry of COPY_SEGMENT_FINISHED arrives after the deletion of its segment has started.
    LateCopyFinish "late-copy-finish": Targeted, on Any, nodes 1, seeds 60 every 15;
    /// One node or all end, and files of one broker are then missing, empty, shortened, zeroed, bit-flipped or older.
    FilesDamaged "files-damaged": Disk, on Node, nodes 3, seeds 20 every 8, involves [ProcessCrash, PowerCut, CleanRestart];
    /// The object store loses objects, mostly new ones, and open uploads.
    ObjectsLost "objects-lost": Disk, on Any, nodes 1, seeds 60 every 10, lasts 1000 to 6000;
    /// Objects are shortened, or a bit flips in them.
    ObjectsCorrupted "objects-corrupted": Disk, on Any, nodes 1, seeds 60 every 10, lasts 1000 to 6000;
    /// A lifecycle rule removes all objects above some age, including the store's marker, and aborts open uploads.
    ObjectsExpired "objects-expired": Operator, on Any, nodes 1, seeds 35 every 30, lasts 1000 to 6000;
    /// A broker restarts with the wrong object store, and later with the right one.
    WrongStore "wrong-store": Operator, on Node, nodes 1, seeds 50 every 25, lasts 4000 to 12000, involves [CleanRestart];
    /// A running broker sees an empty, writable directory in place of the object store.
    StoreUnmounted "store-unmounted": Operator, on Node, nodes 1, seeds 45 every 15, lasts 1000 to 8000;
    /// A topic's tiering, or only its uploads, is turned off and later on again.
    TieringToggled "tiering-toggled": Operator, on Any, nodes 1, seeds 45 every 15, lasts 500 to 8000;
    /// A firewall resets a live node's connections with other nodes, and refuses new ones in one direction or both.
    FirewallRejects "firewall-rejects": Network, on Node, nodes 2, seeds 25 every 15, lasts 100 to 12000;
    /// A proxy beside a live node restarts, often repeatedly, and refuses connections in both directions meanwhile.
    ProxyRestarts "proxy-restarts": Network, on Node, nodes 2, seeds 25 every 15, lasts 20 to 600;
    /// The process is killed. A proxy still accepts the connections of other nodes, and then resets them.
    CrashBehindProxy "crash-behind-proxy": Process, on Node, nodes 2, seeds 15 every 20, lasts 300 to 12000, involves [ProcessCrash];
    /// A live node loses its connections with other nodes. It accepts new ones and closes them at once.
    ConnectionLimit "connection-limit": Network, on Node, nodes 2, seeds 15 every 15, lasts 100 to 6000;
    /// The process is killed three to six times, each time soon after its start.
    CrashLoop "crash-loop": Process, on Node, nodes 2, seeds 15 every 25, involves [ProcessCrash];
    /// All processes, or all brokers, are killed one after the other within a second.
    CrashCascade "crash-cascade": Process, on Any, nodes 2, seeds 15 every 25, involves [ProcessCrash];
    /// In a healthy cluster, a firewall rejects a broker: twice, while a clone waits; only inbound; since its start; or just after another broker has lost power.
    WrongSuspicion "wrong-suspicion": Targeted, on Any, nodes 3, seeds 40 every 8, involves [FirewallRejects, ClonedBroker, CleanRestart, PowerCut];
    /// A node that the quorum can spare stays down while the others write snapshots, clean their logs and delete segments.
    LongAbsence "long-absence": Process, on Node, nodes 2, seeds 10 every 15, lasts 12000 to 30000, involves [ProcessCrash, PowerCut, CleanRestart];
    /// The leader of an internal topic is isolated, or loses all disk space, while a write is uncommitted.
    InternalWriteFails "internal-write-fails": Targeted, on Any, nodes 1, seeds 25 every 12, lasts 500 to 6000, involves [DiskFull, Isolation];
    /// A change to one kind of file, such as a checkpoint or a snapshot, finds the disk full or fails.
    FileWriteFails "file-write-fails": Targeted, on Node, nodes 1, seeds 20 every 8, lasts 300 to 3000, involves [DiskFull, DiskError, ProcessCrash];
    /// A node slows down in a long operation, such as a repair or a coordinator's load. An election, a power loss or an admin's change falls into it.
    InterruptedOperation "interrupted-operation": Targeted, on Any, nodes 1, seeds 80 every 5, lasts 300 to 4000, involves [SlowDisk, SlowWork, ProcessCrash, PowerCut, CleanRestart, Isolation];
    /// All nodes, or all brokers, get SIGTERM together.
    CleanRestarts "clean-restarts": Process, on Any, nodes 2, seeds 10 every 25, involves [CleanRestart];
    /// The wall clock of one node is days ahead or behind, until it is set again.
    WrongClock "wrong-clock": Process, on Node, nodes 3, seeds 20 every 10;
    /// All nodes are killed within 600 ms of a preferred election, while producers change to the new leaders.
    CrashAfterElection "crash-after-election": Targeted, on Any, nodes 2, seeds 15 every 20, involves [CleanRestart, ProcessCrash];
    /// A coordinator stops while its successor compacts their partition, so that segments are replaced between two reads of the load.
    LoadDuringCompaction "load-during-compaction": Targeted, on Any, nodes 1, seeds 75 every 6, lasts 2000 to 3000, involves [SlowWork, ProcessCrash, CleanRestart];
    /// In a tiered topic without clients, a replica that has only the start of an uploaded segment wins an unclean election.
    ForkedUpload "forked-upload": Targeted, on Any, nodes 3, seeds 90 every 20, involves [LinkClog, CleanRestart];
    /// A coordinator loses its partitions and regains them while the responses to its transaction markers are delayed.
    CoordinatorReturns "coordinator-returns": Targeted, on Any, nodes 3, seeds 20 every 8, lasts 800 to 1800;
    /// In a tiered topic without clients, two replicas that roll at different offsets take turns to lead and upload.
    OverlappingUploads "overlapping-uploads": Targeted, on Any, nodes 3, seeds 90 every 20;
    /// The wall clock and the monotonic clock of one node both jump days ahead.
    ClockLeap "clock-leap": Process, on Node, nodes 3, seeds 6 every 30;
    /// One change to a file takes seconds, while all other disk operations complete. Or a leader is isolated until it is deposed, and its journal write takes that much longer.
    HeldOperation "held-operation": Targeted, on Node, nodes 1, seeds 25 every 10, lasts 1500 to 6000, involves [SlowDisk, Isolation];
    /// A broker leads several partitions of a transactional topic, and hands one over just before their markers arrive.
    RejectedMarker "rejected-marker": Targeted, on Any, nodes 3, seeds 20 every 8, lasts 2000 to 4000;
}

impl Fault {
    /// Its row of the catalogue.
    #[must_use]
    pub fn spec(self) -> &'static Spec {
        &SPECS[self as usize]
    }

    /// Its name in plans and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// The kind of this name, or all kinds of this family.
    ///
    /// # Errors
    /// The name is neither. The message lists the valid ones.
    pub fn select(name: &str) -> Result<BTreeSet<Fault>, String> {
        let family: BTreeSet<Fault> = set_of(
            Fault::ALL
                .into_iter()
                .filter(|kind| kind.spec().family.name() == name),
        );
        if !family.is_empty() {
            return Ok(family);
        }
        name.parse().map(|kind| set_of([kind])).map_err(|why| {
            let families = set_of(Fault::ALL.map(|kind| kind.spec().family.name()));
            format!(
                "{why}; or a family: {}",
                Vec::from_iter(families).join(", ")
            )
        })
    }

    /// Does it need tiered storage?
    pub fn affects_store(self) -> bool {
        matches!(
            self,
            Fault::StoreOutage
                | Fault::StoreErrors
                | Fault::DivergedUploads
                | Fault::ForkedUpload
                | Fault::OverlappingUploads
                | Fault::LateCopyFinish
                | Fault::ObjectsLost
                | Fault::ObjectsCorrupted
                | Fault::ObjectsExpired
                | Fault::WrongStore
                | Fault::StoreUnmounted
                | Fault::TieringToggled
        )
    }

    /// Does it need `cluster.dynamic_quorum`?
    pub fn changes_voters(self) -> bool {
        matches!(
            self,
            Fault::AddVoter | Fault::RemoveVoter | Fault::UpgradeQuorum | Fault::MoveVoter
        ) || self.spec().involves.contains(&Fault::AddVoter)
    }

    /// Draws how long it lasts, if its kind has a duration.
    pub fn draw_duration(self, draws: &mut Draws) -> Option<Nanos> {
        let (low, high) = self.spec().duration_ms?;
        Some(Nanos(draws.millis(low, high)))
    }
}

impl std::str::FromStr for Fault {
    type Err = String;
    fn from_str(name: &str) -> Result<Fault, String> {
        lookup(&Fault::ALL.map(|kind| (kind.name(), kind)), name)
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

serde_as_text!(Fault);
