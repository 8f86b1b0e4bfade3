//! DescribeLogDirs: which logs lie in which directory of this broker, and how large they are. KIP-113.
//!
//! Directories are told by their paths in `log.dirs`. The size of a disk is reported as unknown, and so is its usable space unless it is full.

use std::collections::{BTreeMap, BTreeSet};

use super::{Api, Asked, Rooms};
use crate::ids::Uuid;
use crate::io::Cx;
use crate::log::LogView;
use crate::wire::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use crate::wire::{DescribeLogDirsRequest, DescribeLogDirsResponse, ErrorCode, Str};

impl Api {
    pub(super) fn describe_log_dirs(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &DescribeLogDirsRequest,
    ) {
        let response = DescribeLogDirsResponse {
            results: rooms.directories(request),
            ..Default::default()
        };
        self.reply(cx, asked, &response);
    }
}

impl Rooms {
    fn directories(&self, request: &DescribeLogDirsRequest) -> Vec<DescribeLogDirsResult> {
        let named = request.topics.as_ref().map(|topics| {
            let topics = topics.iter();
            let partitions =
                topics.flat_map(|own| own.partitions.iter().map(|p| (&*own.topic, *p)));
            partitions.collect::<BTreeSet<(&str, i32)>>()
        });
        let is_asked = |log: &LogView| {
            let named = named.as_ref();
            log.topic_id != Uuid::METADATA_TOPIC
                && log.offline.is_none()
                && named.is_none_or(|named| named.contains(&(log.topic, log.partition.0)))
        };
        let mut found: BTreeMap<usize, BTreeMap<&str, Vec<DescribeLogDirsPartition>>> =
            BTreeMap::new();
        let logs = self.store.logs().filter_map(|id| self.store.view(id));
        for log in logs.filter(is_asked) {
            let partition = DescribeLogDirsPartition {
                partition_index: log.partition.0,
                partition_size: i64::try_from(log.size_bytes()).unwrap_or(i64::MAX),
                ..Default::default()
            };
            let topics = found.entry(log.dir).or_default();
            topics.entry(log.topic).or_default().push(partition);
        }
        let registered = self.image.brokers.get(&self.node.0);
        let cordoned = registered.and_then(|broker| broker.cordoned_log_dirs.as_ref());
        let paths = self.config.log_dirs().iter().enumerate();
        let results = paths.map(|(at, path)| {
            let topics = found.remove(&at).unwrap_or_default().into_iter();
            let topics = topics.map(|(name, partitions)| DescribeLogDirsTopic {
                name: Str::from(name.to_owned()),
                partitions,
                ..Default::default()
            });
            let id = self.store.directory_id(at);
            DescribeLogDirsResult {
                error_code: match self.store.directory_online(at) {
                    true => ErrorCode::NONE,
                    false => ErrorCode::KAFKA_STORAGE_ERROR,
                },
                log_dir: Str::from(path.clone()),
                topics: topics.collect(),
                usable_bytes: if self.store.is_full(at) { 0 } else { -1 },
                is_cordoned: id.is_some_and(|id| cordoned.is_some_and(|own| own.contains(&id))),
                ..Default::default()
            }
        });
        results.collect()
    }
}
