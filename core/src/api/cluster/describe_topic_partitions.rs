//! DescribeTopicPartitions: partitions with their eligible leader replicas, in pages (KIP-966).
//!
//! A topic that is created or deleted between two pages may be missing.

use std::collections::BTreeSet;

use trialog_base::acl::Operation;
use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_controller::{check_topic_name, is_internal_topic};
use trialog_metadata::{Partition, Topic};
use trialog_wire::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use trialog_wire::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, ErrorCode, Str,
};

use super::metadata::View;
use crate::api::authorization::Gate;
use crate::api::context::RequestContext;

/// Unreachable replicas are listed, as in this version of Metadata.
const LIKE_METADATA: i16 = 13;

pub fn handle(
    cx: &mut Cx,
    ctx: &RequestContext,
    request: &DescribeTopicPartitionsRequest,
    view: View,
) -> DescribeTopicPartitionsResponse {
    let named: BTreeSet<&Str> = set_of(request.topics.iter().map(|topic| &topic.name));
    let from = request.cursor.as_ref();
    let (from, first) = from.map_or(("", 0), |cursor| {
        (&*cursor.topic_name, cursor.partition_index)
    });
    let resumes = request.cursor.is_some() && !named.is_empty();
    if first < 0 || resumes && !named.iter().any(|name| ***name == *from) {
        return error_response(request);
    }
    let limit = view.config.max_request_partition_size_limit();
    let limit = limit
        .min(i64::from(request.response_partition_limit))
        .max(1);
    let mut page = Page {
        view,
        remaining: usize::try_from(limit).unwrap_or(usize::MAX),
        response: DescribeTopicPartitionsResponse::default(),
    };
    let first_of = |name: &str| if name == from { first } else { 0 };
    if named.is_empty() {
        let at_cursor = view.image.topics.by_name(from).into_iter();
        let topics = at_cursor.chain(view.image.topics.after(from));
        for topic in topics.filter(|topic| view.may_describe(&topic.name)) {
            if !page.add(&topic.name, Some(topic), first_of(&topic.name)) {
                break;
            }
        }
    } else {
        let named = named.into_iter().filter(|name| ***name >= *from);
        let (visible, denied): (Vec<&Str>, Vec<&Str>) =
            named.partition(|name| view.may_describe(name));
        for name in visible {
            if !page.add(name, view.image.topics.by_name(name), first_of(name)) {
                break;
            }
        }
        if let Some(name) = denied.first() {
            Gate::report_topic(cx, ctx, Operation::Describe, name);
        }
        page.response.topics.extend(denied.into_iter().map(|name| {
            DescribeTopicPartitionsResponseTopic {
                error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                name: Some(name.clone()),
                ..Default::default()
            }
        }));
    }
    page.response
}

/// The response so far.
struct Page<'a> {
    view: View<'a>,
    /// The number of partitions that still fit.
    remaining: usize,
    response: DescribeTopicPartitionsResponse,
}

impl Page<'_> {
    /// Adds a topic from the partition `first` on; false when the page is full.
    fn add(&mut self, name: &Str, topic: Option<&Topic>, first: i32) -> bool {
        if self.remaining == 0 {
            self.set_cursor(name, 0);
            return false;
        }
        let mut entry = DescribeTopicPartitionsResponseTopic {
            name: Some(name.clone()),
            is_internal: is_internal_topic(name),
            topic_authorized_operations: self.view.operations(name, true),
            ..Default::default()
        };
        let Some(topic) = topic else {
            entry.error_code = match check_topic_name(name) {
                Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            };
            self.response.topics.push(entry);
            return true;
        };
        let mut left = topic.partitions.range(first..);
        let next = left.by_ref().take(self.remaining);
        let next = next.map(|(index, state)| self.partition(topic, *index, state));
        entry.topic_id = topic.id;
        entry.partitions = next.collect();
        self.remaining -= entry.partitions.len();
        self.response.topics.push(entry);
        match left.next() {
            Some((index, _)) => {
                self.set_cursor(name, *index);
                false
            }
            None => true,
        }
    }

    fn set_cursor(&mut self, topic: &Str, partition_index: i32) {
        self.response.next_cursor = Some(Cursor {
            topic_name: topic.clone(),
            partition_index,
            ..Default::default()
        });
    }

    fn partition(
        &self,
        topic: &Topic,
        index: i32,
        partition: &Partition,
    ) -> DescribeTopicPartitionsResponsePartition {
        let seen = self
            .view
            .partition(topic.id, index, partition, LIKE_METADATA);
        DescribeTopicPartitionsResponsePartition {
            partition_index: index,
            leader_id: seen.leader_id,
            leader_epoch: seen.leader_epoch,
            replica_nodes: seen.replica_nodes,
            isr_nodes: seen.isr_nodes,
            eligible_leader_replicas: Some(partition.elr.clone()),
            last_known_elr: Some(partition.last_known_elr.clone()),
            offline_replicas: seen.offline_replicas,
            ..Default::default()
        }
    }
}

/// The response to an invalid cursor.
fn error_response(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::INVALID_REQUEST,
            name: Some(topic.name.clone()),
            ..Default::default()
        });
    DescribeTopicPartitionsResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}
