//! Tests of the quorum checker, with constructed messages and logs of three nodes.

use trialog_base::io::Name;
use trialog_quorum::records::{encode_control, encode_records};
use trialog_sim_model::traffic::LENGTH;
use trialog_wire::wire::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use trialog_wire::wire::fetch_response::{FetchableTopicResponse, LeaderIdAndEpoch, PartitionData};
use trialog_wire::wire::{
    FetchResponse, LeaderChangeMessage, MetadataRecord, NoOpRecord, begin_quorum_epoch_request,
    request_frame, response_frame,
};

use super::*;

const CONN: ConnId = ConnId(1);
const FETCH: i16 = 17;

/// Three initially empty disks, the quorum checker and the shared model.
struct Fixture {
    disks: [Disk; 3],
    quorum: Quorum,
    model: Model,
}

/// A batch of one record: its epoch, and the leader that it names or a timestamp that makes it unique.
#[derive(Clone, Copy)]
enum Entry {
    Leader(i32, i32),
    Record(i32, i64),
}

impl Fixture {
    fn new() -> Fixture {
        Fixture {
            disks: [1, 1, 1].map(Disk::new),
            quorum: Quorum::default(),
            model: Model::default(),
        }
    }

    /// Replaces the metadata log of a machine.
    fn writes(&mut self, machine: MachineId, entries: &[Entry]) {
        let mut log = Vec::new();
        for (offset, entry) in (0_i64..).zip(entries) {
            let (epoch, batch) = match *entry {
                Entry::Leader(epoch, leader_id) => {
                    let change = LeaderChangeMessage {
                        leader_id,
                        ..LeaderChangeMessage::default()
                    };
                    (epoch, encode_control(&[Control::LeaderChange(change)], 0))
                }
                Entry::Record(epoch, time) => {
                    let record = MetadataRecord::NoOp(NoOpRecord::default());
                    (epoch, encode_records(&[(record, 0)], time))
                }
            };
            let mut batch = batch.to_vec();
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            batch[12..16].copy_from_slice(&epoch.to_be_bytes());
            log.extend(batch);
        }
        let [dir, file] =
            [METADATA_LOG, "00000000000000000000.log"].map(|name| Name::new(name).expect("a name"));
        self.disks[machine].install(0, Some(&dir), &file, &log);
    }

    /// A node fetches from `leader`, which responds with its epoch and high watermark.
    fn fetches(&mut self, node: i32, from: i64, leader: MachineId, epoch: i32, end: i64) {
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: node,
                ..ReplicaState::default()
            },
            topics: vec![FetchTopic {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![FetchPartition {
                    fetch_offset: from,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let frame = request_frame(FETCH, 1, None, &request).expect("a request");
        let frame = frame.to_bytes().slice(LENGTH..);
        self.receives(CONN, frame);
        let response = FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![PartitionData {
                    high_watermark: end,
                    current_leader: LeaderIdAndEpoch {
                        leader_id: i32::try_from(leader).expect("small") + 1,
                        leader_epoch: epoch,
                        ..LeaderIdAndEpoch::default()
                    },
                    ..PartitionData::default()
                }],
                ..FetchableTopicResponse::default()
            }],
            ..FetchResponse::default()
        };
        let parts = response_frame(ApiKey::Fetch, FETCH, 1, &response).expect("a response");
        self.quorum
            .response_sent(leader, CONN, &parts, &mut self.model);
    }

    fn receives(&mut self, conn: ConnId, frame: Bytes) {
        let mut body = Reader::new(frame);
        let header = RequestHeader::decode(&mut body).expect("a header");
        self.quorum
            .request_received(conn, header, body, &mut self.model);
    }

    /// A leader sends BeginQuorumEpoch to another node.
    fn begins(&mut self, leader_id: i32, leader_epoch: i32) {
        use begin_quorum_epoch_request::{PartitionData, TopicData};
        let body = BeginQuorumEpochRequest {
            topics: vec![TopicData {
                partitions: vec![PartitionData {
                    leader_id,
                    leader_epoch,
                    ..PartitionData::default()
                }],
                ..TopicData::default()
            }],
            ..BeginQuorumEpochRequest::default()
        };
        let frame = request_frame(1, 2, None, &body).expect("a request");
        let frame = frame.to_bytes().slice(LENGTH..);
        self.receives(ConnId(2), frame);
    }

    fn violated(&mut self) -> Option<Invariant> {
        let disks: Vec<&Disk> = self.disks.iter().collect();
        self.quorum
            .audit(&disks, &|having| having.len() >= 2, &mut self.model);
        self.model.violation().map(|violation| violation.invariant)
    }
}

use Entry::{Leader, Record};

#[test]
fn an_epoch_has_one_leader_in_all_messages_and_logs() {
    let twice: [fn(&mut Fixture, i32, i32); 3] = [
        |fixture, epoch, leader| fixture.begins(leader, epoch),
        |fixture, epoch, leader| fixture.fetches(3, 0, leader as usize - 1, epoch, 0),
        |fixture, epoch, leader| fixture.writes(2, &[Leader(epoch, leader)]),
    ];
    for again in twice {
        let mut fixture = Fixture::new();
        fixture.begins(1, 1);
        again(&mut fixture, 1, 1);
        again(&mut fixture, 2, 2);
        assert_eq!(fixture.violated(), None);
        again(&mut fixture, 1, 2);
        assert_eq!(fixture.violated(), Some(Invariant::LeaderEpoch));
    }
}

#[test]
fn committed_metadata_is_the_same_everywhere() {
    let mut fixture = Fixture::new();
    fixture.writes(0, &[Leader(1, 1), Record(1, 10), Record(1, 20)]);
    fixture.writes(1, &[Leader(1, 1), Record(1, 10), Record(1, 20)]);
    // A deposed leader wrote this record, and it was never committed.
    fixture.writes(2, &[Leader(1, 1), Record(1, 10), Record(1, 99)]);
    fixture.fetches(2, 3, 0, 1, 3);
    fixture.fetches(3, 2, 0, 1, 3);
    assert_eq!(fixture.violated(), None);
    fixture.writes(2, &[Leader(1, 1), Record(1, 11), Record(1, 20)]);
    assert_eq!(fixture.violated(), Some(Invariant::InconsistentOffset));
}

#[test]
fn committed_metadata_stays_as_it_was() {
    let mut fixture = Fixture::new();
    for machine in 0..3 {
        fixture.writes(machine, &[Leader(1, 1), Record(1, 10)]);
        fixture.fetches(2, 2, 0, 1, 2);
    }
    assert_eq!(fixture.violated(), None);
    // All nodes lose the record, and agree on another.
    for machine in 0..3 {
        fixture.writes(machine, &[Leader(1, 1), Leader(2, 2)]);
    }
    assert_eq!(fixture.violated(), Some(Invariant::InconsistentOffset));
}

#[test]
fn a_majority_has_what_is_committed() {
    let log = [Leader(1, 1), Record(1, 10), Record(1, 20)];
    let mut fixture = Fixture::new();
    fixture.writes(0, &log);
    fixture.writes(1, &log);
    fixture.writes(2, &log[..1]);
    fixture.fetches(2, 3, 0, 1, 3);
    assert_eq!(fixture.violated(), None);
    fixture.writes(1, &log[..2]);
    assert_eq!(fixture.violated(), Some(Invariant::Lost));
}
