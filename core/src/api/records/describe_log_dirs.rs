//! DescribeLogDirs: the logs in each of this broker's directories, and their sizes (KIP-113).
//!
//! A directory that rejects writes for lack of space has 0 usable bytes. A stalled directory has REQUEST_TIMED_OUT.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::Config;
use trialog_log::{DiskUsage, LogStore, LogView};
use trialog_metadata::Image;
use trialog_metadata::features::CORDONED_DIRECTORIES_FROM;
use trialog_wire::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use trialog_wire::ids::Uuid;
use trialog_wire::{DescribeLogDirsRequest, DescribeLogDirsResponse, ErrorCode, Str};

pub fn handle(
    request: &DescribeLogDirsRequest,
    store: &LogStore,
    image: &Image,
    config: &Config,
) -> DescribeLogDirsResponse {
    let named = request.topics.as_ref().map(|topics| {
        let topics = topics.iter();
        let partitions =
            topics.flat_map(|topic| topic.partitions.iter().map(|p| (&*topic.topic, *p)));
        partitions.collect::<BTreeSet<(&str, i32)>>()
    });
    let is_requested = |log: &LogView| {
        let named = named.as_ref();
        log.topic_id != Uuid::METADATA_TOPIC
            && !log.health.is_offline()
            && named.is_none_or(|named| named.contains(&(log.topic, log.partition.0)))
    };
    let mut found: BTreeMap<usize, BTreeMap<&str, Vec<DescribeLogDirsPartition>>> = BTreeMap::new();
    let logs = store.logs().filter_map(|id| Some((id, store.view(id)?)));
    for (id, log) in logs.filter(|(_, log)| is_requested(log)) {
        if let Some(future) = store.move_of(id) {
            let partition = DescribeLogDirsPartition {
                partition_index: log.partition.0,
                partition_size: i64::try_from(future.size_bytes).unwrap_or(i64::MAX),
                offset_lag: store.move_lag(id).unwrap_or(-1),
                is_future_key: true,
                ..Default::default()
            };
            let topics = found.entry(future.dir).or_default();
            topics.entry(log.topic).or_default().push(partition);
        }
        let partition = DescribeLogDirsPartition {
            partition_index: log.partition.0,
            partition_size: i64::try_from(log.size_bytes()).unwrap_or(i64::MAX),
            ..Default::default()
        };
        let topics = found.entry(log.dir).or_default();
        topics.entry(log.topic).or_default().push(partition);
    }
    let has_cordons = image.metadata_version() >= CORDONED_DIRECTORIES_FROM;
    let results = (0..config.data_dirs().len()).map(|at| {
        let topics = found.remove(&at).unwrap_or_default().into_iter();
        let topics = topics.map(|(name, partitions)| DescribeLogDirsTopic {
            name: Str::from(name.to_owned()),
            partitions,
            ..Default::default()
        });
        let bytes = |field: fn(DiskUsage) -> u64| {
            store
                .usage(at)
                .map_or(-1, |usage| i64::try_from(field(usage)).unwrap_or(i64::MAX))
        };
        DescribeLogDirsResult {
            error_code: match store.directory_online(at) {
                true if store.is_stalled(at) => ErrorCode::REQUEST_TIMED_OUT,
                true => ErrorCode::NONE,
                false => ErrorCode::KAFKA_STORAGE_ERROR,
            },
            log_dir: Str::from(config.absolute_dir(at).to_owned()),
            topics: topics.collect(),
            total_bytes: bytes(|usage| usage.total_bytes),
            usable_bytes: if store.is_full(at) {
                0
            } else {
                bytes(|usage| usage.usable_bytes)
            },
            is_cordoned: has_cordons && config.is_cordoned(at),
            ..Default::default()
        }
    });
    DescribeLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    }
}
