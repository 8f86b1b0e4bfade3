//! What requests of several families ask of the other rooms: logs, leaders, listeners, appends to the metadata log.

use super::{Asked, Endpoint, Leader, Rooms, forward, served};
use crate::controller::VersionedRecord;
use crate::coordinator::{Coordinator, World};
use crate::group::Groups;
use crate::ids::{ListenerId, LogId, Offset, PartitionIndex, Uuid};
use crate::io::Cx;
use crate::log::LogView;
use crate::wire::{ErrorCode, Str};

impl Rooms {
    /// Appends what the controller decided to the metadata log. Returns the offset that must be committed before it is told: a decision
    /// without records, too, may rest on earlier ones that are not committed yet.
    pub fn append_metadata(&mut self, cx: &mut Cx, records: &[VersionedRecord]) -> Option<Offset> {
        if records.is_empty() {
            let (committed, next) = (self.quorum.high_watermark(), self.quorum.next_offset());
            return (committed < next).then(|| Offset(next.0 - 1));
        }
        let last = self.quorum.append(cx, &mut self.store, records);
        self.controller.appended(last, self.quorum.epoch());
        Some(last)
    }

    /// The coordinators of groups, and the rooms that they work with.
    pub fn coordinate(&mut self) -> (&mut Coordinator<Groups>, World<'_>) {
        let world = World {
            store: &mut self.store,
            partitions: &mut self.partitions,
            image: &self.image,
            config: &self.config,
        };
        (&mut self.groups, world)
    }

    /// What can be seen of a log; a partition whose log is gone cannot be used.
    pub(super) fn view(&self, log: LogId) -> Result<LogView<'_>, ErrorCode> {
        self.store.view(log).ok_or(ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// The log of a partition that is named by its topic's name.
    pub(super) fn log_of(&self, topic: &Str, index: PartitionIndex) -> Result<LogId, ErrorCode> {
        let id = self.image.topics.id(topic);
        let id = id.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let partition = self.partitions.find(id, index);
        partition
            .map(|partition| partition.log)
            .ok_or_else(|| self.missing_partition(id, index))
    }

    /// Why this node has no partition of that number.
    pub(super) fn missing_partition(&self, topic: Uuid, index: PartitionIndex) -> ErrorCode {
        match self.image.topics.partition(topic, index.0) {
            Some(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        }
    }

    pub(super) fn listener_name(&self, listener: ListenerId) -> Option<&str> {
        let own = self.config.listeners().get(usize::from(listener.0));
        own.map(|own| own.name.as_str())
    }

    /// Do controllers speak on this listener?
    pub(super) fn is_controller_listener(&self, listener: ListenerId) -> bool {
        let name = self.listener_name(listener);
        name.is_some_and(|name| self.config.is_controller_listener(name))
    }

    /// Is there an answer to such a request at its listener?
    pub(super) fn serves(&self, asked: Asked) -> bool {
        let forwarded = asked.envelope.is_some() && forward::is_forwarded(asked.api);
        let controller = self.is_controller_listener(asked.listener) && !forwarded;
        served::is_served(controller, asked.api, asked.version)
    }

    /// The epoch under which this broker is registered; -1 if it is not.
    #[must_use]
    pub fn broker_epoch(&self) -> i64 {
        let broker = self.image.brokers.get(&self.node.0);
        broker.map_or(-1, |broker| broker.broker_epoch)
    }

    /// Who leads a partition, for a client that came in at `listener`.
    pub(super) fn leader_of(
        &self,
        topic: Uuid,
        index: PartitionIndex,
        listener: ListenerId,
    ) -> Option<Leader> {
        let partition = self.image.topics.partition(topic, index.0)?;
        let name = self.listener_name(listener);
        let broker = self.image.brokers.get(&partition.leader.0);
        let broker = broker.filter(|broker| !broker.fenced);
        let endpoint = broker.and_then(|broker| {
            let end_point = broker
                .end_points
                .iter()
                .find(|e| name.is_some_and(|name| e.name == name))?;
            Some(Endpoint {
                host: end_point.host.clone(),
                port: i32::from(end_point.port),
                rack: broker.rack.clone(),
            })
        });
        Some(Leader {
            id: partition.leader,
            epoch: partition.leader_epoch,
            endpoint,
        })
    }
}
