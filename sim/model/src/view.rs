//! The state of a node that checkers read.

use trialog_base::config::BrokerKey;
use trialog_core::node::Node;
use trialog_log::LogView;
use trialog_metadata::Image;
use trialog_partition::Partition;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

/// The state of a node when it sends a response, or is audited.
#[derive(Clone, Copy, Debug)]
pub struct NodeView<'a> {
    /// The disk of the node.
    pub disk: &'a Disk,
    /// The node's metadata image, which maps topic names to ids.
    pub image: &'a Image,
    /// The newest image of any node.
    pub newest: &'a Image,
    /// The machine of the node.
    pub machine: MachineId,
    /// All machines.
    pub machines: &'a [Machine],
    /// `fetch.max.bytes`: no Fetch response has more bytes, apart from its first batch.
    pub fetch_max_bytes: i64,
}

/// A partition by topic id, because a recreated topic reuses the name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Log {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition index.
    pub index: i32,
}

impl Log {
    /// The partition of a node's replica.
    #[must_use]
    pub fn of(replica: &Partition) -> Log {
        Log {
            topic: replica.topic_id,
            index: replica.index.0,
        }
    }

    /// The partition of a node's log.
    #[must_use]
    pub fn of_view(view: &LogView<'_>) -> Log {
        Log {
            topic: view.topic_id,
            index: view.partition.0,
        }
    }
}

impl<'a> NodeView<'a> {
    /// The node, if its process runs.
    pub fn node(&self) -> Option<&'a Node> {
        self.machines.get(self.machine)?.node()
    }

    /// The node's replica of a partition.
    pub fn replica(&self, log: Log) -> Option<&'a Partition> {
        self.node()?
            .partitions()
            .find(log.topic, PartitionIndex(log.index))
    }

    /// The log of that replica.
    pub fn view(&self, log: Log) -> Option<LogView<'a>> {
        self.node()?.store().view(self.replica(log)?.log)
    }

    /// A property of the node.
    pub fn property(&self, key: BrokerKey<i64>) -> i64 {
        self.machines
            .get(self.machine)
            .map_or(0, |machine| machine.property(key))
    }

    /// A partition as violation messages name it.
    pub fn name(&self, log: Log) -> String {
        let topic = self.image.topics.by_id(log.topic);
        let name = topic.map_or_else(|| log.topic.to_string(), |topic| topic.name.to_string());
        format!("{name}-{}", log.index)
    }

    /// The partition that has this directory name in the node's image.
    pub fn log_named(&self, dir: &str) -> Option<Log> {
        let (name, index) = dir.rsplit_once('-')?;
        Some(Log {
            topic: self.image.topics.id(name)?,
            index: index.parse().ok()?,
        })
    }

    /// The index of the log directory that holds a log, and the name of its partition directory.
    pub fn location(&self, log: Log) -> Option<(usize, String)> {
        let topic = self.image.topics.by_id(log.topic)?;
        let (dir, id) = (
            format!("{}-{}", topic.name, log.index),
            topic.id.to_string(),
        );
        let holds = |root: &usize| {
            let metadata = self.disk.content(*root, &[&dir], "partition.metadata");
            metadata.is_some_and(|metadata| metadata.ends_with(id.as_bytes()))
        };
        // During a move, the original counts until the copy durably has its name.
        let is_durable = |root: &usize| {
            let metadata = self.disk.durable_content(*root, &dir, "partition.metadata");
            metadata.is_some()
        };
        let (serving, all) = (self.view(log).map(|view| view.dir), 0..self.disk.roots());
        let durable = serving.into_iter().chain(all.clone()).filter(is_durable);
        let root = durable.chain(all).find(holds)?;
        Some((root, dir))
    }

    /// Whether the node redirects consumers to replicas in their racks.
    pub fn selects_by_rack(&self) -> bool {
        let machine = self.machines.get(self.machine);
        machine.is_some_and(|machine| machine.properties().contains_key("replica.selector.class"))
    }

    /// Whether a broker is unfenced and in this rack.
    pub fn is_in_rack(&self, node: NodeId, rack: &str) -> bool {
        let broker = self.image.brokers.get(&node.0);
        broker.is_some_and(|broker| !broker.fenced && broker.rack.as_deref() == Some(rack))
    }
}
