//! Checks every decision of the group coordinators against a reference model, at the moment it is made.
//!
//! The input is each coordinator's trace. From the requests, the metadata and the node's clocks, the model predicts every response, and the
//! members, epochs and offsets of each group after each operation. So it detects harm that clients recover from, such as a needless eviction or
//! rebalance. Deadlines are exact: a node must neither act before one nor sleep past it. The model shares only message types with the node, and
//! carries its own state across failovers. It does not cover limits in bytes.

mod assignment;
mod classic;
mod consumer;
mod context;
mod difference;
mod embedded;
mod group;
mod history;
mod migration;
mod offsets;
mod outcome;
mod racks;
mod regexes;
mod requests;
mod shard;
mod standalone;
mod streams;
mod translation;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_base::io::{Effect, Input};
use trialog_base::time::{ExpiryTime, Instant, Now};
use trialog_coordinator::{Cause, LogStarts, TraceEvent, Waiter};
use trialog_core::node::Node;
use trialog_group::{Groups, Request, RequestContext, Response};
use trialog_metadata::{Image, OFFSETS_TOPIC};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{self, Check};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex};
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use context::{Context, Decision};
use history::History;
use outcome::Outcome;
use requests::{OpenRequest, Stage};
use shard::{Phase, Shard};
pub use standalone::{OldGroup, Standalone};
use translation::Translations;

/// The checker of all group coordinators of a run.
#[derive(Clone, Debug, Default)]
pub struct Coordinators {
    nodes: BTreeMap<MachineId, NodeModel>,
    histories: Histories,
    /// The share groups that clients delete. The model does not have them.
    share_groups: BTreeSet<Str>,
}

/// A node after one step.
struct Step<'a> {
    /// The node's machine.
    machine: MachineId,
    /// Changes when the process restarts.
    incarnation: u64,
    config: &'a Config,
    /// That of an offsets partition, if the node has a replica of it.
    high_watermark: &'a dyn Fn(PartitionIndex) -> Option<Offset>,
    /// The node's clocks during the step.
    now: Now,
    expiry: ExpiryTime,
    /// The effects of the step.
    effects: &'a [Effect],
}

type Histories = BTreeMap<PartitionIndex, History>;

/// The model of one process.
#[derive(Clone, Debug, Default)]
struct NodeModel {
    incarnation: u64,
    image: Image,
    log_starts: LogStarts,
    shards: BTreeMap<PartitionIndex, Shard>,
    open: BTreeMap<Waiter, OpenRequest>,
    translations: Translations,
    /// The exemptions that this step has used.
    exemptions: Vec<Exemption>,
    /// The request that the next coordinator operation must handle.
    arrived: Option<(RequestContext, Request)>,
    /// Its client may use the reserve beyond the limits.
    has_reserve: bool,
    /// The leaderships that ended in this step.
    resigned: Vec<(LogId, LeaderEpoch)>,
    /// The earliest deadline of all shards, with its group.
    next_deadline: Option<(Instant, Option<Str>)>,
}

struct Failure {
    invariant: Invariant,
    group: Option<Str>,
    message: String,
}

impl Failure {
    fn wrong(group: Option<&Str>, message: String) -> Failure {
        Failure {
            invariant: Invariant::GroupModel,
            group: group.cloned(),
            message,
        }
    }

    fn late(group: Option<&Str>, message: String) -> Failure {
        Failure {
            invariant: Invariant::Late,
            ..Failure::wrong(group, message)
        }
    }
}

impl Check for Coordinators {
    fn on_input(&mut self, step: &observation::Step<'_>, input: &Input, _: &mut Model) {
        if let Some(process) = self.nodes.get_mut(&step.machine) {
            process.translations.receive(input);
        }
    }

    fn on_step(
        &mut self,
        step: &observation::Step<'_>,
        effects: &[Effect],
        group_events: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let host = &step.machines[step.machine];
        let Some(node) = host.node() else { return };
        let (now, expiry) = host.times(step.now);
        let step = Step {
            machine: step.machine,
            incarnation: host.incarnation,
            config: node.config(),
            high_watermark: &|partition| {
                let topic = node.image().topics.id(OFFSETS_TOPIC)?;
                Some(node.partitions().find(topic, partition)?.high_watermark())
            },
            now,
            expiry,
            effects,
        };
        self.stepped(&step, node, std::mem::take(group_events), model);
    }
}

impl Coordinators {
    /// A client is about to delete a share group whose id no other client uses. It checks the result itself.
    pub fn share_group_deleting(&mut self, id: Str) {
        self.share_groups.insert(id);
    }

    /// Checks the events of one step, and that the node will wake up for the next deadline.
    fn stepped(
        &mut self,
        step: &Step,
        node: &Node,
        events: Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let process = self.nodes.entry(step.machine).or_default();
        if process.incarnation != step.incarnation {
            *process = NodeModel {
                incarnation: step.incarnation,
                ..NodeModel::default()
            };
        }
        let result = process
            .apply_all(step, &mut self.histories, &self.share_groups, events)
            .and_then(|()| {
                let translated = process.translations.check(step.effects);
                translated.map_err(|why| Failure::wrong(None, why))
            })
            .and_then(|()| process.check_idle(step, node));
        for exemption in process.exemptions.drain(..) {
            model.exempt(exemption);
        }
        let expired = process
            .shards
            .values_mut()
            .flat_map(|shard| shard.expired.drain(..));
        for group in expired {
            model.group_expired(&group);
        }
        if let Err(Failure {
            invariant,
            group,
            mut message,
        }) = result
        {
            for topic in process.image.topics.iter() {
                message = message.replace(&topic.id.to_string(), &topic.name);
            }
            let affected = group
                .as_deref()
                .map_or(Subject::Node(step.machine), |name| {
                    model.names().group_subject(name)
                });
            let subject = group.map_or("group coordinator".to_owned(), |name| {
                format!("coordinator of {name:?}")
            });
            model.violate_of(
                affected,
                invariant,
                format!("node {}, {subject}: {message}", step.machine + 1),
            );
        }
    }
}

impl Step<'_> {
    fn config(&self) -> &Config {
        self.config
    }

    fn high_watermark(&self, partition: PartitionIndex) -> Option<Offset> {
        (self.high_watermark)(partition)
    }
}

impl NodeModel {
    fn apply_all(
        &mut self,
        step: &Step,
        histories: &mut Histories,
        share_groups: &BTreeSet<Str>,
        events: Vec<TraceEvent<Groups>>,
    ) -> Result<(), Failure> {
        if events.is_empty() {
            return Ok(());
        }
        self.resigned.clear();
        for event in events {
            match &event {
                TraceEvent::Request {
                    request: Request::DeleteGroup(id),
                    ..
                } if share_groups.contains(id) => self.arrived = None,
                TraceEvent::Response(_, Response::DeleteGroup(result))
                    if share_groups.contains(&result.group_id) => {}
                _ => self.apply(step, histories, event)?,
            }
        }
        let next = self.shards.values().filter_map(Shard::next_deadline).min();
        self.next_deadline = next.map(|(deadline, group)| (deadline, group.cloned()));
        Ok(())
    }

    fn apply(
        &mut self,
        step: &Step,
        histories: &mut Histories,
        event: TraceEvent<Groups>,
    ) -> Result<(), Failure> {
        let wrong = |partition, what: &str| {
            Failure::wrong(None, format!("{OFFSETS_TOPIC}-{partition} {what}"))
        };
        match event {
            // `check/share` covers share groups.
            TraceEvent::Request {
                request: Request::Share(_),
                ..
            } => self.arrived = None,
            TraceEvent::Response(_, Response::Share(_)) => {}
            TraceEvent::Metadata(image) => {
                let deleted = self
                    .image
                    .topics
                    .iter()
                    .filter(|topic| image.topics.by_id(topic.id).is_none());
                let deleted: Vec<Str> = deleted.map(|topic| topic.name.clone()).collect();
                self.topics_deleted(&deleted);
                self.image = *image;
            }
            TraceEvent::TopicsDeleted(names) => self.topics_deleted(&names),
            TraceEvent::LogStart(partition, start) => _ = self.log_starts.insert(partition, start),
            TraceEvent::Elected {
                partition,
                log,
                epoch,
                is_read_only,
            } => {
                if self.resigned.contains(&(log, epoch)) {
                    return Err(wrong(
                        partition,
                        "was unloaded although its leader epoch did not change",
                    ));
                }
                let shard = Shard::new(log, epoch, is_read_only);
                self.shards.insert(partition, shard);
            }
            TraceEvent::Loaded {
                partition,
                last_epoch,
                end,
            } => {
                let history = histories.entry(partition).or_default();
                let version = history.find(last_epoch, end);
                let version = version.ok_or_else(|| {
                    wrong(partition, "ends with a batch that no coordinator appended")
                })?;
                if step
                    .high_watermark(partition)
                    .is_some_and(|committed| committed < end)
                {
                    return Err(wrong(
                        partition,
                        "is served before its loaded records are committed",
                    ));
                }
                if let Some(shard) = self.shards.get_mut(&partition) {
                    shard.load(history, version, end);
                }
            }
            TraceEvent::Appended { partition, end } => {
                if let Some(shard) = self.shards.get_mut(&partition) {
                    shard.appended(histories.entry(partition).or_default(), end);
                }
            }
            TraceEvent::Marker {
                partition,
                previous_epoch,
                epoch,
                end,
                producer,
                commit,
            } => {
                let history = histories.entry(partition).or_default();
                let previous = history.find(previous_epoch, Offset(end.0 - 1));
                let previous = previous.ok_or_else(|| {
                    wrong(
                        partition,
                        "has a marker after a batch that no coordinator appended",
                    )
                })?;
                let version = history.append_marker(previous, (epoch, end), producer, commit);
                if let Some(shard) = self.shards.get_mut(&partition) {
                    shard.marked(version, end, producer, commit);
                }
            }
            TraceEvent::AppendFailed { partition, from } => {
                if let Some(shard) = self.shards.get_mut(&partition) {
                    shard.append_failed(histories.entry(partition).or_default(), from);
                }
                self.abort(partition, from);
            }
            TraceEvent::Resigned { partition } => {
                self.resigned.extend(
                    self.shards
                        .remove(&partition)
                        // A read-only replica is loaded again when it begins to lead.
                        .filter(|shard| !shard.is_read_only)
                        .map(|shard| (shard.log, shard.epoch)),
                );
                self.abort(partition, Offset(-1));
            }
            TraceEvent::Request {
                partition,
                high_watermark,
                context,
                request,
                has_reserve,
            } => {
                self.has_reserve = has_reserve;
                if step.config().authorizer_class_name().is_empty() {
                    self.translations
                        .submitted(&context, &request, self.shards.len());
                }
                self.request(
                    step,
                    histories.entry(partition).or_default(),
                    (partition, high_watermark),
                    context,
                    request,
                )?;
            }
            TraceEvent::StateFull(waiter) => self.state_full(step, waiter)?,
            TraceEvent::Decided {
                partition,
                cause,
                records,
                responses,
                state,
            } => {
                let decision = Decision {
                    records: &records,
                    responses: &responses,
                    state: &state,
                };
                self.decided(
                    step,
                    histories.entry(partition).or_default(),
                    partition,
                    cause,
                    decision,
                )?;
            }
            TraceEvent::Response(waiter, response) => {
                self.translations.responded(waiter, &response);
                let open = self.open.remove(&waiter);
                let open = open.ok_or_else(|| {
                    Failure::wrong(
                        None,
                        format!(
                            "a request got a second response: {}",
                            Outcome::of(&response)
                        ),
                    )
                })?;
                let result = open.check_response(
                    Outcome::of(&response),
                    step.now.mono,
                    step.high_watermark(open.partition),
                );
                result.map_err(|why| {
                    Failure::wrong(Some(&open.group), format!("{}: {why}", open.api.name()))
                })?;
            }
        }
        Ok(())
    }

    fn topics_deleted(&mut self, names: &[Str]) {
        for shard in self.shards.values_mut() {
            shard.deleted_topics.extend(names.iter().cloned());
        }
    }

    /// The open requests of a partition must fail, except those that wait only for records below `from`.
    fn abort(&mut self, partition: PartitionIndex, from: Offset) {
        for open in self
            .open
            .values_mut()
            .filter(|open| open.partition == partition)
        {
            if !matches!(open.stage, Stage::Held { end, .. } if end <= from) {
                open.abort();
            }
        }
    }

    fn request(
        &mut self,
        step: &Step,
        history: &History,
        (partition, high_watermark): (PartitionIndex, Offset),
        from: RequestContext,
        request: Request,
    ) -> Result<(), Failure> {
        if let (Some(group), Some(topic)) =
            (request.group_id(), self.image.topics.by_name(OFFSETS_TOPIC))
        {
            let hash = group.bytes().fold(0_i32, |hash, byte| {
                hash.wrapping_mul(31).wrapping_add(byte.into())
            });
            if usize::try_from(partition.0)
                != Ok(hash.unsigned_abs() as usize % topic.partitions.len())
            {
                return Err(Failure::wrong(
                    Some(group),
                    format!("the group does not belong to {OFFSETS_TOPIC}-{partition}"),
                ));
            }
        }
        let (api, is_read) = requests::classify(&request);
        let mut cx = Context::new(step.now, step.expiry, &self.image, step.config());
        cx.group = request.group_id().cloned().unwrap_or_default();
        let stage = match self.shards.get(&partition) {
            None => Stage::Rejected(ErrorCode::NOT_COORDINATOR),
            Some(shard) if is_read && shard.phase != Phase::Loading => Stage::Ready(
                shard
                    .read(&cx, history, high_watermark, from.version, &request)
                    .unwrap_or_else(Outcome::Code),
            ),
            Some(shard) if shard.phase == Phase::Serving => Stage::Undecided,
            // Kafka's `GroupCoordinatorService.heartbeat` accepts any heartbeat during a load.
            Some(_) if api == ApiKey::Heartbeat => Stage::Ready(Outcome::OK),
            // As `GroupCoordinator.handleSyncGroup` in Kafka 3.
            Some(_) if api == ApiKey::SyncGroup => {
                Stage::Rejected(ErrorCode::REBALANCE_IN_PROGRESS)
            }
            Some(_) => Stage::Rejected(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        };
        self.open.insert(
            from.waiter,
            OpenRequest {
                api,
                group: cx.group,
                partition,
                stage,
            },
        );
        self.arrived = (!is_read).then_some((from, request));
        Ok(())
    }

    /// The model does not estimate memory. It permits this rejection only under a limit that the
    /// plan has set, and the invariant `bystander` checks which client gets it.
    fn state_full(&mut self, step: &Step, waiter: Waiter) -> Result<(), Failure> {
        self.arrived = None;
        // A share group's request is not open.
        let Some(open) = self.open.get_mut(&waiter) else {
            return Ok(());
        };
        if !step.config().is_limit_set(Limit::CoordinatorBytes) {
            let why = format!("{} is rejected for lack of memory", open.api.name());
            return Err(Failure::wrong(Some(&open.group), why));
        }
        open.stage = Stage::Rejected(ErrorCode::POLICY_VIOLATION);
        Ok(())
    }

    fn decided(
        &mut self,
        step: &Step,
        history: &mut History,
        partition: PartitionIndex,
        cause: Cause,
        decision: Decision,
    ) -> Result<(), Failure> {
        let shard = self
            .shards
            .get_mut(&partition)
            .filter(|shard| shard.phase == Phase::Serving);
        let shard = shard.ok_or_else(|| {
            Failure::wrong(
                None,
                format!("{OFFSETS_TOPIC}-{partition} is served without being loaded"),
            )
        })?;
        let mut cx = Context {
            decision,
            has_reserve: self.has_reserve,
            log_starts: &self.log_starts,
            ..Context::new(step.now, step.expiry, &self.image, step.config())
        };
        let arrived = self.arrived.take().filter(|_| cause == Cause::Request);
        if cause == Cause::Loaded {
            shard.loaded_at = step.now.mono;
        }
        cx.expiry = cx.expiry.known_for(step.now.mono.since(shard.loaded_at));
        match &arrived {
            Some((from, request)) => {
                cx.group = request.group_id().cloned().unwrap_or_default();
                shard.handle(&mut cx, from, request);
            }
            // A read is checked when its response is sent.
            None if cause == Cause::Request => return Ok(()),
            None if cause == Cause::Eviction => shard.evict(&mut cx),
            None => shard.advance(&mut cx, history, cause),
        }
        self.exemptions.append(&mut cx.exemptions);
        let fail = |group: &Str, why: String| {
            let trigger = match (&arrived, cause) {
                (Some((from, request)), _) => format!(
                    "{} v{} from {}",
                    requests::classify(request).0.name(),
                    from.version,
                    from.client_id
                ),
                (None, Cause::Loaded) => "the load".to_owned(),
                (None, Cause::Topics) => "a change of topics".to_owned(),
                (None, Cause::Eviction) => "an eviction".to_owned(),
                (None, _) => "a timer".to_owned(),
            };
            Failure::wrong(Some(group), format!("after {trigger}: {why}"))
        };
        let end = Offset(shard.end.0 + decision.records.len() as i64);
        let deadline = cx.after(cx.config.offsets_commit_timeout_ms());
        for (waiter, outcome) in std::mem::take(&mut cx.expected) {
            let Some(open) = self.open.get_mut(&waiter) else {
                continue;
            };
            let difference = match decision.responses.iter().find(|(to, _)| *to == waiter) {
                Some((_, response)) => outcome.difference(&Outcome::of(response)),
                None => Some(format!("expected {outcome} at once, but the request waits")),
            };
            if let Some(difference) = difference {
                return Err(fail(
                    &open.group,
                    format!("wrong {} response: {difference}", open.api.name()),
                ));
            }
            open.stage = Stage::Held {
                outcome,
                end,
                deadline,
            };
        }
        if let Some(why) = cx.invalid_choice.take() {
            return Err(fail(&cx.group, why));
        }
        shard.compare(&mut cx).map_err(|why| fail(&cx.group, why))?;
        cx.check_timestamps().map_err(|why| fail(&cx.group, why))?;
        streams::check_tombstones(decision.records).map_err(|why| fail(&cx.group, why))?;
        if cx.must_write && decision.records.is_empty() {
            return Err(fail(
                &cx.group,
                "the change was not written to the log".to_owned(),
            ));
        }
        Ok(())
    }

    /// A node that goes to sleep must have done all that is due, and must wake up for the next deadline.
    fn check_idle(&self, step: &Step, node: &Node) -> Result<(), Failure> {
        if self.shards.is_empty() && self.open.is_empty() {
            return Ok(());
        }
        // A node without any wakeup has halted.
        let Some((wakeup, _)) = node.next_wakeup().filter(|(at, _)| *at > step.now.mono) else {
            return Ok(());
        };
        if let Some((deadline, group)) = &self.next_deadline
            && *deadline < wakeup
        {
            let what = if group.is_some() {
                "a timeout of the group"
            } else {
                "the next check for expired offsets"
            };
            return Err(Failure::late(
                group.as_ref(),
                format!("the node does not wake up for {what}"),
            ));
        }
        for open in self.open.values() {
            let result = open.check_wait(wakeup, step.high_watermark(open.partition));
            result.map_err(|why| {
                Failure::late(Some(&open.group), format!("{} {why}", open.api.name()))
            })?;
        }
        for (partition, shard) in &self.shards {
            let replica = node.partitions().of(shard.log);
            let serves = replica.is_some_and(|replica| {
                if shard.is_read_only {
                    replica.is_read_only() && replica.readable(Some(shard.epoch)).is_ok()
                } else {
                    replica.usable(Some(shard.epoch)).is_ok()
                }
            });
            if !serves {
                return Err(Failure::wrong(
                    None,
                    format!(
                        "{OFFSETS_TOPIC}-{partition} is still loaded after its leader epoch has ended"
                    ),
                ));
            }
            if shard.phase == Phase::Serving && !shard.deleted_topics.is_empty() {
                return Err(Failure::wrong(
                    None,
                    format!(
                        "the deletion of {} was ignored",
                        plain(&shard.deleted_topics)
                    ),
                ));
            }
        }
        Ok(())
    }
}
