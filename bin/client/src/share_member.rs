//! A member of a share group. It visits one leader at a time, and sends its heartbeats between fetches.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use trialog_wire::wire::share_fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::wire::share_fetch_response::AcquiredRecords;
use trialog_wire::wire::{
    ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, Str,
};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{TopicPartition, by_topic};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const RENEW: i8 = 4;
/// The acquire mode in which `max_records` is strict.
const RECORD_LIMIT: i8 = 1;
/// The epoch that leaves the group.
const LEAVE: i32 = -1;
/// How long one round over all idle leaders takes.
const IDLE_ROUND: Duration = Duration::from_millis(250);

/// The records that one partition has delivered.
#[allow(missing_docs)]
pub struct Delivery {
    pub partition: TopicPartition,
    /// The batches may include records that are not acquired.
    pub batches: Bytes,
    pub acquired: Vec<AcquiredRecords>,
    /// The caller sets this to the first offset that it has not processed.
    pub processed_below: i64,
}

/// See the module documentation.
pub struct ShareMember {
    client: Client,
    state: State,
}

struct State {
    group: Str,
    id: Str,
    topics: Vec<Str>,
    epoch: i32,
    next_heartbeat: Instant,
    assignment: Vec<TopicPartition>,
    /// The next epoch and the partitions of the session with each broker.
    sessions: BTreeMap<String, (i32, Vec<TopicPartition>)>,
    /// The broker of the last fetch.
    broker: String,
    empty_fetches: usize,
}

impl ShareMember {
    /// A member that joins at its first fetch.
    pub fn new(client: Client, group: &Str, topics: Vec<Str>) -> ShareMember {
        let state = State {
            group: group.clone(),
            id: Uuid::random_from(rand::random()).to_string().into(),
            topics,
            epoch: 0,
            next_heartbeat: Instant::now(),
            assignment: Vec::new(),
            sessions: BTreeMap::new(),
            broker: String::new(),
            empty_fetches: 0,
        };
        ShareMember { client, state }
    }

    /// The partitions that the coordinator has assigned to this member.
    pub fn assignment(&self) -> &[TopicPartition] {
        &self.state.assignment
    }

    /// Acquires up to `max_records` from the next leader. The caller must acknowledge them before it fetches again.
    pub fn fetch(&mut self, max_records: i32) -> Result<Vec<Delivery>> {
        self.client.retry(|client| {
            self.state.heartbeat(client)?;
            self.state.fetch(client, max_records)
        })
    }

    /// Accepts the processed records, and releases the others. After an error they may be delivered again.
    pub fn acknowledge(&mut self, deliveries: &[Delivery]) -> Result<()> {
        self.send_acknowledgements(deliveries, Delivery::acknowledgements)
    }

    /// Extends the locks of the records (KIP-1222), and keeps this member in the group.
    pub fn renew(&mut self, deliveries: &[Delivery]) -> Result<()> {
        let renewed = self.send_acknowledgements(deliveries, Delivery::renewals);
        self.state.heartbeat(&mut self.client).and(renewed)
    }

    fn send_acknowledgements(
        &mut self,
        deliveries: &[Delivery],
        batches_of: fn(&Delivery) -> Vec<AcknowledgementBatch>,
    ) -> Result<()> {
        let State {
            group,
            id,
            sessions,
            broker,
            ..
        } = &mut self.state;
        let (epoch, partitions) = sessions.remove(broker).unwrap_or_default();
        let topics = deliveries.iter().map(|delivery| AcknowledgeTopic {
            topic_id: self
                .client
                .topic_id(&delivery.partition.topic)
                .unwrap_or_default(),
            partitions: vec![AcknowledgePartition {
                partition_index: delivery.partition.index,
                acknowledgement_batches: batches_of(delivery),
                ..Default::default()
            }],
            ..Default::default()
        });
        let mut batches = deliveries.iter().flat_map(batches_of);
        let request = ShareAcknowledgeRequest {
            is_renew_ack: batches.any(|batch| batch.acknowledge_types == [RENEW]),
            group_id: Some(group.clone()),
            member_id: Some(id.clone()),
            share_session_epoch: epoch,
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.client.call(broker, &request)?;
        let action = "acknowledge the last records";
        Error::check(response.error_code, response.error_message.as_ref(), action)?;
        sessions.insert(
            broker.clone(),
            (epoch.checked_add(1).unwrap_or(1), partitions),
        );
        let mut results = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| {
            Error::check(result.error_code, result.error_message.as_ref(), action)
        })
    }

    /// Leaves the group; if that fails, its session expires. The share sessions end with the connections.
    pub fn leave(mut self) {
        self.state.epoch = LEAVE;
        let _ = self
            .client
            .call_coordinator(&self.state.group, &self.state.heartbeat_request());
    }
}

impl Delivery {
    fn renewals(&self) -> Vec<AcknowledgementBatch> {
        let renewals = self.acquired.iter().map(|range| AcknowledgementBatch {
            first_offset: range.first_offset,
            last_offset: range.last_offset,
            acknowledge_types: vec![RENEW],
            ..Default::default()
        });
        renewals.collect()
    }

    fn acknowledgements(&self) -> Vec<AcknowledgementBatch> {
        let halves = self.acquired.iter().flat_map(|range| {
            [
                (
                    range.first_offset,
                    range
                        .last_offset
                        .min(self.processed_below.saturating_sub(1)),
                    ACCEPT,
                ),
                (
                    range.first_offset.max(self.processed_below),
                    range.last_offset,
                    RELEASE,
                ),
            ]
        });
        let halves = halves.filter(|(first, last, _)| first <= last);
        halves
            .map(|(first_offset, last_offset, kind)| AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: vec![kind],
                ..Default::default()
            })
            .collect()
    }
}

impl State {
    /// With the subscription, every response has the assignment.
    fn heartbeat_request(&self) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: Some(self.topics.clone()),
            ..Default::default()
        }
    }

    fn heartbeat(&mut self, client: &mut Client) -> Result<()> {
        if !self.assignment.is_empty() && Instant::now() < self.next_heartbeat {
            return Ok(());
        }
        let response = client.call_coordinator(&self.group, &self.heartbeat_request())?;
        match response.error_code {
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH => {
                self.epoch = 0;
                return Err(Error::retriable("the share group has removed this member"));
            }
            ErrorCode::UNSUPPORTED_VERSION => {
                return Err(Error::fatal(
                    "share groups are off. Turn them on with `trialog cluster features upgrade --feature share.version=2`",
                ));
            }
            code => Error::check(
                code,
                response.error_message.as_ref(),
                format_args!("join share group {}", self.group),
            )?,
        }
        self.epoch = response.member_epoch;
        client.metadata(Some(&self.topics), false)?;
        let topics = response.assignment.unwrap_or_default().topic_partitions;
        let partitions = topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|index| (topic.topic_id, *index))
        });
        self.assignment = partitions
            .filter_map(|(id, index)| self.named(client, id, index))
            .collect();
        self.assignment.sort();
        self.next_heartbeat = Instant::now()
            + Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        Ok(())
    }

    fn named(&self, client: &Client, id: Uuid, index: i32) -> Option<TopicPartition> {
        let topic = self
            .topics
            .iter()
            .find(|topic| client.topic_id(topic) == Some(id))?;
        Some(TopicPartition::new(topic, index))
    }

    fn fetch(&mut self, client: &mut Client, max_records: i32) -> Result<Vec<Delivery>> {
        let routes = client.route(self.assignment.clone())?;
        let leaders = &routes.by_leader;
        let Some((broker, partitions)) = leaders
            .iter()
            .find(|(broker, _)| **broker > self.broker)
            .or(leaders.first_key_value())
        else {
            std::thread::sleep(IDLE_ROUND);
            return routes.error.map_or(Ok(Vec::new()), Err);
        };
        self.broker = broker.clone();
        // A failed request, or other partitions, start a new session.
        let epoch = self
            .sessions
            .remove(broker)
            .filter(|(_, known)| known == partitions)
            .map_or(0, |(epoch, _)| epoch);
        let is_idle = self.empty_fetches >= leaders.len();
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: epoch,
            max_wait_ms: if is_idle {
                (IDLE_ROUND.as_millis() as usize / leaders.len()) as i32
            } else {
                0
            },
            min_bytes: 1,
            max_bytes: 16 << 20,
            max_records,
            batch_size: max_records,
            share_acquire_mode: RECORD_LIMIT,
            topics: by_topic(
                partitions.iter().filter(|_| epoch == 0),
                |partition| FetchPartition {
                    partition_index: partition.index,
                    ..Default::default()
                },
                |name, partitions| FetchTopic {
                    topic_id: client.topic_id(&name).unwrap_or_default(),
                    partitions,
                    ..Default::default()
                },
            ),
            ..Default::default()
        };
        let response = client.call(broker, &request)?;
        Error::check(
            response.error_code,
            response.error_message.as_ref(),
            format_args!("fetch for share group {}", self.group),
        )?;
        let (mut deliveries, mut errors) = (Vec::new(), Vec::new());
        for topic in response.responses {
            for result in topic.partitions {
                let partition = self
                    .named(client, topic.topic_id, result.partition_index)
                    .ok_or_else(|| Error::retriable("a topic has been replaced"))?;
                errors.extend(
                    Error::check(
                        result.error_code,
                        result.error_message.as_ref(),
                        format_args!("fetch {partition}"),
                    )
                    .err(),
                );
                if !result.acquired_records.is_empty() {
                    deliveries.push(Delivery {
                        partition,
                        batches: result.records.to_bytes(),
                        acquired: result.acquired_records,
                        processed_below: 0,
                    });
                }
            }
        }
        self.empty_fetches = if deliveries.is_empty() {
            self.empty_fetches.saturating_add(1)
        } else {
            0
        };
        if deliveries.is_empty() {
            Error::most_severe(errors)?;
        }
        self.sessions.insert(
            broker.clone(),
            (epoch.checked_add(1).unwrap_or(1), partitions.clone()),
        );
        Ok(deliveries)
    }
}
