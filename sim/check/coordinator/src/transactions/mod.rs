//! Checks transactions by their causes: the logs of the replicas, the records of the coordinator, and the responses on the wire.
//!
//! It reads each batch from the disk when a replica has written it, and applies the rules when the first replica has committed it. It runs
//! only if a client has declared a transactional topic. Such a plan permits no loss of committed records, and no fault corrupts that topic.

mod coordinator;
mod history;
mod producers;
mod replay;
mod replica;
mod responses;
mod standalone;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::{Image, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_partition::Partition;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role, is_probe};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{Machine, node_id};
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, NodeAudit, Step};
use trialog_sim_model::replicas::ReplicaChange;
use trialog_sim_model::traffic::LENGTH;
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::{ConnId, LogId};
use trialog_wire::wire::{
    ApiKey, Parts, Reader, RequestHeader, Str, batch, response_correlation_id,
};

use coordinator::{Append, Context, Coordinator};
use history::{Histories, PartitionName};
pub use replay::AbortedTransaction;
use replay::{Batch, Span};
use replica::{Difference, OpenReplica, ReplicaLog};
use responses::{APIS, Exchange, InFlight};
pub use standalone::Standalone;

/// The checker of transaction coordinators, markers and transactional replicas.
#[derive(Clone, Debug, Default)]
pub struct TransactionModel {
    /// The topics that it follows. Empty while it does not run.
    topics: BTreeSet<Str>,
    /// Idle producers expire during the run, and partitions then accept any epoch.
    producers_expire: bool,
    /// Until when a partition of `__transaction_state` had a replica outside its ISR; `u64::MAX` if
    /// one still has.
    under_replicated_until: u64,
    logs: BTreeMap<(MachineId, LogId), ReplicaLog>,
    /// Once a fault has hidden a committed batch: how far each partition was checked. The rules of
    /// single replicas still apply, but none that needs the complete history.
    checked_ends: Option<BTreeMap<PartitionName, i64>>,
    histories: Histories,
    coordinator: Coordinator,
    /// By connection and correlation id.
    requests: BTreeMap<(ConnId, i32), InFlight>,
}

impl Check for TransactionModel {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        let Input::Frame { conn, frame } = input else {
            return;
        };
        if self.topics.is_empty()
            || self.checked_ends.is_some()
            || conn_role(*conn) == ConnRole::Outbound
        {
            return;
        }
        let is_api = |api: &ApiKey| frame.starts_with(&api.code().to_be_bytes());
        if APIS.iter().any(is_api) {
            self.request_received(step, *conn, frame);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        // A single node reports no changes of replicas.
        if step.machines.len() == 1 {
            self.update_node(step.machine, step.machines, model);
        }
        if self.requests.is_empty() {
            return;
        }
        for effect in effects {
            if let Effect::Send { conn, parts } = effect
                && self
                    .requests
                    .range((*conn, i32::MIN)..=(*conn, i32::MAX))
                    .next()
                    .is_some()
            {
                self.update_node(step.machine, step.machines, model);
                self.response_sent(step, *conn, parts, model);
            }
        }
    }

    fn on_metadata(&mut self, image: &Image, _: &[Machine], model: &mut Model) {
        let topic = image.topics.by_name(TRANSACTIONS_TOPIC);
        let mut partitions = topic
            .into_iter()
            .flat_map(|topic| topic.partitions.values());
        self.under_replicated_until =
            if partitions.any(|partition| partition.isr.len() < partition.replicas.len()) {
                u64::MAX
            } else {
                self.under_replicated_until.min(model.now)
            };
    }

    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        if change.before.is_none() {
            self.logs.remove(&(change.machine, change.replica.log));
        }
        self.update_replica(
            change.machine,
            change.machines,
            change.node,
            change.replica,
            model,
        );
    }

    fn on_close(&mut self, conn: ConnId, _: &mut Model) {
        self.requests.retain(|(of, _), _| *of != conn);
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.logs.retain(|(of, _), _| *of != machine);
        self.requests
            .retain(|_, request| request.machine != machine);
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        let (machine, disk) = (audit.view.machine, audit.view.disk);
        let Some(node) = audit.view.node() else {
            return;
        };
        self.update_node(machine, audit.view.machines, model);
        for replica in node.partitions().iter() {
            if let Some(log) = self.logs.get_mut(&(machine, replica.log))
                && let Some(open) = OpenReplica::new(disk, node, replica)
            {
                audit_replica(machine, log, &open, model);
            }
        }
    }

    /// The faults after the final read destroy committed records.
    fn on_finish(&mut self, _: &mut Model) {
        *self = TransactionModel::default();
    }
}

/// Applies the rules that read the whole log.
fn audit_replica(
    machine: MachineId,
    log: &mut ReplicaLog,
    open: &OpenReplica<'_>,
    model: &mut Model,
) {
    let rule = ReplicaLog::wrong_aborted_transactions;
    check_replica(machine, log, open, Invariant::Atomicity, rule, model);
    if !model.is_dir_corrupt(machine, &open.name()) {
        let wall_ms_max = model.clocks.wall_ms_max();
        let rule = |log: &ReplicaLog, open: &OpenReplica<'_>| {
            producers::wrong_producer(log, open, wall_ms_max)
        };
        check_replica(machine, log, open, Invariant::Derived, rule, model);
    }
}

fn check_replica(
    machine: MachineId,
    log: &mut ReplicaLog,
    open: &OpenReplica<'_>,
    invariant: Invariant,
    rule: impl Fn(&ReplicaLog, &OpenReplica<'_>) -> Option<Difference>,
    model: &mut Model,
) {
    match log.check(open, rule) {
        Some(Difference::Wrong(wrong)) => {
            let message = format!("{}: node {} {wrong}", open.name(), node_id(machine));
            model.violate_of(Subject::log(open.name()), invariant, message);
        }
        Some(Difference::Exempt(exemption)) => model.exempt(exemption),
        None => {}
    }
}

impl TransactionModel {
    /// Follows a topic that is never deleted, from its creation on.
    pub fn follow(&mut self, topic: String, producers_expire: bool) {
        self.topics.extend([
            topic.into(),
            OFFSETS_TOPIC.into(),
            TRANSACTIONS_TOPIC.into(),
        ]);
        self.producers_expire |= producers_expire;
    }

    /// A client has received the last stable offset of a partition.
    pub fn stable_offset_received(
        &self,
        partition: &PartitionName,
        stable: i64,
        model: &mut Model,
    ) {
        let Some(history) = self.histories.get(partition) else {
            return;
        };
        // A replica that starts over knows a transaction only from the batches that remain.
        let start = model.highest_start_of_dir(&format!("{}-{}", partition.0, partition.1));
        let is_passed = |span: &Span| {
            let batches = history.replay.batches_from(start.max(span.first));
            let mut batches = batches.take_while(|batch| batch.offset().max(start) < stable);
            batches.any(|batch| batch.producer().0 == span.producer_id)
        };
        let mut open = history.replay.open_spans();
        if let Some(span) =
            open.find(|span| is_passed(span) && self.coordinator.is_undecided(span.producer_id))
        {
            let message = format!(
                "{}-{}: a client received the last stable offset {stable}, but the transaction of producer {} at offset {} is open",
                partition.0, partition.1, span.producer_id, span.first
            );
            model.violate_of(
                Subject::record(format_args!("{}-{}", partition.0, partition.1), span.first),
                Invariant::Atomicity,
                message,
            );
        }
    }

    /// A `read_committed` fetch has returned `records` and the list `aborted`.
    pub fn batches_received(
        &self,
        partition: &PartitionName,
        records: &Bytes,
        aborted: Vec<AbortedTransaction>,
        model: &mut Model,
    ) {
        let batches = Vec::from_iter(
            batch::batches(records)
                .map_while(Result::ok)
                .map(Batch::new),
        );
        let history = self.histories.get(partition);
        if let Some(misread) =
            history.and_then(|history| history.replay.misread(batches.iter(), aborted))
        {
            let (topic, index) = partition;
            let message =
                format!("{topic}-{index}: the aborted transactions of a fetch response {misread}");
            model.violate_of(
                Subject::log(format_args!("{topic}-{index}")),
                Invariant::Atomicity,
                message,
            );
        }
        if let Some(last) = batches.last() {
            self.stable_offset_received(partition, last.end(), model);
        }
    }

    fn request_received(&mut self, step: &Step<'_>, conn: ConnId, frame: &Bytes) -> Option<()> {
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut body).ok()?;
        let request = InFlight {
            machine: step.machine,
            api: header.api,
            version: header.version,
            body,
            arrived: step.now,
            is_restricted: is_probe(conn),
            high_watermarks: responses::high_watermarks(step.machines[step.machine].node()?),
        };
        request.note_cause(
            conn_role(conn) == ConnRole::ServesClient,
            &mut self.coordinator,
        );
        self.requests.insert((conn, header.correlation_id), request);
        Some(())
    }

    fn response_sent(
        &mut self,
        step: &Step<'_>,
        conn: ConnId,
        parts: &Parts,
        model: &mut Model,
    ) -> Option<()> {
        let (frame, host) = (
            parts.to_bytes().slice(LENGTH..),
            &step.machines[step.machine],
        );
        let request = self
            .requests
            .remove(&(conn, response_correlation_id(&frame).ok()?))?;
        let exchange = Exchange {
            request: &request,
            frame,
            node: host.node()?,
            is_stopping: host.stopping,
            coordinator: &self.coordinator,
            histories: &self.histories,
        };
        if let Some(mismatch) = exchange.mismatch() {
            let (node, api, version) = (node_id(step.machine), request.api.name(), request.version);
            let message = format!("node {node} responded to {api} v{version} with {mismatch}");
            model.violate_of(Subject::Conn(conn), Invariant::TransactionModel, message);
        }
        let id = exchange.settled_init()?;
        self.coordinator.ids.get_mut(&id)?.open_inits -= 1;
        Some(())
    }

    fn update_node(&mut self, machine: MachineId, machines: &[Machine], model: &mut Model) {
        if let Some(node) = machines[machine].node().filter(|_| !self.topics.is_empty()) {
            for replica in node.partitions().iter() {
                self.update_replica(machine, machines, node, replica, model);
            }
        }
    }

    /// Reads what a replica has written, checks its state, and applies what it is the first to commit.
    fn update_replica(
        &mut self,
        machine: MachineId,
        machines: &[Machine],
        node: &Node,
        replica: &Partition,
        model: &mut Model,
    ) {
        if !self.topics.contains(&replica.topic) {
            return;
        }
        let key = (machine, replica.log);
        let disk = &machines[machine].disk;
        let Some(open) = OpenReplica::new(disk, node, replica) else {
            // The sync that closes a stopping leader's log also commits its last batches.
            if let Some(log) = self.logs.get_mut(&key)
                && log.offsets.1 < replica.high_watermark()
                && self.checked_ends.is_none()
                && let Some(closed) = OpenReplica::until_this_step(disk, node, replica)
            {
                log.update(&closed);
                self.commit_batches(machine, machines, &closed, model);
            }
            self.logs.remove(&key);
            return;
        };
        let offsets = (open.view.written, replica.high_watermark());
        let log = match self.logs.get_mut(&key) {
            Some(log) if log.offsets == offsets => return,
            Some(log) if log.offsets.0 <= offsets.0 => {
                log.update(&open);
                log
            }
            _ => {
                self.logs.remove(&key);
                let log = self.logs.entry(key).or_insert(ReplicaLog::load(&open));
                audit_replica(machine, log, &open, model);
                log
            }
        };
        let rule = ReplicaLog::wrong_stable_offset;
        check_replica(machine, log, &open, Invariant::Atomicity, rule, model);

        let partition = (replica.topic.clone(), replica.index.0);
        if let Some(ends) = &self.checked_ends {
            let unchecked = ends.get(&partition).copied().unwrap_or(0)..offsets.1.0;
            return model.exempt_in_log(Exemption::UnreadableBatches, &open.name(), unchecked);
        }
        let end = self.commit_batches(machine, machines, &open, model);
        if end < offsets.1.0 {
            self.on_unreadable(machine, &open, end..offsets.1.0, model);
        }
    }

    /// Applies the batches that a replica is the first to commit. Returns the end of the history.
    fn commit_batches(
        &mut self,
        machine: MachineId,
        machines: &[Machine],
        open: &OpenReplica<'_>,
        model: &mut Model,
    ) -> i64 {
        let (node, replica) = (open.node, open.replica);
        let partition = (replica.topic.clone(), replica.index.0);
        let history = self.histories.entry(partition.clone()).or_default();
        history.is_compacted |= open.view.config.compact;
        let (mut end, high_watermark) = (history.replay.end(), replica.high_watermark().0);
        let committed = self.logs[&(machine, replica.log)]
            .replay
            .batches_from(end)
            .take_while(|batch| batch.end() <= high_watermark);
        for batch in Vec::from_iter(committed.cloned()) {
            if batch.offset() != end {
                break;
            }
            end = batch.end();
            if let Err((invariant, what)) = self.commit(&partition, &batch, machines, node, model) {
                model.violate_of(
                    Subject::record(open.name(), batch.offset()),
                    invariant,
                    format!("{}: offset {} {what}", open.name(), batch.offset()),
                );
            }
        }
        end
    }

    /// The first replica that has committed these offsets has no intact batch at their start.
    fn on_unreadable(
        &mut self,
        machine: MachineId,
        open: &OpenReplica<'_>,
        offsets: Range<i64>,
        model: &mut Model,
    ) {
        let log = open.name();
        if open.needs_repair() || model.replicas().is_faulty(machine, Log::of(open.replica)) {
            model.exempt_in_log(Exemption::UnreadableBatches, &log, offsets);
        } else {
            let message = format!(
                "{log}: node {} has committed offset {}, but has no intact batch there",
                node_id(machine),
                offsets.start
            );
            model.violate_of(
                Subject::record(&log, offsets.start),
                Invariant::Damaged,
                message,
            );
        }
        let histories = std::mem::take(&mut self.histories).into_iter();
        let ends = histories.map(|(partition, history)| (partition, history.replay.end()));
        self.checked_ends = Some(ends.collect());
        self.requests.clear();
    }

    fn commit(
        &mut self,
        partition: &PartitionName,
        batch: &Batch,
        machines: &[Machine],
        node: &Node,
        model: &mut Model,
    ) -> Result<(), (Invariant, String)> {
        let history = self.histories.entry(partition.clone()).or_default();
        let log = format!("{}-{}", partition.0, partition.1);
        let exempt = |exemption, model: &mut Model| {
            model.exempt_in_log(exemption, &log, batch.offset()..batch.end());
        };
        match history.push(batch, model.now) {
            // A follower that starts over lacks the deleted producers (Kafka's
            // `UnifiedLog.truncateFullyAndStartAt`).
            Some(broken)
                if self.producers_expire
                    || broken.known_offset < model.highest_start_of_dir(&log) =>
            {
                exempt(Exemption::ForgottenProducer, model)
            }
            Some(broken) => return Err((broken.invariant, broken.what)),
            None => {}
        }
        let stray = match batch.marker {
            Some(marker) => self
                .coordinator
                .undecided_marker(partition, batch.producer(), marker),
            None if batch.is_transactional_data() => {
                self.coordinator.stray_batch(partition, batch.producer())
            }
            None => None,
        };
        let checked = match stray {
            Some(_) if batch.marker.is_none() && self.producers_expire => {
                exempt(Exemption::ForgottenProducer, model);
                Ok(())
            }
            Some(_)
                if batch.marker.is_none() && self.coordinator.is_inherited(batch.producer()) =>
            {
                exempt(Exemption::InheritedTransaction, model);
                Ok(())
            }
            Some(what) => Err(format!("is {what}")),
            None if partition.0 == TRANSACTIONS_TOPIC && batch.marker.is_none() => {
                let cx = Context {
                    config: node.config(),
                    histories: &self.histories,
                    append: Append::of(batch, partition.1, node, machines, model.now),
                    under_replicated_until: self.under_replicated_until,
                };
                self.coordinator.commit(partition.1, batch, &cx, model)
            }
            None => Ok(()),
        };
        checked.map_err(|what| (Invariant::TransactionModel, what))
    }
}
