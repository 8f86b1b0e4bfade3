//! Requests that have one invalid field. In any role, a node must reject them and change nothing.

use trialog_base::io::Cx;
use trialog_quorum::{Quorum, ReplicaKey, Voter};
use trialog_sim_base::message;
use trialog_sim_harness::{Checked, require};
use trialog_wire::ids::{LeaderEpoch, Uuid};
use trialog_wire::wire::ErrorCode;

use crate::log::MemoryLog;
use crate::process::Process;
use crate::setup::{node_id, voter};
use crate::world::World;

/// No node has this id.
const UNKNOWN_ID: i32 = 99;

/// Each sends a request, and returns whether the node accepts it.
const REQUESTS: &[(&str, fn(&mut Call<'_, '_>) -> bool)] = &[
    ("a Vote of a past epoch", |call| {
        call.vote(call.epoch - 1, call.sender.id.0, call.receiver)
    }),
    ("a Vote of the highest epoch", |call| {
        call.vote(i32::MAX, call.sender.id.0, call.receiver)
    }),
    ("a Vote without a candidate", |call| {
        call.vote(call.epoch + 1, -1, call.receiver)
    }),
    ("a Vote in its own name", |call| {
        call.vote(call.epoch + 1, call.receiver, call.receiver)
    }),
    ("a Vote for another receiver", |call| {
        call.vote(call.epoch + 1, call.sender.id.0, UNKNOWN_ID)
    }),
    ("a BeginQuorumEpoch of a past epoch", |call| {
        call.begin_epoch(call.epoch - 1, call.sender.id.0)
    }),
    ("a BeginQuorumEpoch of the highest epoch", |call| {
        call.begin_epoch(i32::MAX, call.sender.id.0)
    }),
    ("a BeginQuorumEpoch without a leader", |call| {
        call.begin_epoch(call.epoch + 1, -1)
    }),
    ("an UpdateRaftVoter of a past epoch", |call| {
        call.update_voter(call.epoch - 1, (0, 1))
    }),
    ("an UpdateRaftVoter of a future epoch", |call| {
        call.update_voter(call.epoch + 1, (0, 1))
    }),
    ("an UpdateRaftVoter with a negative version", |call| {
        call.update_voter(call.epoch, (-1, 1))
    }),
    ("an UpdateRaftVoter without the current version", |call| {
        call.update_voter(call.epoch, (2, 3))
    }),
    ("a RemoveRaftVoter with an unknown directory", |call| {
        let key = ReplicaKey::new(call.sender.id.0, Uuid([0x99; 16]));
        call.quorum.remove_voter(call.cx, call.log, key).is_ok()
    }),
];

impl World {
    pub fn send_invalid_request(&mut self, node: usize) -> Checked {
        let is_ready = self.nodes[node]
            .process
            .as_ref()
            .is_some_and(Process::is_ready);
        if !is_ready || self.nodes[node].paused_until > self.runtime.now() {
            return Ok(());
        }
        let (name, send) = self.runtime.draws.pick(REQUESTS);
        let other = self.other_than(node);
        let (id, sender) = (node_id(node), self.disks[other].key());
        self.runtime.note(format_args!("node {id} receives {name}"));
        let state = |quorum: &Quorum| (quorum.status(), quorum.voters().to_string());
        let mut is_accepted = false;
        let mut has_changed = false;
        self.call(node, |process, cx, log| {
            let before = state(&process.quorum);
            is_accepted = send(&mut Call {
                epoch: process.quorum.epoch().0,
                receiver: id.0,
                sender,
                quorum: &mut process.quorum,
                cx,
                log,
            });
            has_changed = state(&process.quorum) != before;
        })?;
        require!(!is_accepted, Fencing, "node {id} accepts {name}");
        require!(
            !has_changed,
            Fencing,
            "node {id} rejects {name}, but changes its state"
        );
        Ok(())
    }
}

/// One step of the receiver, and the valid values of a request's fields.
struct Call<'a, 'cx> {
    epoch: i32,
    receiver: i32,
    sender: ReplicaKey,
    quorum: &'a mut Quorum,
    cx: &'a mut Cx<'cx>,
    log: &'a mut MemoryLog,
}

impl Call<'_, '_> {
    fn vote(&mut self, replica_epoch: i32, replica_id: i32, voter_id: i32) -> bool {
        let partitions = vec![message!(vote_request::PartitionData {
            replica_epoch,
            replica_id,
            replica_directory_id: self.sender.directory,
            voter_directory_id: self.log.key().directory,
            last_offset_epoch: self.epoch,
            last_offset: self.log.end().0,
        })];
        let topics = vec![message!(vote_request::TopicData { partitions })];
        let request = message!(VoteRequest { voter_id, topics });
        let response = self.quorum.on_vote(self.cx, self.log, &request);
        let partition = &response.topics[0].partitions[0];
        partition.vote_granted || partition.error_code == ErrorCode::NONE
    }

    fn begin_epoch(&mut self, leader_epoch: i32, leader_id: i32) -> bool {
        let partitions = vec![message!(begin_quorum_epoch_request::PartitionData {
            leader_epoch,
            leader_id,
            voter_directory_id: self.log.key().directory,
        })];
        let topics = vec![message!(begin_quorum_epoch_request::TopicData {
            partitions
        })];
        let request = message!(BeginQuorumEpochRequest {
            voter_id: self.receiver,
            topics
        });
        let response = self.quorum.on_begin_epoch(self.cx, self.log, &request);
        response.error_code == ErrorCode::NONE
    }

    fn update_voter(&mut self, epoch: i32, versions: (i16, i16)) -> bool {
        let voter = Voter {
            versions,
            ..voter(self.sender)
        };
        self.quorum
            .update_voter(self.cx, self.log, LeaderEpoch(epoch), voter)
            .is_ok()
    }
}
