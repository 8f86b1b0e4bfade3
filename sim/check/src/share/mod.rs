//! A reference model of share groups, which follows each ShareFetch and ShareAcknowledge at the broker that serves it.
//!
//! `partition` has the rules for deliveries and locks, with one entry for each offset. `audit` compares the outcome with the logs.
//! Times are those of the leader's monotonic clock, so a lock's duration is exact.

mod audit;
mod partition;
mod stale_states;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_base::time::Instant;
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::Resource;
use trialog_share::ShareKey;
use trialog_share::state::State;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{body, response_body};
use trialog_wire::ids::{ConnId, PartitionIndex, Uuid};
use trialog_wire::wire::share_fetch_response::PartitionData;
use trialog_wire::wire::{
    ApiKey, ErrorCode, Parts, Reader, RequestHeader, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, Str,
};

pub use audit::LogContents;
use partition::{Attempt, Leader, RaisedLimits, SharePartition};
use stale_states::StaleStates;

const APIS: [ApiKey; 3] = [
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::ShareGroupHeartbeat,
];

/// The properties of a share group that the model must know.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareRules {
    /// It starts at the log start, not at the end.
    pub from_earliest: bool,
    /// It receives no aborted records.
    pub read_committed: bool,
    /// It has a dead-letter topic.
    pub dead_letters: bool,
    /// Its dead letters have the original values.
    pub copies_records: bool,
}

/// The checker of the share groups that clients have declared.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shares {
    groups: BTreeMap<Str, Group>,
    /// Their clients have one request in flight on a connection.
    in_flight: BTreeMap<(MachineId, ConnId), Exchange>,
    stale_states: StaleStates,
}

#[derive(Clone, Debug, Default)]
struct Group {
    rules: ShareRules,
    raised: RaisedLimits,
    /// By topic name and index.
    partitions: BTreeMap<(Str, i32), SharePartition>,
    /// The partitions that were created after the group had state for their topic.
    added: BTreeSet<(Str, i32)>,
    /// The connections that may have opened each member's current session, oldest first.
    sessions: BTreeMap<(MachineId, Str), Vec<ConnId>>,
}

#[derive(Clone, Debug)]
struct Exchange {
    header: RequestHeader,
    group: Str,
    member: Str,
    session_epoch: Option<i32>,
    attempts: BTreeMap<(Uuid, i32), Attempt>,
}

impl Check for Shares {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if self.groups.is_empty() {
            return;
        }
        if let Input::Frame { conn, frame } = input
            && matches!(conn_role(*conn), ConnRole::ServesClient)
            && APIS
                .iter()
                .any(|api| frame.starts_with(&api.code().to_be_bytes()))
        {
            self.on_request(step, *conn, frame);
        }
        if let Input::Closed { conn, .. } = input {
            self.in_flight.remove(&(step.machine, *conn));
            for group in self.groups.values_mut() {
                let ended = group.sessions.iter().filter(|((machine, _), conns)| {
                    *machine == step.machine && conns.contains(conn)
                });
                for ((_, member), _) in ended {
                    group
                        .partitions
                        .values_mut()
                        .for_each(|partition| partition.end_session(step.machine, member));
                }
            }
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        if let Some(node) = step.machines[step.machine].node() {
            for (id, group) in &mut self.groups {
                group.raised.observe(overrides(node, id));
            }
            let groups = self.groups.keys();
            self.stale_states.observe(step, node, groups, model);
        }
        for effect in effects {
            if let Effect::Send { conn, parts } = effect
                && let Some(exchange) = self.in_flight.remove(&(step.machine, *conn))
                && let Some(group) = self.groups.get_mut(&exchange.group)
                && let Err(why) = group.on_response(step, *conn, &exchange, parts, model)
            {
                model.violate_of(
                    Subject::GroupId(exchange.group.to_string()),
                    Invariant::ShareDelivery,
                    format!(
                        "node {}, member {} of {}: {why}",
                        step.machine + 1,
                        exchange.member,
                        exchange.group
                    ),
                );
            }
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.in_flight.retain(|(host, _), _| *host != machine);
        for group in self.groups.values_mut() {
            group.sessions.retain(|(host, _), _| *host != machine);
            group
                .partitions
                .values_mut()
                .for_each(|partition| partition.forget_locks(machine));
        }
    }
}

impl Shares {
    /// A member has learned that its group has no state for a partition of its assignment.
    pub(crate) fn state_missing(&self, key: &ShareKey, now: u64, model: &mut Model) {
        if self.stale_states.explains(key, now) {
            return model.exempt(Exemption::DeposedLeader);
        }
        let message = format!(
            "{} has no state for a partition that it has assigned",
            key.group
        );
        model.violate_of(
            Subject::GroupId(key.group.to_string()),
            Invariant::ShareDelivery,
            message,
        );
    }

    fn on_request(&mut self, step: &Step<'_>, conn: ConnId, frame: &Bytes) -> Option<()> {
        let mut exchange = parse(frame, step.machines[step.machine].clock.now(step.now).mono)?;
        let group = self.groups.get_mut(&exchange.group)?;
        for (partition, attempt) in &mut exchange.attempts {
            if let Some((name, leader)) = leader(step, &exchange.group, *partition) {
                group.partitions.entry(name).or_default().on_attempt(
                    &leader,
                    &exchange.member,
                    attempt,
                );
            }
        }
        match exchange.session_epoch {
            Some(0) => group
                .sessions
                .entry((step.machine, exchange.member.clone()))
                .or_default()
                .push(conn),
            Some(-1) => group
                .partitions
                .values_mut()
                .for_each(|partition| partition.end_session(step.machine, &exchange.member)),
            _ => {}
        }
        self.in_flight.insert((step.machine, conn), exchange);
        Some(())
    }
}

impl Group {
    fn on_response(
        &mut self,
        step: &Step<'_>,
        conn: ConnId,
        exchange: &Exchange,
        parts: &Parts,
        model: &mut Model,
    ) -> Result<(), String> {
        if exchange.header.api == ApiKey::ShareGroupHeartbeat {
            return check_assignment(step, exchange, parts);
        }
        let opens = exchange.session_epoch == Some(0);
        let results = results(&exchange.header, parts).unwrap_or_default();
        if opens
            && !results.is_empty()
            && let Some(conns) = self
                .sessions
                .get_mut(&(step.machine, exchange.member.clone()))
        {
            conns.drain(
                ..conns
                    .iter()
                    .rposition(|opener| *opener == conn)
                    .unwrap_or(0),
            );
        }
        for (topic, result) in results {
            let id = (topic, result.partition_index);
            let Some((name, leader)) = leader(step, &exchange.group, id) else {
                continue;
            };
            let partition = self.partitions.entry(name.clone()).or_default();
            partition.is_compacted |= leader.is_compacted;
            let located = |why| format!("in {}-{}, {why}", name.0, name.1);
            if let Some(attempt) = exchange.attempts.get(&id) {
                partition
                    .on_result(
                        &leader,
                        &exchange.member,
                        attempt,
                        result.acknowledge_error_code,
                    )
                    .map_err(located)?;
            }
            if !result.acquired_records.is_empty()
                || (opens && result.error_code == ErrorCode::NONE)
            {
                partition
                    .on_fetched(&leader, &exchange.member, &result, self.raised)
                    .map_err(located)?;
                for offset in partition.stale_deliveries.drain(..) {
                    let log = format!("{}-{}", name.0, name.1);
                    model.exempt_in_log(Exemption::DeposedLeader, &log, offset..offset + 1);
                }
            }
        }
        Ok(())
    }
}

fn parse(frame: &Bytes, received_at: Instant) -> Option<Exchange> {
    let mut reader = Reader::new(frame.clone());
    let header = RequestHeader::decode(&mut reader).ok()?;
    let mut attempts = BTreeMap::new();
    macro_rules! read {
        ($request:ty) => {{
            let request: $request = body(&mut reader, header.version)?;
            for topic in &request.topics {
                for partition in topic
                    .partitions
                    .iter()
                    .filter(|partition| !partition.acknowledgement_batches.is_empty())
                {
                    let types = partition.acknowledgement_batches.iter().flat_map(|batch| {
                        (batch.first_offset..=batch.last_offset)
                            .zip(batch.acknowledge_types.iter().copied().cycle())
                    });
                    attempts.insert(
                        (topic.topic_id, partition.partition_index),
                        Attempt::new(received_at, types),
                    );
                }
            }
            (
                request.group_id?,
                request.member_id?,
                Some(request.share_session_epoch),
            )
        }};
    }
    let (group, member, session_epoch) = match header.api {
        ApiKey::ShareFetch => read!(ShareFetchRequest),
        ApiKey::ShareAcknowledge => read!(ShareAcknowledgeRequest),
        _ => body::<ShareGroupHeartbeatRequest>(&mut reader, header.version)
            .map(|request| (request.group_id, request.member_id, None))?,
    };
    Some(Exchange {
        header,
        group,
        member,
        session_epoch,
        attempts,
    })
}

/// The partitions of either response, in the form of a ShareFetch.
fn results(header: &RequestHeader, parts: &Parts) -> Option<Vec<(Uuid, PartitionData)>> {
    let mut results = Vec::new();
    if header.api == ApiKey::ShareFetch {
        for topic in response_body::<ShareFetchRequest>(parts, header.version)?.responses {
            results.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|partition| (topic.topic_id, partition)),
            );
        }
    } else {
        for topic in response_body::<ShareAcknowledgeRequest>(parts, header.version)?.responses {
            for partition in topic.partitions {
                let result = PartitionData {
                    partition_index: partition.partition_index,
                    acknowledge_error_code: partition.error_code,
                    ..Default::default()
                };
                results.push((topic.topic_id, result));
            }
        }
    }
    Some(results)
}

fn check_assignment(step: &Step<'_>, exchange: &Exchange, parts: &Parts) -> Result<(), String> {
    let assignment = response_body::<ShareGroupHeartbeatRequest>(parts, exchange.header.version)
        .and_then(|response| response.assignment);
    for topic in assignment.unwrap_or_default().topic_partitions {
        for index in topic.partitions {
            if let Some((
                (name, _),
                Leader {
                    stored: Some(None), ..
                },
            )) = leader(step, &exchange.group, (topic.topic_id, index))
            {
                return Err(format!(
                    "{name}-{index} is assigned, but the share coordinator has no state for it"
                ));
            }
        }
    }
    Ok(())
}

/// The name of a partition, and the stepping node's view of it.
fn leader<'a>(
    step: &Step<'a>,
    group: &Str,
    (topic, index): (Uuid, i32),
) -> Option<((Str, i32), Leader<'a>)> {
    let machine = &step.machines[step.machine];
    let node = machine.node()?;
    let replica = node.partitions().find(topic, PartitionIndex(index))?;
    let view = node.store().view(replica.log)?;
    let epoch = replica.assignment().leader_epoch;
    let nodes = step.machines.iter().filter_map(|other| other.node());
    let mut views = nodes.filter_map(|other| other.image().topics.partition(topic, index));
    let leader = Leader {
        machine: step.machine,
        epoch: epoch.0,
        is_superseded: views.any(|known| known.leader_epoch > epoch),
        now: machine.clock.now(step.now).mono,
        config: node.config(),
        overrides: overrides(node, group),
        log_end: view.end.0,
        is_compacted: view.config.compact,
        stored: (step.machines.len() == 1)
            .then(|| stored(node, &ShareKey::new(group, (topic, index))))
            .flatten(),
    };
    Some(((replica.topic.clone(), index), leader))
}

/// The coordinator's state of a share partition; `None` while the coordinator loads.
fn stored<'a>(node: &'a Node, key: &ShareKey) -> Option<Option<&'a State>> {
    let Some(index) = key.state_partition(node.image()) else {
        return Some(None);
    };
    let (.., states) = node
        .share_states()
        .machines()
        .find(|(loaded, ..)| *loaded == index)?;
    let mut all = std::iter::successors(states.state_after(None), |(last, _)| {
        states.state_after(Some(last))
    });
    Some(all.find_map(|(found, state)| (found == key).then_some(state)))
}

fn overrides<'a>(node: &'a Node, group: &Str) -> &'a BTreeMap<String, String> {
    node.image().config(&Resource {
        kind: Resource::GROUP,
        name: group.clone(),
    })
}
