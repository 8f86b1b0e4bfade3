//! The state of one transactional id, and its record in `__transaction_state`. Kafka's `TransactionMetadata` and `TransactionLog`.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_coordinator::Record;
use trialog_wire::ids::ProducerId;
use trialog_wire::transaction_log_value::PartitionsSchema;
use trialog_wire::{
    DecodeError, DecodeErrorKind, Str, TransactionLogKey, TransactionLogValue,
    TransactionRecordKey, TransactionRecordValue,
};

use super::{EPOCH_PER_TRANSACTION, Marker, Producer, TopicPartition, by_topic};

/// The stage of the latest transaction. The discriminants are those of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The producer has not begun a transaction since InitProducerId.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// It is committed, and its markers are being written.
    PrepareCommit = 2,
    /// It is aborted, and its markers are being written.
    PrepareAbort = 3,
    /// All commit markers are committed.
    CompleteCommit = 4,
    /// All abort markers are committed.
    CompleteAbort = 5,
}

/// The state of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// The only producer that is not fenced.
    pub producer: Producer,
    /// The producer id before the latest change. It differs from the current one only after the epochs were exhausted.
    pub(super) previous_id: ProducerId,
    /// The id that replaces an exhausted one when the markers are committed.
    pub(super) next_id: Option<ProducerId>,
    /// The epoch that a retried InitProducerId may name. As in Kafka it is not in the record, so a failover fences that retry.
    pub(super) last_epoch: Option<i16>,
    /// `transaction.timeout.ms` of the producer.
    pub timeout_ms: i32,
    /// The stage of the latest transaction.
    pub state: State,
    /// The partitions of an open or decided transaction.
    pub partitions: BTreeSet<TopicPartition>,
    /// When the latest transaction began, in milliseconds since 1970; -1 if there is none.
    pub start_ms: i64,
    /// When the record was written.
    pub(super) update_ms: i64,
    /// The transaction version of the request that opened or ended the latest transaction.
    pub(super) client_version: i16,
}

impl State {
    /// In the order of the discriminants.
    pub const ALL: [State; 6] = [
        State::Empty,
        State::Ongoing,
        State::PrepareCommit,
        State::PrepareAbort,
        State::CompleteCommit,
        State::CompleteAbort,
    ];

    /// Its name in responses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::PrepareCommit => "PrepareCommit",
            State::PrepareAbort => "PrepareAbort",
            State::CompleteCommit => "CompleteCommit",
            State::CompleteAbort => "CompleteAbort",
        }
    }
}

impl Metadata {
    /// The marker to write, while the transaction is decided but not complete.
    pub(super) fn marker(&self) -> Option<Marker> {
        matches!(self.state, State::PrepareCommit | State::PrepareAbort).then_some(Marker {
            producer: self.producer,
            commit: self.state == State::PrepareCommit,
            version: self.client_version,
        })
    }

    /// The record for this state in a cluster at `transaction_version`.
    pub(super) fn record(&self, id: &Str, transaction_version: i16) -> Record {
        let partitions =
            by_topic(&self.partitions).map(|(topic, partition_ids)| PartitionsSchema {
                topic,
                partition_ids,
                ..Default::default()
            });
        let mut value = TransactionLogValue {
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch,
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: self.state as i8,
            transaction_partitions: (self.state != State::Empty).then(|| partitions.collect()),
            transaction_last_update_timestamp_ms: self.update_ms,
            transaction_start_timestamp_ms: self.start_ms,
            ..Default::default()
        };
        // A client may keep using version 2 after a downgrade, and its state does not fit the old format.
        let has_tags = transaction_version > 0 || self.client_version >= EPOCH_PER_TRANSACTION;
        if has_tags {
            value.previous_producer_id = self.previous_id.0;
            value.next_producer_id = self.next_id.unwrap_or(ProducerId::NONE).0;
            value.client_transaction_version = self.client_version;
        }
        let value = TransactionRecordValue::from(value).encode(i16::from(has_tags));
        Record {
            key: key(id),
            value: Some(value.unwrap_or_else(|error| panic!("{id}: invalid state: {error}"))),
        }
    }
}

/// The record that removes an id.
pub(super) fn tombstone(id: &Str) -> Record {
    Record {
        key: key(id),
        value: None,
    }
}

fn key(id: &Str) -> Bytes {
    let key = TransactionRecordKey::from(TransactionLogKey {
        transactional_id: id.clone(),
        ..Default::default()
    });
    key.encode()
        .unwrap_or_else(|error| panic!("a transactional id was not validated: {error}"))
}

/// The id and the state in a record. As in Kafka, a record of an unknown type or version is skipped.
pub(super) fn decode(record: &Record) -> Result<Option<(Str, Option<Metadata>)>, String> {
    let skip_or_fail = |error: DecodeError| match error.kind {
        DecodeErrorKind::UnknownRecord | DecodeErrorKind::Version => Ok(None),
        _ => Err(format!("a transaction record cannot be read: {error}")),
    };
    let key = match TransactionRecordKey::decode(record.key.clone()) {
        Ok(key) => key,
        Err(error) => return skip_or_fail(error),
    };
    let TransactionRecordKey::TransactionLog(TransactionLogKey {
        transactional_id, ..
    }) = &key;
    let id = transactional_id.detached();
    let value = match record.value.clone().map(|value| key.decode_value(value)) {
        None => return Ok(Some((id, None))),
        Some(Ok((TransactionRecordValue::TransactionLog(value), _))) => value,
        Some(Err(error)) => return skip_or_fail(error),
    };
    let status = value.transaction_status;
    let state = State::ALL.into_iter().find(|state| *state as i8 == status);
    let state = state.ok_or_else(|| format!("{id} has the unknown transaction state {status}"))?;
    let mut partitions = BTreeSet::new();
    for topic in value.transaction_partitions.into_iter().flatten() {
        let name = topic.topic.detached();
        partitions.extend(
            topic
                .partition_ids
                .iter()
                .map(|index| (name.clone(), *index)),
        );
    }
    let metadata = Metadata {
        producer: Producer::new(value.producer_id, value.producer_epoch),
        previous_id: ProducerId(value.previous_producer_id),
        next_id: Some(ProducerId(value.next_producer_id)).filter(|id| *id != ProducerId::NONE),
        last_epoch: None,
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions,
        start_ms: value.transaction_start_timestamp_ms,
        update_ms: value.transaction_last_update_timestamp_ms,
        client_version: value.client_transaction_version,
    };
    Ok(Some((id, Some(metadata))))
}
