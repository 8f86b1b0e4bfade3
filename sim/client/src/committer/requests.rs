//! The request and the response of each step of a committer.

use bytes::Bytes;
use trialog_sim_base::message;
use trialog_sim_base::names::topic_name;
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::wire::batch::{
    ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch,
};
use trialog_wire::wire::{
    EndTxnRequest, ErrorCode, FindCoordinatorRequest, InitProducerIdRequest,
    InitializeShareGroupStateRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
    ReadShareGroupStateSummaryRequest, Str,
};

use super::routing::FIND_VERSION;
use super::{Committer, Kind, State, Step};
use crate::Cx;
use crate::lookup::{Coordinator, Reply};

/// Ids that differ only in their last letter belong to different partitions of a state topic.
const ID_SUFFIXES: std::ops::RangeInclusive<char> = 'a'..='p';
/// The versions that name topics, and have one group.
const OFFSET_FETCH_VERSION: i16 = 7;
const OFFSET_COMMIT_VERSION: i16 = 9;
/// The shortest that a plan may use, so every configuration allows it.
const TRANSACTION_TIMEOUT_MS: i32 = 1000;

impl Committer {
    /// Sends the request of the current step, or first goes to its broker.
    pub(super) fn send(&mut self, cx: &mut Cx<'_>) {
        let is_there = match self.step {
            Step::ChooseId => {
                let index = self.settings.partition.index;
                self.link.find_leader(cx, self.topic(), index).is_some()
            }
            Step::Produce => self.link.reach_own_topic(cx, self.own_topic()),
            Step::Read | Step::Commit => {
                let coordinator = self.coordinator(self.name.clone());
                self.link.reach_coordinator(cx, coordinator)
            }
        };
        match self.step {
            _ if !is_there => {}
            Step::ChooseId => self.look_up_ids(cx),
            Step::Read => self.read(cx),
            Step::Produce => self.produce(cx),
            Step::Commit => self.commit(cx),
        }
    }

    /// `None` if the step has failed.
    pub(super) fn on_reply(&mut self, cx: &mut Cx<'_>, reply: &Reply) -> Option<()> {
        match self.step {
            Step::ChooseId => {
                self.name = self.chosen_id(cx, reply)?;
                self.step = Step::Read;
            }
            Step::Read => self.on_read(self.state_read(cx, reply)?),
            Step::Produce => {
                let response = reply.decode::<ProduceRequest>(cx)?;
                let result = response.responses.first()?.partition_responses.first()?;
                succeeded(result.error_code)?;
                self.step = Step::Commit;
            }
            Step::Commit => self.on_commit(cx.now, self.state_committed(cx, reply)?),
        }
        Some(())
    }

    fn topic(&self) -> Str {
        topic_name(self.settings.partition.topic).into()
    }

    fn topic_id(&self) -> Uuid {
        self.link.id_of(&self.topic()).unwrap_or_default()
    }

    fn own_topic(&self) -> Str {
        format!("committer-{}", self.settings.id).into()
    }

    fn coordinator(&self, name: Str) -> Coordinator {
        match self.settings.kind {
            Kind::Group => Coordinator::Group(name),
            Kind::Transaction => Coordinator::Transaction(name),
            Kind::ShareGroup => {
                Coordinator::Share(name, (self.topic_id(), self.settings.partition.index))
            }
        }
    }

    /// The ids to choose from, each with the lookup of its coordinator.
    fn candidates(&self) -> impl Iterator<Item = (Str, FindCoordinatorRequest)> {
        ID_SUFFIXES.map(|suffix| {
            let name = Str::from(format!("committer-{}-{suffix}", self.settings.id));
            (name.clone(), self.coordinator(name).request(FIND_VERSION))
        })
    }

    fn look_up_ids(&mut self, cx: &mut Cx<'_>) {
        let mut request = FindCoordinatorRequest::default();
        for (_, lookup) in self.candidates() {
            request.key_type = lookup.key_type;
            request.coordinator_keys.extend(lookup.coordinator_keys);
        }
        self.link.send_in(cx, FIND_VERSION, &request);
    }

    fn chosen_id(&self, cx: &mut Cx<'_>, reply: &Reply) -> Option<Str> {
        let results = reply.decode::<FindCoordinatorRequest>(cx)?.coordinators;
        let mut errors = results.iter().map(|result| result.error_code);
        errors.try_for_each(succeeded)?;
        let partition = (self.topic_id(), self.settings.partition.index);
        let leader = self.link.leader(partition);
        let local = results.iter().find(|result| Some(result.node_id) == leader);
        let key = &local.or(results.first())?.key;
        let mut candidates = self.candidates();
        candidates.find_map(|(name, lookup)| lookup.coordinator_keys.contains(key).then_some(name))
    }

    fn read(&mut self, cx: &mut Cx<'_>) {
        let (name, partition) = (self.name.clone(), self.settings.partition.index);
        match self.settings.kind {
            Kind::Group => {
                let topic = message!(offset_fetch_request::OffsetFetchRequestTopic {
                    name: self.topic(),
                    partition_indexes: vec![partition]
                });
                let request = message!(OffsetFetchRequest {
                    group_id: name,
                    topics: Some(vec![topic])
                });
                self.link.send_in(cx, OFFSET_FETCH_VERSION, &request);
            }
            Kind::Transaction => {
                let request = message!(InitProducerIdRequest {
                    transactional_id: Some(name),
                    transaction_timeout_ms: TRANSACTION_TIMEOUT_MS
                });
                self.link.send(cx, &request);
            }
            Kind::ShareGroup => {
                use trialog_wire::wire::read_share_group_state_summary_request as request;
                let topic = request::ReadStateSummaryData {
                    topic_id: self.topic_id(),
                    partitions: vec![request::PartitionData {
                        partition,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                let request = message!(ReadShareGroupStateSummaryRequest {
                    group_id: name,
                    topics: vec![topic]
                });
                self.link.send(cx, &request);
            }
        }
    }

    fn state_read(&self, cx: &mut Cx<'_>, reply: &Reply) -> Option<State> {
        let (error, owner, version) = match self.settings.kind {
            Kind::Group => {
                let response = reply.decode::<OffsetFetchRequest>(cx)?;
                succeeded(response.error_code)?;
                let result = response.topics.first()?.partitions.first()?;
                (result.error_code, 0, result.committed_offset)
            }
            Kind::Transaction => {
                let response = reply.decode::<InitProducerIdRequest>(cx)?;
                let epoch = response.producer_epoch.into();
                (response.error_code, response.producer_id, epoch)
            }
            Kind::ShareGroup => {
                let response = reply.decode::<ReadShareGroupStateSummaryRequest>(cx)?;
                let result = response.results.first()?.partitions.first()?;
                (result.error_code, 0, result.start_offset)
            }
        };
        succeeded(error).map(|()| State { owner, version })
    }

    fn produce(&mut self, cx: &mut Cx<'_>) {
        let options = BatchOptions {
            attributes: ATTRIBUTE_TRANSACTIONAL,
            producer_id: ProducerId(self.current.owner),
            producer_epoch: self.current.version as i16,
            // Each transaction has a new epoch (KIP-890).
            base_sequence: 0,
        };
        let record = RecordToWrite {
            timestamp: cx.wall_ms,
            key: Some(Bytes::from_static(b"key")),
            value: Some(Bytes::from_static(b"value")),
            headers: Vec::new(),
        };
        let partition = message!(produce_request::PartitionProduceData {
            records: Some(encode_batch(options, &[record]))
        });
        let topic = message!(produce_request::TopicProduceData {
            topic_id: self.link.id_of(&self.own_topic()).unwrap_or_default(),
            partition_data: vec![partition]
        });
        let request = message!(ProduceRequest {
            transactional_id: Some(self.name.clone()),
            acks: -1,
            timeout_ms: 5000,
            topic_data: vec![topic]
        });
        self.link.send(cx, &request);
    }

    fn commit(&mut self, cx: &mut Cx<'_>) {
        let (name, partition) = (self.name.clone(), self.settings.partition.index);
        self.offset += 1;
        match self.settings.kind {
            Kind::Group => {
                let partition = message!(offset_commit_request::OffsetCommitRequestPartition {
                    partition_index: partition,
                    committed_offset: self.offset
                });
                let topic = message!(offset_commit_request::OffsetCommitRequestTopic {
                    name: self.topic(),
                    partitions: vec![partition]
                });
                let request = message!(OffsetCommitRequest {
                    group_id: name,
                    topics: vec![topic]
                });
                self.link.send_in(cx, OFFSET_COMMIT_VERSION, &request);
            }
            Kind::Transaction => {
                let request = message!(EndTxnRequest {
                    transactional_id: name,
                    producer_id: self.current.owner,
                    producer_epoch: self.current.version as i16,
                    committed: true
                });
                self.link.send(cx, &request);
            }
            // With a new state epoch, this writes whether or not the coordinator knows the group.
            Kind::ShareGroup => {
                use trialog_wire::wire::initialize_share_group_state_request as request;
                let topic = request::InitializeStateData {
                    topic_id: self.topic_id(),
                    partitions: vec![request::PartitionData {
                        partition,
                        state_epoch: self.offset as i32,
                        start_offset: self.offset,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                let request = message!(InitializeShareGroupStateRequest {
                    group_id: name,
                    topics: vec![topic]
                });
                self.link.send(cx, &request);
            }
        }
    }

    fn state_committed(&self, cx: &mut Cx<'_>, reply: &Reply) -> Option<State> {
        let (error, owner, version) = match self.settings.kind {
            Kind::Group => {
                let response = reply.decode::<OffsetCommitRequest>(cx)?;
                let result = response.topics.first()?.partitions.first()?;
                (result.error_code, 0, self.offset)
            }
            Kind::Transaction => {
                let response = reply.decode::<EndTxnRequest>(cx)?;
                let epoch = response.producer_epoch.into();
                (response.error_code, response.producer_id, epoch)
            }
            Kind::ShareGroup => {
                let response = reply.decode::<InitializeShareGroupStateRequest>(cx)?;
                let result = response.results.first()?.partitions.first()?;
                (result.error_code, 0, self.offset)
            }
        };
        succeeded(error).map(|()| State { owner, version })
    }
}

fn succeeded(error: ErrorCode) -> Option<()> {
    (error == ErrorCode::NONE).then_some(())
}
