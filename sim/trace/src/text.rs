//! Events as lines of text and of JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::members::short_id;
use trialog_sim_base::text::printable;

use crate::event::{Change, Event, Group, Kind, Member, Message, Partition, Replica, Role, Status};
use crate::phrases::{field, list, offsets};
use crate::prose::prose;

/// A wait or a network delay is worth mentioning from this length on.
pub const SLOW: u64 = 100 * MILLISECOND;

impl Event {
    /// One line of JSON: the fields, and the description as `text`.
    #[must_use]
    pub fn json(&self) -> String {
        #[derive(Serialize)]
        struct Line<'a> {
            #[serde(flatten)]
            event: &'a Event,
            text: String,
        }
        let line = Line {
            event: self,
            text: self.sentence(None),
        };
        serde_json::to_string(&line).expect("all keys are strings")
    }

    /// The node or client that acts, or both ends of a message.
    pub fn actor(&self) -> String {
        let name = |id: Option<i32>| {
            id.map(|id| format!("node {id}"))
                .or_else(|| self.client.clone())
        };
        let here = name(self.node).unwrap_or_default();
        match &self.kind {
            Kind::Message(message) => {
                let there = name(message.peer).unwrap_or_else(|| "unknown".to_owned());
                match message.outgoing {
                    true => format!("{here} → {there}"),
                    false => format!("{there} → {here}"),
                }
            }
            Kind::Partition(_)
            | Kind::PartitionDeleted
            | Kind::Config { .. }
            | Kind::Broker { .. } => "METADATA".to_owned(),
            Kind::Fault(_) => format!("FAULT {here}"),
            Kind::Decision(_) => format!("DECISION {here}"),
            Kind::Violation { invariant, .. } => format!("VIOLATED {invariant}"),
            _ => here,
        }
    }

    /// The actor, the subject unless it is `implied`, and the description.
    pub(crate) fn sentence(&self, implied: Option<&str>) -> String {
        self.headed(implied, self.description())
    }

    /// [`Event::sentence`] with another description.
    pub(crate) fn headed(&self, implied: Option<&str>, description: String) -> String {
        let partition = self
            .partition
            .as_ref()
            .filter(|_| !matches!(self.kind, Kind::Group(_) | Kind::Transaction(_)));
        let transaction = self
            .transactional_id
            .as_ref()
            .filter(|_| matches!(self.kind, Kind::Decision(_)));
        let subjects = [
            self.group.as_ref(),
            self.topic.as_ref(),
            partition,
            transaction,
        ]
        .into_iter()
        .flatten();
        let mut head = self.actor();
        for subject in subjects.filter(|subject| Some(subject.as_str()) != implied) {
            head += &format!(" [{subject}]");
        }
        match head.is_empty() {
            true => description,
            false => format!("{head}: {description}"),
        }
    }

    pub(crate) fn description(&self) -> String {
        match &self.kind {
            Kind::Fault(fault) => fault.to_string(),
            Kind::Phase(phase) => phase.to_string(),
            Kind::Process { status } => format!("is {status}"),
            Kind::Replica(change) => replica(change),
            Kind::Partition(change) => partition(&change.now, change.before.as_ref()),
            Kind::PartitionDeleted => "deleted".to_owned(),
            Kind::Broker {
                status,
                broker_epoch,
                is_registration,
            } => {
                let verb = if *is_registration {
                    "registers and is"
                } else {
                    "is"
                };
                format!(
                    "broker {} {verb} {status}, broker epoch {broker_epoch}",
                    or_none(self.node)
                )
            }
            Kind::Config { properties } => {
                let properties = properties
                    .iter()
                    .map(|(name, value)| format!("{name}={value}"));
                let broker = self
                    .node
                    .map(|id| format!(" of broker {id}"))
                    .unwrap_or_default();
                format!("properties{broker} {}", list(properties))
            }
            Kind::Settings { properties } => format!(
                "runs with {}",
                list(
                    properties
                        .iter()
                        .map(|(name, value)| format!("{name}={value}"))
                )
            ),
            Kind::Voters { voters } => format!("uses the voters {}", list(voters)),
            Kind::Coordinator { status } => format!("group coordinator {status}"),
            Kind::Group(change) => group(change),
            Kind::Offsets { offsets } => {
                let offsets = offsets.iter().map(|(partition, offset)| match offset {
                    Some(offset) => format!("stores offset {offset} for {partition}"),
                    None => format!("removes the offset of {partition}"),
                });
                offsets.collect::<Vec<_>>().join(", ")
            }
            Kind::Transaction(transaction) => {
                transaction.describe(self.transactional_id.as_deref().unwrap_or_default())
            }
            Kind::Batch(batch) => batch.to_string(),
            Kind::Cleaning(step) => step.to_string(),
            Kind::Recovery(step) => step.to_string(),
            Kind::Message(message) => message.to_string(),
            Kind::Disk { start, end, synced } => {
                format!(
                    "the segment files reach from {start} to {end}; a power loss would keep them up to {synced}"
                )
            }
            Kind::File {
                name, bytes: None, ..
            } => format!("{name} is gone"),
            Kind::File {
                name,
                bytes: Some(bytes),
                synced_bytes,
            } => format!("{name} has {bytes} bytes, {synced_bytes} synced"),
            Kind::Decision(decision) => decision.to_string(),
            Kind::Log { message } => message.clone(),
            Kind::Violation { message, .. } => prose(message),
            Kind::Io { detail } => detail.clone(),
        }
    }
}

/// A line of the event log.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, nanos) = (self.at_ns / SECOND, self.at_ns % SECOND);
        write!(
            f,
            "{seconds:>4}.{nanos:09} {}",
            printable(self.sentence(None))
        )
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.api)?;
        if self.response {
            f.write_str(" response")?;
        }
        if let Some(result) = &self.body.result {
            write!(f, " {result}")?;
        }
        if let Some([first, last]) = self.body.offsets {
            write!(f, " for {}", offsets(first, last))?;
        }
        for (nth, (name, value)) in self.body.fields.iter().enumerate() {
            write!(
                f,
                "{} {}",
                if nth == 0 { "," } else { "" },
                field(name, value)
            )?;
        }
        let slow = |ns: Option<u64>| ns.filter(|ns| *ns >= SLOW).map(|ns| ns / MILLISECOND);
        if let Some(ms) = slow(self.latency_ns) {
            write!(f, " (after {ms} ms)")?;
        }
        match slow(self.transit_ns) {
            Some(ms) if self.outgoing => write!(f, " (will arrive {ms} ms later)"),
            Some(ms) => write!(f, " (arrives now, sent {ms} ms ago)"),
            None if self.undelivered => f.write_str(" (not delivered)"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has {}", list(&self.assigned))?;
        if let Some(epoch) = self.epoch {
            write!(f, " in epoch {epoch}")?;
        }
        match self
            .target
            .as_ref()
            .filter(|target| **target != self.assigned)
        {
            Some(target) => write!(f, ", target {}", list(target)),
            None => Ok(()),
        }
    }
}

/// A time such as `12.345 s`.
pub fn seconds(ns: u64) -> String {
    format!("{}.{:03} s", ns / SECOND, ns % SECOND / MILLISECOND)
}

fn or_none(node: Option<i32>) -> String {
    node.map_or("none".to_owned(), |id| id.to_string())
}

fn replica(Change { now, before }: &Change<Replica>) -> String {
    let Replica {
        epoch,
        end,
        synced,
        high_watermark,
        last_epoch,
        ..
    } = now;
    let mut parts = Vec::new();
    if before
        .as_ref()
        .is_none_or(|before| !now.has_role_of(before))
    {
        parts.push(match now.role {
            Role::Leader => format!("leads in epoch {epoch}"),
            Role::Follower => format!("follows node {} in epoch {epoch}", or_none(now.leader)),
            Role::Leaderless => format!("knows no leader in epoch {epoch}"),
            Role::Offline => return "takes its replica offline".to_owned(),
            Role::Removed => return "removes its replica".to_owned(),
        });
    }
    if let Some(before) = before {
        if now.isr != before.isr {
            parts.push(format!("applies ISR {:?}", now.isr));
        }
        match &now.proposed_isr {
            proposed if *proposed == before.proposed_isr => {}
            Some(isr) => parts.push(format!("proposes ISR {isr:?}")),
            None if now.isr == before.isr => parts.push("drops its ISR proposal".to_owned()),
            None => {}
        }
        if now.start != before.start {
            parts.push(format!(
                "moves the log start {} → {}",
                before.start, now.start
            ));
        }
        if *end < before.end {
            parts.push(format!("TRUNCATES {}", offsets(*end, before.end - 1)));
        } else if *end > before.end.max(now.start) {
            parts.push(format!(
                "appends {}",
                offsets(before.end.max(now.start), end - 1)
            ));
        }
        if *synced > before.synced {
            parts.push("syncs".to_owned());
        }
        if *high_watermark != before.high_watermark {
            parts.push(format!(
                "moves the high watermark {} → {high_watermark}",
                before.high_watermark
            ));
        }
    }
    if parts.is_empty() {
        parts.push("updates its log".to_owned());
    }
    format!(
        "{} (end {end}, synced {synced}, HW {high_watermark}, last epoch {last_epoch})",
        parts.join(", ")
    )
}

/// The metadata of a partition, with an arrow in each field that differs from `before`.
pub fn partition(now: &Partition, before: Option<&Partition>) -> String {
    let fields = partition_fields(now, before, |name, value| value != "[]" || name == "ISR");
    format!("{fields}, partition epoch {}", now.partition_epoch)
}

/// As [`partition`], with only the leader, the ISR and the fields that have changed.
pub fn partition_change(Change { now, before }: &Change<Partition>) -> String {
    partition_fields(now, before.as_ref(), |name, _| {
        matches!(name, "leader" | "ISR") || (name == "replicas" && before.is_none())
    })
}

/// `shows` takes the name and the value of each unchanged field.
fn partition_fields(
    now: &Partition,
    before: Option<&Partition>,
    shows: impl Fn(&str, &str) -> bool,
) -> String {
    let fields = |state: &Partition| {
        [
            ("leader", or_none(state.leader)),
            ("epoch", state.epoch.to_string()),
            ("ISR", list(&state.isr)),
            ("ELR", list(&state.elr)),
            ("last known ELR", list(&state.last_known_elr)),
            ("replicas", list(&state.replicas)),
            ("adding", list(&state.adding)),
            ("removing", list(&state.removing)),
        ]
    };
    let label = match before.and_then(|before| Some((now.unclean_leader(before)?, before))) {
        Some((leader, before)) if before.last_known_elr.contains(&leader) => {
            "unclean election of the last known leader: ".to_owned()
        }
        Some((leader, _)) => {
            format!("UNCLEAN ELECTION of broker {leader}, which may lack committed records: ")
        }
        None => String::new(),
    };
    let mut parts = Vec::new();
    for ((name, new), (_, old)) in fields(now).into_iter().zip(fields(before.unwrap_or(now))) {
        if new != old {
            parts.push(format!("{name} {old} → {new}"));
        } else if shows(name, &new) {
            parts.push(format!("{name} {new}"));
        }
    }
    label + &parts.join(", ")
}

/// A member id, with its client id unless it starts with that.
pub fn member_name(id: &str, member: &Member) -> String {
    match id.starts_with(&member.client) {
        true => short_id(id).to_owned(),
        false => format!("{} ({})", short_id(id), member.client),
    }
}

fn group(Change { now, before }: &Change<Group>) -> String {
    let mut text = format!("after a {} the group is {}", now.cause, now.state);
    if let Some(epoch) = now.epoch {
        text += &format!(" in epoch {epoch}");
    }
    for (id, member) in before.iter().flat_map(|before| &before.members) {
        if !now.members.contains_key(id) {
            text += &format!("; {} is removed", member_name(id, member));
        }
    }
    for (id, member) in &now.members {
        let name = member_name(id, member);
        match before.as_ref().map(|before| before.members.get(id)) {
            Some(None) => text += &format!("; {name} joins and {member}"),
            // A rebalancing classic group is described without assignments.
            Some(Some(old)) if old == member || (now.epoch.is_none() && now.state != "Stable") => {}
            _ => text += &format!("; {name} {member}"),
        }
    }
    let mut owners = BTreeMap::new();
    for (id, member) in &now.members {
        for partition in &member.assigned {
            if let Some(other) = owners.insert(partition, id) {
                text += &format!(
                    "; {partition} belongs to both {} and {}",
                    short_id(other),
                    short_id(id)
                );
            }
        }
    }
    text
}
