//! Checks DeleteRecords with offsets around the high watermark, which stands still in a fork.

use trialog_sim_base::{Grade, Invariant};
use trialog_sim_check::message::{Schema, Value};
use trialog_wire::wire::{ApiKey, ErrorCode};

use super::fork::SUPER_USER;
use super::series::{Call, Path, Series, Stop};

/// The offset that stands for the high watermark.
const LATEST: i64 = -1;

/// Follows Kafka's `Partition.deleteRecordsOnLeader` and `UnifiedLog.maybeIncrementLogStartOffset`.
pub(super) fn check(series: &mut Series) -> Result<(), Stop> {
    let node = &series.fork.node;
    // The request would sync an unsynced log first, and so move its high watermark.
    let candidates = node.partitions().iter().filter_map(|partition| {
        let log = node.store().view(partition.log)?;
        let is_stable =
            partition.leads() && partition.is_open() && partition.acknowledged() == log.end;
        (is_stable && log.config.delete).then_some((partition, log.start.0))
    });
    let Some((partition, start)) = series.draws.choose(candidates) else {
        return Ok(());
    };
    let (log, high_watermark) = (partition.log, partition.high_watermark().0);
    let offsets = [
        -2,
        LATEST,
        high_watermark - 1,
        high_watermark,
        high_watermark,
        high_watermark + 1,
        high_watermark + 1,
        i64::MAX,
    ];
    let offset = series.draws.pick(&offsets);
    let list_of = |fields| Value::List(vec![Value::Struct(fields)]);
    let partitions = list_of(vec![
        ("partition_index", Value::Int(partition.index.0.into())),
        ("offset", Value::Int(offset)),
    ]);
    let topics = list_of(vec![
        ("name", Value::Text(partition.topic.clone())),
        ("partitions", partitions),
    ]);
    let call = Call {
        schema: Schema::request(
            ApiKey::DeleteRecords,
            ApiKey::DeleteRecords.latest_stable_version(),
        ),
        request: Value::Struct(vec![("topics", topics), ("timeout_ms", Value::Int(10_000))]),
        user: SUPER_USER,
        path: Path::BrokerListener,
    };
    let response = series.send(&call, SUPER_USER)?.0.unwrap_or(Value::Null);
    let field = |name| {
        response
            .select(&["topics", "partitions", name])
            .first()
            .copied()
    };
    let has = |code| field("error_code") == Some(&Value::Error(code));
    let new_start = series
        .fork
        .node
        .store()
        .view(log)
        .map_or(start, |log| log.start.0);
    let is_right = match if offset == LATEST {
        high_watermark
    } else {
        offset
    } {
        target if !(0..=high_watermark).contains(&target) => {
            !has(ErrorCode::NONE) && new_start == start
        }
        target if has(ErrorCode::NONE) => {
            new_start == start.max(target)
                && field("low_watermark").and_then(Value::int) >= Some(target)
        }
        target => !has(ErrorCode::OFFSET_OUT_OF_RANGE) && new_start <= start.max(target),
    };
    let message = || {
        format!(
            "moved a log's start from {start} to {new_start} at the high watermark {high_watermark}: {call}; response {response}"
        )
    };
    is_right
        .then_some(())
        .ok_or_else(|| Some((Invariant::Protocol.graded(Grade::UnsafeState), message())))
}
