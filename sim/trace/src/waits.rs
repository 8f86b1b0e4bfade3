//! Says what waits for what when a log makes no progress, and which decision came last.
//!
//! A stall leaves no event: the last thing that happened is often a minute before the violation, and
//! looks harmless. So these lines start from the final state of the replicas, and work back.

use std::collections::BTreeMap;

use trialog_sim_base::clock::SECOND;

use crate::decision::Decision;
use crate::event::{Event, Kind, METADATA_LOG, Partition, Replica, Role, Status};
use crate::phrases::list;
use crate::text::seconds;

/// Under load, a follower is always a little behind. It waits only if it has not changed for so long.
const UNCHANGED_MIN: u64 = SECOND;
const WAITS_MAX: usize = 3;

/// The last state of a log and its nodes.
#[derive(Default)]
struct State<'a> {
    /// Of the nodes that run, each with the time of its last change.
    replicas: BTreeMap<i32, (&'a Replica, u64)>,
    /// `None` for the metadata log.
    partition: Option<&'a Partition>,
    broker_statuses: BTreeMap<i32, &'static str>,
}

struct Wait {
    text: String,
    /// The decisions that bear on it.
    decider: Decider,
}

#[derive(Clone, Copy)]
enum Decider {
    /// Those of this node about its records.
    Replica(i32),
    /// Those of any node about this follower or broker.
    About(i32),
    /// Those about the log that concern no records, such as elections.
    Leadership,
}

/// One sentence for each wait in `log` at the time `now`. `events` end there.
pub fn waits(events: &[Event], log: &str, now: u64) -> Vec<String> {
    let waits = State::after(events, log).waits(now);
    let sentences = waits.into_iter().take(WAITS_MAX).map(|wait| {
        let decisions = events.iter().filter_map(|event| match &event.kind {
            Kind::Decision(decision) if wait.decider.covers(event, decision, log) => {
                Some((seconds(event.at_ns), event.node?, &**decision))
            }
            _ => None,
        });
        let cause = last_decision(decisions).unwrap_or_default();
        format!("WAIT: {}. {cause}", wait.text)
    });
    sentences.collect()
}

/// Describes the last of `decisions`, and since when it has been repeated. Each comes with its time
/// and its node.
pub fn last_decision<'a>(
    decisions: impl DoubleEndedIterator<Item = (String, i32, &'a Decision)>,
) -> Option<String> {
    let mut decisions = decisions.rev();
    let (time, node, last) = decisions.next()?;
    let is_same = |(_, other_node, other): &(String, i32, &Decision)| {
        (*other_node, other.action, other.start, other.end)
            == (node, last.action, last.start, last.end)
    };
    let repeats = match decisions.take_while(is_same).enumerate().last() {
        Some((index, (since, ..))) => format!(" [{} times in a row since {since}]", index + 2),
        None => String::new(),
    };
    Some(format!(
        "The last decision on it, at {time}: node {node} {last}{repeats}"
    ))
}

impl<'a> State<'a> {
    fn after(events: &'a [Event], log: &str) -> State<'a> {
        let mut state = State::default();
        for event in events {
            match (&event.kind, event.node) {
                (Kind::Replica(change), Some(node)) if event.concerns(log) => {
                    state.replicas.insert(node, (&change.now, event.at_ns));
                }
                (Kind::Process { status }, Some(node)) if *status == Status::Down => {
                    state.replicas.remove(&node);
                }
                (Kind::Broker { status, .. }, Some(node)) if log != METADATA_LOG => {
                    state.broker_statuses.insert(node, status);
                }
                (Kind::Partition(change), _) if event.concerns(log) => {
                    state.partition = Some(&change.now);
                }
                _ => {}
            }
        }
        (state.replicas).retain(|_, (replica, _)| replica.role != Role::Removed);
        state
    }

    fn waits(&self, now: u64) -> Vec<Wait> {
        let leaders = self.replicas.iter();
        let leaders = leaders.filter(|(_, (replica, _))| replica.role == Role::Leader);
        let Some((&id, &(leader, changed_at))) =
            leaders.max_by_key(|(_, (replica, _))| replica.epoch)
        else {
            return Vec::from_iter(self.wait_for_leader());
        };
        let is_unchanged = |changed_at: u64| changed_at + UNCHANGED_MIN <= now;
        let followers = self.replicas.iter();
        let followers = followers.filter(|(node, (_, at))| **node != id && is_unchanged(*at));
        let of_followers = followers
            .filter_map(|(node, (follower, _))| self.wait_of_follower(*node, follower, id, leader));
        let of_leader = wait_of_leader(id, leader).filter(|_| is_unchanged(changed_at));
        of_followers.chain(of_leader).collect()
    }

    fn wait_for_leader(&self) -> Option<Wait> {
        let text = match self.partition {
            None if self.replicas.is_empty() => return None,
            None => "the voters wait for an election".to_owned(),
            Some(Partition {
                leader: Some(node), ..
            }) => format!("the partition waits for node {node} to lead, as the metadata says"),
            Some(Partition { isr, elr, .. }) => format!(
                "the partition waits for the controller to elect a leader from the ISR {} or the ELR {}",
                list(isr),
                list(elr)
            ),
        };
        let decider = Decider::Leadership;
        Some(Wait { text, decider })
    }

    fn wait_of_follower(
        &self,
        node: i32,
        follower: &Replica,
        leader_id: i32,
        leader: &Replica,
    ) -> Option<Wait> {
        let status = self.broker_statuses.get(&node).copied();
        let is_outside_isr = (self.partition).is_some_and(|partition| {
            !partition.isr.contains(&node) && leader.proposed_isr.is_none()
        });
        let (what, decider) = if follower.role == Role::Offline {
            ("its offline log".to_owned(), Decider::Replica(node))
        } else if let Some(status) = status.filter(|status| *status != "active") {
            let what = format!("the controller, in whose metadata it is {status}");
            (what, Decider::About(node))
        } else if (follower.leader, follower.epoch) != (Some(leader_id), leader.epoch) {
            let epoch = leader.epoch;
            let what = format!("the news that node {leader_id} leads in epoch {epoch}");
            (what, Decider::Leadership)
        } else if (follower.end, follower.last_epoch) != (leader.end, leader.last_epoch) {
            let what = format!(
                "records of node {leader_id}: its log ends at {} in epoch {}, and the leader's at {} in epoch {}",
                follower.end, follower.last_epoch, leader.end, leader.last_epoch
            );
            (what, Decider::Replica(node))
        } else if is_outside_isr {
            let what =
                format!("node {leader_id} to add it to the ISR, although it has all records");
            (what, Decider::About(node))
        } else if follower.high_watermark < leader.high_watermark {
            let offset = leader.high_watermark;
            let what = format!("node {leader_id} to send the high watermark {offset}");
            (what, Decider::About(node))
        } else {
            return None;
        };
        let text = format!("node {node} waits for {what}");
        Some(Wait { text, decider })
    }
}

fn wait_of_leader(node: i32, leader: &Replica) -> Option<Wait> {
    let Replica {
        high_watermark,
        end,
        synced,
        ..
    } = *leader;
    let (what, decider) = if let Some(isr) = &leader.proposed_isr {
        let what = format!("the controller to accept the ISR {}", list(isr));
        (what, Decider::Leadership)
    } else if synced < end && high_watermark == synced {
        let what = format!("its disk to sync the offsets from {synced}");
        (what, Decider::Replica(node))
    } else if high_watermark < end {
        let what = format!("enough replicas to confirm the offsets from {high_watermark}");
        (what, Decider::Replica(node))
    } else {
        return None;
    };
    let text = format!("node {node} leads, and waits for {what}");
    Some(Wait { text, decider })
}

impl Decider {
    fn covers(self, event: &Event, decision: &Decision, log: &str) -> bool {
        let follower = decision.number("follower");
        match self {
            _ if decision.is_passive() => false,
            Decider::Replica(node) => {
                event.concerns(log) && event.node == Some(node) && decision.concerns_own_records()
            }
            Decider::About(node) => {
                (event.concerns(log) && follower == Some(node.into()))
                    || decision.broker == Some(node)
            }
            Decider::Leadership => {
                event.concerns(log)
                    && decision.start.is_none()
                    && follower.is_none()
                    && decision.activity.is_none()
            }
        }
    }
}
