//! AlterReplicaLogDirs: starts, redirects or cancels the move of replicas between this broker's log directories (KIP-113).
//!
//! The response does not wait for a move. DescribeLogDirs shows its progress.

use std::collections::BTreeMap;

use trialog_base::event::AdminChange;
use trialog_base::io::Cx;
use trialog_partition::{LocalLogs, Replicas};
use trialog_wire::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, ErrorCode, Str};

use crate::api::context::Client;

/// The longest `topic-partition` whose future directory has a valid name. KAFKA-4893.
const LOG_NAME_MAX: usize = 215;

pub fn handle(
    cx: &mut Cx,
    client: &Client,
    request: &AlterReplicaLogDirsRequest,
    logs: &mut LocalLogs,
    replicas: &mut Replicas,
) -> AlterReplicaLogDirsResponse {
    respond(request, |topic, index, path| {
        let result = alter(cx, client, logs, replicas, topic, index, path);
        result.err().unwrap_or(ErrorCode::NONE)
    })
}

/// Builds the response from the result of each partition. If the request repeats a partition, its last directory counts.
pub fn respond(
    request: &AlterReplicaLogDirsRequest,
    mut decide: impl FnMut(&Str, PartitionIndex, &str) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut topics: BTreeMap<&Str, BTreeMap<i32, &str>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in dir
            .topics
            .iter()
            .filter(|topic| !topic.partitions.is_empty())
        {
            let partitions = topic.partitions.iter().map(|index| (*index, &*dir.path));
            topics.entry(&topic.name).or_default().extend(partitions);
        }
    }
    let results = topics.into_iter().map(|(topic, partitions)| {
        let result = |(index, path)| AlterReplicaLogDirPartitionResult {
            partition_index: index,
            error_code: decide(topic, PartitionIndex(index), path),
            ..Default::default()
        };
        AlterReplicaLogDirTopicResult {
            topic_name: topic.clone(),
            partitions: partitions.into_iter().map(result).collect(),
            ..Default::default()
        }
    });
    AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

/// The checks come in Kafka's order.
fn alter(
    cx: &mut Cx,
    client: &Client,
    logs: &mut LocalLogs,
    replicas: &mut Replicas,
    topic: &Str,
    index: PartitionIndex,
    path: &str,
) -> Result<(), ErrorCode> {
    if topic.len() + 1 + index.to_string().len() > LOG_NAME_MAX {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let dir = logs
        .config
        .find_data_dir(path)
        .ok_or(ErrorCode::LOG_DIR_NOT_FOUND)?;
    if !logs.store.directory_online(dir) {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    if logs.config.is_cordoned(dir) {
        return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }
    let log = logs.log_of(topic, index).map_err(|error| {
        replicas.prefer_directory(topic, index, dir);
        match error {
            ErrorCode::NOT_LEADER_OR_FOLLOWER => ErrorCode::REPLICA_NOT_AVAILABLE,
            error => error,
        }
    })?;
    let view = logs.view(log)?;
    // A replica counts as offline until its repair has finished.
    if view.health.is_offline() || (view.dir != dir && logs.store.is_repairing(log)) {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    // After a crash, only the directory id in the metadata distinguishes the moved log from its original.
    let broker = logs.image.brokers.get(&logs.config.node_id());
    if view.dir != dir && broker.is_none_or(|broker| broker.log_dirs.is_empty()) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    if logs
        .store
        .move_of(log)
        .map_or(view.dir, |current| current.dir)
        != dir
    {
        let change = AdminChange::LogDirectory {
            topic: topic.clone(),
            partition: index,
            path: path.to_owned().into(),
        };
        cx.out.audit(|| client.requester(), [change]);
    }
    logs.store.move_log(cx, log, dir);
    Ok(())
}
