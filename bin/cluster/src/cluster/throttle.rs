//! Sets and removes the replication throttles (KIP-73) of a plan, and never changes one that an operator or another tool set.
//!
//! A run may be interrupted and continued from another machine, so the cluster itself records which throttles are ours: each number
//! shows its [`Owner`]. Our rate may replace that of self-healing, which the controller sets again once ours is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_client::admin::Configs;
use trialog_client::balance::RATES;
use trialog_client::configs::{self, Changes, Operation};
use trialog_client::{Client, Error, TopicPartition, reassignments};
use trialog_extension::Owner;
use trialog_terminal::exit;
use trialog_wire::wire::Str;

use super::plan::Move;

/// The side of a replication that a throttle limits. It indexes [`RATES`] and [`LISTS`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Leader,
    Follower,
}

const SIDES: [Side; 2] = [Side::Leader, Side::Follower];
const LISTS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];
/// Within this time after a move, self-healing starts the next one or removes its throttles.
const REVIEW_TIME: Duration = Duration::from_millis(500);

/// The throttles that a cleanup removes.
#[derive(Clone, Copy)]
enum Scope {
    Ours,
    /// Also the throttles of self-healing, which Kafka's controller leaves behind.
    WithLeftovers,
}

impl Scope {
    /// The value of a number whose mark is in this scope.
    fn marked_number(self, text: &str) -> Option<u64> {
        match self {
            Scope::Ours if Owner::of_throttle(text) == Owner::Controller => None,
            Scope::Ours | Scope::WithLeftovers => Owner::marked_number(text),
        }
    }

    fn has_rate(self, configs: &Configs, name: &str) -> bool {
        matches!(configs.get(name), Some(Some(rate)) if self.marked_number(rate).is_some())
    }
}

/// The throttles of a cluster.
pub struct Throttle {
    /// Our limit for each broker and side, in bytes a second.
    pub rate: Option<u64>,
    /// The rates that others set, by broker and side. The value is `None` if the broker hides it.
    foreign: BTreeMap<(i32, Side), Option<u64>>,
    /// The rates that this run or an earlier one set.
    ours: BTreeSet<(i32, Side)>,
    /// The rates that self-healing had set at the start.
    of_controller: BTreeSet<(i32, Side)>,
    /// The lists that each topic had at the start.
    lists: BTreeMap<Str, Configs>,
}

impl Throttle {
    /// Reads the throttles of the live brokers and of `topics`.
    pub fn read(client: &mut Client, topics: &[Str], rate: Option<u64>) -> Result<Throttle, Error> {
        let mut throttle = Throttle {
            rate,
            foreign: BTreeMap::new(),
            ours: BTreeSet::new(),
            of_controller: BTreeSet::new(),
            lists: configs::of_topics(client, topics, &LISTS)?,
        };
        let defaults = configs::of_broker(client, None)?.unwrap_or_default();
        for id in client.retry(Client::brokers)?.into_keys() {
            let configs = configs::of_broker(client, Some(id))?.unwrap_or_default();
            for (side, name) in SIDES.into_iter().zip(RATES) {
                if Scope::Ours.has_rate(&configs, name) {
                    throttle.ours.insert((id, side));
                } else if Scope::WithLeftovers.has_rate(&configs, name) {
                    throttle.of_controller.insert((id, side));
                } else if let Some(value) = configs.get(name).or(defaults.get(name)) {
                    let rate = value.as_ref().and_then(|text| text.trim().parse().ok());
                    throttle.foreign.insert((id, side), rate);
                }
            }
        }
        Ok(throttle)
    }

    /// Whether a rate that we did not set applies instead of ours.
    pub fn is_foreign(&self, broker: i32, side: Side) -> bool {
        self.rate.is_some() && self.foreign.contains_key(&(broker, side))
    }

    /// The rate that will limit a broker, if it is known.
    pub fn effective_rate(&self, broker: i32, side: Side) -> Option<u64> {
        let foreign = self.foreign.get(&(broker, side));
        self.rate.and(foreign.copied().unwrap_or(self.rate))
    }

    /// Sets our rate on the brokers of `moves`. Without a rate, it lifts the throttles of an earlier run.
    pub fn begin(&mut self, client: &mut Client, moves: &[&Move]) -> Result<(), Error> {
        let Some(rate) = self.rate else {
            return self.remove(client, &BTreeSet::new(), Scope::Ours);
        };
        let mut brokers: BTreeMap<i32, BTreeSet<Side>> = BTreeMap::new();
        for side in SIDES {
            for id in moves.iter().flat_map(|step| throttled(step, side)) {
                if !self.is_foreign(id, side) {
                    brokers.entry(id).or_default().insert(side);
                }
            }
        }
        for (id, sides) in brokers {
            let changes = rate_changes(&sides, &Operation::Set(Owner::Command.rate(rate)));
            if configs::alter_broker(client, Some(id), &changes)? {
                self.ours.extend(sides.into_iter().map(|side| (id, side)));
            }
        }
        Ok(())
    }

    /// Adds the replicas of `moves` to the lists of their topics with `Operation::Append`, or removes them with `Operation::Subtract`.
    pub fn update_lists(
        &self,
        client: &mut Client,
        moves: &[&Move],
        operation: fn(String) -> Operation,
    ) -> Result<(), Error> {
        let mut entries: BTreeMap<(&Str, &str), Vec<String>> = BTreeMap::new();
        for step in moves.iter().filter(|_| self.rate.is_some()) {
            let TopicPartition { topic, index } = &step.partition;
            for (side, name) in SIDES.into_iter().zip(LISTS) {
                let list = self.lists.get(topic).and_then(|lists| lists.get(name));
                // The wildcard covers all replicas, and must stand alone.
                if matches!(list, Some(Some(list)) if list.trim() == "*") {
                    continue;
                }
                for id in throttled(step, side) {
                    let entry = Owner::Command.entry(*index, id);
                    entries.entry((topic, name)).or_default().push(entry);
                }
            }
        }
        let mut changes: BTreeMap<Str, Changes> = BTreeMap::new();
        for ((topic, name), entries) in entries {
            let of_topic = changes.entry(topic.clone()).or_default();
            of_topic.insert(name.to_owned(), operation(entries.join(",")));
        }
        configs::alter_topics(client, &changes)
    }

    /// Removes our throttles, except those of another run that is still moving partitions.
    /// If nothing moves, it also removes those of self-healing.
    pub fn end(&mut self, client: &mut Client) -> Result<(), Error> {
        let mut moving = client.retry(reassignments::list)?;
        let mut scope = Scope::Ours;
        if moving.is_empty() && self.had_controller_throttles() {
            std::thread::sleep(REVIEW_TIME);
            moving = client.retry(reassignments::list)?;
            if moving.is_empty() {
                scope = Scope::WithLeftovers;
                self.ours.append(&mut self.of_controller);
            }
        }
        self.remove(client, &moving.into_keys().collect(), scope)
    }

    fn had_controller_throttles(&self) -> bool {
        let mut lists = self
            .lists
            .values()
            .flat_map(|lists| lists.values().flatten());
        !self.of_controller.is_empty()
            || lists.any(|list| {
                list.split(',')
                    .any(|entry| Owner::of_throttle(entry) == Owner::Controller)
            })
    }

    /// Removes our list entries except those of `spared`. Then removes our rates, unless an entry is left.
    fn remove(
        &mut self,
        client: &mut Client,
        spared: &BTreeSet<TopicPartition>,
        scope: Scope,
    ) -> Result<(), Error> {
        let topics = Vec::from_iter(self.lists.keys().cloned());
        let (mut changes, mut is_in_use) = (BTreeMap::<Str, Changes>::new(), false);
        for (topic, lists) in configs::of_topics(client, &topics, &LISTS)? {
            for (name, list) in lists {
                let operation = list_cleanup(&list.unwrap_or_default(), scope, |index| {
                    let is_spared = spared.contains(&TopicPartition::new(&topic, index));
                    is_in_use |= is_spared;
                    is_spared
                });
                if let Some(operation) = operation {
                    let of_topic = changes.entry(topic.clone()).or_default();
                    of_topic.insert(name, operation);
                }
            }
        }
        configs::alter_topics(client, &changes)?;
        match is_in_use {
            true => Ok(()),
            false => self.remove_rates(client, scope),
        }
    }

    fn remove_rates(&mut self, client: &mut Client, scope: Scope) -> Result<(), Error> {
        let ours = std::mem::take(&mut self.ours);
        for id in BTreeSet::from_iter(ours.iter().map(|(id, _)| *id)) {
            let Some(configs) = configs::of_broker(client, Some(id))? else {
                exit::say(format_args!(
                    "broker {id} is down and keeps its throttle rate. Run the command again when it is back."
                ));
                continue;
            };
            // An operator may have replaced our rate meanwhile. Older versions of Kafka hide the value.
            let is_ours = |side: &Side| {
                let name = RATES[*side as usize];
                let is_hidden = configs.get(name) == Some(&None);
                scope.has_rate(&configs, name) || (is_hidden && ours.contains(&(id, *side)))
            };
            let sides = BTreeSet::from_iter(SIDES.into_iter().filter(is_ours));
            if !sides.is_empty() {
                let changes = rate_changes(&sides, &Operation::Delete);
                configs::alter_broker_until(client, Some(id), &changes, |current| {
                    changes
                        .keys()
                        .all(|name| current.get(name) != configs.get(name))
                })?;
            }
        }
        Ok(())
    }
}

/// The brokers that send or receive the data of a move. Any old replica may lead meanwhile.
fn throttled(step: &Move, side: Side) -> Vec<i32> {
    let added = Vec::from_iter(step.replicas.added());
    match side {
        Side::Leader if !added.is_empty() => step.replicas.from.clone(),
        Side::Leader | Side::Follower => added,
    }
}

fn rate_changes(sides: &BTreeSet<Side>, operation: &Operation) -> Changes {
    let change = |side: &Side| (RATES[*side as usize].to_owned(), operation.clone());
    sides.iter().map(change).collect()
}

/// The operation that removes our entries from a list. It deletes a list that has no others.
fn list_cleanup(
    list: &str,
    scope: Scope,
    mut is_spared: impl FnMut(i32) -> bool,
) -> Option<Operation> {
    let entries = list.split(',').map(str::trim);
    let entries = entries.filter(|entry| !entry.is_empty());
    let (removed, kept): (Vec<&str>, Vec<&str>) = entries.partition(|entry| {
        let index = scope.marked_number(entry);
        let index = index.and_then(|index| i32::try_from(index).ok());
        index.is_some_and(|index| !is_spared(index))
    });
    match (&removed[..], &kept[..]) {
        (_, []) => Some(Operation::Delete),
        ([], _) => None,
        _ => Some(Operation::Subtract(removed.join(","))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_entries_are_removed_from_a_list() {
        let cleanup = |list| match list_cleanup(list, Scope::Ours, |index| index == 7) {
            None => "nothing".to_owned(),
            Some(Operation::Subtract(entries)) => entries,
            Some(Operation::Delete) => "delete".to_owned(),
            Some(Operation::Set(_) | Operation::Append(_)) => panic!("{list}"),
        };
        assert_eq!(cleanup("00:1,010:2"), "delete");
        assert_eq!(cleanup(""), "delete");
        assert_eq!(cleanup("0:1,00:1,10:2,03:2,07:1"), "00:1,03:2");
        assert_eq!(cleanup("0:1,07:1"), "nothing");
        assert_eq!(cleanup("*"), "nothing");
        assert_eq!(cleanup("000:1,003:2,03:2"), "03:2");
    }

    #[test]
    fn entries_of_self_healing_keep_no_rate_and_are_removed_only_as_leftovers() {
        let list = "000:1,003:2";
        assert!(list_cleanup(list, Scope::Ours, |_| panic!("counted as ours")).is_none());
        let cleanup = list_cleanup(list, Scope::WithLeftovers, |_| false);
        assert!(matches!(cleanup, Some(Operation::Delete)));
    }
}
