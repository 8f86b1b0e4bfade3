//! Messages of transactions.

use trialog_wire::wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode,
    InitProducerIdRequest, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
    add_partitions_to_txn_request::AddPartitionsToTxnTopic,
};

use super::{Exchange, Part, Parts, each, echo};

impl Part {
    fn producer(self, id: i64, epoch: i16) -> Part {
        self.with("producer", (id >= 0).then(|| format!("{id}/{epoch}")))
    }

    fn transaction(self, id: &str) -> Part {
        self.with("transactional_id", id)
    }

    fn decision(self, commit: bool) -> Part {
        self.with("result", if commit { "commit" } else { "abort" })
    }
}

pub fn init(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<InitProducerIdRequest>()?;
    let part = Part::default().transaction(&request.transactional_id?);
    let part = match response {
        None => part.producer(request.producer_id, request.producer_epoch),
        Some(response) => part.result(response.error_code, |part| {
            part.producer(response.producer_id, response.producer_epoch)
        }),
    };
    Some(vec![part.notable()])
}

pub fn add_partitions(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<AddPartitionsToTxnRequest>()?;
    let added = |topics: &[AddPartitionsToTxnTopic], id: &str, producer_id, epoch, verify_only| {
        each(
            topics,
            |topic| &topic.partitions,
            |topic, index| {
                let part = exchange.named(&topic.name, *index).transaction(id);
                part.producer(producer_id, epoch)
                    .flag("verify_only", verify_only)
            },
        )
    };
    let mut requested = added(
        &request.v3_and_below_topics,
        &request.v3_and_below_transactional_id,
        request.v3_and_below_producer_id,
        request.v3_and_below_producer_epoch,
        false,
    );
    for entry in &request.transactions {
        let (id, epoch) = (&entry.transactional_id, entry.producer_epoch);
        requested.extend(added(
            &entry.topics,
            id,
            entry.producer_id,
            epoch,
            entry.verify_only,
        ));
    }
    Some(echo(requested, response, |response| {
        let mut topics = response.results_by_topic_v3_and_below;
        let batched = response.results_by_transaction.into_iter();
        topics.extend(batched.flat_map(|result| result.topic_results));
        let results = each(
            &topics,
            |topic| &topic.results_by_partition,
            |topic, result| {
                let part = exchange.named(&topic.name, result.partition_index);
                part.error(result.partition_error_code)
            },
        );
        (response.error_code, results)
    }))
}

pub fn add_offsets(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<AddOffsetsToTxnRequest>()?;
    let part = Part::default()
        .group(&request.group_id)
        .transaction(&request.transactional_id)
        .producer(request.producer_id, request.producer_epoch);
    Some(vec![match response {
        None => part,
        Some(response) => part.error(response.error_code),
    }])
}

pub fn commit_offsets(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<TxnOffsetCommitRequest>()?;
    let partition =
        |name: &str, id, index| exchange.partition(name, id, index).group(&request.group_id);
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, commit| {
            partition(&topic.name, topic.topic_id, commit.partition_index)
                .producer(request.producer_id, request.producer_epoch)
                .with("offset", commit.committed_offset)
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, result| {
                partition(&topic.name, topic.topic_id, result.partition_index)
                    .error(result.error_code)
            },
        );
        (ErrorCode::NONE, results)
    }))
}

pub fn end(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<EndTxnRequest>()?;
    let part = Part::default()
        .transaction(&request.transactional_id)
        .producer(request.producer_id, request.producer_epoch)
        .decision(request.committed)
        .notable();
    Some(vec![match response {
        None => part,
        Some(response) => part.error(response.error_code),
    }])
}

pub fn markers(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<WriteTxnMarkersRequest>()?;
    let requested = request.markers.iter().flat_map(|marker| {
        each(
            &marker.topics,
            |topic| &topic.partition_indexes,
            |topic, index| {
                exchange
                    .named(&topic.name, *index)
                    .producer(marker.producer_id, marker.producer_epoch)
                    .decision(marker.transaction_result)
                    .with("coordinator_epoch", marker.coordinator_epoch)
                    .notable()
            },
        )
    });
    Some(echo(requested.collect(), response, |response| {
        let results = response.markers.iter().flat_map(|marker| {
            each(
                &marker.topics,
                |topic| &topic.partitions,
                |topic, result| {
                    let part = exchange.named(&topic.name, result.partition_index);
                    part.error(result.error_code)
                },
            )
        });
        (ErrorCode::NONE, results.collect())
    }))
}
