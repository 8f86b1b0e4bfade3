//! The requests of producers, consumers and admins. Each arrives at once, on a new connection.

use bytes::Bytes;
use trialog_base::io::Input;
use trialog_metadata::Resource;
use trialog_sim_base::clock::{EPOCH_MS, SECOND};
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::{self, Outgoing, ProducerSequence, RecordId};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_model::traffic::LENGTH;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::wire::batch::Compression;
use trialog_wire::wire::{Request, request_frame};

use crate::world::World;

/// The network numbers its own connections from 1, and drops the bytes of unknown ones.
const FIRST_CONNECTION: u64 = 1 << 30;
const TIMEOUT_MS: i32 = 5_000;

#[derive(Debug, Default)]
pub struct Client {
    connections: u64,
    /// A batch has a producer to itself, so any can be retried.
    batches: Vec<Batch>,
}

#[derive(Debug)]
struct Batch {
    partition: i32,
    value_bytes: usize,
}

/// The `isolation_level` of a Fetch.
#[derive(Clone, Copy, Debug)]
pub enum Isolation {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

impl Client {
    /// The connection of the last request.
    pub fn last_connection(&self) -> ConnId {
        ConnId(FIRST_CONNECTION + self.connections)
    }
}

impl World {
    pub fn create_topic(&mut self) -> Option<()> {
        let configs = self
            .setup
            .topic_configs
            .iter()
            .cloned()
            .map(|(name, value)| {
                message!(create_topics_request::CreatableTopicConfig {
                    name: name.into(),
                    value: Some(value.into())
                })
            });
        let mut topic = message!(create_topics_request::CreatableTopic {
            name: self.topic.clone(),
            num_partitions: self.setup.partitions,
            replication_factor: 3,
            configs: configs.collect()
        });
        if self.setup.has_empty_broker {
            let used = self.env.brokers as i32 - 1;
            let assignments = (0..self.setup.partitions).map(|index| {
                message!(create_topics_request::CreatableReplicaAssignment {
                    partition_index: index,
                    broker_ids: (index..index + 3).map(|nth| nth % used + 1).collect()
                })
            });
            topic.assignments = assignments.collect();
            topic.num_partitions = -1;
            topic.replication_factor = -1;
        }
        let topics = vec![topic];
        self.send_to_controller(&message!(CreateTopicsRequest { topics }))
    }

    /// Creates another topic with as many partitions, and deletes it.
    pub fn create_and_delete_topic(&mut self) -> Option<()> {
        const NAME: &str = "other";
        let topics = vec![message!(create_topics_request::CreatableTopic {
            name: NAME.into(),
            num_partitions: self.setup.partitions,
            replication_factor: 1
        })];
        self.send_to_controller(&message!(CreateTopicsRequest { topics }))?;
        self.run_for(SECOND / 4);
        let topics = vec![message!(delete_topics_request::DeleteTopicState {
            name: Some(NAME.into())
        })];
        self.send_to_controller(&message!(DeleteTopicsRequest {
            topics,
            timeout_ms: TIMEOUT_MS
        }))
    }

    /// Every leader gets a batch, also one that is deposed and does not know it.
    pub fn produce(&mut self) {
        if self.is_importing() {
            self.import_batches();
            return;
        }
        self.send_late_write();
        for broker in 0..self.env.brokers {
            if self.leads(broker) {
                self.produce_to(broker);
            }
        }
    }

    /// Returns the first record of the new batch.
    pub fn produce_to(&mut self, broker: MachineId) -> Option<RecordId> {
        self.produce_values(broker, 0)
    }

    /// The same with values of at least this size.
    pub fn produce_values(&mut self, broker: MachineId, value_bytes: usize) -> Option<RecordId> {
        self.client.batches.push(Batch {
            partition: self.partition,
            value_bytes,
        });
        self.send_batch(broker, self.client.batches.len() as u32 - 1)
    }

    /// Sends the last batches again that were not acknowledged.
    pub fn retry(&mut self) -> Option<()> {
        let leader = self.leader()?;
        let pending = (0..self.client.batches.len() as u32).filter(|&producer| {
            self.client.batches[producer as usize].partition == self.partition
                && !self
                    .env
                    .host
                    .records
                    .is_acknowledged(RecordId { producer, nth: 0 })
        });
        for producer in Vec::from_iter(pending.rev().take(4)) {
            self.send_batch(leader, producer)?;
        }
        Some(())
    }

    pub fn fetch(
        &mut self,
        broker: MachineId,
        fetch_offset: i64,
        isolation: Isolation,
    ) -> Option<()> {
        let partitions = vec![message!(fetch_request::FetchPartition {
            partition: self.partition,
            fetch_offset,
            partition_max_bytes: 1 << 20
        })];
        let topics = vec![message!(fetch_request::FetchTopic {
            topic_id: self.replica(broker)?.topic_id,
            partitions
        })];
        let request = message!(FetchRequest {
            isolation_level: isolation as i8,
            topics
        });
        self.send(broker, ListenerId(0), &request)
    }

    pub fn delete_records(&mut self, offset: i64) -> Option<()> {
        let partitions = vec![message!(delete_records_request::DeleteRecordsPartition {
            partition_index: self.partition,
            offset
        })];
        let topics = vec![message!(delete_records_request::DeleteRecordsTopic {
            name: self.topic.clone(),
            partitions
        })];
        let request = message!(DeleteRecordsRequest {
            topics,
            timeout_ms: TIMEOUT_MS
        });
        self.send(self.leader()?, ListenerId(0), &request)
    }

    /// `None` cancels the reassignment.
    pub fn reassign(&mut self, target: Option<Vec<MachineId>>) -> Option<()> {
        let replicas = target.map(|brokers| brokers.into_iter().map(node_id).collect());
        let partitions = vec![message!(
            alter_partition_reassignments_request::ReassignablePartition {
                partition_index: self.partition,
                replicas
            }
        )];
        let topics = vec![message!(
            alter_partition_reassignments_request::ReassignableTopic {
                name: self.topic.clone(),
                partitions
            }
        )];
        self.send_to_controller(&message!(AlterPartitionReassignmentsRequest { topics }))
    }

    /// Makes a replica the preferred one, and requests its election.
    pub fn elect(&mut self, broker: MachineId) -> Option<()> {
        let ids = self.state()?.replicas.iter();
        let mut replicas = Vec::from_iter(ids.filter_map(|id| machine_of(*id)));
        replicas.sort_by_key(|replica| *replica != broker);
        self.reassign(Some(replicas))?;
        self.send_to_controller(&message!(ElectLeadersRequest {
            topic_partitions: None
        }))
    }

    /// Sends an unclean election of the partition to `broker`.
    pub fn elect_uncleanly(&mut self, broker: MachineId) -> Option<()> {
        let named = message!(elect_leaders_request::TopicPartitions {
            topic: self.topic.clone(),
            partitions: vec![self.partition]
        });
        let request = message!(ElectLeadersRequest {
            election_type: 1,
            topic_partitions: Some(vec![named])
        });
        self.send(broker, ListenerId(0), &request)
    }

    pub fn set_min_isr(&mut self, min_isr: u64) -> Option<()> {
        let topic = Resource::topic(self.topic.clone());
        self.configure(topic, "min.insync.replicas", Some(&min_isr.to_string()))
    }

    /// `None` deletes the property.
    pub fn configure(&mut self, resource: Resource, name: &str, value: Option<&str>) -> Option<()> {
        let configs = vec![message!(
            incremental_alter_configs_request::AlterableConfig {
                name: name.to_owned().into(),
                config_operation: i8::from(value.is_none()),
                value: value.map(|value| value.to_owned().into())
            }
        )];
        let resources = vec![message!(
            incremental_alter_configs_request::AlterConfigsResource {
                resource_type: resource.kind,
                resource_name: resource.name,
                configs
            }
        )];
        self.send_to_controller(&message!(IncrementalAlterConfigsRequest { resources }))
    }

    fn send_batch(&mut self, broker: MachineId, producer: u32) -> Option<RecordId> {
        let outgoing = Vec::from_iter((0..=producer % 3 / 2).map(|nth| Outgoing {
            id: RecordId { producer, nth },
            timestamp: EPOCH_MS,
            len: self.client.batches[producer as usize].value_bytes,
        }));
        let sequence = ProducerSequence {
            producer_id: producer.into(),
            epoch: 0,
            sequence: 0,
        };
        let records = records::batch(&outgoing, Some(sequence), Compression::None);
        self.send_records(broker, -1, records)?;
        Some(outgoing[0].id)
    }

    pub fn send_records(&mut self, broker: MachineId, acks: i16, records: Bytes) -> Option<()> {
        let partition_data = vec![message!(produce_request::PartitionProduceData {
            index: self.partition,
            records: Some(records)
        })];
        let topic_data = vec![message!(produce_request::TopicProduceData {
            topic_id: self.replica(broker)?.topic_id,
            partition_data
        })];
        let request = message!(ProduceRequest {
            acks,
            timeout_ms: TIMEOUT_MS,
            topic_data
        });
        self.send(broker, ListenerId(0), &request)
    }

    pub fn send_to_controller(&mut self, request: &impl Request) -> Option<()> {
        let (controller, node) = self.env.active_controller()?;
        self.send(controller, ListenerId(node.is_broker().into()), request)
    }

    /// `None` if the node does not take the request.
    pub fn send<R: Request>(
        &mut self,
        to: MachineId,
        listener: ListenerId,
        request: &R,
    ) -> Option<()> {
        let machine = &self.env.machines[to];
        if self.is_violated() || !machine.serves() || machine.paused_until > self.env.now {
            return None;
        }
        self.client.connections += 1;
        let conn = self.client.last_connection();
        let peer = "client".to_owned();
        self.env.step_node(
            to,
            Input::Opened {
                conn,
                listener,
                peer,
            },
        );
        if self.env.host.finished.contains(&(to, conn)) {
            return None;
        }
        let frame = request_frame(
            R::API.latest_stable_version(),
            0,
            Some("client".into()),
            request,
        );
        let frame = frame.expect("a valid request").to_bytes().slice(LENGTH..);
        self.env.step_node(to, Input::Frame { conn, frame });
        Some(())
    }
}
