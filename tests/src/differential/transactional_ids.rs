//! The transaction coordinator of a new cluster, and its filter by regular expression.

use trialog_wire::wire::ErrorCode;

use super::Pair;
use crate::authorization::message;
use crate::client::Client;
use crate::transactional::call;
use crate::wait::until_some;

const IDS: &[&str] = &["a-b.c", "a_1", "Ab1", "-", "a{x}", "[", "&", "<a>", "^$"];

/// The first AddOffsetsToTxn succeeds, although `__consumer_offsets` does not exist.
pub fn offsets_before_any_group(pair: &mut Pair) {
    let errors = [&mut pair.kafka, &mut pair.ours].map(|side| {
        let (producer_id, producer_epoch) = init(side.client(), IDS[0]);
        let request = message!(AddOffsetsToTxnRequest {
            transactional_id: IDS[0].into(),
            producer_id,
            producer_epoch,
            group_id: "g".into(),
        });
        call(side.client(), 3, &request).error_code
    });
    pair.note("AddOffsetsToTxn", &errors[0], &errors[1]);
}

/// Consumers subscribe with the same syntax, which is RE2's.
pub fn regular_expressions(pair: &mut Pair) {
    for id in IDS {
        pair.both(|side| {
            init(side.client(), id);
            Ok(())
        });
    }
    let patterns = [
        r"[\w-.]+",
        r"[\w-_]+",
        r"[a-c-e]",
        r"[[a]",
        r"[a&&b]",
        r"[^[:alpha:]-]",
        r"[a-zä_1]+",
        r"\p{Lu}\pL\p{Nd}",
        r"[\p{L}\p{M}\pP]+",
        r"(?i)\p{Lu}+\P{^N}",
        r"\pS+",
        r"\p{Common}+",
        r"\p{Alpha}+",
        r"a{x}",
        r"[\055]",
        r"\<a\>",
        r"\Qa-b.\E.",
        r"[a-",
    ];
    for pattern in patterns {
        let request = message!(ListTransactionsRequest {
            transactional_id_pattern: Some(pattern.into())
        });
        let [expected, found] = [&mut pair.kafka, &mut pair.ours].map(|side| {
            let response = call(side.client(), 2, &request);
            let states = response.transaction_states.into_iter();
            let mut ids = Vec::from_iter(states.map(|state| state.transactional_id));
            ids.sort();
            (response.error_code, ids)
        });
        pair.note(pattern, &expected, &found);
    }
}

/// Returns the producer's id and epoch.
fn init(client: &mut Client, id: &'static str) -> (i64, i16) {
    let find = message!(FindCoordinatorRequest {
        key: id.into(),
        key_type: 1
    });
    let init = message!(InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
    });
    until_some("the producer has an id", || {
        call(client, 3, &find);
        let response = call(client, 4, &init);
        let producer = (response.producer_id, response.producer_epoch);
        (response.error_code == ErrorCode::NONE).then_some(producer)
    })
}
