//! What has happened between the election of a replica that may be incomplete and its first step as
//! the leader, and whether that permits it to lead.
//!
//! The broker learns of each change later than the checker. So a setting that permits more counts
//! if the broker has had it at any time of the wait.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::topic_key;
use trialog_core::node::Node;
use trialog_extension::balance::Reason;
use trialog_metadata::{Image, Resource};
use trialog_partition::Partition;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::text::plain;
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_model::observation::Step;
use trialog_sim_model::{Log, NodeView};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::wire::fetch_request::{FetchPartition, ReplicaState};

use crate::log_ends::LogEnd;
use crate::verification_timeout;

#[derive(Clone, Debug)]
pub(super) struct Wait {
    pub incarnation: Uuid,
    pub is_ended_by_operator: bool,
    since: u64,
    /// The leader epoch of the election.
    epoch: LeaderEpoch,
    /// The metadata has had another leader since, or none.
    is_deposed: bool,
    /// The other electable replicas, each with the last broker epoch in which it was electable.
    witnesses: BTreeMap<i32, i64>,
    /// The witnesses that have reported a loss since, or were removed.
    disqualified: BTreeSet<i32>,
    reports: BTreeMap<i32, Reports>,
    /// The lowest effective `min.insync.replicas`.
    min_isr: usize,
    permits_unclean: bool,
    /// Self-healing replaces a replica whose broker is dead.
    is_replacing: bool,
    /// When the disk of the elected replica last had space.
    writable_at: u64,
}

/// The fetches of one other replica.
#[derive(Clone, Debug)]
struct Reports {
    first_at: u64,
    last_at: u64,
    /// Each log end, and whether it was that of a witness.
    ends: Vec<(LogEnd, bool)>,
}

/// The replica that begins to lead.
#[derive(Clone, Copy)]
struct Leader<'a> {
    step: &'a Step<'a>,
    node: &'a Node,
    replica: &'a Partition,
    /// The end of its synced records.
    end: LogEnd,
    timeout: u64,
    /// How long it may have waited.
    waited: u64,
}

impl Wait {
    pub fn new(incarnation: Uuid, now: u64) -> Wait {
        Wait {
            incarnation,
            is_ended_by_operator: false,
            since: now,
            epoch: LeaderEpoch::NONE,
            is_deposed: false,
            witnesses: BTreeMap::new(),
            disqualified: BTreeSet::new(),
            reports: BTreeMap::new(),
            min_isr: usize::MAX,
            permits_unclean: false,
            is_replacing: false,
            writable_at: now,
        }
    }

    /// The replica is elected. After a second election the earlier fetches still count, because its
    /// broker may never see the state in between.
    pub fn elected(
        mut self,
        previous: &trialog_metadata::Partition,
        state: &trialog_metadata::Partition,
        image: &Image,
    ) -> Wait {
        let leader = state.leader.0;
        let electable = [previous.isr.as_slice(), &previous.elr].concat();
        // With a minimum ISR of 1, or without the ELR feature, the election leaves no ELR.
        let is_cleared =
            state.elr.is_empty() && previous.leader == NodeId::NONE && electable.contains(&leader);
        let ids = if is_cleared { &electable } else { &state.elr };
        let others = (ids.iter()).filter(|id| **id != leader && state.replicas.contains(id));
        self.witnesses = others
            .map(|id| (*id, image.broker_epoch(NodeId(*id))))
            .collect();
        self.epoch = state.leader_epoch;
        self.is_deposed = false;
        self
    }

    pub fn on_metadata(
        &mut self,
        elected: i32,
        previous: &trialog_metadata::Partition,
        state: &trialog_metadata::Partition,
        image: &Image,
    ) {
        self.is_deposed |= state.leader != NodeId(elected);
        for (id, broker_epoch) in &mut self.witnesses {
            if !state.replicas.contains(id)
                || is_lost(state, *id)
                || (previous.elr.contains(id) && !state.elr.contains(id))
            {
                self.disqualified.insert(*id);
            }
            // An ELR that is cleared because the ISR can commit accuses none of its members.
            if !self.disqualified.contains(id) || self.min_isr <= 1 {
                *broker_epoch = image.broker_epoch(NodeId(*id));
            }
        }
    }

    /// A fetch arrives while the elected replica has the high watermark `committed`.
    pub fn on_fetch(
        &mut self,
        sender: &ReplicaState,
        position: &FetchPartition,
        committed: i64,
        now: u64,
    ) {
        if position.current_leader_epoch < self.epoch.0 {
            return;
        }
        let id = sender.replica_id;
        let end = LogEnd::new(position.last_fetched_epoch, position.fetch_offset);
        let is_electable = (self.witnesses.get(&id)).is_some_and(|at| sender.replica_epoch <= *at);
        let report = (end, is_electable && end.offset >= committed);
        let reports = self.reports.entry(id).or_insert(Reports {
            first_at: now,
            last_at: now,
            ends: Vec::new(),
        });
        reports.last_at = now;
        if !reports.ends.contains(&report) {
            reports.ends.push(report);
        }
    }

    /// Notes the settings of the elected broker after one of its steps.
    pub fn on_step(&mut self, step: &Step<'_>, node: &Node, replica: &Partition) {
        let (image, config) = (node.image(), node.config());
        let overrides = image.config(&Resource::topic(replica.topic.clone()));
        let min_isr = config.topic_value(topic_key::MIN_INSYNC_REPLICAS, overrides);
        let replicas = replica.assignment().replicas.len();
        self.min_isr = (self.min_isr.min(replicas)).min(usize::try_from(min_isr).unwrap_or(1));
        self.permits_unclean |=
            config.topic_value(topic_key::UNCLEAN_LEADER_ELECTION_ENABLE, overrides);
        self.is_replacing = self.is_replacing || replaces_dead_broker(image, replica);
        let log = node.store().view(replica.log);
        let is_full = step.machines[step.machine].disk.is_short_of_space()
            && log.is_some_and(|log| node.store().is_full(log.dir));
        if !is_full {
            self.writable_at = step.now;
        }
    }

    /// The replica leads. An error says what it should have waited for.
    pub fn check(&self, step: &Step<'_>, node: &Node, replica: &Partition) -> Result<(), String> {
        let timeout = verification_timeout(node);
        let is_waived = self.is_ended_by_operator || timeout == 0;
        let log = node.store().view(replica.log);
        let is_this_election = replica.assignment().leader_epoch >= self.epoch;
        let Some(log) = log.filter(|_| is_this_election && !is_waived) else {
            return Ok(());
        };
        let machine = &step.machines[step.machine];
        // A voter counts the time for which the quorum has waited for the same nodes.
        let since = if machine.roles().controller {
            self.since.min(machine.started_at)
        } else {
            self.since
        };
        let last = Offset(log.acknowledged.0 - 1);
        let epoch = node.store().epoch_at(replica.log, last);
        let leader = Leader {
            step,
            node,
            replica,
            end: LogEnd::new(epoch.0, log.acknowledged.0),
            timeout,
            waited: step.now - since,
        };
        let mut witnesses = self.witnesses.keys().copied();
        let expected = if witnesses.any(|id| self.may_lead_after_witness(id, leader)) {
            return Ok(());
        } else if self.witnesses.keys().any(|id| self.is_awaited(*id, leader)) {
            let ids = Vec::from_iter(self.witnesses.keys().copied());
            format!(
                "to reach the log of one of the electable replicas {}",
                plain(&ids)
            )
        } else if self.may_lead_without_witness(leader) {
            return Ok(());
        } else {
            "to compare with all other replicas, because none of them is electable".to_owned()
        };
        Err(format!(
            "With a minimum ISR of {} it had {expected}. After {} ms its log ends at {}, and {}",
            self.min_isr,
            leader.waited / MILLISECOND,
            leader.end,
            self.describe_reports(leader)
        ))
    }

    /// Whether the witness `id` has confirmed the log, or needs to be awaited no longer.
    fn may_lead_after_witness(&self, id: i32, leader: Leader<'_>) -> bool {
        let is_pair_replaced = self.is_replacing && leader.peers().count() <= 2;
        if (self.accepts_loss() || is_pair_replaced) && leader.waited >= leader.timeout {
            return true;
        }
        let Some(reports) = self.reports.get(&id) else {
            return false;
        };
        let mut ends = reports.ends.iter();
        let is_reached = ends.any(|(end, is_witness)| *is_witness && leader.end.reaches(*end));
        let synced = || leader.end_on_disk_of(id).filter(|_| !self.is_deposed);
        // It was present for a whole timeout, in which the leader had space for its records.
        let due = reports.first_at + leader.timeout;
        let is_unfetchable = reports.ends.iter().any(|(_, is_witness)| *is_witness)
            && self.writable_at >= due
            && reports.last_at + leader.timeout / 4 + 2 * SECOND >= due;
        is_unfetchable || (is_reached && synced().is_none_or(|end| leader.end.reaches(end)))
    }

    /// Whether nothing shows that the witness `id` has lost records.
    fn is_awaited(&self, id: i32, leader: Leader<'_>) -> bool {
        let committed = leader.replica.high_watermark().0;
        !self.disqualified.contains(&id) && self.ends_of(id).all(|end| end.offset >= committed)
    }

    fn may_lead_without_witness(&self, leader: Leader<'_>) -> bool {
        let is_compared = |id| self.ends_of(id).any(|end| !end.continues(leader.end));
        if self.accepts_loss() || leader.peers().all(is_compared) {
            return true;
        }
        let (topic, index) = (leader.replica.topic_id, leader.replica.index.0);
        let state = leader.node.image().topics.partition(topic, index);
        let is_complete = |id: &i32| {
            let is_empty = |end: LogEnd| end.epoch.is_none() && end.offset < leader.end.offset;
            let is_copying = state
                .is_some_and(|state| state.adding_replicas.contains(id) || is_lost(state, *id));
            let was_emptied = self.reports.contains_key(id) && self.ends_of(*id).all(is_empty);
            !(is_copying || was_emptied)
        };
        let is_present = |id: &i32| self.reports.contains_key(id);
        let present = if leader.peers().filter(is_complete).all(|id| is_present(&id)) {
            leader.peers().filter(is_present).count()
        } else {
            let complete = leader.peers().filter(is_complete);
            complete.filter(is_present).count()
        };
        // The minimum ISR is present, or only one replica is absent.
        let absent_max = 1 + usize::from(self.is_replacing);
        leader.waited >= leader.timeout
            && (present + 1 >= self.min_isr || present + absent_max >= leader.peers().count())
    }

    fn accepts_loss(&self) -> bool {
        self.min_isr <= 1 || self.permits_unclean
    }

    fn ends_of(&self, id: i32) -> impl Iterator<Item = LogEnd> {
        let reports = self.reports.get(&id).into_iter();
        reports.flat_map(|reports| reports.ends.iter().map(|(end, _)| *end))
    }

    fn describe_reports(&self, leader: Leader<'_>) -> String {
        let describe = |id: i32| {
            let Some(end) = self.ends_of(id).last() else {
                return format!("broker {id} has not fetched");
            };
            let synced = leader.end_on_disk_of(id).filter(|synced| *synced != end);
            let synced = synced.map(|synced| format!(" while its disk ends at {synced}"));
            format!(
                "broker {id} has reported {end}{}",
                synced.unwrap_or_default()
            )
        };
        Vec::from_iter(leader.peers().map(describe)).join(", and ")
    }
}

impl Leader<'_> {
    fn peers(self) -> impl Iterator<Item = i32> {
        let ids = self.replica.assignment().replicas.iter().map(|id| id.0);
        ids.filter(move |id| *id != node_id(self.step.machine))
    }

    /// The end of the synced log of broker `id`; `None` if a fault may have changed its files.
    fn end_on_disk_of(self, id: i32) -> Option<LogEnd> {
        let (machines, machine) = (self.step.machines, machine_of(id)?);
        let disk = Some(&machines.get(machine)?.disk).filter(|disk| !disk.was_faulty())?;
        let view = NodeView {
            disk,
            image: self.node.image(),
            newest: self.node.image(),
            machine,
            machines,
            fetch_max_bytes: 0,
        };
        let (root, dir) = view.location(Log::of(self.replica))?;
        LogEnd::on_medium(disk, (root, &dir))
    }
}

fn is_lost(state: &trialog_metadata::Partition, id: i32) -> bool {
    state.directory(NodeId(id)) == Some(Uuid::LOST)
}

fn replaces_dead_broker(image: &Image, replica: &Partition) -> bool {
    let key = (replica.topic_id, replica.index.0);
    let state = image.topics.partition(key.0, key.1);
    state.is_some_and(|state| !state.adding_replicas.is_empty())
        && image.balance_state().running.iter().any(|running| {
            let step = &running.step;
            step.reason == Reason::DeadBroker && (step.topic_id, step.index) == key
        })
}
