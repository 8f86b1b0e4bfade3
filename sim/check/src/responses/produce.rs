//! Checks Produce responses: when they come, and what `acks=1` guarantees within a leader epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_extension::import;
use trialog_metadata::Image;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, records};
use trialog_sim_machine::node_id;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch;
use trialog_wire::wire::{ErrorCode, ProduceRequest, ProduceResponse, Str};

use super::deadlines::nanos;
use super::timeline::Timeline;
use super::{InFlight, Log, Responses, TopicRef};

/// A Produce request that gets a response.
#[derive(Clone, Debug)]
pub(super) struct Produce {
    /// `acks=all`, or an import.
    pub(super) awaits_commit: bool,
    /// It may have to wait for the transaction coordinator.
    pub(super) is_transactional: bool,
    /// In nanoseconds.
    pub(super) timeout: u64,
    batches: BTreeMap<(TopicRef, i32), Bytes>,
}

/// The writes that sole replicas have acknowledged with `acks=1`.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaderAcks {
    /// The acknowledged end offset of each sole replica, by partition epoch.
    sole: BTreeMap<(MachineId, Log, i32), Timeline>,
}

/// Until when each broker was the whole ISR of a partition of each topic; `u64::MAX` while it is.
#[derive(Clone, Debug, Default)]
pub(super) struct SoleLeaders(BTreeMap<(MachineId, TopicRef), u64>);

impl SoleLeaders {
    pub(super) fn image_changed(&mut self, machine: MachineId, image: &Image, now: u64) {
        for (_, until) in self.0.iter_mut().filter(|((of, _), _)| *of == machine) {
            *until = now.min(*until);
        }
        let alone = [node_id(machine)];
        for topic in image.topics.iter() {
            if topic.partitions.values().any(|state| state.isr == alone) {
                for named in [(topic.name.clone(), Uuid::ZERO), (Str::EMPTY, topic.id)] {
                    self.0.insert((machine, named), u64::MAX);
                }
            }
        }
    }

    /// Whether a request may have waited for nothing but its leader's sync.
    pub(super) fn include(&self, request: &InFlight, produce: &Produce) -> bool {
        produce.topics().any(|topic| {
            let until = self.0.get(&(request.machine, topic.clone()));
            until.is_some_and(|until| *until >= request.arrived)
        })
    }
}

impl Produce {
    pub(super) fn of(request: ProduceRequest) -> Produce {
        let batches = request.topic_data.into_iter().flat_map(|topic| {
            let named = (topic.name, topic.topic_id);
            let partitions = topic.partition_data.into_iter();
            partitions.filter_map(move |data| Some(((named.clone(), data.index), data.records?)))
        });
        Produce {
            awaits_commit: [-1, import::ACKS].contains(&request.acks),
            is_transactional: request.transactional_id.is_some(),
            timeout: nanos(request.timeout_ms),
            batches: batches.collect(),
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicRef> {
        self.batches.keys().map(|(topic, _)| topic)
    }
}

impl LeaderAcks {
    pub(super) fn process_ended(&mut self, ended: MachineId) {
        self.sole.retain(|(machine, ..), _| *machine != ended);
    }

    /// The end offset that the responding broker had acknowledged as the sole replica of `log` when `request` arrived.
    pub(super) fn sole_end(&self, request: &InFlight, log: Log, node_view: &NodeView<'_>) -> i64 {
        let acks = node_view.replica(log).and_then(|replica| {
            self.sole
                .get(&(node_view.machine, log, replica.assignment().partition_epoch))
        });
        acks.map_or(0, |acks| acks.before(request.arrived))
    }
}

/// The records for one partition; `None` without a valid batch. Only an import has several.
fn record_count(block: &Bytes) -> Option<i64> {
    let batches = batch::batches(block).map_while(Result::ok);
    let counts = batches.map(|batch| i64::from(batch.header.count));
    counts.reduce(|sum, count| sum + count)
}

impl Responses {
    pub(super) fn check_produce(
        &mut self,
        request: &InFlight,
        produce: &Produce,
        response: &ProduceResponse,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        // When all batches were written or committed, if that is known.
        let mut ready = Some(request.arrived);
        let mut last = None;
        for topic in &response.responses {
            let named = (topic.name.clone(), topic.topic_id);
            for result in &topic.partition_responses {
                let log = self.log(request.arrived, &named, result.index, node_view);
                let batch = produce.batches.get(&(named.clone(), result.index));
                let count = batch.and_then(record_count);
                let (Some(log), Some(batch), Some(count)) = (log, batch, count) else {
                    ready = None;
                    continue;
                };
                let (base, end) = (result.base_offset, result.base_offset + count);
                let term = self.term(request, log, node_view).filter(|_| base >= 0);
                let reached = term.and_then(|term| match produce.awaits_commit {
                    true => term.committed.passed(end - 1),
                    false => term.written.passed(end - 1),
                });
                ready = ready
                    .zip(reached)
                    .map(|(ready, reached)| ready.max(reached));
                last = Some((log, base));
                match result.error_code {
                    ErrorCode::NONE if base < 0 => {}
                    ErrorCode::NONE if produce.awaits_commit => self.check_committed(
                        request,
                        "an acknowledgement",
                        log,
                        end,
                        node_view,
                        model,
                    ),
                    ErrorCode::NONE => {
                        self.leader_acknowledged(request, log, batch, (base, end), node_view, model)
                    }
                    // Clocks drift by less than a thousandth, unless one leaps.
                    ErrorCode::REQUEST_TIMED_OUT
                        if !model.clocks.has_leapt()
                            && model.now - request.arrived < produce.timeout / 1000 * 999 =>
                    {
                        self.violate_at(
                            log,
                            base,
                            Invariant::Protocol,
                            "a Produce timed out before its timeout",
                            node_view,
                            model,
                        );
                    }
                    _ => self.record_log_start(log, node_view, model),
                }
                self.check_commit_is_not_overdue(request, log, node_view, model);
            }
        }
        let response = ready.map(|ready| Debtor::Node(request.machine).owes_since(ready));
        // A retry waits for its own verification, even if another attempt has been committed
        // (Kafka's `ReplicaManager.handleProduceAppend`).
        let response = response.map(|response| {
            if produce.is_transactional {
                response.needing_peers()
            } else {
                response
            }
        });
        if let Some((response, (log, base))) = response.zip(last)
            && let Some(overdue) = model.overdue(self.once_unblocked(request, response))
        {
            let message = format!(
                "the Produce at offset {base} has its acks, but its response is late: {overdue}"
            );
            self.violate_at(log, base, Invariant::Late, &message, node_view, model);
        }
    }

    fn leader_acknowledged(
        &mut self,
        request: &InFlight,
        log: Log,
        batch: &Bytes,
        (base, end): (i64, i64),
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        if let Some(assignment) = node_view.replica(log).map(|replica| replica.assignment())
            && assignment.replicas.len() == 1
        {
            let key = (node_view.machine, log, assignment.partition_epoch);
            self.acks
                .sole
                .entry(key)
                .or_default()
                .advance(model.now, end);
        }
        let Some(epoch) = self.term(request, log, node_view).map(|term| term.epoch.0) else {
            return;
        };
        if let Some(view) = node_view
            .view(log)
            .filter(|view| view.health.is_online() && view.written.0 < end)
        {
            let message = format!(
                "acks=1 acknowledged offsets below {end}, but the leader has written only up to {}",
                view.written
            );
            self.violate_at(log, base, Invariant::Lost, &message, node_view, model);
        }
        if let Some(tp) = model
            .replicas()
            .partition_of(log)
            .filter(|tp| model.topics.is_replicated(*tp))
        {
            let sent = (base..).zip(records::read(batch, 0).unwrap_or_default());
            let acknowledged =
                sent.filter_map(|(offset, record)| Some(((tp, epoch, offset), record.id?)));
            model.leader_acks.extend(acknowledged);
        }
    }

    /// Records the log start offset of a leader that rejects a batch: it may not know the producers of deleted batches.
    fn record_log_start(&mut self, log: Log, node_view: &NodeView<'_>, model: &mut Model) {
        if let Some(tp) = model.replicas().partition_of(log)
            && let Some(partition) = model.partitions.get_mut(&tp)
            && let Some(view) = node_view.view(log)
        {
            partition.start_at_rejection = partition.start_at_rejection.max(view.log_start.0);
        }
    }
}
