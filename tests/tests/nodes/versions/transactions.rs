//! Transactions in every version, and what tools request about them.

use trialog_tests::transactional::Transactional;
use trialog_wire::wire::{
    ApiKey, DescribeProducersRequest, ErrorCode, ListTransactionsRequest, WriteTxnMarkersRequest,
    describe_producers_request, write_txn_markers_request,
};

use super::{Caller, made};

/// A marker ends a transaction that is not open.
pub fn ended(caller: &mut Caller) {
    let id = 70_000;
    let topic = || made(7).into();
    caller.each_of_ours(
        |version| WriteTxnMarkersRequest {
            markers: vec![write_txn_markers_request::WritableTxnMarker {
                producer_id: id,
                producer_epoch: version,
                topics: vec![write_txn_markers_request::WritableTxnMarkerTopic {
                    name: topic(),
                    partition_indexes: vec![1],
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| {
            let result = &response.markers[0].topics[0].partitions[0];
            assert_eq!(
                (result.partition_index, result.error_code),
                (1, ErrorCode::NONE)
            );
        },
    );
    caller.each_of_ours(
        |_| DescribeProducersRequest {
            topics: vec![describe_producers_request::TopicRequest {
                name: topic(),
                partition_indexes: vec![1],
                ..Default::default()
            }],
            ..Default::default()
        },
        |_, response| {
            let result = &response.topics[0].partitions[0];
            assert_eq!(result.error_code, ErrorCode::NONE);
            let known: Vec<_> = result
                .active_producers
                .iter()
                .map(|producer| producer.producer_id)
                .collect();
            assert_eq!(known, [id]);
        },
    );
    caller.each_of_ours(
        |_| ListTransactionsRequest::default(),
        |_, response| {
            assert_eq!(
                (response.error_code, response.transaction_states.len()),
                (ErrorCode::NONE, 0)
            );
        },
    );
}

/// Each version of each API is part of a transaction that commits an offset.
pub fn coordinated(caller: &mut Caller) {
    const OK: ErrorCode = ErrorCode::NONE;
    let broker = format!("127.0.0.1:{}", caller.port);
    let mut client = Transactional::connect(&broker, "versions", &made(7));
    assert_eq!(
        (client.stable_offset(), client.init(4, false)),
        (Ok(-1), OK)
    );
    for round in 0..=6 {
        let mut version = |api: ApiKey| {
            let version = round.min(caller.advertised[&api.code()].1);
            caller.tested.insert((api.code(), version));
            version
        };
        assert_eq!(
            client.add_partition(version(ApiKey::AddPartitionsToTxn), 1, false),
            OK
        );
        assert_eq!(client.add_offsets(version(ApiKey::AddOffsetsToTxn)), OK);
        assert_eq!(
            client.commit_offset(version(ApiKey::TxnOffsetCommit), round.into(), -1),
            OK
        );
        assert_eq!(
            client.stable_offset(),
            Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
        );
        assert_eq!(client.end(version(ApiKey::EndTxn), true), OK);
        assert_eq!(version(ApiKey::DescribeTransactions), 0);
        assert_eq!(client.describe().transaction_state, "CompleteCommit");
        assert_eq!(client.stable_offset(), Ok(round.into()));
    }
    caller.each_of_ours(
        |_| ListTransactionsRequest::default(),
        |_, response| {
            let [listed] = &response.transaction_states[..] else {
                panic!("{response:?}");
            };
            assert_eq!(listed.producer_id, client.producer.0);
        },
    );
}
