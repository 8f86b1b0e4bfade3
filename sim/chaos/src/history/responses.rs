//! Decodes the responses that the application receives into the history.

use bytes::Bytes;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, ErrorCode, Request, batch};

use super::{Activity, Exchange, History, Outcome, Partition, Pending, ResetCause};

/// The partitions whose offsets an OffsetCommit or TxnOffsetCommit response accepts. The two have the same fields.
macro_rules! accepted {
    ($history:expr, $exchange:expr, $response:expr) => {{
        let mut accepted = Vec::new();
        for topic in $response.topics {
            for entry in topic.partitions {
                if $history.is_ok($exchange, entry.error_code) {
                    accepted.extend($history.partition(
                        $exchange,
                        &topic.name,
                        topic.topic_id,
                        entry.partition_index,
                    ));
                }
            }
        }
        accepted
    }};
}

impl History {
    /// A fault keeps this response from the application. A commit has moved its group's offsets all
    /// the same, and no later one may follow. The logs show what a write has stored.
    pub fn on_lost_response(
        &mut self,
        exchange: &Exchange<'_>,
        pending: &mut Pending,
        frame: Bytes,
    ) {
        if matches!(
            pending,
            Pending::Commit { .. } | Pending::EndTransaction { .. }
        ) {
            self.on_response(exchange, std::mem::replace(pending, Pending::Other), frame);
            // The client cannot know of this commit, so a return to its records is no rewind.
            self.reads.forget_commits(exchange.client);
        }
    }

    /// `None` if the response is malformed.
    pub fn on_response(
        &mut self,
        exchange: &Exchange<'_>,
        pending: Pending,
        frame: Bytes,
    ) -> Option<()> {
        let version = exchange.version;
        match pending {
            Pending::Produce(attempts) => self.on_produced(
                exchange,
                &attempts,
                &decode::<wire::ProduceRequest>(frame, version)?,
            ),
            Pending::Fetch { reads_aborted } => self.on_fetched(
                exchange,
                reads_aborted,
                &decode::<wire::FetchRequest>(frame, version)?,
            ),
            Pending::ListOffsets => self.on_listed(
                exchange,
                &decode::<wire::ListOffsetsRequest>(frame, version)?,
            ),
            Pending::OffsetFetch { group } => self.on_offsets(
                exchange,
                &group,
                &decode::<wire::OffsetFetchRequest>(frame, version)?,
            ),
            Pending::Commit {
                group,
                kind,
                transactional_id,
                offsets,
            } => {
                let accepted = match transactional_id {
                    None => accepted!(
                        self,
                        exchange,
                        decode::<wire::OffsetCommitRequest>(frame, version)?
                    ),
                    Some(_) => accepted!(
                        self,
                        exchange,
                        decode::<wire::TxnOffsetCommitRequest>(frame, version)?
                    ),
                };
                for (partition, offset) in offsets
                    .into_iter()
                    .filter(|(partition, _)| accepted.contains(partition))
                {
                    self.reads.of(partition).on_commit(
                        exchange.client,
                        exchange.now,
                        &group,
                        kind,
                        offset,
                    );
                    self.reads
                        .set_offset(&group, partition, offset, transactional_id.as_deref());
                }
            }
            Pending::EndTransaction { transactional_id } => {
                if self.is_ok(
                    exchange,
                    decode::<wire::EndTxnRequest>(frame, version)?.error_code,
                ) {
                    self.reads.end_transaction(&transactional_id, true);
                }
            }
            Pending::ShareFetch { group } => self.on_acquired(
                exchange,
                &group,
                &decode::<wire::ShareFetchRequest>(frame, version)?,
            ),
            Pending::FirstJoin(mut member) => {
                member.id = decode::<wire::JoinGroupRequest>(frame, version)?
                    .member_id
                    .to_string();
                self.clients.on_heartbeat(exchange.client, member);
            }
            Pending::Other => {}
        }
        Some(())
    }

    /// Notes an error in the client's lane.
    fn is_ok(&mut self, exchange: &Exchange<'_>, code: ErrorCode) -> bool {
        if code != ErrorCode::NONE {
            self.clients
                .note(exchange.client, exchange.now, Activity::Errors);
        }
        code == ErrorCode::NONE
    }

    fn on_produced(
        &mut self,
        exchange: &Exchange<'_>,
        attempts: &[usize],
        response: &wire::ProduceResponse,
    ) {
        self.clients
            .note(exchange.client, exchange.now, Activity::Writes);
        for topic in &response.responses {
            for result in &topic.partition_responses {
                let partition = self.partition(exchange, &topic.name, topic.topic_id, result.index);
                let outcome = match self.is_ok(exchange, result.error_code) {
                    true => Outcome::Acknowledged(result.base_offset),
                    false => Outcome::Rejected(result.error_code),
                };
                if let Some(attempt) = attempts
                    .iter()
                    .find(|attempt| Some(self.sends.attempts[**attempt].partition) == partition)
                {
                    self.sends.complete(*attempt, exchange.now, outcome);
                }
            }
        }
    }

    fn on_fetched(
        &mut self,
        exchange: &Exchange<'_>,
        reads_aborted: bool,
        response: &wire::FetchResponse,
    ) {
        for topic in &response.responses {
            for data in &topic.partitions {
                let Some(partition) =
                    self.partition(exchange, &topic.topic, topic.topic_id, data.partition_index)
                else {
                    continue;
                };
                if !self.is_ok(exchange, data.error_code)
                    && data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                {
                    self.reads
                        .of(partition)
                        .on_invalid_position(exchange.client, ResetCause::OutOfRange);
                }
                let bytes = data
                    .records
                    .as_ref()
                    .map(wire::Parts::to_bytes)
                    .unwrap_or_default();
                let mut headers = batch::batches(&bytes)
                    .map_while(Result::ok)
                    .map(|batch| batch.header);
                if let Some(first) = headers.next() {
                    let offsets =
                        first.base_offset.0..headers.last().unwrap_or(first).next_offset().0;
                    self.reads.of(partition).on_delivery(
                        exchange.client,
                        exchange.now,
                        offsets,
                        reads_aborted,
                    );
                    self.clients
                        .note(exchange.client, exchange.now, Activity::Reads);
                }
            }
        }
    }

    fn on_listed(&mut self, exchange: &Exchange<'_>, response: &wire::ListOffsetsResponse) {
        for topic in &response.topics {
            for entry in topic
                .partitions
                .iter()
                .filter(|entry| entry.error_code == ErrorCode::NONE)
            {
                if let Some(partition) =
                    self.partition(exchange, &topic.name, Uuid::ZERO, entry.partition_index)
                {
                    self.reads
                        .of(partition)
                        .on_listed(exchange.client, entry.offset);
                }
            }
        }
    }

    fn on_offsets(
        &mut self,
        exchange: &Exchange<'_>,
        group: &str,
        response: &wire::OffsetFetchResponse,
    ) {
        let mut note = |group: &str, (name, id): (&str, Uuid), index, offset, code| {
            if code == ErrorCode::NONE
                && let Some(partition) = self.partition(exchange, name, id, index)
            {
                self.reads
                    .of(partition)
                    .on_offset_fetched(exchange.client, group, offset);
            }
        };
        for topic in response
            .topics
            .iter()
            .filter(|_| response.error_code == ErrorCode::NONE)
        {
            for entry in &topic.partitions {
                note(
                    group,
                    (&topic.name, Uuid::ZERO),
                    entry.partition_index,
                    entry.committed_offset,
                    entry.error_code,
                );
            }
        }
        for group in response
            .groups
            .iter()
            .filter(|group| group.error_code == ErrorCode::NONE)
        {
            for topic in &group.topics {
                for entry in &topic.partitions {
                    note(
                        &group.group_id,
                        (&topic.name, topic.topic_id),
                        entry.partition_index,
                        entry.committed_offset,
                        entry.error_code,
                    );
                }
            }
        }
    }

    fn on_acquired(
        &mut self,
        exchange: &Exchange<'_>,
        group: &str,
        response: &wire::ShareFetchResponse,
    ) {
        for topic in &response.responses {
            for data in &topic.partitions {
                if self.is_ok(exchange, data.error_code) {
                    let partition = Partition {
                        topic: topic.topic_id,
                        index: data.partition_index,
                    };
                    self.reads.of(partition).has_position = true;
                    self.shares
                        .on_acquired(exchange, group, partition, &data.acquired_records);
                }
                if !data.acquired_records.is_empty() {
                    self.clients
                        .note(exchange.client, exchange.now, Activity::Reads);
                }
            }
        }
    }
}

impl Pending {
    /// Whether this response rejects all of a write, a commit or the end of a transaction.
    pub fn is_rejected_by(&self, frame: Bytes, version: i16) -> bool {
        macro_rules! rejects_all {
            ($request:ident, $topics:ident, $partitions:ident) => {
                decode::<wire::$request>(frame, version).is_some_and(|response| {
                    let mut entries = response.$topics.iter().flat_map(|topic| &topic.$partitions);
                    entries.all(|entry| entry.error_code != ErrorCode::NONE)
                })
            };
        }
        match self {
            Pending::Produce(_) => rejects_all!(ProduceRequest, responses, partition_responses),
            Pending::Commit {
                transactional_id: None,
                ..
            } => rejects_all!(OffsetCommitRequest, topics, partitions),
            Pending::Commit { .. } => rejects_all!(TxnOffsetCommitRequest, topics, partitions),
            Pending::EndTransaction { .. } => decode::<wire::EndTxnRequest>(frame, version)
                .is_some_and(|response| response.error_code != ErrorCode::NONE),
            Pending::Fetch { .. }
            | Pending::ListOffsets
            | Pending::OffsetFetch { .. }
            | Pending::ShareFetch { .. }
            | Pending::FirstJoin(_)
            | Pending::Other => false,
        }
    }
}

fn decode<R: Request>(frame: Bytes, version: i16) -> Option<R::Response> {
    wire::decode_response::<R>(frame, version)
        .ok()
        .map(|(_, response)| response)
}
