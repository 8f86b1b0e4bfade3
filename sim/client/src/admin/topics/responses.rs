//! Checks the response to each admin task, and completes or retries the task.

use bytes::Bytes;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::names::topic_number;
use trialog_sim_base::{Grade, Invariant};
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::wire::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest, ErrorCode,
    IncrementalAlterConfigsRequest, MetadataRequest,
};

use super::{NewTopic, SentTask, Task, Topics};
use crate::Cx;
use crate::admin::Sender;
use crate::session::Session;

impl Topics {
    pub(super) fn check_response(
        &mut self,
        cx: &mut Cx<'_>,
        sender: &mut Sender<SentTask>,
        sent: &SentTask,
        version: i16,
        frame: Bytes,
    ) {
        match &sent.task {
            Task::Create(new) => {
                let response =
                    Session::<SentTask>::decode::<CreateTopicsRequest>(cx, version, frame);
                let error = response.and_then(|response| Some(response.topics.first()?.error_code));
                match error {
                    Some(ErrorCode::TOPIC_ALREADY_EXISTS) if self.may_be_done(cx) => {
                        self.created(cx, new)
                    }
                    Some(ErrorCode::NONE) => self.created(cx, new),
                    Some(error) => self.on_error(cx, sender, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::ElectPreferred => {
                Session::<SentTask>::decode::<ElectLeadersRequest>(cx, version, frame);
                self.done(cx);
            }
            Task::Elect(..) => {
                let response =
                    Session::<SentTask>::decode::<ElectLeadersRequest>(cx, version, frame);
                let error = response.map(|response| {
                    let topic = response.replica_election_results.first();
                    let partition = topic.and_then(|topic| topic.partition_result.first());
                    partition.map_or(response.error_code, |result| result.error_code)
                });
                match error {
                    Some(ErrorCode::NONE | ErrorCode::ELECTION_NOT_NEEDED) => self.done(cx),
                    Some(error) => self.on_error(cx, sender, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Wrong(_) => {
                let response =
                    Session::<SentTask>::decode::<CreateTopicsRequest>(cx, version, frame);
                let error = response.and_then(|response| Some(response.topics.first()?.error_code));
                match error {
                    Some(ErrorCode::NONE) => cx.violate(
                        Invariant::Protocol,
                        format!("{} was not rejected", sent.task),
                    ),
                    Some(_) => self.done(cx),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Configure(..) | Task::ShrinkOffsets => {
                type Request = IncrementalAlterConfigsRequest;
                let response = Session::<SentTask>::decode::<Request>(cx, version, frame);
                let error =
                    response.and_then(|response| Some(response.responses.first()?.error_code));
                match error {
                    Some(ErrorCode::NONE) => self.done(cx),
                    // No group has looked for its coordinator yet.
                    Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                        if matches!(sent.task, Task::ShrinkOffsets) =>
                    {
                        self.shrinks_offsets = true;
                        self.done(cx);
                    }
                    Some(error) => self.on_error(cx, sender, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Move(_, topic, index, _) => {
                type Request = AlterPartitionReassignmentsRequest;
                let response = Session::<SentTask>::decode::<Request>(cx, version, frame);
                let error = response.and_then(|response| {
                    let partition = response.responses.first()?.partitions.first();
                    Some(partition.map_or(response.error_code, |result| result.error_code))
                });
                match error {
                    Some(ErrorCode::NONE) => self.moved(
                        cx,
                        sender,
                        TopicPartition {
                            topic: *topic,
                            index: *index,
                        },
                    ),
                    // Nodes that are down get no replicas, and the offsets topic may not exist yet.
                    Some(
                        ErrorCode::INVALID_REPLICA_ASSIGNMENT
                        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    ) => self.done(cx),
                    Some(error) => self.on_error(cx, sender, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Grow(topic, count) => {
                let response =
                    Session::<SentTask>::decode::<CreatePartitionsRequest>(cx, version, frame);
                let error =
                    response.and_then(|response| Some(response.results.first()?.error_code));
                match error {
                    Some(ErrorCode::INVALID_PARTITIONS) if self.may_be_done(cx) => {
                        self.grown(cx, *topic, *count);
                    }
                    Some(ErrorCode::NONE) => self.grown(cx, *topic, *count),
                    Some(error) => self.on_error(cx, sender, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::Delete(topic) => {
                let response =
                    Session::<SentTask>::decode::<DeleteTopicsRequest>(cx, version, frame);
                let error =
                    response.and_then(|response| Some(response.responses.first()?.error_code));
                match error {
                    Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) if self.may_be_done(cx) => {
                        self.deleted(cx, sender, *topic);
                    }
                    Some(ErrorCode::NONE) => self.deleted(cx, sender, *topic),
                    Some(error) => self.on_error(cx, sender, &sent.task, error),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::DeleteRecords(tp, offset) => {
                let response =
                    Session::<SentTask>::decode::<DeleteRecordsRequest>(cx, version, frame);
                let result = response.and_then(|response| {
                    Some(response.topics.first()?.partitions.first()?.clone())
                });
                match result {
                    Some(result) if result.error_code == ErrorCode::NONE => {
                        if result.low_watermark < *offset {
                            cx.violate(
                                Invariant::Protocol.graded(Grade::Harm),
                                format!("records of {tp} below {offset} were deleted, and the log begins at {}", result.low_watermark),
                            );
                        }
                        // The deletion in a replicated partition was recorded when the response left its leader.
                        if !cx.checker.topics.is_replicated(*tp)
                            && sent.start_corruptions == cx.checker.partitions.start_corruptions()
                        {
                            cx.checker
                                .partitions
                                .records_deleted(*tp, result.low_watermark);
                        }
                        self.done(cx);
                    }
                    Some(_)
                        if cx.checker.replicas().is_corrupt(*tp)
                            || cx.checker.partitions.is_void(*tp, *offset - 1) =>
                    {
                        self.done(cx)
                    }
                    // A deposed leader does not know what its successor has committed, as in Kafka.
                    Some(result)
                        if result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                            && !cx.checker.leads(*tp, sender.session.node()) =>
                    {
                        cx.checker.exempt(Exemption::DeposedLeader);
                        self.on_error(cx, sender, &sent.task, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                    }
                    Some(result) => self.on_error(cx, sender, &sent.task, result.error_code),
                    None => self.on_missing_result(cx, &sent.task),
                }
            }
            Task::List => {
                if let Some(response) =
                    Session::<SentTask>::decode::<MetadataRequest>(cx, version, frame)
                {
                    for topic in &response.topics {
                        let name = topic.name.as_deref().and_then(topic_number);
                        if let Some(topic_no) =
                            name.and_then(|name| cx.checker.topics.newest_of_name(name))
                        {
                            self.leaders.learn(topic_no, topic);
                        }
                    }
                    let listed = response
                        .topics
                        .iter()
                        .filter(|topic| topic.error_code == ErrorCode::NONE)
                        .filter_map(|topic| {
                            let name = topic_number(topic.name.as_deref()?)?;
                            let number = cx.checker.topics.newest_of_name(name).unwrap_or(name);
                            Some((number, i32::try_from(topic.partitions.len()).ok()?))
                        })
                        .collect();
                    cx.checker.listed("the admin", &listed, &sent.expected);
                    if self.awaits_brokers {
                        sender.next_at = cx.now + 20 * MILLISECOND;
                        self.awaits_brokers = response.brokers.len() < cx.nodes;
                    }
                    if self.awaits_brokers {
                        return;
                    }
                    self.tasks.pop_front();
                    self.attempts = 0;
                    self.has_final_listing |= sender.is_winding_down;
                }
            }
        }
    }

    /// Whether an earlier attempt may have completed the first task. A broker also repeats a forwarded request whose response was lost.
    fn may_be_done(&self, cx: &Cx<'_>) -> bool {
        self.attempts > 1 || cx.nodes > 1
    }

    fn created(&mut self, cx: &mut Cx<'_>, new: &NewTopic) {
        self.grown(cx, new.id, new.partitions);
    }

    fn grown(&mut self, cx: &mut Cx<'_>, topic: TopicNo, partitions: i32) {
        cx.checker.topics.created(topic, partitions);
        self.partitions.insert(topic, partitions);
        self.done(cx);
    }

    /// Repeats the last DeleteRecords right after a reassignment, while the new replicas are live but outside the ISR.
    fn moved(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<SentTask>, tp: TopicPartition) {
        self.done(cx);
        if self.trims.contains(&tp) {
            let offset = cx
                .checker
                .partitions
                .kept_from(tp)
                .min(cx.checker.partitions.committed_end(tp));
            self.tasks.push_front(Task::DeleteRecords(tp, offset));
            sender.next_at = cx.now;
        }
    }

    fn deleted(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<SentTask>, topic: TopicNo) {
        cx.checker.topics.deleted(topic);
        self.partitions.remove(&topic);
        self.done(cx);
        // Sometimes recreate a deleted topic immediately.
        if !sender.is_winding_down
            && cx.below(2, 9) == 0
            && let Some(again) = self.recreation(cx)
        {
            self.tasks.push_back(Task::Create(again));
            sender.next_at = cx.now;
        }
    }

    fn done(&mut self, cx: &mut Cx<'_>) {
        cx.checker.acknowledged();
        self.tasks.pop_front();
        self.attempts = 0;
    }

    fn on_missing_result(&mut self, cx: &mut Cx<'_>, task: &Task) {
        cx.violate(
            Invariant::Protocol,
            format!("the response to {task} has no result for it"),
        );
    }

    fn on_error(
        &mut self,
        cx: &mut Cx<'_>,
        sender: &mut Sender<SentTask>,
        task: &Task,
        error: ErrorCode,
    ) {
        // The leader may have changed.
        if let Task::DeleteRecords(tp, _) = task {
            self.leaders.forget(*tp);
        }
        // The leader of a new partition may not have received its metadata yet.
        let lags = cx.nodes > 1 && matches!(task, Task::DeleteRecords(..));
        let is_known = error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION || lags;
        // While the first brokers start, all may be fenced. Later one may be cordoned.
        let starts = cx.nodes > 1 && error == ErrorCode::INVALID_REPLICATION_FACTOR;
        if starts || (error.is_retriable() && is_known) {
            sender.next_at = cx.now + 100 * MILLISECOND;
            return;
        }
        cx.violate(Invariant::Replay, format!("{task} returned {error}"));
    }
}
