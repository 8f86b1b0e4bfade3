//! The state of a transactional id as a record of `__transaction_state` gives it, and the transitions of Kafka's `TransactionMetadata`.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_wire::wire::{Str, TransactionRecordKey, TransactionRecordValue};

use super::history::PartitionName;
use super::replay::Producer;

/// The last epoch that a client can get.
pub(super) const LAST_EPOCH: i16 = i16::MAX - 1;

/// The flag is true for a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Empty,
    Ongoing,
    Prepare(bool),
    Complete(bool),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub status: Status,
    pub producer: Producer,
    pub previous_id: i64,
    /// The id that replaces an exhausted one; -1 if there is none.
    pub next_id: i64,
    pub timeout_ms: i32,
    pub partitions: BTreeSet<PartitionName>,
    pub start_ms: i64,
    pub update_ms: i64,
    /// The latest request was of transaction version 2.
    pub bumps_epoch: bool,
}

/// A state ends at the first periodic check that is at least `limit_ms` after `since_ms`.
pub(super) struct Expiry {
    pub since_ms: i64,
    pub limit_ms: i64,
    /// The time between two checks.
    pub interval_ms: i64,
}

/// The statuses by their number in a record, with their names in responses.
const STATUSES: [(Status, &str); 6] = [
    (Status::Empty, "Empty"),
    (Status::Ongoing, "Ongoing"),
    (Status::Prepare(true), "PrepareCommit"),
    (Status::Prepare(false), "PrepareAbort"),
    (Status::Complete(true), "CompleteCommit"),
    (Status::Complete(false), "CompleteAbort"),
];

impl Status {
    pub fn name(self) -> &'static str {
        let named = STATUSES.iter().find(|(status, _)| *status == self);
        named.map_or("", |(_, name)| name)
    }

    /// Whether the latest transaction commits, once that is decided.
    pub fn decision(self) -> Option<bool> {
        match self {
            Status::Empty | Status::Ongoing => None,
            Status::Prepare(commit) | Status::Complete(commit) => Some(commit),
        }
    }

    pub fn is_idle(self) -> bool {
        matches!(self, Status::Empty | Status::Complete(_))
    }

    pub fn is_ending(self) -> bool {
        matches!(self, Status::Prepare(_))
    }
}

/// The transactional id of a record, and its state unless it is a tombstone.
pub(super) fn decode(key: Bytes, value: Option<Bytes>) -> Option<(Str, Option<State>)> {
    let key = TransactionRecordKey::decode(key).ok()?;
    let TransactionRecordKey::TransactionLog(named) = &key;
    let id = named.transactional_id.clone();
    let Some(value) = value else {
        return Some((id, None));
    };
    let (TransactionRecordValue::TransactionLog(value), _) = key.decode_value(value).ok()?;
    let topics = value.transaction_partitions.iter().flatten();
    let partitions = topics.flat_map(|topic| {
        topic
            .partition_ids
            .iter()
            .map(|index| (topic.topic.clone(), *index))
    });
    let state = State {
        status: STATUSES
            .get(usize::try_from(value.transaction_status).ok()?)?
            .0,
        producer: (value.producer_id, value.producer_epoch),
        previous_id: value.previous_producer_id,
        next_id: value.next_producer_id,
        timeout_ms: value.transaction_timeout_ms,
        partitions: partitions.collect(),
        start_ms: value.transaction_start_timestamp_ms,
        update_ms: value.transaction_last_update_timestamp_ms,
        bumps_epoch: value.client_transaction_version >= 2,
    };
    Some((id, Some(state)))
}

impl State {
    /// The timeout of an open transaction, or the expiry of an idle id.
    pub fn expiry(&self, config: &Config) -> Expiry {
        assert!(!self.status.is_ending(), "a decision never expires");
        if self.status == Status::Ongoing {
            Expiry {
                since_ms: self.start_ms,
                limit_ms: self.timeout_ms.into(),
                interval_ms: config.transaction_abort_timed_out_transaction_cleanup_interval_ms(),
            }
        } else {
            Expiry {
                since_ms: self.update_ms,
                limit_ms: config.transactional_id_expiration_ms(),
                interval_ms: config.transaction_remove_expired_transaction_cleanup_interval_ms(),
            }
        }
    }

    /// The producer id and epoch that follow the markers.
    pub fn successor(&self) -> Producer {
        match self.next_id {
            -1 => self.producer,
            id => (id, 0),
        }
    }

    /// True if EndTxn of transaction version 2 from `producer` is a retry of the one that led to this state.
    pub fn follows(&self, (id, epoch): Producer) -> bool {
        match id == self.producer.0 {
            true => self.bumps_epoch && epoch.checked_add(1) == Some(self.producer.1),
            false => id == self.previous_id && epoch >= LAST_EPOCH && self.producer.1 == 0,
        }
    }
}

/// Whether a record with the state `next` may follow one with `before`. `None` is an id that does not exist.
pub(super) fn is_legal(before: Option<&State>, next: Option<&State>) -> bool {
    let (before, next) = match (before, next) {
        (None, None) => return false,
        (None, Some(next)) => return next.status == Status::Empty && next.partitions.is_empty(),
        (Some(before), None) => return before.status.is_idle(),
        (Some(before), Some(next)) => (before, next),
    };
    let (id, epoch) = before.producer;
    let is_same = next.producer == before.producer;
    let is_bumped = next.producer == (id, epoch.saturating_add(1));
    let is_replaced = epoch >= LAST_EPOCH && next.producer.0 != id && next.producer.1 == 0;
    let keeps_start = next.start_ms == before.start_ms;
    let is_allowed = match (before.status, next.status) {
        (Status::Empty | Status::Complete(_), Status::Empty) => {
            (is_same || is_bumped || is_replaced) && next.producer.1 <= LAST_EPOCH
        }
        (Status::Empty | Status::Complete(_), Status::Ongoing) => {
            is_same && epoch <= LAST_EPOCH && next.start_ms == next.update_ms
        }
        (Status::Ongoing, Status::Ongoing) => {
            is_same && keeps_start && next.partitions.is_superset(&before.partitions)
        }
        (Status::Ongoing, Status::Prepare(_)) => {
            (is_bumped || (is_same && !next.bumps_epoch))
                && keeps_start
                && next.partitions == before.partitions
        }
        // With transaction version 2, a producer may abort without an open transaction.
        (Status::Empty | Status::Complete(_), Status::Prepare(false)) => {
            is_bumped && next.partitions.is_empty()
        }
        (Status::Prepare(decided), Status::Complete(commit)) => {
            decided == commit && keeps_start && next.producer == before.successor()
        }
        // The retry of an EndTxn gets the producer id that a timeout could not allocate. Without
        // a new epoch, it repeats the record.
        (Status::Complete(decided), Status::Complete(commit)) => {
            decided == commit && (is_replaced || (is_same && keeps_start))
        }
        _ => false,
    };
    is_allowed
        && (next.status == Status::Empty || next.timeout_ms == before.timeout_ms)
        && (!next.status.is_idle() || next.partitions.is_empty())
}

/// A producer as violation messages show it.
pub(super) fn shown_producer(producer: impl Into<Option<Producer>>) -> String {
    match producer.into() {
        Some((id, epoch)) => format!("producer {id} in epoch {epoch}"),
        None => "a new producer".to_owned(),
    }
}

/// A state as violation messages show it.
pub(super) struct Shown<'a>(pub Option<&'a State>);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(state) = self.0 else {
            return f.write_str("absent");
        };
        let (status, (id, epoch)) = (state.status.name(), state.producer);
        write!(
            f,
            "{status} (producer {id}, epoch {epoch}, timeout {} ms, start {}",
            state.timeout_ms, state.start_ms
        )?;
        for (topic, index) in &state.partitions {
            write!(f, ", {topic}-{index}")?;
        }
        f.write_str(")")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(status: Status, epoch: i16, partitions: &[i32]) -> State {
        State {
            status,
            producer: (7, epoch),
            previous_id: 7,
            next_id: -1,
            timeout_ms: 1000,
            partitions: partitions
                .iter()
                .map(|index| ("t".into(), *index))
                .collect(),
            start_ms: 5,
            update_ms: 5,
            bumps_epoch: false,
        }
    }

    #[test]
    fn an_open_transaction_only_grows_or_is_decided() {
        let open = state(Status::Ongoing, 3, &[0]);
        for (next, expected) in [
            (state(Status::Ongoing, 3, &[0, 1]), true),
            (state(Status::Prepare(true), 3, &[0]), true),
            (state(Status::Prepare(false), 4, &[0]), true),
            (state(Status::Ongoing, 3, &[1]), false),
            (state(Status::Ongoing, 4, &[0]), false),
            (state(Status::Prepare(true), 3, &[]), false),
            (state(Status::Complete(true), 3, &[]), false),
            (state(Status::Empty, 4, &[]), false),
        ] {
            assert_eq!(is_legal(Some(&open), Some(&next)), expected, "{next:?}");
        }
        assert!(!is_legal(Some(&open), None));
    }
}
