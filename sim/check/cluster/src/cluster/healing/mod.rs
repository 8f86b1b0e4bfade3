//! Self-healing: finds the records that the active controller writes without a request.
//!
//! A batch that changes `trialog.balance.state` is entirely the controller's own. Outside such a
//! batch it may only reorder replicas and renew its throttles. A batch is checked when it is
//! appended, by the controller's clocks, so drift, jumps and late commits need no tolerance.
//!
//! | The controller | Must hold |
//! |---|---|
//! | Starts a move, or reorders replicas | Its kind is enabled, and there is no pause or outage. The partition has a leader, keeps its replication factor and number of racks, and gets at most one new replica, on an active broker that is neither cordoned nor excluded. |
//! | Replaces a dead broker | This controller has seen it fenced for `trialog.balance.delay.ms` without a break. |
//! | Replaces a log directory | This controller has seen no registration with it for that delay. |
//! | Fills a new broker | All replicas of the partition are in sync. |
//! | Cancels a move | The move is its own, and the target is not electable. The target has reported the replica as lost; or, outside a pause, the source is back in sync or the target is dead, cordoned or excluded. |
//! | Publishes its moves | It has started each, omits none that runs, and throttles each target, but no leader, in the same batch. Its throttles end with the last move, and an operator's never change. |
//! | Elects a leader | It is not the incomplete target of its own move, even in an unclean election. |
//!
//! A broker that got all its replicas after it went down does not count towards an outage in these
//! checks.

mod moves;
mod throttles;

use std::collections::BTreeMap;

use trialog_base::config::{Dynamic, broker_key};
use trialog_extension::balance::{Move, Reason, State};
use trialog_metadata::{Partition, Resource};
use trialog_sim_base::text::plain;
use trialog_sim_model::moves::is_throttle;
use trialog_wire::wire::{ConfigRecord, MetadataRecord};

use super::assignments::{AdminRequests, is_reassigning, original_replicas, target_replicas};
use super::metadata::{Metadata, is_same_set};
use super::{Alarm, Checked, Context, PartitionId, ensure};
use moves::{Absences, Situation};

/// The self-healing of one controller in one quorum epoch.
#[derive(Clone, Debug)]
pub(super) struct HealingModel {
    pub absences: Absences,
    /// When the last move ended, until the preferred election after the next heartbeat is over.
    pub election_due_since: Option<u64>,
    /// The state before the current batch.
    state: State,
    /// The state that the current batch publishes, and the moves that it has started so far.
    next: Option<State>,
    started: Vec<Move>,
}

impl HealingModel {
    pub fn new(cx: Context<'_>) -> HealingModel {
        HealingModel {
            absences: Absences::new(cx.machine.clock.now(cx.now).mono),
            election_due_since: None,
            state: cx.node.image().balance_state(),
            next: None,
            started: Vec::new(),
        }
    }

    pub fn begin_batch(
        &mut self,
        cx: Context<'_>,
        metadata: &Metadata,
        records: &[MetadataRecord],
    ) {
        self.absences
            .observe(cx.machine.clock.now(cx.now).mono, metadata);
        self.next = records.iter().find_map(published_state);
    }

    /// Checks the change if it is the controller's own. Returns the targets that may explain it:
    /// the controller's, or else the `requested` ones.
    pub fn check_change(
        &mut self,
        cx: Context<'_>,
        metadata: &Metadata,
        id: PartitionId,
        after: &Partition,
        requested: Vec<Option<Vec<i32>>>,
    ) -> Result<Vec<Option<Vec<i32>>>, Alarm> {
        let before = &metadata.partitions[&id];
        self.absences
            .note_placement(metadata, id, &before.replicas, &after.replicas);
        let own = listed(&self.state, id).filter(|step| is_running(step, before));
        ensure!(
            own.is_none_or(|step| !is_running(step, after)
                || !step.from.iter().any(|id| metadata.is_online(*id, after))
                || step.added() != Some(after.leader.0)),
            SelfHealing,
            "the controller elects the incomplete target of its move"
        );
        let to = target_replicas(after);
        let is_reorder =
            !is_reassigning(before) && to != before.replicas && is_same_set(&to, &before.replicas);
        let is_own_reorder = is_reorder
            && !self.state.enabled.is_empty()
            && !requested.iter().flatten().any(|target| *target == to);
        if self.next.is_none() && !is_own_reorder {
            return Ok(requested);
        }

        let situation = situation(cx, metadata, &self.absences);
        if is_reassigning(before) {
            situation.check_cancellation(own, before, after)?;
            return Ok(vec![Some(to)]);
        }
        let published = self.next.as_ref().and_then(|next| listed(next, id));
        let step = Move {
            reason: published.map_or(Reason::NewBroker, |step| step.reason),
            topic_id: id.0,
            index: id.1,
            from: before.replicas.clone(),
            to: to.clone(),
        };
        ensure!(
            is_reorder || published == Some(&step),
            SelfHealing,
            "the controller starts a move to {}, but publishes {}",
            plain(&to),
            published.map_or("none".to_owned(), |step| describe(step, metadata))
        );
        situation.check_start(&step, before)?;
        if !is_reorder {
            self.started.push(step);
        }
        Ok(vec![Some(to)])
    }

    pub fn check_config(
        &self,
        metadata: &Metadata,
        record: &ConfigRecord,
        requests: &AdminRequests,
    ) -> Checked {
        let resource = Resource {
            kind: record.resource_type,
            name: record.resource_name.clone(),
        };
        let is_own = if self.next.is_some() {
            !is_state(record)
        } else {
            self.state != State::default()
                && is_throttle(&record.name)
                && !requests.may_configure(&resource)
        };
        if is_own {
            throttles::check_change(metadata, &resource, &record.name, record.value.as_deref())?;
        }
        Ok(())
    }

    /// `metadata` includes the batch.
    pub fn end_batch(&mut self, cx: Context<'_>, metadata: &Metadata) -> Checked {
        let Some(next) = self.next.take() else {
            return Ok(());
        };
        let previous = std::mem::replace(&mut self.state, next);
        let started = std::mem::take(&mut self.started);
        let is_moving = |state: &State| state.is_rebalancing || !state.running.is_empty();
        if is_moving(&previous) && !is_moving(&self.state) {
            self.election_due_since = Some(cx.now);
        }

        for step in steps(&self.state) {
            ensure!(
                steps(&previous).chain(&started).any(|known| known == step),
                SelfHealing,
                "the controller publishes {}, which it has not started",
                describe(step, metadata)
            );
            throttles::check_throttled(metadata, step)
                .map_err(metadata.locate((step.topic_id, step.index)))?;
        }
        for step in steps(&previous) {
            let id = (step.topic_id, step.index);
            let continues = metadata
                .partitions
                .get(&id)
                .is_some_and(|state| is_running(step, state));
            ensure!(
                !continues || listed(&self.state, id).is_some(),
                SelfHealing,
                "the controller forgets {}, which still runs",
                describe(step, metadata)
            );
        }
        if self.state.running.is_empty() && !previous.running.is_empty() {
            throttles::check_removed(metadata)?;
        }
        Ok(())
    }
}

fn situation<'a>(cx: Context<'_>, metadata: &'a Metadata, absences: &'a Absences) -> Situation<'a> {
    let none = BTreeMap::new();
    let config = cx.machine.config().overlaid(Dynamic {
        all: metadata
            .configs
            .get(&Resource::all_brokers())
            .unwrap_or(&none),
        per_broker: &none,
    });
    let (now, _) = cx.machine.times(cx.now);
    let brokers = metadata.brokers.keys().copied();
    Situation {
        metadata,
        absences,
        now: now.mono,
        enabled: config.balance_reasons(),
        delay: config.balance_delay(),
        is_paused: now.wall.0 < config.trialog_balance_pause_until(),
        excluded: brokers.filter(|id| config.balance_excludes(*id)).collect(),
    }
}

fn is_state(record: &ConfigRecord) -> bool {
    record.resource_type == Resource::BROKER
        && record.resource_name.is_empty()
        && record.name == broker_key::TRIALOG_BALANCE_STATE.name
}

fn published_state(record: &MetadataRecord) -> Option<State> {
    let MetadataRecord::Config(config) = record else {
        return None;
    };
    is_state(config).then(|| State::parse(config.value.as_deref().unwrap_or_default()))
}

fn steps(state: &State) -> impl Iterator<Item = &Move> {
    state.running.iter().map(|running| &running.step)
}

fn describe(step: &Move, metadata: &Metadata) -> String {
    format!(
        "the move of {}-{} from {} to {} for {}",
        metadata.name(step.topic_id),
        step.index,
        plain(&step.from),
        plain(&step.to),
        step.reason.name()
    )
}

fn listed(state: &State, id: PartitionId) -> Option<&Move> {
    steps(state).find(|step| (step.topic_id, step.index) == id)
}

/// Whether the move has neither ended nor been replaced by an operator's.
fn is_running(step: &Move, state: &Partition) -> bool {
    target_replicas(state) == step.to && is_same_set(&original_replicas(state), &step.from)
}

#[cfg(test)]
mod tests;
