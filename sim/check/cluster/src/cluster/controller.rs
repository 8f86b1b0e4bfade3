//! Follows the records that an active controller appends, and requires a cause for each.
//!
//! The controller moves a broker's partitions first and fences or registers the broker afterwards. So a removal may stay unexplained until the
//! controller has nothing left to write.

use std::collections::BTreeMap;

use trialog_base::config::{broker_key, topic_key};
use trialog_base::io::Input;
use trialog_metadata::Partition;
use trialog_quorum::records::Content;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::text::plain;
use trialog_sim_machine::machine_of;
use trialog_sim_model::describe;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::traffic::{Call, Reply};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use trialog_wire::wire::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ErrorCode, MetadataRecord,
    PartitionChangeRecord,
};

use super::assignments::{AdminRequests, PREFERRED, UNCLEAN, check_reassignment};
use super::healing::HealingModel;
use super::isr::Proposals;
use super::metadata::{Metadata, changed, created, min_isr, topic_config};
use super::partitions::{self, Change};
use super::sessions::Sessions;
use super::{Checked, Context, PartitionId, Suspicion, cordons, defaults, ensure, suspect_unless};

#[derive(Clone, Debug, Default)]
pub(super) struct ControllerModel {
    requests: AdminRequests,
    pub sessions: Sessions,
    term: Option<Term>,
}

/// One quorum epoch in which the node is the active controller.
#[derive(Clone, Debug)]
struct Term {
    epoch: LeaderEpoch,
    started_at: u64,
    metadata: Metadata,
    /// The last offset that `metadata` includes.
    offset: Offset,
    /// When the controller ran out of records to write; `None` while it is busy.
    idle_since: Option<u64>,
    /// Brokers whose controlled shutdown an earlier controller began. Their next heartbeat resumes it.
    draining: Vec<i32>,
    /// Unexplained removals from an ISR and from an ELR.
    evicted: Vec<(i32, PartitionId)>,
    disqualified: Vec<(i32, PartitionId)>,
    /// Partitions that cannot commit, as they were before a ClearElrRecord. The controller must restore their ELR.
    cleared: BTreeMap<PartitionId, Partition>,
    /// For each partition whose preferred replica could lead and does not, the time of the first heartbeat since.
    imbalanced: BTreeMap<PartitionId, Option<u64>>,
    last_heartbeat_at: u64,
    healing: HealingModel,
    /// The exemptions that its records have used, until they are reported.
    exemptions: Vec<Exemption>,
}

impl ControllerModel {
    pub fn admin_request_received(&mut self, call: &Call) {
        self.requests.insert(call);
    }

    pub fn take_exemptions(&mut self) -> impl Iterator<Item = Exemption> {
        self.term
            .iter_mut()
            .flat_map(|term| term.exemptions.drain(..))
    }

    pub fn admin_response_sent(&mut self, reply: &Reply) {
        self.requests.remove(&reply.call);
    }

    pub fn input_received(&mut self, cx: Context<'_>, input: &Input) {
        let idle = self.term.as_ref().filter(|term| term.idle_since.is_some());
        self.sessions
            .probes
            .input_received(cx, input, idle.map(|term| &term.metadata));
    }

    pub fn broker_request_received(&mut self, cx: Context<'_>, call: &Call) {
        if let Some(request) = call.decode() {
            self.sessions.heartbeat_received(cx.now, &request);
            self.sessions.probes.heartbeat_received(&request);
        } else if let Some(request) = call.decode() {
            self.sessions.registration_received(cx.now, &request);
        }
    }

    pub fn broker_response_sent(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        reply: &Reply,
    ) -> Checked {
        if let Some(response) = reply.decode::<BrokerRegistrationRequest>()
            && response.error_code == ErrorCode::DUPLICATE_BROKER_REGISTRATION
            && let Some(request) = reply.call.decode()
        {
            self.sessions.duplicate_rejected(&request);
        }
        let (Some(term), Some(request), Some(response)) = (
            &mut self.term,
            reply.call.decode(),
            reply.decode::<BrokerHeartbeatRequest>(),
        ) else {
            return Ok(());
        };
        if response.error_code != ErrorCode::NONE {
            return Ok(());
        }
        self.sessions
            .heartbeat_accepted(cx, &request, reply.call.at);
        self.sessions
            .probes
            .heartbeat_accepted(cx.now, &request, reply.call.conn, reply.call.at);
        if term.idle_since.is_some() {
            if !response.is_fenced {
                self.sessions.confirm_unfenced(&request);
            }
            if reply.call.at == cx.now {
                cordons::check_recorded(&term.metadata, &request)?;
            }
            term.healing
                .election_due_since
                .take_if(|since| *since < reply.call.at);
            term.check_balance(cx, suspicion);
        }
        term.last_heartbeat_at = reply.call.at;
        Ok(())
    }

    pub fn stepped(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        proposals: &Proposals,
    ) -> Checked {
        let (controller, quorum) = (cx.node.controller(), cx.node.quorum());
        // The only voter keeps its role while it closes its log, but appends nothing more.
        let is_closing = cx.machine.stopping && !cx.node.is_ready();
        if !controller.is_active() || !quorum.is_leading() || is_closing {
            self.term = None;
            self.sessions.probes.resigned(cx.now);
            return Ok(());
        }
        self.term.take_if(|term| term.epoch != quorum.epoch());
        let term = self.term.get_or_insert_with(|| {
            self.sessions.activate(cx);
            Term::new(cx)
        });
        let checked = term.offset;
        for batch in quorum.uncommitted().filter(|batch| batch.last > checked) {
            term.offset = batch.last;
            let Content::Records(records) = &batch.content else {
                continue;
            };
            term.healing.begin_batch(cx, &term.metadata, records);
            // The run may go on after a violation that is exempt, so the model takes every record.
            let mut result = Ok(());
            for record in records
                .iter()
                .filter(|record| !matches!(record, MetadataRecord::NoOp(_)))
            {
                term.idle_since = None;
                result = result
                    .and_then(|()| {
                        term.check_broker_record(cx, suspicion, record, &mut self.sessions)
                    })
                    .and_then(|()| {
                        term.check_partition_record(cx, record, &self.requests, proposals)
                    });
                term.metadata.apply(record);
            }
            result?;
            term.healing.end_batch(cx, &term.metadata)?;
        }
        if controller.is_busy() {
            term.idle_since = None;
            return Ok(());
        }
        if term.idle_since.is_none() {
            term.metadata.compare(controller.image())?;
            term.check_idle()?;
        }
        let idle_since = *term.idle_since.get_or_insert(cx.now);
        self.sessions
            .check_idle(cx, suspicion, &term.metadata, idle_since);
        Ok(())
    }
}

impl Term {
    /// A controller becomes active only after everything from earlier epochs is committed and in the node's image.
    fn new(cx: Context<'_>) -> Term {
        let image = cx.node.image();
        let draining = image
            .brokers
            .values()
            .filter(|broker| broker.in_controlled_shutdown && !broker.fenced);
        Term {
            epoch: cx.node.quorum().epoch(),
            started_at: cx.now,
            metadata: Metadata::new(image),
            offset: image.offset,
            idle_since: None,
            draining: draining.map(|broker| broker.broker_id).collect(),
            evicted: Vec::new(),
            disqualified: Vec::new(),
            cleared: BTreeMap::new(),
            imbalanced: BTreeMap::new(),
            last_heartbeat_at: 0,
            healing: HealingModel::new(cx),
            exemptions: Vec::new(),
        }
    }

    fn check_broker_record(
        &mut self,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        record: &MetadataRecord,
        sessions: &mut Sessions,
    ) -> Checked {
        match record {
            MetadataRecord::RegisterBroker(new) => {
                let (id, old) = (new.broker_id, self.metadata.brokers.get(&new.broker_id));
                ensure!(
                    new.fenced && old.is_none_or(|old| old.broker_epoch < new.broker_epoch),
                    BrokerSession,
                    "broker {id} must register fenced and with a higher broker epoch"
                );
                let configured = machine_of(id).and_then(|at| {
                    cx.machines
                        .get(at)?
                        .properties()
                        .get(broker_key::BROKER_RACK.name)
                });
                ensure!(
                    new.rack.as_deref() == configured.map(String::as_str),
                    Assignment,
                    "broker {id} is in rack {} but was registered with {}",
                    plain(&configured),
                    plain(&new.rack)
                );
                let is_clean = sessions.registered(old, new);
                self.broker_left(id, is_clean);
            }
            MetadataRecord::UnregisterBroker(broker) => self.broker_left(broker.broker_id, false),
            MetadataRecord::BrokerRegistrationChange(change) => {
                if let Some(broker) = self.metadata.brokers.get(&change.broker_id) {
                    sessions.check_change(cx, suspicion, broker, change)?;
                }
                if change.fenced > 0 {
                    self.broker_left(change.broker_id, true);
                }
                // A failed directory explains a removal now, because the broker may assign the replica back to the source of a move before
                // the controller is idle. Kafka does both: ReplicationControlManager.handleDirectoriesOffline removes the replica from the
                // ISR, and ReplicaAlterLogDirsThread.removePartitions reverts the assignment.
                self.evicted
                    .retain(|(broker, id)| !self.metadata.takes_offline(change, *broker, *id));
            }
            _ => {}
        }
        Ok(())
    }

    fn broker_left(&mut self, id: i32, is_clean: bool) {
        self.draining.retain(|broker| *broker != id);
        self.evicted.retain(|(broker, _)| *broker != id);
        self.disqualified
            .retain(|(broker, _)| is_clean || *broker != id);
    }

    fn check_partition_record(
        &mut self,
        cx: Context<'_>,
        record: &MetadataRecord,
        requests: &AdminRequests,
        proposals: &Proposals,
    ) -> Checked {
        match record {
            MetadataRecord::Partition(record) => {
                let (id, new) = ((record.topic_id, record.partition_id), created(record));
                self.healing
                    .absences
                    .note_placement(&self.metadata, id, &[], &new.replicas);
                partitions::check_shape(&new)
                    .and_then(|()| cordons::check_new_replicas(&self.metadata, &[], &new))
                    .and_then(|()| requests.check_placement(cx, &self.metadata, id, &new))
                    .map_err(self.metadata.locate(id))
            }
            MetadataRecord::PartitionChange(record) => {
                self.check_change(cx, record, requests, proposals)
            }
            MetadataRecord::Config(config) => {
                defaults::check_config(cx, &self.metadata, config)?;
                self.healing.check_config(&self.metadata, config, requests)
            }
            MetadataRecord::ClearElr(clear) => {
                let metadata = &self.metadata;
                let kept = metadata.partitions.iter().filter(|(id, state)| {
                    let name = metadata.name(id.0);
                    !(state.elr.is_empty() && state.last_known_elr.is_empty())
                        && (clear.topic_name.is_empty() || clear.topic_name == name)
                        && (state.leader == NodeId::NONE
                            || state.isr.len() < min_isr(cx, &metadata.configs, &name, state))
                });
                self.cleared
                    .extend(kept.map(|(id, state)| (*id, state.clone())));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_change(
        &mut self,
        cx: Context<'_>,
        record: &PartitionChangeRecord,
        requests: &AdminRequests,
        proposals: &Proposals,
    ) -> Checked {
        let (metadata, id) = (&self.metadata, (record.topic_id, record.partition_id));
        let Some(current) = metadata.partitions.get(&id) else {
            return Ok(());
        };
        let cleared = self.cleared.remove(&id);
        let (before, after) = (
            cleared.as_ref().unwrap_or(current),
            &changed(current, record),
        );
        let name = metadata.name(id.0);
        let change = Change {
            metadata,
            before,
            after,
            min_isr: min_isr(cx, &metadata.configs, &name, after),
            proposals: proposals
                .get(&(id, before.partition_epoch))
                .map_or(&[], Vec::as_slice),
            allows_preferred: requests.has_election(PREFERRED, &name, id.1)
                || rebalance_interval(cx).is_some_and(|interval| {
                    self.healing.election_due_since.is_some()
                        || cx.may_have_elapsed(self.started_at, interval)
                }),
            allows_unclean: requests.has_election(UNCLEAN, &name, id.1)
                || topic_config(
                    cx,
                    &metadata.configs,
                    &name,
                    topic_key::UNCLEAN_LEADER_ELECTION_ENABLE.name,
                )
                .is_some_and(|flag| flag.eq_ignore_ascii_case("true")),
        };
        // An old metadata.version has no directories in which to record that a replica is offline.
        let is_unexplained = |broker: &i32| {
            let is_recorded = metadata
                .brokers
                .get(broker)
                .is_some_and(|broker| !broker.log_dirs.is_empty());
            is_recorded || is_offline(cx, *broker, id) != Some(true)
        };
        self.evicted.extend(
            change
                .evicted()
                .into_iter()
                .filter(is_unexplained)
                .map(|broker| (broker, id)),
        );
        self.disqualified
            .extend(change.disqualified().into_iter().map(|broker| (broker, id)));
        self.imbalanced.remove(&id);
        if change.is_exempt_election() {
            self.exemptions.push(Exemption::ElectionOutsideIsr);
        }
        let mut requested = requests.targets(&name, id.1);
        requested.extend(defaults::growth(cx, metadata, id.0, before, after).map(Some));
        let targets = self
            .healing
            .check_change(cx, metadata, id, after, requested);
        let checked = targets.and_then(|targets| {
            change.check()?;
            cordons::check_new_replicas(metadata, &before.replicas, after)?;
            // This only undoes a ClearElrRecord, which completes no reassignment in Kafka either.
            if cleared.is_some() && record.isr.is_none() && record.replicas.is_none() {
                return Ok(());
            }
            check_reassignment(before, after, &targets)
        });
        checked.map_err(|mut alarm| {
            alarm.message += &format!(
                " (before: {}; after: {})",
                describe::assignment(before),
                describe::assignment(after)
            );
            alarm.in_partition(&name, id.1)
        })
    }

    fn check_idle(&mut self) -> Checked {
        let mut imbalanced = BTreeMap::new();
        for (id, state) in &self.metadata.partitions {
            self.check_explained(*id, state)
                .and_then(|()| partitions::check_idle(&self.metadata, state, &self.draining))
                .map_err(self.metadata.locate(*id))?;
            let preferred = state.replicas[0];
            if state.leader.0 != preferred
                && state.isr.contains(&preferred)
                && self.metadata.is_usable(preferred, state)
            {
                imbalanced.insert(*id, self.imbalanced.get(id).copied().flatten());
            }
        }
        self.imbalanced = imbalanced;
        self.evicted.clear();
        Ok(())
    }

    fn check_explained(&self, id: PartitionId, state: &Partition) -> Checked {
        for broker in &state.replicas {
            ensure!(
                !self.evicted.contains(&(*broker, id)) || !self.metadata.is_online(*broker, state),
                Isr,
                "the controller removed the healthy broker {broker} as leader or from the ISR ({})",
                describe::assignment(state)
            );
            ensure!(
                !self.disqualified.contains(&(*broker, id)),
                Isr,
                "broker {broker} has all committed records but is not in the ELR ({})",
                describe::assignment(state)
            );
        }
        ensure!(
            !self.cleared.contains_key(&id),
            Isr,
            "the partition lost its ELR although it cannot commit"
        );
        Ok(())
    }

    /// Heartbeats drive the automatic rebalance, so one must have run between two heartbeats that are an interval apart.
    fn check_balance(&mut self, cx: Context<'_>, suspicion: &mut Suspicion) {
        let Some(interval) = rebalance_interval(cx) else {
            return;
        };
        for ((topic, index), since) in &mut self.imbalanced {
            let since = *since.get_or_insert(cx.now);
            suspect_unless!(
                suspicion,
                cx,
                self.last_heartbeat_at <= since + interval + interval / 1000,
                Election,
                "the preferred replica of {}-{index} has been in sync for {} ms, and no automatic rebalance has elected it",
                self.metadata.name(*topic),
                cx.ms_since(since)
            );
        }
    }
}

/// The interval of the automatic leader rebalance in nanoseconds, unless it is disabled.
fn rebalance_interval(cx: Context<'_>) -> Option<u64> {
    let enabled = cx
        .machine
        .properties()
        .get(broker_key::AUTO_LEADER_REBALANCE_ENABLE.name);
    let seconds = cx
        .machine
        .property(broker_key::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS);
    enabled
        .is_none_or(|flag| flag.eq_ignore_ascii_case("true"))
        .then_some(seconds.unsigned_abs() * SECOND)
}

/// Whether the log of a replica is offline on its broker; `None` if the broker is down or has no such replica.
fn is_offline(cx: Context<'_>, broker: i32, (topic, index): PartitionId) -> Option<bool> {
    let node = cx.machines.get(machine_of(broker)?)?.node()?;
    let replica = node.partitions().find(topic, PartitionIndex(index))?;
    Some(node.store().view(replica.log)?.health.is_offline())
}
