//! Checks ListOffsets and DeleteRecords responses against earlier acknowledgements, the disk, and the fetches of followers.

use trialog_sim_base::Invariant;
use trialog_sim_base::medium;
use trialog_sim_machine::machine_of;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::{
    DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, ListOffsetsRequest, ListOffsetsResponse,
};

use super::timeline::Timeline;
use super::{InFlight, Log, Responses};

/// The timestamp or offset that stands for the high watermark.
const LATEST: i64 = -1;
const MAX_TIMESTAMP: i64 = -3;
/// `replica_id` of a consumer. Other readers see uncommitted records.
const CONSUMER: i32 = -1;

/// Whether a request looks for a timestamp in a partition that has remote records.
pub(super) fn may_search_remote(body: &ListOffsetsRequest, model: &Model) -> bool {
    body.topics.iter().any(|topic| {
        topic.partitions.iter().any(|partition| {
            matches!(partition.timestamp, MAX_TIMESTAMP | 0..)
                && model
                    .tiers
                    .copied_end(&format!("{}-{}", topic.name, partition.partition_index))
                    > 0
        })
    })
}

impl Responses {
    pub(super) fn check_list_offsets(
        &mut self,
        request: &InFlight,
        body: &ListOffsetsRequest,
        response: &ListOffsetsResponse,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        for topic in response
            .topics
            .iter()
            .filter(|_| body.replica_id == CONSUMER)
        {
            let named = (topic.name.clone(), Uuid::ZERO);
            for result in topic
                .partitions
                .iter()
                .filter(|result| result.error_code == ErrorCode::NONE)
            {
                let topics = body
                    .topics
                    .iter()
                    .filter(|requested| requested.name == topic.name);
                let requested = topics
                    .flat_map(|topic| &topic.partitions)
                    .find(|requested| requested.partition_index == result.partition_index);
                let log = self.log(request.arrived, &named, result.partition_index, node_view);
                let (Some(requested), Some(log)) = (requested, log) else {
                    continue;
                };
                let is_record =
                    matches!(requested.timestamp, MAX_TIMESTAMP | 0..) && result.offset >= 0;
                self.check_committed(
                    request,
                    "a lookup",
                    log,
                    result.offset + i64::from(is_record),
                    node_view,
                    model,
                );
                // `read_committed` stops at an open transaction.
                if requested.timestamp == LATEST && body.isolation_level == 0 {
                    self.check_high_watermark(request, log, result.offset, node_view, model);
                    self.check_end_is_fresh(request, log, result.offset, node_view, model);
                    self.check_end_is_known(request, log, result.offset, node_view, model);
                }
            }
        }
    }

    pub(super) fn check_delete_records(
        &mut self,
        request: &InFlight,
        body: &DeleteRecordsRequest,
        response: &DeleteRecordsResponse,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let results = response.topics.iter().flat_map(|topic| &topic.partitions);
        let is_alone = results.count() == 1;
        for topic in &response.topics {
            let named = (topic.name.clone(), Uuid::ZERO);
            for result in &topic.partitions {
                let topics = body
                    .topics
                    .iter()
                    .filter(|requested| requested.name == topic.name);
                let requested = topics
                    .flat_map(|topic| &topic.partitions)
                    .rfind(|requested| requested.partition_index == result.partition_index);
                let Some(log) =
                    self.log(request.arrived, &named, result.partition_index, node_view)
                else {
                    continue;
                };
                match (
                    result.error_code,
                    requested.map(|requested| requested.offset),
                ) {
                    (ErrorCode::NONE, offset) => {
                        self.check_start_is_durable(log, result.low_watermark, node_view, model);
                        let decided_from = if is_alone {
                            model.now
                        } else {
                            self.deleted_from(request, log, result.low_watermark, node_view)
                        };
                        self.check_followers_deleted(
                            (request, decided_from),
                            log,
                            result.low_watermark,
                            node_view,
                            model,
                        );
                        if offset == Some(LATEST) {
                            self.check_end_is_fresh(
                                request,
                                log,
                                result.low_watermark,
                                node_view,
                                model,
                            );
                        }
                    }
                    (ErrorCode::OFFSET_OUT_OF_RANGE, Some(offset @ 0..)) => {
                        self.check_end_is_fresh(request, log, offset - 1, node_view, model);
                    }
                    _ => {}
                }
            }
        }
    }

    /// A response implies that the log ends at `end` or earlier. Kafka's sole replica commits in `Partition.appendRecordsToLeader`, before it
    /// acknowledges a write.
    fn check_end_is_fresh(
        &mut self,
        request: &InFlight,
        log: Log,
        end: i64,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let acknowledged = self.acks.sole_end(request, log, node_view);
        if end < acknowledged {
            let api = request.api.name();
            let message = format!(
                "{api} used a stale end offset of at most {end}: the sole replica had acknowledged offsets below {acknowledged}"
            );
            self.violate_at(log, end, Invariant::Late, &message, node_view, model);
        }
    }

    /// The previous leader may have reported any offset up to the start of this leader's epoch, so
    /// Kafka's `Partition.fetchOffsetForTimestamp` returns no lower one (KIP-207).
    fn check_end_is_known(
        &mut self,
        request: &InFlight,
        log: Log,
        end: i64,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        // A response that has waited may be older than the leader's state.
        if request.arrived == model.now
            && let Some(leader) = node_view.replica(log).filter(|replica| replica.leads())
            && end < leader.epoch_start().0
        {
            let message = format!(
                "ListOffsets reports the latest offset {end} instead of OFFSET_NOT_AVAILABLE, although the leader's epoch starts at {}",
                leader.epoch_start()
            );
            let invariant = Invariant::HighWatermarkRegressed;
            self.violate_at(log, end, invariant, &message, node_view, model);
        }
    }

    fn check_start_is_durable(
        &mut self,
        log: Log,
        start: i64,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let Some((root, dir)) = node_view.location(log) else {
            return;
        };
        // The files of a tiered log do not give its start.
        let durable = match model.topics.rules_in(node_view.image, log.topic).tiered {
            true => medium::checkpoint(node_view.disk, (root, &dir), "log-start-offset-checkpoint")
                .unwrap_or(0),
            false => medium::start(node_view.disk, (root, &dir)),
        };
        if durable < start && !model.replicas().is_faulty(node_view.machine, log) {
            let message = format!(
                "DeleteRecords confirmed the log start offset {start}, but it is {durable} on disk"
            );
            self.violate_at(
                log,
                start - 1,
                Invariant::Unsynced,
                &message,
                node_view,
                model,
            );
        }
    }

    /// The earliest time at which the leader can have found the records below `start` deleted: each
    /// follower that has been live since the request had reported that by then.
    fn deleted_from(
        &self,
        request: &InFlight,
        log: Log,
        start: i64,
        node_view: &NodeView<'_>,
    ) -> u64 {
        let term = self.term(request, log, node_view);
        let live = term.into_iter().flat_map(|term| &term.live_since);
        let awaited = live.filter(|(_, since)| **since < request.arrived);
        let state = node_view.image.topics.partition(log.topic, log.index);
        awaited
            .filter(|(node, _)| {
                state.is_some_and(|state| state.directory(NodeId(**node)) != Some(Uuid::LOST))
            })
            .filter_map(|(node, _)| self.follower_starts.get(&(log, *node))?.passed(start - 1))
            .fold(request.arrived, u64::max)
    }

    /// Kafka's `Partition.lowWatermarkIfLeader` waits for every replica that is not fenced, in the ISR or not.
    ///
    /// Its `DelayedDeleteRecords` keeps the result of a partition while it waits for the request's
    /// others. So a replica that was added or unfenced after `decided_from` may have been missed.
    fn check_followers_deleted(
        &mut self,
        (request, decided_from): (&InFlight, u64),
        log: Log,
        start: i64,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let mut confirmed = Vec::new();
        let (Some(leader), Some(state)) = (
            node_view.replica(log),
            node_view.image.topics.partition(log.topic, log.index),
        ) else {
            return;
        };
        for &NodeId(node) in &leader.assignment().replicas {
            let is_live = node_view
                .image
                .brokers
                .get(&node)
                .is_some_and(|broker| !broker.fenced)
                && state.directory(NodeId(node)) != Some(Uuid::LOST);
            let Some(machine) =
                machine_of(node).filter(|machine| is_live || *machine == node_view.machine)
            else {
                continue;
            };
            let reported = self
                .follower_starts
                .get(&(log, node))
                .map_or(0, Timeline::last);
            let is_new = self.term(request, log, node_view).is_some_and(|term| {
                let since = term.live_since.get(&node).copied();
                since.unwrap_or(model.now) > decided_from
            });
            if is_new && reported < start && machine != node_view.machine {
                model.exempt(Exemption::MissedDeletion);
                continue;
            }
            confirmed.push(node);
            if machine != node_view.machine
                && reported < start
                && self.term(request, log, node_view).is_some()
            {
                let message = format!(
                    "DeleteRecords confirmed the log start offset {start}, but the live replica on node {node} starts at {reported}"
                );
                self.violate_at(
                    log,
                    start - 1,
                    Invariant::Undeleted,
                    &message,
                    node_view,
                    model,
                );
            }
        }
        let node = i32::try_from(node_view.machine + 1).ok();
        if let Some(tp) = model
            .replicas()
            .partition_of(log)
            .filter(|tp| model.topics.is_replicated(*tp) && model.leads(*tp, node))
        {
            model.deletion_confirmed(tp, start, &confirmed, &state.elr);
        }
    }
}
