//! Checks that each request names its cluster, its sender and its receiver correctly.
//!
//! Receivers tolerate the absence of most of these fields, so a wrong one has no other symptom. A
//! request may have waited for a connection, so it is compared only with facts that stay true.

use std::fmt::Display;

use bytes::Bytes;
use trialog_quorum::{Endpoints, ReplicaKey, endpoints_of};
use trialog_sim_harness::{Checked, require};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::wire::{
    ApiKey, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRequest, FetchSnapshotRequest,
    Reader, RequestHeader, Str, UpdateRaftVoterRequest, VoteRequest,
};

use crate::log::{CLUSTER_ID, MemoryLog};
use crate::server::decode;
use crate::setup::{node_id, voter};
use crate::world::World;

const METADATA_TOPIC: &str = "__cluster_metadata";

impl World {
    pub fn check_request(&self, from: usize, to: usize, frame: Bytes) -> Checked {
        let mut body = Reader::new(frame);
        let header = RequestHeader::decode(&mut body).expect("a valid request header");
        let expected = Expected {
            api: header.api,
            sender: self.disks[from].key(),
            epoch: self.quorum(from).expect("a sender runs").epoch(),
            synced: self.disks[from].synced(),
            receiver: node_id(to),
            disks: &self.disks,
            is_dynamic: self.setup.is_dynamic,
        };
        match header.api {
            ApiKey::Vote => expected.check_vote(&decode(&header, body)),
            ApiKey::BeginQuorumEpoch => expected.check_begin_epoch(&decode(&header, body)),
            ApiKey::EndQuorumEpoch => expected.check_end_epoch(&decode(&header, body)),
            ApiKey::Fetch => expected.check_fetch(&decode(&header, body)),
            ApiKey::FetchSnapshot => expected.check_fetch_snapshot(&decode(&header, body)),
            ApiKey::UpdateRaftVoter => expected.check_update_voter(&decode(&header, body)),
            _ => Ok(()),
        }
    }
}

struct Expected<'a> {
    api: ApiKey,
    sender: ReplicaKey,
    /// The sender's current epoch. The request may be of an earlier one.
    epoch: LeaderEpoch,
    /// The sender's log survives a crash up to here.
    synced: Offset,
    receiver: NodeId,
    /// Includes those that were replaced.
    disks: &'a [MemoryLog],
    /// The voters have had directory ids from the start.
    is_dynamic: bool,
}

impl Expected<'_> {
    fn check_vote(&self, request: &VoteRequest) -> Checked {
        let topic = &request.topics[0];
        let partition = &topic.partitions[0];
        self.check_cluster(request.cluster_id.as_ref())?;
        self.check_field("topic", topic.topic_name.as_str(), METADATA_TOPIC)?;
        self.check_sender(partition.replica_id, partition.replica_directory_id)?;
        self.check_field("receiver", request.voter_id, self.receiver.0)?;
        let unsynced = (partition.last_offset - self.synced.0).max(0);
        self.check_field("number of unsynced records", unsynced, 0)?;
        self.check_other_voter(request.voter_id, partition.voter_directory_id)
    }

    fn check_begin_epoch(&self, request: &BeginQuorumEpochRequest) -> Checked {
        let topic = &request.topics[0];
        let partition = &topic.partitions[0];
        let endpoints = endpoints_of!(request.leader_endpoints);
        self.check_cluster(request.cluster_id.as_ref())?;
        self.check_field("topic", topic.topic_name.as_str(), METADATA_TOPIC)?;
        self.check_leader(partition.leader_id, partition.leader_epoch)?;
        self.check_endpoints(&endpoints)?;
        self.check_field("receiver", request.voter_id, self.receiver.0)?;
        self.check_other_voter(request.voter_id, partition.voter_directory_id)
    }

    fn check_end_epoch(&self, request: &EndQuorumEpochRequest) -> Checked {
        let topic = &request.topics[0];
        let partition = &topic.partitions[0];
        let endpoints = endpoints_of!(request.leader_endpoints);
        self.check_cluster(request.cluster_id.as_ref())?;
        self.check_field("topic", topic.topic_name.as_str(), METADATA_TOPIC)?;
        self.check_leader(partition.leader_id, partition.leader_epoch)?;
        self.check_endpoints(&endpoints)?;
        let candidates = &partition.preferred_candidates;
        for candidate in candidates {
            self.check_other_voter(candidate.candidate_id, candidate.candidate_directory_id)?;
        }
        require!(
            candidates
                .iter()
                .any(|candidate| candidate.candidate_id == self.receiver.0),
            Protocol,
            "node {} sends EndQuorumEpoch to node {}, but does not rank it as a successor",
            self.sender.id,
            self.receiver
        );
        Ok(())
    }

    fn check_fetch(&self, request: &FetchRequest) -> Checked {
        let topic = &request.topics[0];
        let id = request.replica_state.replica_id;
        let directory = topic.partitions[0].replica_directory_id;
        self.check_cluster(request.cluster_id.as_ref())?;
        self.check_field("topic", topic.topic_id, Uuid::METADATA_TOPIC)?;
        // An observer compares its history with the leader's anonymously.
        if id == NodeId::NONE.0 && directory == Uuid::ZERO {
            return Ok(());
        }
        self.check_sender(id, directory)
    }

    fn check_fetch_snapshot(&self, request: &FetchSnapshotRequest) -> Checked {
        let topic = &request.topics[0];
        self.check_cluster(request.cluster_id.as_ref())?;
        self.check_field("topic", topic.name.as_str(), METADATA_TOPIC)?;
        self.check_sender(request.replica_id, topic.partitions[0].replica_directory_id)
    }

    fn check_update_voter(&self, request: &UpdateRaftVoterRequest) -> Checked {
        let range = &request.kraft_version_feature;
        let (min, max) = voter(self.sender).versions;
        self.check_cluster(request.cluster_id.as_ref())?;
        self.check_sender(request.voter_id, request.voter_directory_id)?;
        self.check_endpoints(&endpoints_of!(request.listeners))?;
        self.check_field("lowest kraft.version", range.min_supported_version, min)?;
        self.check_field("highest kraft.version", range.max_supported_version, max)
    }

    fn check_endpoints(&self, actual: &Endpoints) -> Checked {
        let expected = voter(self.sender).endpoints;
        if *actual == expected {
            return Ok(());
        }
        let describe = |endpoints: &Endpoints| {
            let each = endpoints.to_wire(|name, host, port| format!("{name}://{host}:{port}"));
            format!("[{}]", each.join(", "))
        };
        self.check_field("endpoints", describe(actual), describe(&expected))
    }

    fn check_cluster(&self, id: Option<&Str>) -> Checked {
        self.check_field("cluster id", id.map_or("null", Str::as_str), CLUSTER_ID)
    }

    fn check_sender(&self, id: i32, directory: Uuid) -> Checked {
        self.check_field("sender", ReplicaKey::new(id, directory), self.sender)
    }

    fn check_leader(&self, id: i32, epoch: i32) -> Checked {
        require!(
            (1..=self.epoch.0).contains(&epoch),
            Protocol,
            "node {} sends {} for epoch {epoch}, which it cannot have led",
            self.sender.id,
            self.api.name()
        );
        self.check_field("leader", id, self.sender.id.0)
    }

    fn check_other_voter(&self, id: i32, directory: Uuid) -> Checked {
        let key = ReplicaKey::new(id, directory);
        let exists = self.disks.iter().any(|disk| key.matches(disk.key()));
        let lacks_directory = self.is_dynamic && directory == Uuid::ZERO;
        require!(
            exists && !lacks_directory && key.id != self.sender.id,
            Protocol,
            "node {} sends {} for the voter {key}, which is no other replica",
            self.sender.id,
            self.api.name()
        );
        Ok(())
    }

    fn check_field<T: PartialEq + Display>(&self, name: &str, actual: T, expected: T) -> Checked {
        require!(
            actual == expected,
            Protocol,
            "node {} sends {} with the {name} {actual} instead of {expected}",
            self.sender.id,
            self.api.name()
        );
        Ok(())
    }
}
