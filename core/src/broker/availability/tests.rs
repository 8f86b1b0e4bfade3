//! The availability of a replica, as a table.

use std::time::Duration;

use trialog_log::{HoleCause, LogStatus, StrayId};
use trialog_wire::RegisterBrokerRecord;
use trialog_wire::ids::LeaderEpoch;

use super::Availability::{
    Available, DirectoryFailed, Irreplaceable, Moving, Unavailable, Undecided,
};
use super::*;

const DIRECTORY: Uuid = Uuid([7; 16]);

/// One difference from a healthy replica of broker 1, which leads a full ISR of three with a
/// minimum of 2.
#[derive(Clone, Copy, Debug)]
enum Given {
    Status(LogStatus<'static>),
    Batches(Integrity),
    Hole,
    Phase(Repair),
    NoRepairSpace,
    On(Disk),
    Successor(i32),
    CopyIn(usize),
    Declined,
    SelectsByRack,
    Leader(i32),
    Isr(&'static [i32]),
    Elr(&'static [i32]),
    Lost,
    Fenced(i32),
    NoDirectories,
    Replicas(&'static [i32]),
    Second(u64),
}

fn availability_with(differences: &[Given], stay: &mut Option<Stay>) -> Availability {
    let topic = Str::from("t");
    let mut replica = Replica {
        node: NodeId(1),
        now: Instant(0),
        health: LogHealth {
            status: LogStatus::Online,
            integrity: Integrity::Intact,
            hole: None,
            lacks_head: false,
            gap: None,
        },
        successor: None,
        repair: None,
        lacks_repair_space: false,
        disk: Disk::Writable,
        destination: None,
        is_declined: false,
        topic: &topic,
        default_min_isr: 2,
        selects_by_rack: false,
    };
    let mut state = Partition {
        replicas: vec![1, 2, 3],
        directories: vec![DIRECTORY; 3],
        isr: vec![1, 2, 3],
        leader: NodeId(1),
        leader_recovery_state: 0,
        leader_epoch: LeaderEpoch(1),
        partition_epoch: 1,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
    };
    let mut brokers = ["a", "b", "c"].map(|rack| RegisterBrokerRecord {
        fenced: false,
        rack: Some(rack.into()),
        log_dirs: vec![DIRECTORY],
        ..Default::default()
    });
    for difference in differences {
        match *difference {
            Given::Status(status) => replica.health.status = status,
            Given::Batches(integrity) => replica.health.integrity = integrity,
            Given::Hole => replica.health.hole = Some(HoleCause::RemovedSegment),
            Given::Phase(repair) => replica.repair = Some(repair),
            Given::NoRepairSpace => replica.lacks_repair_space = true,
            Given::On(disk) => replica.disk = disk,
            Given::Successor(id) => replica.successor = Some(NodeId(id)),
            Given::CopyIn(dir) => replica.destination = Some(dir),
            Given::Declined => replica.is_declined = true,
            Given::SelectsByRack => replica.selects_by_rack = true,
            Given::Leader(id) => state.leader = NodeId(id),
            Given::Isr(ids) => state.isr = ids.to_vec(),
            Given::Elr(ids) => state.elr = ids.to_vec(),
            Given::Lost => state.directories[0] = Uuid::LOST,
            Given::Fenced(id) => brokers[id as usize - 1].fenced = true,
            Given::NoDirectories => brokers[0].log_dirs.clear(),
            Given::Replicas(ids) => state.replicas = ids.to_vec(),
            Given::Second(second) => replica.now = Instant(0) + Duration::from_secs(second),
        }
    }
    let mut image = Image::default();
    for (id, broker) in (1..).zip(brokers) {
        image.brokers.insert(id, broker);
    }
    availability(&replica, stay, &state, &image, &mut Mutants::default())
}

#[test]
fn a_replica_is_unavailable_for_the_first_reason_that_applies() {
    use Given::*;
    let unwritable = |is_stalled, blocks_reads, has_returned| {
        On(Disk::Unwritable {
            is_stalled,
            blocks_reads,
            has_returned,
        })
    };
    let full = unwritable(false, false, false);
    let returned = unwritable(false, false, true);
    let stalled = unwritable(true, false, false);
    let blocked = unwritable(true, true, false);
    let corrupt = Batches(Integrity::Corrupt);
    let unreadable = Batches(Integrity::Unreadable {
        blocks_followers: false,
    });
    let blocking = Batches(Integrity::Unreadable {
        blocks_followers: true,
    });
    let offline = Status(LogStatus::Offline("it has failed"));
    let copying = Phase(Repair::Copying);
    let waiting = Phase(Repair::AwaitingSpace {
        missing_bytes: 1,
        stray: StrayId::default(),
    });
    let (restarting, lone_leader) = (Phase(Repair::Restarting), Isr(&[2]));
    let (alone, minimal, others) = (Isr(&[1]), Isr(&[1, 2]), Isr(&[2, 3]));
    #[rustfmt::skip]
    let table: &[(&[Given], Availability)] = &[
        (&[], Available),
        (&[Status(LogStatus::Opening)], Undecided),
        (&[NoDirectories, corrupt], Undecided),
        (&[On(Disk::Failed), offline], DirectoryFailed),
        (&[offline, Hole, NoDirectories], Unavailable(Reason::LogOffline)),
        (&[Hole, alone], Unavailable(Reason::Hole)),
        (&[Declined], Unavailable(Reason::Declined)),
        // The only replica.
        (&[Replicas(&[1]), alone, offline], Irreplaceable),
        (&[Replicas(&[1]), alone, Lost, copying], Unavailable(Reason::Incomplete)),
        // A repair.
        (&[Leader(2), others, Lost, waiting], Unavailable(Reason::Incomplete)),
        (&[Leader(2), others, copying], Unavailable(Reason::Incomplete)),
        (&[Leader(2), others, Lost, Phase(Repair::CaughtUp)], Available),
        (&[Leader(2), copying], Available),
        // A new log that is corrupt too.
        (&[corrupt, Leader(2), others, Lost, restarting], Unavailable(Reason::Incomplete)),
        (&[corrupt, Leader(2), lone_leader, Lost, NoRepairSpace, restarting], Unavailable(Reason::Incomplete)),
        (&[corrupt, Leader(2), lone_leader, NoRepairSpace, copying], Unavailable(Reason::Incomplete)),
        (&[corrupt, Leader(-1), Isr(&[]), Elr(&[1]), Lost, copying], Unavailable(Reason::Incomplete)),
        (&[corrupt, Leader(2), lone_leader, Lost, NoRepairSpace, Phase(Repair::SettingAside)], Available),
        // A handover.
        (&[alone, Elr(&[2]), Successor(2)], Unavailable(Reason::HandingOver)),
        (&[alone, Elr(&[2]), Successor(2), Fenced(2)], Available),
        // A corrupt batch.
        (&[Batches(Integrity::Suspect)], Available),
        (&[corrupt], Unavailable(Reason::Corrupt)),
        (&[corrupt, minimal], Available),
        (&[corrupt, Leader(-1)], Available),
        (&[unreadable, minimal], Unavailable(Reason::Unreadable)),
        (&[unreadable, minimal, Fenced(2)], Available),
        (&[unreadable, minimal, Leader(2)], Available),
        (&[unreadable, minimal, Leader(2), SelectsByRack], Unavailable(Reason::Unreadable)),
        (&[unreadable, alone, Elr(&[2])], Available),
        (&[blocking, alone, Elr(&[2])], Unavailable(Reason::Unreadable)),
        // A repair that does not fit.
        (&[corrupt, Leader(2), Isr(&[2]), Lost], Unavailable(Reason::Corrupt)),
        (&[corrupt, Leader(2), Isr(&[2]), Lost, NoRepairSpace], Available),
        (&[corrupt, Leader(2), others, Lost, NoRepairSpace], Unavailable(Reason::Corrupt)),
        (&[unreadable, minimal, NoRepairSpace], Unavailable(Reason::Unreadable)),
        (&[unreadable, minimal, Leader(2), SelectsByRack, NoRepairSpace], Available),
        // A full or stalled disk.
        (&[full], Unavailable(Reason::Unwritable)),
        (&[full, minimal], Available),
        (&[full, Leader(2), others, Lost], Unavailable(Reason::Unwritable)),
        (&[full, Leader(2), Isr(&[2]), Lost], Available),
        (&[full, Leader(-1), others, Lost], Available),
        (&[returned], Unavailable(Reason::Unwritable)),
        (&[returned, Leader(2)], Available),
        (&[stalled, minimal], Available),
        (&[blocked, minimal], Unavailable(Reason::ReadsBlocked)),
        (&[blocked, minimal, Fenced(3)], Available),
        // A move to another log directory.
        (&[CopyIn(1), full], Moving(1)),
        (&[CopyIn(1), stalled], Unavailable(Reason::Unwritable)),
        (&[CopyIn(1), corrupt], Unavailable(Reason::Corrupt)),
    ];
    for (differences, expected) in table {
        let actual = availability_with(differences, &mut None);
        assert_eq!(actual, *expected, "{differences:?}");
    }
}

#[test]
fn a_replica_that_has_returned_stays_for_a_while() {
    use Given::*;
    let mut stay = None;
    let mut review = |second, integrity, differences: &[Given]| {
        let common = [Second(second), Batches(integrity), NoRepairSpace];
        availability_with(&[&common, differences].concat(), &mut stay)
    };
    let (corrupt, needed) = (Integrity::Corrupt, [Leader(2), Isr(&[2]), Lost]);
    let spare = [Leader(2), Replicas(&[2, 1, 3])];
    assert_eq!(review(0, corrupt, &needed), Available);
    assert_eq!(review(10, corrupt, &spare), Available);
    assert_eq!(review(12, corrupt, &spare), Unavailable(Reason::Corrupt));

    let unreadable = Integrity::Unreadable {
        blocks_followers: false,
    };
    for (start, term) in [(20, 5), (30, 10)] {
        assert_eq!(review(start, unreadable, &needed), Available);
        let mut lead = |second| review(start + second, unreadable, &[Isr(&[1, 2])]);
        let expected = [Available, Available, Unavailable(Reason::Unreadable)];
        assert_eq!([0, term - 1, term].map(&mut lead), expected);
    }
}
