//! The leader of a partition and its address, for responses that direct a client to it.

use trialog_metadata::Image;
use trialog_wire::Str;
use trialog_wire::ids::{LeaderEpoch, NodeId, PartitionIndex, Uuid};

pub struct Leader {
    pub id: NodeId,
    pub epoch: LeaderEpoch,
    /// `None` if the leader is fenced or lacks the client's listener.
    pub endpoint: Option<Endpoint>,
}

pub struct Endpoint {
    pub host: Str,
    pub port: i32,
    pub rack: Option<Str>,
}

impl Leader {
    /// The leader for a client on `listener`; `None` if the partition does not exist.
    pub fn of(image: &Image, topic: Uuid, index: PartitionIndex, listener: &str) -> Option<Leader> {
        let partition = image.topics.partition(topic, index.0)?;
        let broker = image.brokers.get(&partition.leader.0);
        let broker = broker.filter(|broker| !broker.fenced);
        let endpoint = broker.and_then(|broker| {
            let end_point = broker
                .end_points
                .iter()
                .find(|end_point| end_point.name == listener)?;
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
