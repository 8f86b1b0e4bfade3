//! Follows an id through the application's topics, and finds the groups that can have lost it.
//!
//! The wire does not show which group's work a result is, but it shows the order of events. A topic
//! *leads* to the results if none was ever sent before a reader had received its id from that topic.
//! An audit topic beside the route fails that test, so its group is never blamed alone.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;

use super::Workers;
use super::results::last_sends;
use super::writers::sole_writer;
use crate::history::{Attempt, ClientNo, History, Id, Located};
use crate::rule::{Inputs, Sink};

/// When something first happened to each id.
type Times = BTreeMap<Id, u64>;

/// The topics between one input of a rule and one set of its sinks.
pub struct Route<'a> {
    /// The input comes first.
    stages: Vec<Stage<'a>>,
    /// The last send of each id to a sink.
    results: BTreeMap<Id, &'a Attempt>,
    /// Pairs of indexes in `stages`, of which the first leads to the second.
    edges: BTreeSet<(usize, usize)>,
}

/// A topic, and its readers.
pub struct Stage<'a> {
    pub topic: &'a str,
    pub workers: Workers<'a>,
    /// The groups whose work a result can be.
    pub groups: Vec<&'a str>,
    pub is_read: bool,
    /// Most of its records have no id of the input, so an id may pass through it unseen.
    is_opaque: bool,
    to_results: Order,
    records: BTreeMap<Id, Vec<Located<'a>>>,
    received: Times,
    first_sends: Times,
    last_sends: BTreeMap<Id, &'a Attempt>,
}

/// A stage, and its last record with a given id.
#[derive(Clone, Copy)]
pub struct Hop<'r, 'a> {
    index: usize,
    pub stage: &'r Stage<'a>,
    /// Those of the stage's groups that can owe the result of this id.
    pub groups: &'r [&'a str],
    pub record: Located<'a>,
    pub copies: usize,
}

/// Whether the ids of a topic were received before they were sent to some other place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Always,
    Never,
    /// Some were and some were not, or no id has had both events.
    Undecided,
}

impl<'a> Route<'a> {
    pub fn of(history: &'a History, inputs: &Inputs, input: &'a str, sinks: &[Sink]) -> Route<'a> {
        let is_sink = |topic: &str| sinks.iter().any(|sink| sink.topic() == Some(topic));
        let mut result_times = first_sends(history, is_sink);
        if sinks.contains(&Sink::File) {
            result_times.extend(&history.processed_at);
        }
        let ids = history.logs.all_inputs(inputs);
        let ids = set_of(ids.filter_map(|input| input.record.digest.id));
        let others = set_of(history.logs.iter().map(|(_, log)| log.topic.as_str()));
        let others = others
            .into_iter()
            .filter(|topic| *topic != input && !is_sink(topic))
            // The other inputs of a merge have routes of their own.
            .filter(|topic| inputs.is_join || !inputs.has(topic));
        let mut stages = Vec::from_iter(
            std::iter::once(input)
                .chain(others)
                .map(|topic| Stage::of(history, topic, &ids, &result_times)),
        );
        for stage in stages.iter_mut().filter(|stage| inputs.has(stage.topic)) {
            stage.to_results = Order::Always;
        }
        if stages[1..].iter().all(|stage| !stage.is_read)
            && let Some(group) = sole_writer(history, &stages[0], sinks)
        {
            stages[0].groups = vec![group];
        }
        // The list of a command has no times, but it shows a topic that only has copies of results.
        let listed = set_of(history.processed.iter());
        for stage in stages[1..].iter_mut().filter(|stage| !stage.is_read) {
            if sinks.contains(&Sink::Command) && stage.records.keys().any(|id| listed.contains(id))
            {
                stage.to_results = Order::Never;
            }
        }
        let mut edges = BTreeSet::new();
        for (from, source) in stages.iter().enumerate() {
            for (to, target) in stages.iter().enumerate().filter(|(to, _)| *to != from) {
                if source.order(&source.received, &target.first_sends) == Order::Always {
                    edges.insert((from, to));
                }
            }
        }
        Route {
            stages,
            results: last_sends(history, sinks),
            edges,
        }
    }

    /// Every topic that has the id of this input, in the order of their last records with it.
    pub fn hops(&self, input: Located<'a>) -> Vec<Hop<'_, 'a>> {
        let records = |stage: &'_ Stage<'a>| stage.records.get(&input.record.digest.id?).cloned();
        let originals = records(&self.stages[0]).unwrap_or_default();
        let is_fed = input.record.is_fed;
        let originals = originals
            .iter()
            .filter(|other| other.record.is_fed == is_fed);
        let originals = originals.count();
        let hops = self.stages.iter().enumerate().filter_map(|(index, stage)| {
            let records = records(stage).unwrap_or_default();
            let last = records.iter().max_by_key(|copy| copy.record.at).copied();
            let record = match index {
                // The application may have put the record back into its input.
                0 => last.filter(|_| records.len() > originals).unwrap_or(input),
                // With fewer records, these may belong to another input with the same id.
                _ => last.filter(|_| records.len() >= originals)?,
            };
            Some(Hop {
                index,
                stage,
                groups: &stage.groups,
                record,
                copies: records.len(),
            })
        });
        let mut hops = Vec::from_iter(hops);
        hops.sort_by_key(|hop| hop.record.record.at);
        hops
    }

    /// The hops whose readers can have lost the id. There is at least one.
    pub fn dead_ends<'r>(&self, hops: &[Hop<'r, 'a>]) -> Vec<Hop<'r, 'a>> {
        let precedes = |from: &Hop<'_, '_>, to: &Hop<'_, '_>| {
            // An id that has returned to a topic is that topic's readers' task again.
            self.edges.contains(&(from.index, to.index))
                && from.record.record.at <= to.record.record.at
        };
        let with = |order| hops.iter().filter(move |hop| hop.stage.to_results == order);
        let ends =
            with(Order::Always).filter(|hop| !with(Order::Always).any(|next| precedes(hop, next)));
        let mut ends = Vec::from_iter(ends.copied());
        let branches =
            with(Order::Undecided).filter(|hop| ends.iter().any(|end| precedes(end, hop)));
        let branches = Vec::from_iter(branches.copied());
        ends.extend(branches);
        if ends.is_empty() {
            ends.extend(hops);
        }
        ends.sort_by_key(|hop| hop.record.record.at);
        ends
    }

    /// The hops on the way to the results that have the id less often than they do.
    pub fn multipliers<'r>(&self, hops: &[Hop<'r, 'a>], results: usize) -> Vec<Hop<'r, 'a>> {
        let multiplies = |hop: &&Hop<'_, '_>| {
            hop.index == 0 || (hop.stage.to_results == Order::Always && hop.copies < results)
        };
        hops.iter().filter(multiplies).copied().collect()
    }

    /// The topics through which an id may have passed unseen.
    pub fn opaque_stages(&self) -> impl Iterator<Item = &Stage<'a>> {
        let stages = self.stages[1..].iter();
        stages.filter(|stage| stage.is_opaque && !stage.groups.is_empty())
    }

    /// The last send of each id to the place that comes after this hop's topic. The
    /// other `sides` of a join do not.
    pub fn outputs(&self, hop: &Hop<'_, 'a>, sides: &[Hop<'_, 'a>]) -> BTreeMap<Id, &'a Attempt> {
        let mut next: BTreeMap<Id, (u64, &Attempt)> = BTreeMap::new();
        for (index, stage) in self.stages.iter().enumerate().skip(1) {
            if stage.to_results == Order::Always
                && self.edges.contains(&(hop.index, index))
                && sides.iter().all(|side| side.index != index)
            {
                for (id, attempt) in &stage.last_sends {
                    let send = (stage.first_sends[id], *attempt);
                    let earliest = next.entry(*id).or_insert(send);
                    if send.0 < earliest.0 {
                        *earliest = send;
                    }
                }
            }
        }
        let mut outputs = self.results.clone();
        outputs.extend(next.into_iter().map(|(id, (_, attempt))| (id, attempt)));
        outputs
    }
}

impl Hop<'_, '_> {
    pub fn leads_to_results(&self) -> bool {
        self.stage.to_results == Order::Always
    }

    /// Whether the run has not shown if its topic leads to the results.
    pub fn is_undecided(&self) -> bool {
        self.stage.to_results == Order::Undecided
    }
}

impl<'a> Stage<'a> {
    fn of(history: &'a History, topic: &'a str, ids: &BTreeSet<Id>, results: &Times) -> Stage<'a> {
        let mut records: BTreeMap<Id, Vec<Located<'a>>> = BTreeMap::new();
        let mut foreign = 0;
        let mut total = 0;
        for located in history.logs.visible(topic) {
            let mut is_known = false;
            for id in history
                .ids(&located.record.digest)
                .filter(|id| ids.contains(id))
            {
                records.entry(id).or_default().push(located);
                is_known = true;
            }
            foreign += usize::from(!is_known);
            total += 1;
        }
        let workers = Workers::of_topic(history, topic);
        let mut stage = Stage {
            topic,
            groups: Vec::new(),
            is_read: false,
            is_opaque: foreign * 2 > total,
            to_results: Order::Undecided,
            records,
            received: Times::new(),
            first_sends: first_sends(history, |name| name == topic),
            last_sends: last_sends(history, &[Sink::Topic(topic.to_owned())]),
            workers,
        };
        let all = stage.workers.names(topic);
        let receipts = |group| receipts(history, topic, group);
        let groups = all.iter().filter(|group| {
            all.len() == 1 || stage.order(&receipts(Some(**group)), results) != Order::Never
        });
        let groups = Vec::from_iter(groups.copied());
        stage.groups = if groups.is_empty() { all } else { groups };
        for group in &stage.groups {
            for (id, at) in receipts(Some(*group)) {
                note(&mut stage.received, id, at);
            }
        }
        // The application has no group, or commits through another client.
        if stage.received.is_empty() {
            stage.received = receipts(None);
        }
        stage.is_read = !stage.groups.is_empty() || !stage.received.is_empty();
        stage.to_results = stage.order(&stage.received, results);
        stage
    }

    fn order(&self, received: &Times, sent: &Times) -> Order {
        let orders = self.records.keys().filter_map(|id| {
            let sent_at = sent.get(id)?;
            Some(received.get(id).is_some_and(|at| at <= sent_at))
        });
        let orders = set_of(orders);
        match (orders.contains(&true), orders.contains(&false)) {
            (true, false) => Order::Always,
            (false, true) => Order::Never,
            _ => Order::Undecided,
        }
    }
}

/// When a group, or (`None`) any client, first received each id from a topic.
fn receipts(history: &History, topic: &str, group: Option<&str>) -> Times {
    let mut times = Times::new();
    for (partition, log) in history.logs.of_topic(topic) {
        let mut receive = |offset, at| {
            let record = log.get(offset).into_iter();
            for id in record.flat_map(|record| history.ids(&record.digest)) {
                note(&mut times, id, at);
            }
        };
        if let Some(reads) = history.reads.partitions.get(&partition) {
            let is_reader = |client: &ClientNo| {
                group.is_none_or(|name| {
                    let group = reads.groups.get(name);
                    group.is_some_and(|group| group.readers.contains(client))
                })
            };
            for delivery in &reads.deliveries {
                if is_reader(&delivery.client) {
                    let offsets = delivery.offsets.start..delivery.offsets.end.min(log.end);
                    offsets.for_each(|offset| receive(offset, delivery.at));
                }
            }
        }
        let shares = history.shares.partitions.get(&partition);
        let shares = shares.and_then(|groups| groups.get(group?));
        for (offset, record) in shares.into_iter().flatten() {
            receive(*offset, record.first_delivered_at);
        }
    }
    times
}

fn first_sends(history: &History, is_meant: impl Fn(&str) -> bool) -> Times {
    let mut times = Times::new();
    for attempt in &history.sends.attempts {
        let log = history.logs.get(attempt.partition);
        if log.is_some_and(|log| is_meant(&log.topic)) {
            for id in attempt
                .records
                .iter()
                .flat_map(|digest| history.ids(digest))
            {
                note(&mut times, id, attempt.sent_at);
            }
        }
    }
    times
}

fn note(times: &mut Times, id: Id, at: u64) {
    let first = times.entry(id).or_insert(at);
    *first = at.min(*first);
}
