//! Reports the moves of self-healing that run or wait, from the state that the controller publishes.
//!
//! Only a lack of space counts as a problem here: a broker that is down, or a missing replica, is
//! one already.

mod preview;
mod rates;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};
use trialog_client::balance::{Settings, is_in_move};
use trialog_extension::balance::{Obstacle, Running, Waiting};
use trialog_terminal::output::{counted, joined};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::describe_cluster_response::DescribeClusterBroker;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;

use super::cluster::Problem;
use super::{Probe, Probes, Responses};

/// The metadata is read before the state, so it may lack a move that is younger than this.
const JUST_STARTED_MS: i64 = 5_000;
const OLD_MOVE_MS: i64 = 3_600_000;

/// The self-healing of a cluster.
#[derive(Default, Serialize)]
pub struct Balance {
    enabled: Vec<&'static str>,
    paused_until_ms: Option<i64>,
    dead: BTreeSet<i32>,
    full: BTreeSet<i32>,
    excluded: BTreeSet<i32>,
    running: Vec<RunningMove>,
    waiting: Vec<WaitingMoves>,
    would_move: Vec<preview::WouldMove>,
    notes: Vec<Problem>,
    /// The live brokers that self-healing cannot fill.
    #[serde(skip)]
    short_of_space: BTreeSet<i32>,
    #[serde(skip)]
    now_ms: i64,
}

#[derive(Serialize)]
struct RunningMove {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    reason: &'static str,
    age_ms: i64,
    /// The bytes a second that the target may fetch for all its moves, if that is known.
    rate: Option<u64>,
}

impl RunningMove {
    fn target(&self) -> Option<i32> {
        self.to.iter().copied().find(|id| !self.from.contains(id))
    }
}

#[derive(Serialize)]
struct WaitingMoves {
    reason: &'static str,
    #[serde(serialize_with = "obstacle_name")]
    obstacle: Obstacle,
    partitions: usize,
    /// One of the partitions, unless its topic is deleted or hidden.
    example: Option<String>,
}

/// What the brokers have reported.
struct Observed<'a> {
    brokers: &'a [DescribeClusterBroker],
    topics: &'a [MetadataResponseTopic],
    probes: &'a Probes,
    active_controller: Option<i32>,
    now_ms: i64,
}

impl Balance {
    /// `None` if no broker has self-healing, or lets this user describe its properties.
    pub(super) fn of(responses: &Responses, probes: &Probes, now_ms: i64) -> Option<Balance> {
        let observed = Observed {
            brokers: &responses.cluster.brokers,
            topics: &responses.metadata.topics,
            probes,
            active_controller: responses.quorum.as_ref().ok().map(|log| log.leader_id),
            now_ms,
        };
        let mut balance = observed.balance()?;
        let writes = rates::measure_writes(responses, &balance.running);
        balance
            .notes
            .extend(rates::note_outpaced(&balance.running, &writes));
        Some(balance)
    }

    /// The brokers whose lack of space holds up self-healing.
    pub(super) fn problem(&self) -> Option<Problem> {
        let brokers = name_brokers(&self.short_of_space)?;
        Some(Problem {
            what: format!("Self-healing has cancelled its moves to {brokers}, and waits for free space there."),
            to_do: "Free space or enlarge the disk: the new replicas must fit above trialog.balance.min.free.percent. To keep replicas away instead, add the id to trialog.balance.exclude. Removing it again starts another attempt.".to_owned(),
        })
    }
}

impl Observed<'_> {
    fn balance(&self) -> Option<Balance> {
        // The active controller has the newest metadata, and its file decides.
        let mut ids = self.active_controller.into_iter().chain(self.unfenced());
        let settings = ids.find_map(|id| self.settings(id))?;
        let state = &settings.state;
        let topics: BTreeMap<Uuid, &MetadataResponseTopic> = self
            .topics
            .iter()
            .map(|topic| (topic.topic_id, topic))
            .collect();
        let running = Vec::from_iter(
            state
                .running
                .iter()
                .filter_map(|running| self.confirm(running, topics.get(&running.step.topic_id)?)),
        );
        let waiting = |group: &Waiting| {
            let (topic_id, index) = group.example;
            let name = topics.get(&topic_id).and_then(|topic| topic.name.as_ref());
            WaitingMoves {
                reason: group.reason.name(),
                obstacle: group.obstacle,
                partitions: group.partitions,
                example: name.map(|name| format!("{name}-{index}")),
            }
        };
        let notes = [
            self.note_inactive(settings),
            self.note_operator_rate(&running),
            note_old_moves(&running),
        ];
        Some(Balance {
            enabled: state.enabled.iter().map(|reason| reason.name()).collect(),
            paused_until_ms: (settings.pause_until_ms > self.now_ms)
                .then_some(settings.pause_until_ms),
            dead: state.dead.clone(),
            full: state.full.clone(),
            excluded: settings.excluded.clone(),
            running,
            waiting: state.waiting.iter().map(waiting).collect(),
            would_move: preview::would_move(self, settings),
            notes: notes.into_iter().flatten().collect(),
            short_of_space: &state.short_of_space & &self.unfenced().collect(),
            now_ms: self.now_ms,
        })
    }

    /// `None` if the move has ended. Kafka's controller completes it, but leaves it in the state.
    fn confirm(&self, running: &Running, topic: &MetadataResponseTopic) -> Option<RunningMove> {
        let step = &running.step;
        let mut partitions = topic.partitions.iter();
        let replicas = &partitions
            .find(|each| each.partition_index == step.index)?
            .replica_nodes;
        let age_ms = self.now_ms.saturating_sub(running.since_ms).max(0);
        let is_moving = is_in_move(replicas, step);
        let has_just_started = *replicas == step.from && age_ms < JUST_STARTED_MS;
        let name = topic.name.as_ref()?;
        (is_moving || has_just_started).then(|| RunningMove {
            topic: name.to_string(),
            partition: step.index,
            from: step.from.clone(),
            to: step.to.clone(),
            reason: step.reason.name(),
            age_ms,
            rate: step.added().and_then(|id| self.settings(id)?.follower_rate),
        })
    }

    fn note_inactive(&self, settings: &Settings) -> Option<Problem> {
        let enabling = self.brokers_with(|_, settings| !settings.enabled.is_empty())?;
        let controller = self.active_controller?;
        let is_kafka = self
            .probe(controller)
            .is_some_and(|probe| !probe.log_dirs.is_empty() && probe.budgets.is_empty());
        (settings.state.enabled.is_empty() || is_kafka).then(|| Problem {
            what: format!("Warning: trialog.balance is set on {enabling}, but the active controller, node {controller}, does not run self-healing."),
            to_do: "All controllers must run Trialog, and have the property in their own files or from `trialog cluster config`.".to_owned(),
        })
    }

    fn note_operator_rate(&self, running: &[RunningMove]) -> Option<Problem> {
        let throttled = self.brokers_with(|id, settings| {
            let is_target = |each: &RunningMove| each.target() == Some(id);
            settings.has_operator_rate && running.iter().any(is_target)
        })?;
        Some(Problem {
            what: format!("On {throttled}, an operator's throttle rate applies instead of trialog.balance.rate."),
            to_do: "If no reassignment needs it, delete follower.replication.throttled.rate with `trialog cluster config`.".to_owned(),
        })
    }

    /// Names the unfenced brokers whose settings match, if there are any.
    fn brokers_with(&self, matches: impl Fn(i32, &Settings) -> bool) -> Option<String> {
        let ids = self.unfenced().filter(|id| {
            self.settings(*id)
                .is_some_and(|settings| matches(*id, settings))
        });
        name_brokers(&ids.collect())
    }

    fn unfenced(&self) -> impl Iterator<Item = i32> {
        let brokers = self.brokers.iter().filter(|broker| !broker.is_fenced);
        brokers.map(|broker| broker.broker_id)
    }

    fn probe(&self, id: i32) -> Option<&Probe> {
        self.probes.get(&id)?.as_ref().ok()
    }

    fn settings(&self, id: i32) -> Option<&Settings> {
        self.probe(id)?.balance.as_ref()
    }
}

fn note_old_moves(running: &[RunningMove]) -> Option<Problem> {
    let count = running
        .iter()
        .filter(|each| each.age_ms > OLD_MOVE_MS)
        .count();
    (count > 0).then(|| Problem {
        what: format!("{} started over an hour ago.", counted(count, "move")),
        to_do: "A target never catches up if its new replicas together get more writes than the rate. Raise trialog.balance.rate, or lower trialog.balance.moves.per.broker.".to_owned(),
    })
}

/// `broker 1` or `brokers 1,2`.
fn name_brokers(ids: &BTreeSet<i32>) -> Option<String> {
    let plural = if ids.len() == 1 { "" } else { "s" };
    (!ids.is_empty()).then(|| format!("broker{plural} {}", joined(&Vec::from_iter(ids))))
}

fn obstacle_name<S: Serializer>(obstacle: &Obstacle, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(obstacle.name())
}
