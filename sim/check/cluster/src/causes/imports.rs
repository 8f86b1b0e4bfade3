//! The causes that follow from an import's batches, and from whether their topic is being imported.

use bytes::Bytes;
use trialog_extension::import::{ACKS, PRODUCER_ID_MIN};
use trialog_wire::wire::ProduceRequest;
use trialog_wire::wire::batch::{self, BatchHeader};

use super::batches;
use super::case::Case;
use super::history::{Condition, ReplicaCondition};

pub(super) fn is_import(case: &Case<'_>) -> bool {
    case.is(|request: ProduceRequest| request.acks == ACKS)
}

/// Whether the topic has existed without `trialog.import.TOPIC`.
pub(super) fn was_ordinary_topic(case: &Case<'_>) -> bool {
    import_states(case).contains(&false)
}

pub(super) fn is_write_during_import(case: &Case<'_>) -> bool {
    import_states(case).contains(&true) && !is_import(case)
}

pub(super) fn is_for_ordinary_topic(case: &Case<'_>) -> bool {
    is_import(case) && was_ordinary_topic(case)
}

pub(super) fn misses_log_end(case: &Case<'_>) -> bool {
    let Some((target, first)) = case.target.zip(headers(case).first().copied()) else {
        return false;
    };
    let topic = case.images().find_map(|image| target.topic(image));
    let mut conditions = case.process.history.conditions_since(case.pending.since);
    conditions.any(|condition| {
        let Condition::Replica(id, index, ReplicaCondition::ImportsAt(end)) = condition else {
            return false;
        };
        topic.is_some_and(|topic| topic.id == id)
            && index == target.index
            && end != first.base_offset.0
    })
}

pub(super) fn is_corrupt(case: &Case<'_>) -> bool {
    !batch::batches(&block(case)).all(|batch| batch.is_ok_and(|batch| batch.crc_holds()))
}

pub(super) fn is_not_consecutive(case: &Case<'_>) -> bool {
    headers(case)
        .windows(2)
        .any(|pair| pair[0].next_offset() != pair[1].base_offset)
}

pub(super) fn has_local_producer_id(case: &Case<'_>) -> bool {
    headers(case)
        .iter()
        .any(|header| (0..PRODUCER_ID_MIN).contains(&header.producer_id.0))
}

/// For each image that has the topic, whether it is being imported.
fn import_states(case: &Case<'_>) -> Vec<bool> {
    case.images()
        .filter_map(|image| Some(image.is_importing(&case.target?.topic(image)?.name)))
        .collect()
}

fn headers(case: &Case<'_>) -> Vec<BatchHeader> {
    let batches = batch::batches(&block(case)).map_while(Result::ok);
    batches.map(|batch| batch.header).collect()
}

/// The imported batches of the rejected partition. An ordinary write has none.
fn block(case: &Case<'_>) -> Bytes {
    let sent = batches::sent(case).filter(|_| is_import(case));
    sent.unwrap_or_default()
}
