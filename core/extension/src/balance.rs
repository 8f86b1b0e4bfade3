//! The terms of self-healing, and the state that the active controller publishes about it.
//!
//! The state is the value of a cluster-wide broker property, so it needs no metadata record of its
//! own. The next controller continues from it, and brokers, metrics and `trialog status` read it.
//! It is a list of words, and a reader skips those that it does not know:
//!
//! ```text
//! enabled=dead-brokers dead=3 move=dead-brokers:TOPIC_ID:0:1,2,3:1,2,4:1798761600000
//! wait=dead-brokers:queued:17:TOPIC_ID:5
//! ```

use std::collections::BTreeSet;
use std::fmt;

use trialog_wire::ids::Uuid;

/// Why a partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The partition has a replica on a dead broker, or in a dead log directory.
    DeadBroker,
    /// A broker lacks its share of the replicas.
    NewBroker,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Reason; 2] = [Reason::DeadBroker, Reason::NewBroker];

    /// The item of `trialog.balance` that enables such moves.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Reason::DeadBroker => "dead-brokers",
            Reason::NewBroker => "new-brokers",
        }
    }

    /// The inverse of [`Reason::name`].
    #[must_use]
    pub fn parse(name: &str) -> Option<Reason> {
        Reason::ALL.into_iter().find(|each| each.name() == name)
    }
}

/// Why a move waits. [`Obstacle::explanation`] describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Obstacle {
    Queued,
    Paused,
    Outage,
    NotDeadYet,
    BrokerDown,
    Operator,
    NoLeader,
    OutOfSync,
    NoTarget,
    Racks,
}

impl Obstacle {
    /// All obstacles.
    pub const ALL: [Obstacle; 10] = [
        Obstacle::Queued,
        Obstacle::Paused,
        Obstacle::Outage,
        Obstacle::NotDeadYet,
        Obstacle::BrokerDown,
        Obstacle::Operator,
        Obstacle::NoLeader,
        Obstacle::OutOfSync,
        Obstacle::NoTarget,
        Obstacle::Racks,
    ];

    /// Its name in the state, in logs and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Obstacle::Queued => "queued",
            Obstacle::Paused => "paused",
            Obstacle::Outage => "outage",
            Obstacle::NotDeadYet => "not-dead-yet",
            Obstacle::BrokerDown => "broker-down",
            Obstacle::Operator => "operator",
            Obstacle::NoLeader => "no-leader",
            Obstacle::OutOfSync => "out-of-sync",
            Obstacle::NoTarget => "no-target",
            Obstacle::Racks => "racks",
        }
    }

    /// Completes the sentence "The move waits because".
    #[must_use]
    pub fn explanation(self) -> &'static str {
        match self {
            Obstacle::Queued => "other moves run first",
            Obstacle::Paused => "self-healing is paused",
            Obstacle::Outage => "a third of the brokers or more are down",
            Obstacle::NotDeadYet => {
                "the broker or its log directory has not been down for trialog.balance.delay.ms"
            }
            Obstacle::BrokerDown => "a broker with replicas is down",
            Obstacle::Operator => "an operator's reassignment runs, or has just ended",
            Obstacle::NoLeader => "the partition has no leader",
            Obstacle::OutOfSync => "a replica of the partition is out of sync",
            Obstacle::NoTarget => "no other broker can take the replica",
            Obstacle::Racks => "the replicas would span fewer racks",
        }
    }

    /// The inverse of [`Obstacle::name`].
    #[must_use]
    pub fn parse(name: &str) -> Option<Obstacle> {
        Obstacle::ALL.into_iter().find(|each| each.name() == name)
    }
}

/// A reassignment that replaces one replica, or only changes their order.
///
/// It ends in the same record in which the new replica joins the ISR. Until then no commit depends
/// on that replica, so a cancellation loses nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// Why the partition moves.
    pub reason: Reason,
    /// The topic.
    pub topic_id: Uuid,
    /// The partition.
    pub index: i32,
    /// The replicas before the move.
    pub from: Vec<i32>,
    /// The replicas after it.
    pub to: Vec<i32>,
}

impl Move {
    /// The broker that gets a replica.
    #[must_use]
    pub fn added(&self) -> Option<i32> {
        self.to.iter().copied().find(|id| !self.from.contains(id))
    }

    /// The broker that loses its replica.
    #[must_use]
    pub fn removed(&self) -> Option<i32> {
        self.from.iter().copied().find(|id| !self.to.contains(id))
    }
}

/// A move that the controller has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    /// The move.
    pub step: Move,
    /// When it started, in milliseconds since 1970.
    pub since_ms: i64,
}

/// All moves that have the same reason and obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// Why the partitions should move.
    pub reason: Reason,
    /// Why they wait.
    pub obstacle: Obstacle,
    /// Their number.
    pub partitions: usize,
    /// The topic and the index of one waiting partition.
    pub example: (Uuid, i32),
}

impl Waiting {
    /// Adds these moves to the matching group of a sorted list.
    pub fn add_to(self, groups: &mut Vec<Waiting>) {
        let key = |group: &Waiting| (group.reason, group.obstacle);
        match groups.binary_search_by_key(&key(&self), key) {
            Ok(at) => groups[at].partitions = groups[at].partitions.saturating_add(self.partitions),
            Err(at) => groups.insert(at, self),
        }
    }
}

/// The value of `trialog.balance.state`. The property is absent while this is the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// `trialog.balance`, as the active controller has it.
    pub enabled: BTreeSet<Reason>,
    /// The dead brokers that still have replicas.
    pub dead: BTreeSet<i32>,
    /// The brokers that have recently given up a new replica, for lack of space or of a directory.
    pub full: BTreeSet<i32>,
    /// The brokers in `full` that have not reported enough free space since.
    pub short_of_space: BTreeSet<i32>,
    /// Moves for a new broker have begun, and continue until the counts are even.
    pub is_rebalancing: bool,
    /// A move stays listed for a moment after its end, and for as long as Kafka's controller leads.
    pub running: Vec<Running>,
    /// Sorted by reason and obstacle.
    pub waiting: Vec<Waiting>,
}

impl State {
    /// The name of the property.
    pub const PROPERTY: &str = "trialog.balance.state";

    /// Reads the value of the property.
    #[must_use]
    pub fn parse(text: &str) -> State {
        let mut state = State::default();
        for word in text.split_ascii_whitespace() {
            state.read_word(word);
        }
        state
    }

    fn read_word(&mut self, word: &str) -> Option<()> {
        let (key, value) = word.split_once('=')?;
        match (key, &Vec::from_iter(value.split(':'))[..]) {
            ("enabled", [reason]) => self.enabled.extend(Reason::parse(reason)),
            ("dead", [id]) => self.dead.extend(parse_ids(id)?),
            ("full", [id]) => self.full.extend(parse_ids(id)?),
            ("short", [id]) => self.short_of_space.extend(parse_ids(id)?),
            ("rebalancing", ["true"]) => self.is_rebalancing = true,
            ("move", [reason, topic_id, index, from, to, since, ..]) => {
                let step = Move {
                    reason: Reason::parse(reason)?,
                    topic_id: topic_id.parse().ok()?,
                    index: index.parse().ok()?,
                    from: parse_ids(from)?,
                    to: parse_ids(to)?,
                };
                let since_ms = since.parse().ok()?;
                self.running.push(Running { step, since_ms });
            }
            ("wait", [reason, obstacle, partitions, topic_id, index, ..]) => {
                self.waiting.push(Waiting {
                    reason: Reason::parse(reason)?,
                    obstacle: Obstacle::parse(obstacle)?,
                    partitions: partitions.parse().ok()?,
                    example: (topic_id.parse().ok()?, index.parse().ok()?),
                });
            }
            _ => {}
        }
        Some(())
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let enabled = self.enabled.iter().map(|reason| reason.name());
        let mut words = Vec::from_iter(enabled.map(|name| format!("enabled={name}")));
        for (key, ids) in [
            ("dead", &self.dead),
            ("full", &self.full),
            ("short", &self.short_of_space),
        ] {
            if !ids.is_empty() {
                words.push(format!("{key}={}", joined(ids)));
            }
        }
        if self.is_rebalancing {
            words.push("rebalancing=true".to_owned());
        }
        for Running { step, since_ms } in &self.running {
            let (reason, from, to) = (step.reason.name(), joined(&step.from), joined(&step.to));
            let (topic_id, index) = (step.topic_id, step.index);
            words.push(format!(
                "move={reason}:{topic_id}:{index}:{from}:{to}:{since_ms}"
            ));
        }
        for group in &self.waiting {
            let (reason, obstacle) = (group.reason.name(), group.obstacle.name());
            let (count, (topic_id, index)) = (group.partitions, group.example);
            words.push(format!(
                "wait={reason}:{obstacle}:{count}:{topic_id}:{index}"
            ));
        }
        f.write_str(&words.join(" "))
    }
}

fn parse_ids(text: &str) -> Option<Vec<i32>> {
    text.split(',').map(|id| id.parse().ok()).collect()
}

fn joined<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    Vec::from_iter(ids.into_iter().map(i32::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = "enabled=dead-brokers enabled=new-brokers dead=3,7 full=5,6 short=5 rebalancing=true \
        move=dead-brokers:AAAAAAAAAAAAAAAAAAAAAQ:0:1,2,3:4,1,2:1000 \
        wait=new-brokers:broker-down:17:AAAAAAAAAAAAAAAAAAAAAQ:5";

    #[test]
    fn the_stored_state_is_read_and_written_unchanged() {
        let state = State::parse(STORED);
        let step = &state.running[0].step;
        assert_eq!((step.removed(), step.added()), (Some(3), Some(4)));
        assert_eq!(state.to_string(), STORED);
    }

    #[test]
    fn unknown_and_malformed_words_are_skipped() {
        let text = format!("later=1 move=dead-brokers:x {STORED} dead=a wait= =");
        assert_eq!(State::parse(&text), State::parse(STORED));
    }
}
