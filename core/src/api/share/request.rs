//! The common form of ShareFetch and ShareAcknowledge, and its validation.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_group::share::is_member_id;
use trialog_share::TopicPartition;
use trialog_share::sessions::{Member, OPEN, SESSION_PARTITIONS_MAX};
use trialog_share::window::{Acknowledgement, Demand};
use trialog_wire::{ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest, Str};

use crate::api::delayed::millis;

/// The acquire mode in which `max_records` is strict. KIP-1206.
const RECORD_LIMIT: i8 = 1;

/// A ShareAcknowledge is a ShareFetch that fetches nothing, and leaves the session's partitions as they are.
pub struct ShareRequest {
    group: Option<Str>,
    member: Option<Str>,
    pub(super) epoch: i32,
    pub(super) is_renewal: bool,
    pub(super) partitions: BTreeMap<TopicPartition, Vec<Acknowledgement>>,
    pub(super) forgotten: Vec<TopicPartition>,
    pub(super) limits: Limits,
    is_consistent: bool,
}

/// How much a fetch takes, and how long it waits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub demand: Demand,
}

/// Converts the fields that both requests have, each with its own types.
macro_rules! common {
    ($request:ident) => {{
        let mut partitions = BTreeMap::new();
        for topic in $request.topics {
            for partition in topic.partitions {
                let batches = partition.acknowledgement_batches.into_iter();
                let batches = batches.map(|batch| Acknowledgement {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    types: batch.acknowledge_types,
                });
                let key = (topic.topic_id, partition.partition_index);
                partitions
                    .entry(key)
                    .or_insert_with(Vec::new)
                    .extend(batches);
            }
        }
        ShareRequest {
            group: $request.group_id,
            member: $request.member_id,
            epoch: $request.share_session_epoch,
            is_renewal: $request.is_renew_ack,
            partitions,
            forgotten: Vec::new(),
            limits: Limits::default(),
            is_consistent: true,
        }
    }};
}

impl ShareRequest {
    pub(super) fn of_acknowledge(request: ShareAcknowledgeRequest) -> ShareRequest {
        common!(request)
    }

    pub(super) fn of_fetch(request: ShareFetchRequest) -> ShareRequest {
        let common = common!(request);
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
        let fetches = [
            request.max_wait_ms,
            request.min_bytes,
            request.max_bytes,
            request.max_records,
        ] != [0; 4];
        let forgotten = request
            .forgotten_topics_data
            .iter()
            .filter(|_| common.epoch != OPEN);
        ShareRequest {
            forgotten: forgotten
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|index| (topic.topic_id, *index))
                })
                .collect(),
            limits: Limits {
                max_wait: millis(request.max_wait_ms),
                min_bytes: size(request.min_bytes),
                demand: Demand {
                    records: request.max_records.into(),
                    is_strict: request.share_acquire_mode == RECORD_LIMIT,
                    batch_size: request.batch_size.into(),
                    bytes: size(request.max_bytes),
                    at_least_one: true,
                },
            },
            is_consistent: (0..=RECORD_LIMIT).contains(&request.share_acquire_mode)
                && !(common.is_renewal && fetches)
                && !(common.epoch == OPEN && common.has_acknowledgements()),
            ..common
        }
    }

    pub(super) fn has_acknowledgements(&self) -> bool {
        self.partitions.values().any(|batches| !batches.is_empty())
    }

    /// The sender, if the request is valid. Sessions and locks outlive the frame, so the ids are copies.
    pub(super) fn validate(&self) -> Result<Member, ErrorCode> {
        match (&self.group, &self.member) {
            (Some(group), Some(id))
                if is_member_id(id)
                    && self.is_consistent
                    && self.partitions.len() <= SESSION_PARTITIONS_MAX =>
            {
                Ok(Member {
                    group: group.detached(),
                    id: id.detached(),
                })
            }
            _ => Err(ErrorCode::INVALID_REQUEST),
        }
    }
}
