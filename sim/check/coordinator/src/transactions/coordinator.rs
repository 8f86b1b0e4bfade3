//! The committed records of `__transaction_state`. Each needs a cause: a request, a deadline, or the markers of its transaction. Each marker
//! and each transactional batch in turn needs such a record.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::Config;
use trialog_base::work::{self, Job, JobResult};
use trialog_core::node::Node;
use trialog_metadata::TRANSACTIONS_TOPIC;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::Model;
use trialog_sim_model::ledger::{Debtor, Overdue};
use trialog_wire::wire::Str;

use super::history::{Histories, PartitionName};
use super::replay::{Batch, Marker, Producer};
use super::state::{self, Expiry, Shown, State, Status};

/// Wall clocks count whole milliseconds.
const ROUNDING_MS: i64 = 2;
/// A coordinator abandons a write that takes longer.
const COMMIT_DELAY_MAX: u64 = 10_000 * MILLISECOND;

/// What the rules need to know besides the record.
pub(super) struct Context<'a> {
    pub config: &'a Config,
    /// The partitions whose markers can be checked.
    pub histories: &'a Histories,
    /// `None` if the record's coordinator has been replaced.
    pub append: Option<Append>,
    /// Until then, a coordinator may have lacked the replicas for a write.
    pub under_replicated_until: u64,
}

/// Where and when a coordinator appended a record.
#[derive(Clone, Copy)]
pub(super) struct Append {
    machine: MachineId,
    at: u64,
    /// How far the node's time for expiry is behind the time that it writes.
    expiry_lag_ms: i64,
}

impl Append {
    /// Converts the timestamp of a batch that `node` has committed to simulated time.
    pub fn of(
        batch: &Batch,
        partition: i32,
        node: &Node,
        machines: &[Machine],
        now: u64,
    ) -> Option<Append> {
        let topic = node.image().topics.by_name(TRANSACTIONS_TOPIC)?;
        let state = topic.partitions.get(&partition)?;
        let machine = machine_of(state.leader.0)
            .filter(|_| state.leader_epoch == batch.header.leader_epoch)?;
        let (times, expiry) = machines[machine].times(now);
        let at = now.checked_sub(nanos(times.wall.0 - batch.header.max_timestamp))?;
        Some(Append {
            machine,
            at,
            expiry_lag_ms: expiry.age_ms(times.wall.0).saturating_neg(),
        })
    }
}

impl Context<'_> {
    /// Checks a record that came `late_ms` after the timeout or expiry of the `previous` one.
    fn overdue(
        &self,
        previous: &Entry,
        late_ms: i64,
        interval_ms: i64,
        model: &Model,
    ) -> Option<Overdue> {
        let Append { machine, at, .. } = self.append?;
        let record = Debtor::Node(machine)
            .owes_since(at.saturating_sub(nanos(late_ms)))
            .within(nanos(interval_ms))
            .needing_peers()
            .needing_space_on(machine)
            .excused_until(self.under_replicated_until, "a replica outside the ISR")
            .excused_until(previous.committed_at, "the previous write");
        model.ledger.overdue(record, at)
    }
}

fn nanos(ms: i64) -> u64 {
    ms.max(0).unsigned_abs().saturating_mul(MILLISECOND)
}

/// One committed record.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub offset: i64,
    pub leader_epoch: i32,
    pub state: Option<State>,
    committed_at: u64,
}

/// The history of one transactional id.
#[derive(Clone, Debug, Default)]
pub(super) struct TransactionalId {
    /// Its partition of `__transaction_state`.
    pub partition: i32,
    pub entries: Vec<Entry>,
    /// The EndTxn requests that nodes have received: their producer, whether they commit, and whether they start a new epoch.
    pub end_requests: BTreeSet<(Producer, bool, bool)>,
    /// The number of InitProducerId requests that may still abort a transaction.
    pub open_inits: u32,
    /// The producer of the latest transaction, before its end changed the epoch.
    writer: Producer,
    /// The leader epoch in which the current timeout or expiry began.
    deadline_epoch: i32,
    /// When the record that began it was committed.
    deadline_committed_at: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Coordinator {
    pub ids: BTreeMap<Str, TransactionalId>,
    /// The producers for which a client has sent markers itself (KIP-664).
    pub marked_by_clients: BTreeSet<Producer>,
    /// The transactional id of each producer id.
    owners: BTreeMap<i64, Str>,
    /// The markers that committed decisions call for, each with the first leader epoch that had such a decision.
    decisions: BTreeMap<(Producer, bool, PartitionName), i32>,
    /// The producers whose transaction was incomplete at a change of the coordinator. The deposed one still confirms their writes, because
    /// Kafka's `TransactionCoordinator.handleVerifyPartitionsInTransaction` appends nothing.
    inherited: BTreeSet<Producer>,
}

impl TransactionalId {
    fn latest(&self) -> Option<&State> {
        self.entries.last()?.state.as_ref()
    }

    /// Whether the current timeout or expiry has run on one clock that has not jumped.
    fn has_one_clock(&self, next: &Entry, model: &Model) -> bool {
        let stamped_at = self.deadline_committed_at.saturating_sub(COMMIT_DELAY_MAX);
        self.deadline_epoch == next.leader_epoch
            && model.clocks.jumps().is_empty()
            && !model.clocks.is_corrected_since(stamped_at)
    }

    /// Describes the delay of a transition that follows a timeout or expiry too late.
    fn delay(&self, next: &Entry, now_ms: i64, cx: &Context<'_>, model: &Model) -> Option<String> {
        let before = self.latest().filter(|state| !state.status.is_ending())?;
        self.has_one_clock(next, model).then_some(())?;
        let Expiry {
            since_ms,
            limit_ms,
            interval_ms,
        } = before.expiry(cx.config);
        let age_ms = now_ms - since_ms;
        // If two brokers' clocks disagree, ids are dated by the later one and expire by the earlier.
        // Only the time since the last load then proves an age, and a rejected write causes a load.
        let lag_ms = match before.status {
            Status::Ongoing => 0,
            _ => cx.append?.expiry_lag_ms.clamp(0, limit_ms),
        };
        let (previous, late_ms) = (self.entries.last()?, age_ms - limit_ms);
        let overdue = cx.overdue(previous, late_ms, interval_ms + lag_ms, model)?;
        Some(format!(
            "only after {age_ms} ms, although it expired after {limit_ms} ms: {overdue}"
        ))
    }

    /// Checks the cause of a legal transition. `now_ms` is the wall-clock time of its coordinator.
    fn check_cause(
        &self,
        next: &Entry,
        now_ms: i64,
        cx: &Context<'_>,
        model: &Model,
    ) -> Result<(), String> {
        let (Some(entry), Some(before)) = (self.entries.last(), self.latest()) else {
            return Ok(());
        };
        if let Status::Prepare(commit) = before.status {
            return check_markers(entry, before, commit, next, cx.histories);
        }
        let expiry = before.expiry(cx.config);
        let (age_ms, limit_ms) = (now_ms - expiry.since_ms, expiry.limit_ms);
        let is_due = !self.has_one_clock(next, model) || age_ms + ROUNDING_MS >= limit_ms;
        let has_cause = match next
            .state
            .as_ref()
            .map(|state| (state.status, state.producer))
        {
            None => is_due,
            Some((Status::Prepare(commit), producer)) => {
                let bumps_epoch = producer != before.producer || before.status.is_idle();
                let is_fence = before.status == Status::Ongoing && bumps_epoch && !commit;
                self.end_requests
                    .contains(&(before.producer, commit, bumps_epoch))
                    || (is_fence && (is_due || self.open_inits > 0))
            }
            Some((Status::Complete(commit), producer)) if producer == before.producer => {
                self.end_requests.contains(&(producer, commit, false))
            }
            Some(_) => true,
        };
        match has_cause {
            true => Ok(()),
            false => Err(format!(
                "without a request for that, after {age_ms} of {limit_ms} ms"
            )),
        }
    }
}

/// Checks that every partition has committed the marker of a decision before its `completion`.
fn check_markers(
    decision: &Entry,
    state: &State,
    commit: bool,
    completion: &Entry,
    histories: &Histories,
) -> Result<(), String> {
    let epochs = decision.leader_epoch..=completion.leader_epoch;
    let unmarked = state.partitions.iter().find(|partition| {
        histories.get(*partition).is_some_and(|history| {
            let mut markers = history.markers_since(decision.committed_at, state.producer);
            !markers
                .any(|marker| marker.commit == commit && epochs.contains(&marker.coordinator_epoch))
        })
    });
    unmarked.map_or(Ok(()), |(topic, index)| {
        Err(format!("before {topic}-{index} has committed its marker, with a coordinator epoch from {} to {}", epochs.start(), epochs.end()))
    })
}

impl Coordinator {
    /// Applies a batch that a `partition` of `__transaction_state` has committed.
    pub fn commit(
        &mut self,
        partition: i32,
        batch: &Batch,
        cx: &Context<'_>,
        model: &mut Model,
    ) -> Result<(), String> {
        let invalid = || "is not a state of a transactional id".to_owned();
        let JobResult::Unpacked(Ok(unpacked)) = work::run(Job::Unpack {
            block: batch.bytes.clone(),
        }) else {
            return Err(invalid());
        };
        for record in unpacked.into_iter().flat_map(|batch| batch.records) {
            let decoded = record.key.and_then(|key| state::decode(key, record.value));
            let (name, state) = decoded.ok_or_else(invalid)?;
            let next = Entry {
                offset: batch.offset(),
                leader_epoch: batch.header.leader_epoch.0,
                state,
                committed_at: model.now,
            };
            let id = self.ids.entry(name.clone()).or_default();
            id.partition = partition;
            let now_ms = batch.header.max_timestamp;
            let checked = match &next.state {
                Some(state) if state.update_ms != now_ms => {
                    Err(format!("at time {now_ms}, but records {}", state.update_ms))
                }
                state if state::is_legal(id.latest(), state.as_ref()) => {
                    id.check_cause(&next, now_ms, cx, model)
                }
                _ => Err("although Kafka has no such transition".to_owned()),
            };
            let describe = |why: String| {
                let (from, to) = (Shown(id.latest()), Shown(next.state.as_ref()));
                format!("changes {name} from {from} to {to} {why}")
            };
            checked.map_err(describe)?;
            if let Some(delay) = id.delay(&next, now_ms, cx, model) {
                let dir = format!("{TRANSACTIONS_TOPIC}-{partition}");
                let subject = model.topics.subject_of_dir(&dir, Some(next.offset));
                let message = format!("{dir}: offset {} {}", next.offset, describe(delay));
                model.violate_of(subject, Invariant::TransactionModel.suspected(), message);
            }
            self.apply(name, next, model);
        }
        Ok(())
    }

    fn apply(&mut self, name: Str, next: Entry, model: &mut Model) {
        let id = self.ids.entry(name.clone()).or_default();
        let before = id.latest().map(|state| (state.status, state.producer.0));
        let is_new_coordinator = id
            .entries
            .last()
            .is_some_and(|last| last.leader_epoch != next.leader_epoch);
        if is_new_coordinator && before.is_some_and(|(status, _)| !status.is_idle()) {
            self.inherited.insert(id.writer);
        }
        if let Some(state) = &next.state {
            if before.is_none_or(|(_, producer_id)| producer_id != state.producer.0) {
                model.producer_id(state.producer.0);
                self.owners.insert(state.producer.0, name);
            }
            if state.status != Status::Ongoing
                || before.is_none_or(|(status, _)| status != Status::Ongoing)
            {
                id.deadline_epoch = next.leader_epoch;
                id.deadline_committed_at = model.now;
            }
            match state.status {
                Status::Ongoing => id.writer = state.producer,
                Status::Prepare(commit) => {
                    for partition in &state.partitions {
                        let marker = (state.producer, commit, partition.clone());
                        self.decisions.entry(marker).or_insert(next.leader_epoch);
                    }
                }
                Status::Empty | Status::Complete(_) => {}
            }
        }
        id.entries.push(next);
    }

    fn owner(&self, producer_id: i64) -> Option<&TransactionalId> {
        self.ids.get(self.owners.get(&producer_id)?)
    }

    /// Whether the producer has a transaction whose end is not decided.
    pub fn is_undecided(&self, producer_id: i64) -> bool {
        let state = self.owner(producer_id).and_then(TransactionalId::latest);
        state
            .is_some_and(|state| state.status == Status::Ongoing && state.producer.0 == producer_id)
    }

    /// Whether a deposed coordinator may confirm the writes of this producer.
    pub fn is_inherited(&self, producer: Producer) -> bool {
        self.inherited.contains(&producer)
    }

    /// Describes a marker that no committed decision calls for.
    pub fn undecided_marker(
        &self,
        partition: &PartitionName,
        producer: Producer,
        marker: Marker,
    ) -> Option<String> {
        let Marker {
            commit,
            coordinator_epoch,
        } = marker;
        let decided_in = self.decisions.get(&(producer, commit, partition.clone()));
        let is_decided = decided_in.is_some_and(|epoch| *epoch <= coordinator_epoch);
        (!is_decided && !self.marked_by_clients.contains(&producer)).then(|| {
            let ((id, epoch), kind) = (producer, if commit { "a commit" } else { "an abort" });
            let state = Shown(self.owner(id).and_then(TransactionalId::latest));
            format!("{kind} marker for epoch {epoch} of producer {id} from coordinator epoch {coordinator_epoch}, but the committed state of its transactional id is {state}")
        })
    }

    /// Describes a transactional batch that is committed outside a transaction with its partition. No marker would ever end it (KIP-890).
    pub fn stray_batch(&self, partition: &PartitionName, producer: Producer) -> Option<String> {
        let owner = self.owner(producer.0);
        let state = owner.and_then(TransactionalId::latest);
        let is_inside = owner.is_some_and(|owner| owner.writer == producer)
            && state.is_some_and(|state| state.partitions.contains(partition));
        (!is_inside).then(|| {
            let (id, epoch) = producer;
            format!("a transactional batch of epoch {epoch} of producer {id}, but the committed state of its transactional id is {}", Shown(state))
        })
    }
}
