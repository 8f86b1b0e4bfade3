//! Decodes the application's requests into the history.

use std::collections::BTreeMap;

use trialog_wire::wire::{self, ApiKey, Message, Reader, batch};

use super::digest::digests;
use super::{
    Action, Activity, Attempt, CommitKind, Exchange, History, Member, Outcome, Pending, Protocol,
};

const LATEST_TIMESTAMP: i64 = -1;

type Observed = (Option<Action>, Option<Pending>);

/// The offsets of an OffsetCommit or TxnOffsetCommit request, which have the same fields.
macro_rules! offsets {
    ($history:expr, $exchange:expr, $request:expr) => {{
        let mut offsets = BTreeMap::new();
        for topic in &$request.topics {
            for entry in &topic.partitions {
                let partition = $history.partition(
                    $exchange,
                    &topic.name,
                    topic.topic_id,
                    entry.partition_index,
                );
                offsets.extend(partition.map(|partition| (partition, entry.committed_offset)));
            }
        }
        offsets
    }};
}

/// Notes the acknowledgements of a ShareFetch or ShareAcknowledge request, and returns whether it has any.
macro_rules! acknowledge {
    ($history:expr, $group:expr, $topics:expr) => {{
        let mut has_any = false;
        for topic in $topics {
            for entry in &topic.partitions {
                let partition = super::Partition {
                    topic: topic.topic_id,
                    index: entry.partition_index,
                };
                for batch in &entry.acknowledgement_batches {
                    let offsets = [batch.first_offset, batch.last_offset];
                    $history.shares.on_acknowledged(
                        $group,
                        partition,
                        offsets,
                        &batch.acknowledge_types,
                    );
                    has_any = true;
                }
            }
        }
        has_any
    }};
}

impl History {
    /// `None` if the request is malformed, or if neither a fault nor a check needs more of it.
    pub fn on_request(
        &mut self,
        exchange: &Exchange<'_>,
        api: ApiKey,
        mut body: Reader,
    ) -> Option<Observed> {
        self.clients
            .note(exchange.client, exchange.now, Activity::Requests);
        self.clients.on_request(exchange, api, &body);
        let (body, version) = (&mut body, exchange.version);
        let (action, pending) = match api {
            ApiKey::Produce => return Some(self.on_produce(exchange, &decode(body, version)?)),
            ApiKey::Fetch => (
                Some(Action::Read),
                self.on_fetch(exchange, &decode(body, version)?),
            ),
            ApiKey::ListOffsets => {
                let request: wire::ListOffsetsRequest = decode(body, version)?;
                let mut lookups = request.topics.iter().flat_map(|topic| &topic.partitions);
                self.has_listed_latest |=
                    lookups.any(|lookup| lookup.timestamp == LATEST_TIMESTAMP);
                (None, Pending::ListOffsets)
            }
            ApiKey::OffsetFetch => {
                let request: wire::OffsetFetchRequest = decode(body, version)?;
                (
                    None,
                    Pending::OffsetFetch {
                        group: request.group_id.to_string(),
                    },
                )
            }
            ApiKey::OffsetCommit => {
                let request: wire::OffsetCommitRequest = decode(body, version)?;
                let offsets = offsets!(self, exchange, request);
                (
                    Some(Action::Commit),
                    Pending::Commit {
                        group: request.group_id.to_string(),
                        kind: CommitKind::Plain,
                        transactional_id: None,
                        offsets,
                    },
                )
            }
            ApiKey::TxnOffsetCommit => (
                Some(Action::Commit),
                self.on_transactional_commit(exchange, &decode(body, version)?),
            ),
            ApiKey::EndTxn => (
                Some(Action::EndTransaction),
                self.on_end_transaction(exchange, &decode(body, version)?),
            ),
            ApiKey::InitProducerId => {
                let request: wire::InitProducerIdRequest = decode(body, version)?;
                self.reads
                    .end_transaction(&request.transactional_id?, false);
                return None;
            }
            ApiKey::ShareFetch => {
                let request: wire::ShareFetchRequest = decode(body, version)?;
                let group = request.group_id?.to_string();
                let commits = acknowledge!(self, &group, request.topics);
                (
                    Some(if commits {
                        Action::Commit
                    } else {
                        Action::Read
                    }),
                    Pending::ShareFetch { group },
                )
            }
            ApiKey::ShareAcknowledge => {
                let request: wire::ShareAcknowledgeRequest = decode(body, version)?;
                let group = request.group_id?;
                (
                    acknowledge!(self, &group, request.topics).then_some(Action::Commit),
                    Pending::Other,
                )
            }
            ApiKey::JoinGroup => (None, self.on_join(exchange, &decode(body, version)?)?),
            ApiKey::DeleteGroups => {
                for group in decode::<wire::DeleteGroupsRequest>(body, version)?.groups_names {
                    self.on_offsets_deleted(&group);
                }
                return None;
            }
            ApiKey::OffsetDelete => {
                self.on_offsets_deleted(
                    &decode::<wire::OffsetDeleteRequest>(body, version)?.group_id,
                );
                return None;
            }
            ApiKey::DeleteRecords | ApiKey::DeleteTopics => {
                self.follow_logs(exchange.now, exchange.view);
                return None;
            }
            _ => return Some((self.on_membership(exchange, api, body), None)),
        };
        Some((action, Some(pending)))
    }

    fn on_produce(&mut self, exchange: &Exchange<'_>, request: &wire::ProduceRequest) -> Observed {
        let mut attempts = Vec::new();
        for topic in &request.topic_data {
            attempts.extend(topic.partition_data.iter().filter_map(|data| {
                let partition =
                    self.partition(exchange, &topic.name, topic.topic_id, data.index)?;
                let batch = batch::batches(data.records.as_ref()?).next()?.ok()?;
                self.logs.id_texts.note(&batch, &self.id_field);
                self.logs.further_ids.note(&batch, &self.id_field);
                Some(
                    self.sends.begin(Attempt {
                        client: exchange.client,
                        node: exchange.node,
                        partition,
                        acks: request.acks,
                        producer: batch.header.producer_id,
                        epoch: batch.header.producer_epoch,
                        sequence: batch.header.base_sequence,
                        is_transactional: batch.header.is_transactional(),
                        records: digests(batch, &self.id_field)?
                            .into_iter()
                            .map(|(_, digest)| digest)
                            .collect(),
                        sent_at: exchange.now,
                        ended_at: exchange.now,
                        outcome: Outcome::Pending,
                    }),
                )
            }));
        }
        if request.acks == 0 {
            self.clients
                .note(exchange.client, exchange.now, Activity::Writes);
        }
        (
            Some(Action::Write),
            (request.acks != 0).then_some(Pending::Produce(attempts)),
        )
    }

    fn on_fetch(&mut self, exchange: &Exchange<'_>, request: &wire::FetchRequest) -> Pending {
        for topic in &request.topics {
            for entry in &topic.partitions {
                if let Some(partition) =
                    self.partition(exchange, &topic.topic, topic.topic_id, entry.partition)
                {
                    self.reads.of(partition).on_fetch(
                        exchange.client,
                        exchange.now,
                        entry.fetch_offset,
                    );
                }
            }
        }
        Pending::Fetch {
            reads_aborted: request.isolation_level == 0,
        }
    }

    fn on_transactional_commit(
        &mut self,
        exchange: &Exchange<'_>,
        request: &wire::TxnOffsetCommitRequest,
    ) -> Pending {
        Pending::Commit {
            group: request.group_id.to_string(),
            kind: if request.generation_id_or_member_epoch < 0 {
                CommitKind::Unfenced
            } else {
                CommitKind::Transactional
            },
            transactional_id: Some(request.transactional_id.to_string()),
            offsets: offsets!(self, exchange, request),
        }
    }

    fn on_end_transaction(
        &mut self,
        exchange: &Exchange<'_>,
        request: &wire::EndTxnRequest,
    ) -> Pending {
        let producer = trialog_wire::ids::ProducerId(request.producer_id);
        self.sends
            .transaction_ends
            .entry(producer)
            .or_default()
            .push(exchange.now);
        if !request.committed {
            self.reads.end_transaction(&request.transactional_id, false);
        }
        Pending::EndTransaction {
            transactional_id: request.transactional_id.to_string(),
        }
    }

    fn on_join(
        &mut self,
        exchange: &Exchange<'_>,
        request: &wire::JoinGroupRequest,
    ) -> Option<Pending> {
        let member = Member {
            group: request.group_id.to_string(),
            id: request.member_id.to_string(),
            protocol: Protocol::Classic,
            is_static: request.group_instance_id.is_some(),
        };
        self.clients.on_heartbeat(exchange.client, member.clone());
        member.id.is_empty().then_some(Pending::FirstJoin(member))
    }

    fn on_membership(
        &mut self,
        exchange: &Exchange<'_>,
        api: ApiKey,
        body: &mut Reader,
    ) -> Option<Action> {
        let version = exchange.version;
        // The epoch is 0 in a join, and negative when the member leaves.
        let (protocol, group, id, instance, epoch) = match api {
            ApiKey::Heartbeat => {
                let request: wire::HeartbeatRequest = decode(body, version)?;
                (
                    Protocol::Classic,
                    request.group_id,
                    request.member_id,
                    request.group_instance_id,
                    request.generation_id.max(0),
                )
            }
            ApiKey::LeaveGroup => {
                let request: wire::LeaveGroupRequest = decode(body, version)?;
                (
                    Protocol::Classic,
                    request.group_id,
                    request.member_id,
                    None,
                    -1,
                )
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let request: wire::ConsumerGroupHeartbeatRequest = decode(body, version)?;
                (
                    Protocol::Consumer,
                    request.group_id,
                    request.member_id,
                    request.instance_id,
                    request.member_epoch,
                )
            }
            ApiKey::ShareGroupHeartbeat => {
                let request: wire::ShareGroupHeartbeatRequest = decode(body, version)?;
                (
                    Protocol::Share,
                    request.group_id,
                    request.member_id,
                    None,
                    request.member_epoch,
                )
            }
            ApiKey::StreamsGroupHeartbeat => {
                let request: wire::StreamsGroupHeartbeatRequest = decode(body, version)?;
                (
                    Protocol::Streams,
                    request.group_id,
                    request.member_id,
                    request.instance_id,
                    request.member_epoch,
                )
            }
            _ => return None,
        };
        match epoch {
            ..0 => {
                self.clients.on_leave(&group);
                self.reads.forget_commits(exchange.client);
            }
            _ => self.clients.on_heartbeat(
                exchange.client,
                Member {
                    group: group.to_string(),
                    id: id.to_string(),
                    protocol,
                    is_static: instance.is_some(),
                },
            ),
        }
        (epoch > 0).then_some(Action::Heartbeat)
    }
}

fn decode<M: Message>(body: &mut Reader, version: i16) -> Option<M> {
    M::decode(body, version).ok()
}
