//! Where the replicas of this broker are, if the metadata says otherwise: above all that one is lost, so that another broker leads. KIP-858.
//!
//! The only replica of a partition is never reported as lost, because no other broker could lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Node;
use crate::ids::{LogId, Uuid};
use crate::io::Cx;
use crate::time::Instant;
use crate::wire::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use crate::wire::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode};

/// At most so many partitions are told at a time.
const PIECE: usize = 1_000;
/// After a controller that did not answer, or did not decide.
const PAUSE: Duration = Duration::from_millis(100);

/// What the controller is still to be told.
#[derive(Clone, Debug, Default)]
pub(super) struct Places {
    /// Logs that were opened, or that are lost, or that the metadata says something new of.
    due: BTreeSet<LogId>,
    /// Those that it is being told of.
    told: BTreeSet<LogId>,
    /// Those that this node's own controller was told of.
    decided_here: BTreeSet<LogId>,
    /// Not before.
    next_at: Instant,
}

impl Places {
    /// A log was opened, or is lost, or the metadata says something new of it.
    pub(super) fn note(&mut self, log: LogId) {
        self.due.insert(log);
    }
}

impl Node {
    /// Tells the controller what is due. True if that is this node, and it has written something.
    pub(super) fn tell_directories(&mut self, cx: &mut Cx) -> bool {
        if let Some(answer) = self.life.next_directories() {
            self.on_directories(cx, answer.as_ref());
        }
        if self.next_telling().is_none_or(|at| at > cx.now.mono) {
            return false;
        }
        let Some(request) = self.next_directories(cx) else {
            return false;
        };
        let rooms = &mut self.rooms;
        if rooms.controller.is_active() {
            let outcome = rooms.controller.assign_directories(&request);
            rooms.append_metadata(cx, &outcome.records);
            self.places.decided_here.extend(&self.places.told);
            self.on_directories(cx, Some(&outcome.response));
            return !outcome.records.is_empty();
        }
        if let Some(leader) = rooms.quorum.leader() {
            if let Some((host, port)) = rooms.quorum.address(leader) {
                self.life.peers().place(cx, leader, host, port);
            }
            self.life.tell_directories(cx, leader, request);
        }
        false
    }

    /// This node has resigned as the active controller. What its broker told it may never be committed, so the next one is told.
    pub(super) fn tell_directories_again(&mut self) {
        self.places.due.append(&mut self.places.decided_here);
    }

    /// When the controller is to be told something, if it can be: a life that is not registered yet would be refused.
    pub(super) fn next_telling(&self) -> Option<Instant> {
        let can = !self.places.due.is_empty()
            && !self.life.tells_directories()
            && self.rooms.broker_epoch() >= 0
            && self.knows_controller();
        can.then_some(self.places.next_at)
    }

    fn next_directories(&mut self, cx: &mut Cx) -> Option<AssignReplicasToDirsRequest> {
        let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
        for _ in 0..PIECE {
            let Some(log) = self.places.due.pop_first() else {
                break;
            };
            let Some((directory, topic, index)) = self.place_of(cx, log) else {
                continue;
            };
            self.note_reported(log, directory, (topic, index));
            self.places.told.insert(log);
            let topics = directories.entry(directory).or_default();
            topics.entry(topic).or_default().push(PartitionData {
                partition_index: index,
                ..Default::default()
            });
        }
        if directories.is_empty() {
            return None;
        }
        let topic = |(topic_id, partitions)| TopicData {
            topic_id,
            partitions,
            ..Default::default()
        };
        let directories = directories.into_iter().map(|(id, topics)| DirectoryData {
            id,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        });
        Some(AssignReplicasToDirsRequest {
            broker_id: self.rooms.node.0,
            broker_epoch: self.rooms.broker_epoch(),
            directories: directories.collect(),
            ..Default::default()
        })
    }

    /// The directory of a log, its topic and partition, if the controller must be told.
    fn place_of(&self, cx: &mut Cx, log: LogId) -> Option<(Uuid, Uuid, i32)> {
        let rooms = &self.rooms;
        let partition = rooms.partitions.of(log)?;
        let (topic, index) = (partition.topic_id, partition.index.0);
        let known = rooms.image.topics.partition(topic, index)?;
        let view = rooms.store.view(log)?;
        // Of a directory that fails the controller hears as a whole.
        if !rooms.store.directory_online(view.dir) {
            return None;
        }
        let actual = match (view.offline, view.online) {
            (Some(_), _) => Uuid::LOST,
            // Under an old metadata.version a broker registers no directories, and the controller would take any for lost.
            (None, _) if rooms.image.brokers.get(&rooms.node.0)?.log_dirs.is_empty() => {
                return None;
            }
            (None, _)
                if rooms.store.is_full(view.dir)
                    && self.steps_aside(cx, log, &partition.topic, known) =>
            {
                Uuid::LOST
            }
            (None, true) => rooms.store.directory_id(view.dir)?,
            // It is being opened.
            (None, false) => return None,
        };
        if actual == Uuid::LOST && known.replicas.len() < 2 {
            return None;
        }
        (known.directory(rooms.node)? != actual).then_some((actual, topic, index))
    }

    fn on_directories(&mut self, cx: &mut Cx, answer: Option<&AssignReplicasToDirsResponse>) {
        let told = std::mem::take(&mut self.places.told);
        // What it refuses for a partition holds until the log is opened or lost again.
        if answer.is_none_or(|answer| answer.error_code != ErrorCode::NONE) {
            self.places.due.extend(told);
        }
        self.places.next_at = cx.now.mono + PAUSE;
    }
}
