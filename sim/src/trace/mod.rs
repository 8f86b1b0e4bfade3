//! The story of a broken promise, in so few lines that a person reads them.
//!
//! Whoever wants it runs the seed once more with what the promise was about: [`world`](crate::world) tells what passes the door of the node, what
//! its disk has then, and which faults strike. Owns what happened to that one partition, topic, group or client, and which
//! of it is worth a line. Changes nothing in the run.

mod injection;
mod log;
mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_core::event::{Event, Level};
use trialog_core::ids::{ConnId, Uuid};
use trialog_core::wire::Parts;

use crate::check::{About, Invariant, RecordId, Violation};
use crate::client::{MILLISECOND, SECOND, group_name, topic_name};
use crate::disk::Disk;
use crate::net::{ClientId, MachineId};

pub use injection::{Direction, Injection, Phase, node_id};
use log::Shape;
use wire::{Asked, Said};

/// No story has more lines.
pub const LINES_MAX: usize = 36;
/// No line has more characters.
const LINE_MAX: usize = 120;
/// Lines that the sentence about the violation may take.
const VIOLATION_LINES: usize = 4;
/// A story of fewer events tells what was before, too.
const CONTEXT: usize = 10;
/// Faults and starts that are told from the time before the promise.
const BEFORE: usize = 3;
/// Answers that are told in any case, if there are as many.
const LAST: usize = 4;
/// What the node was given last, where a story is its own.
const RECENT: usize = 6;

/// How much a reader wants to know of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// That nothing is new.
    #[default]
    Trifle,
    /// What somebody asked, and what was answered.
    Answer,
    /// A start, an election, a new owner.
    Turn,
    /// What the world did to the node.
    Fault,
    /// What somebody may rely on from now on.
    Promise,
}

/// What a line tells, where that decides how it goes with the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Other,
    /// What somebody reads from the log.
    Read,
    /// Who owns a partition of a group.
    Gift,
    /// What happened to the log of a machine since [`Tale::base`].
    Log(MachineId),
    /// What happened to the file that is wrong.
    File,
    /// Who leads the partition.
    Election,
    /// What happened to a client or its connection, by a fault.
    Blow,
}

#[derive(Clone, Debug, Default)]
struct Told {
    at: u64,
    weight: Weight,
    text: String,
    /// So many more like it followed.
    more: u32,
    client: Option<ClientId>,
    offsets: Option<(i64, i64)>,
    records: Option<(RecordId, RecordId)>,
    kind: Kind,
}

/// Who asked, and when.
#[derive(Clone, Debug)]
pub(crate) struct Who {
    /// The client; `None` if it has gone meanwhile.
    pub(crate) client: Option<ClientId>,
    /// Its name.
    pub(crate) name: String,
    /// The machine that it asked.
    pub(crate) machine: MachineId,
}

#[derive(Debug)]
struct Waiting {
    asked: Asked,
    who: Who,
    at: u64,
}

/// What happened to whatever a violation is about.
#[derive(Debug)]
pub(crate) struct Tale {
    violation: Violation,
    /// The directory of the log that has it.
    dir: String,
    told: Vec<Told>,
    waiting: BTreeMap<ConnId, VecDeque<Waiting>>,
    /// The log on each machine now, and when the last line about it began.
    shapes: Vec<Shape>,
    base: Shape,
    leader_epoch: Option<i32>,
    recent: VecDeque<Told>,
    /// What the clients are called that have a part in it.
    names: BTreeMap<ClientId, String>,
}

/// "offset 5" or "offsets 5 to 7", without the end.
fn offsets(from: i64, end: i64) -> String {
    match end - from {
        ..=1 => format!("offset {from}"),
        _ => format!("offsets {from} to {}", end - 1),
    }
}

impl Tale {
    /// Nothing has happened yet. `dir`: the directory of the log that has what the violation is about.
    pub(crate) fn new(violation: &Violation, dir: String, machines: usize) -> Tale {
        Tale {
            violation: violation.clone(),
            dir,
            told: Vec::new(),
            waiting: BTreeMap::new(),
            shapes: vec![Shape::default(); machines],
            base: Shape::default(),
            leader_epoch: None,
            recent: VecDeque::new(),
            names: BTreeMap::new(),
        }
    }

    /// The partition that it is about, by the name of its topic.
    pub(crate) fn partition(&self) -> Option<(String, i32)> {
        match self.violation.about {
            About::Partition(tp, _) => Some((topic_name(tp.topic), tp.index)),
            _ => None,
        }
    }

    fn tell(&mut self, at: u64, weight: Weight, text: String) {
        self.push(Told {
            at,
            weight,
            text,
            ..Told::default()
        });
    }

    fn push(&mut self, mut told: Told) {
        let Some(last) = self.told.last_mut() else {
            return self.told.push(told);
        };
        let goes_on =
            last.kind == Kind::Read && told.kind == Kind::Read && last.client == told.client;
        match (last.offsets, told.offsets) {
            _ if last.text == told.text => last.more += 1,
            (Some((from, middle)), Some((next, end))) if goes_on && middle == next => {
                let (part, whole) = (offsets(next, end), offsets(from, end));
                told.text = told.text.replacen(&part, &whole, 1);
                told.offsets = Some((from, end));
                *last = told;
            }
            _ => self.told.push(told),
        }
    }

    /// The node is given something, in the words of the log.
    pub(crate) fn given(&mut self, at: u64, line: String) {
        let is_own = matches!(
            self.violation.invariant,
            Invariant::NodeInvariant | Invariant::Boundary | Invariant::Progress
        );
        if is_own && self.violation.about == About::Node {
            self.recent.truncate(RECENT - 1);
            let text = format!("the node receives {line}");
            self.recent.push_front(Told {
                at,
                text,
                ..Told::default()
            });
        }
    }

    /// A request reaches the node.
    pub(crate) fn asked(&mut self, at: u64, conn: ConnId, who: Who, frame: &Bytes) {
        if let Some(asked) = Asked::of(frame) {
            let waiting = Waiting { asked, who, at };
            self.waiting.entry(conn).or_default().push_back(waiting);
        }
    }

    /// An answer leaves the node.
    pub(crate) fn answered(
        &mut self,
        at: u64,
        conn: ConnId,
        parts: &Parts,
        names: impl Fn(Uuid) -> Option<String>,
    ) {
        let frame = parts.to_bytes();
        let correlation = frame.get(4..8);
        let is_it = |next: &Waiting| {
            let own = next.asked.header.correlation_id.to_be_bytes();
            correlation == Some(&own)
        };
        let Some(waiting) = self.waiting.get_mut(&conn) else {
            return;
        };
        let Some(nth) = waiting.iter().position(is_it) else {
            return;
        };
        // What stands before it wants no answer.
        for (left, next) in (0..=nth)
            .rev()
            .zip(waiting.drain(..=nth).collect::<Vec<_>>())
        {
            let said = next.asked.told((left == 0).then_some(parts), &names);
            self.said(at, conn, &next, left == 0, said);
        }
    }

    /// Some connections to machines are over: what waits there is not answered any more.
    pub(crate) fn closed(
        &mut self,
        at: u64,
        is_over: impl Fn(ConnId, MachineId) -> bool,
        names: impl Fn(Uuid) -> Option<String>,
    ) {
        let over = self.waiting.extract_if(.., |conn, waiting| {
            waiting
                .front()
                .is_none_or(|first| is_over(*conn, first.who.machine))
        });
        let over: Vec<_> = over.collect();
        for (conn, waiting) in over {
            for next in waiting {
                let said = next.asked.told(None, &names);
                self.said(at, conn, &next, false, said);
            }
        }
    }

    fn said(&mut self, at: u64, conn: ConnId, of: &Waiting, answered: bool, said: Vec<Said>) {
        for mut said in said {
            if !self.concerns(conn, of, &said) {
                continue;
            }
            let Who { client, name, .. } = &of.who;
            let mut who = name.clone();
            if let Some(client) = client {
                self.names.insert(*client, name.clone());
                if let About::Group(..) = self.violation.about {
                    who = format!("client {client}");
                }
            }
            if at == self.violation.at {
                said.text = said
                    .text
                    .replace("gets no response", "still waits for the response");
            }
            let waited = (at - of.at) / MILLISECOND;
            if waited >= 100 {
                let since = if answered { "after" } else { "for" };
                said.text += &format!(", {since} {waited} ms");
            }
            let kind = match said.given.contains(&self.subject()) {
                true => Kind::Gift,
                false if said.offsets.is_some() && said.records.is_none() => Kind::Read,
                false => Kind::Other,
            };
            self.push(Told {
                at,
                // Whose a partition is, is what a group promises.
                weight: match kind {
                    Kind::Gift => Weight::Promise,
                    _ => said.weight,
                },
                text: format!("{who} {}", said.text),
                more: 0,
                client: *client,
                offsets: said.offsets,
                records: said.records,
                kind,
            });
        }
    }

    fn concerns(&self, conn: ConnId, of: &Waiting, said: &Said) -> bool {
        let is_topic = |name: String| said.topic.as_ref() == Some(&name);
        let is_change = said.partition.is_none() && said.weight > Weight::Trifle;
        match self.violation.about {
            About::Node => is_change && said.topic.is_some(),
            About::Client(client) => of.who.client == Some(client),
            About::Conn(own) => own == conn,
            About::Topic(topic) => is_topic(topic_name(topic)) && said.partition.is_none(),
            About::Partition(tp, _) => {
                said.group.is_none()
                    && is_topic(topic_name(tp.topic))
                    && (is_change || said.partition == Some(tp.index))
            }
            About::Group(group, tp) => {
                let is_here = tp.is_none_or(|tp| {
                    said.topic.is_none()
                        || (is_topic(topic_name(tp.topic)) && said.partition == Some(tp.index))
                });
                said.group == Some(group_name(group)) && is_here
            }
        }
    }

    /// What the node says about itself.
    pub(crate) fn event(&mut self, at: u64, machine: MachineId, event: &Event) {
        let is_own = |log: &String| *log == self.dir;
        let text = match event {
            Event::Ready { .. } => "the node has started and serves clients".to_owned(),
            Event::LogOpened {
                log,
                start,
                end,
                recovered,
            } if is_own(log) => {
                let how = if *recovered { " after recovery" } else { "" };
                format!("the node has opened {log}{how}: start offset {start}, end offset {end}")
            }
            Event::TailCut { log, end, bytes } if is_own(log) => {
                format!("the node truncates {bytes} damaged bytes from {log}: end offset {end}")
            }
            Event::PartitionOffline { log, message } if is_own(log) => {
                format!("{log} is offline: {message}")
            }
            Event::DirectoryFailed { message, .. } => message.clone(),
            Event::Note { level, message } if *level >= Level::Warn => {
                let is_own = message.contains(&self.dir) || self.violation.about == About::Node;
                if !is_own {
                    return;
                }
                format!("the node logs: {message}")
            }
            _ => return,
        };
        self.tell(at, Weight::Turn, self.on(machine, text));
    }

    /// In a cluster, a line names the node that it is about.
    fn on(&self, machine: MachineId, text: String) -> String {
        match self.shapes.len() {
            1 => text,
            _ => format!("node {}: {text}", machine + 1),
        }
    }

    /// The metadata of a cluster has a new leader, ISR or ELR for the partition of `dir`.
    pub(crate) fn assigned(&mut self, at: u64, dir: &str, state: &str) {
        if dir == self.dir {
            self.tell(at, Weight::Turn, format!("{dir} is {state}"));
        }
    }

    /// A fault strikes, or something else that the world does.
    pub(crate) fn fault(&mut self, at: u64, whom: About, text: String) {
        let about = self.violation.about;
        let (client, kind) = match whom {
            About::Client(client) => (Some(client), Kind::Blow),
            _ => (None, Kind::Other),
        };
        let concerns = match (whom, about) {
            (About::Partition(of, _), About::Partition(own, _)) => of == own,
            (About::Partition(..), _) => about == About::Node,
            (About::Conn(_), _) => whom == about,
            _ => true,
        };
        // Clients of a partition come and go, members of a group do not.
        let is_minor = client.is_some() && matches!(about, About::Partition(..));
        if concerns {
            self.push(Told {
                at,
                weight: if is_minor {
                    Weight::Answer
                } else {
                    Weight::Fault
                },
                text: format!("FAULT {text}"),
                client,
                kind,
                ..Told::default()
            });
        }
    }

    /// Looks at the log. `fault`: one has just struck the disk.
    pub(crate) fn looks(&mut self, at: u64, machine: MachineId, disk: &Disk, fault: bool) {
        let Some(shape) =
            Shape::of(disk, &self.dir).filter(|shape| fault || *shape != self.shapes[machine])
        else {
            return;
        };
        let before = std::mem::replace(&mut self.shapes[machine], shape);
        self.looks_beside(at, machine, &before);
        let place = self.on(machine, self.dir.clone());
        let last = self.told.last_mut();
        if fault {
            let dir = &self.dir;
            if let Some(last) = last.filter(|last| last.weight == Weight::Fault) {
                last.text += &format!("; {dir} loses {}", self.shapes[machine].lost(&before));
            }
            return;
        }
        let goes_on = last.filter(|last| last.kind == Kind::Log(machine));
        if goes_on.is_none() {
            self.base = before;
        }
        let Some(news) = self.shapes[machine].since(&self.base) else {
            return;
        };
        let text = format!("{place}: {news}");
        match goes_on {
            Some(last) => (last.at, last.text) = (at, text),
            None => self.push(Told {
                at,
                // A group is in a log with others, and what is said of it tells more.
                weight: match self.violation.about {
                    About::Group(..) => Weight::Trifle,
                    _ => Weight::Answer,
                },
                text,
                kind: Kind::Log(machine),
                ..Told::default()
            }),
        }
    }

    /// Looks at the file beside the log that turned out to be wrong.
    fn looks_beside(&mut self, at: u64, machine: MachineId, before: &Shape) {
        let name = match self.violation.about {
            _ if self.violation.invariant != Invariant::Derived => return,
            About::Partition(_, Some([base, _])) => format!("{base:020}"),
            _ => "leader-epoch-checkpoint".to_owned(),
        };
        if let Some(news) = self.shapes[machine].beside(before, &name) {
            self.push(Told {
                at,
                weight: Weight::Promise,
                text: self.on(machine, format!("{}: {news}", self.dir)),
                kind: Kind::File,
                ..Told::default()
            });
        }
    }

    /// The partition is led in this epoch.
    pub(crate) fn led(&mut self, at: u64, epoch: i32) {
        if self.leader_epoch.replace(epoch) != Some(epoch) {
            // A start brings several.
            let mut latest = self.told.iter().rev().take(4);
            if let Some(nth) = latest.position(|told| told.kind == Kind::Election) {
                self.told.remove(self.told.len() - 1 - nth);
            }
            self.push(Told {
                at,
                weight: Weight::Turn,
                text: format!("the node leads {} in leader epoch {epoch}", self.dir),
                kind: Kind::Election,
                ..Told::default()
            });
        }
    }

    /// Whose story it is, by name.
    fn subject(&self) -> String {
        match self.violation.about {
            About::Node => "the node".to_owned(),
            About::Client(_) | About::Conn(_) => {
                let name = self.names.values().next();
                name.map_or("a client".to_owned(), Clone::clone)
            }
            About::Topic(topic) => topic_name(topic),
            About::Partition(tp, _) | About::Group(_, Some(tp)) => {
                format!("{}-{}", topic_name(tp.topic), tp.index)
            }
            About::Group(group, None) => group_name(group),
        }
    }

    fn title(&self) -> String {
        let subject = self.subject();
        match self.violation.about {
            About::Partition(tp, _) => format!("{subject} ({tp} in the violation)"),
            About::Group(group, Some(tp)) => {
                format!("{subject} ({tp} in the violation) in {}", group_name(group))
            }
            _ => subject,
        }
    }

    /// What was promised: the events that a reader must see, in their order.
    fn promises(&self) -> Vec<usize> {
        let all = || self.told.iter().enumerate();
        let promises = all().filter(|(_, told)| told.weight == Weight::Promise);
        let About::Partition(_, Some(places)) = self.violation.about else {
            let is_gift = |(_, told): &(usize, &Told)| told.kind == Kind::Gift;
            let (gives, others): (Vec<_>, Vec<_>) = promises.partition(is_gift);
            let last = |of: Vec<(usize, &Told)>| {
                let last = of.into_iter().rev().take(3);
                last.map(|(nth, _)| nth).collect::<Vec<_>>()
            };
            let mut nths = [last(gives), last(others)].concat();
            nths.sort_unstable();
            return nths;
        };
        let mut nths = BTreeSet::new();
        let mut records = BTreeSet::new();
        for (nth, told) in promises {
            if told.kind == Kind::File {
                nths.insert(nth);
            }
            let (from, end) = told.offsets.unwrap_or_default();
            for place in places.iter().filter(|place| (from..end).contains(place)) {
                nths.insert(nth);
                let delta = u32::try_from(place - from).unwrap_or(0);
                records.extend(
                    told.records
                        .map(|(first, _)| (first.producer, first.nth + delta)),
                );
            }
        }
        // What became of the same records elsewhere, or before.
        nths.extend(all().filter_map(|(nth, told)| {
            let (first, last) = told.records?;
            let has = |(producer, nth): &(u32, u32)| {
                *producer == first.producer && (first.nth..=last.nth).contains(nth)
            };
            records.iter().any(has).then_some(nth)
        }));
        let nths: Vec<usize> = nths.into_iter().collect();
        match nths.len() {
            ..=6 => nths,
            many => [&nths[..3], &nths[many - 3..]].concat(),
        }
    }

    /// Everything that is worth a line, and what was broken in the end.
    pub(crate) fn lines(mut self) -> Vec<String> {
        // Who has no part in it may vanish unsaid.
        let parts: BTreeSet<ClientId> = self
            .told
            .iter()
            .filter(|told| told.kind != Kind::Blow)
            .filter_map(|told| told.client)
            .collect();
        let has_part = |client: ClientId| parts.contains(&client);
        self.told
            .retain(|told| told.kind != Kind::Blow || told.client.is_none_or(has_part));
        let recent = std::mem::take(&mut self.recent);
        self.told.extend(recent.into_iter().rev());

        let violation = &self.violation;
        let broken = format!(
            "VIOLATED {}: {}",
            violation.invariant.name(),
            violation.message
        );
        let broken = wrapped(violation.at, &broken);
        let is_group = matches!(violation.about, About::Group(..));
        let names = self.names.iter().filter(|_| is_group);
        let names: Vec<String> = names
            .map(|(client, name)| format!("client {client}: {name}"))
            .collect();
        let legend = (!names.is_empty()).then(|| cut(&format!("  {}", names.join("; "))));
        let room = LINES_MAX - 1 - broken.len() - usize::from(legend.is_some());
        let chosen = self.chosen(room);
        let left_out = match self.told.len() - chosen.len() {
            0 => String::new(),
            many => format!("; {many} other events omitted"),
        };
        let title = format!("What happened to {}{left_out}:", self.title());
        let mut lines = vec![cut(&title)];
        lines.extend(legend);
        lines.extend(chosen.into_iter().map(|nth| self.told[nth].line()));
        lines.extend(broken);
        lines
    }

    /// The events to tell: the promises, the faults since then, what the node made of them, and what came last.
    fn chosen(&self, room: usize) -> BTreeSet<usize> {
        let all = self.told.len();
        let promises = self.promises();
        let since = promises.first().copied().unwrap_or(0);
        let mut chosen: BTreeSet<usize> = promises.into_iter().collect();
        chosen.extend(all.checked_sub(1));
        // What the node had been through before.
        let before = self.told[..since].iter().enumerate().rev();
        let before = before.filter(|(_, told)| matches!(told.weight, Weight::Fault | Weight::Turn));
        let fault = before
            .clone()
            .find(|(_, told)| told.weight == Weight::Fault);
        chosen.extend(before.take(BEFORE).chain(fault).map(|(nth, _)| nth));
        let answers = [Weight::Answer, Weight::Promise];
        for (weights, since, upto) in [
            (answers, since, chosen.len() + LAST),
            ([Weight::Fault; 2], since, room * 2 / 3),
            ([Weight::Turn; 2], since, room * 3 / 4),
            (answers, since, room),
            ([Weight::Fault, Weight::Turn], 0, CONTEXT),
            (answers, 0, CONTEXT),
        ] {
            for (nth, told) in self.told.iter().enumerate().skip(since).rev() {
                if chosen.len() < upto && weights.contains(&told.weight) {
                    chosen.insert(nth);
                }
            }
        }
        chosen
    }
}

impl Told {
    fn line(&self) -> String {
        let more = match self.more {
            0 => String::new(),
            more => format!(" ({} times)", more + 1),
        };
        cut(&format!("{} {}{more}", clock(self.at), self.text))
    }
}

/// A time in seconds.
fn clock(at: u64) -> String {
    let (seconds, ms) = (at / SECOND, at % SECOND / MILLISECOND);
    format!("{seconds:>4}.{ms:03} s ")
}

/// A line that is no longer than lines are.
fn cut(line: &str) -> String {
    match line.char_indices().nth(LINE_MAX) {
        None => line.to_owned(),
        Some(_) => line.chars().take(LINE_MAX - 1).chain(['…']).collect(),
    }
}

/// A sentence that may take some lines.
fn wrapped(at: u64, sentence: &str) -> Vec<String> {
    let mut lines = vec![clock(at)];
    for word in sentence.split(' ') {
        let many = lines.len();
        let last = lines.last_mut().expect("there is one");
        if last.chars().count() + word.chars().count() < LINE_MAX {
            *last += " ";
            *last += word;
        } else if many < VIOLATION_LINES {
            lines.push(format!("{:11}{word}", ""));
        } else {
            *last += " …";
            break;
        }
    }
    lines.iter().map(|line| cut(line)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_sentence_takes_a_few_short_lines() {
        let sentence = "α sentence about what was promised ".repeat(40);
        let lines = wrapped(1_002_000_000, &sentence);
        assert_eq!(lines.len(), VIOLATION_LINES);
        assert!(lines[0].starts_with("   1.002 s  α sentence"), "{lines:?}");
        assert!(lines.iter().all(|line| line.chars().count() <= LINE_MAX));
        assert!(lines[VIOLATION_LINES - 1].ends_with('…'), "{lines:?}");
        assert_eq!(wrapped(0, "short"), ["   0.000 s  short"]);
    }
}
