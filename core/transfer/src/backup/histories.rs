//! Keeps the topics of the next point in step with the source, and starts and ends their histories.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::batch;

use super::format::HistoryId;
use super::packer::class_of;
use super::point::{Ended, History, Point, SavedPartition, SavedTopic};
use super::purges::{Ages, Retention};
use super::survey::Survey;
use super::transactions::Ledger;
use crate::cursor::Step;
use crate::io::{Error, Fetch, Fetched, Host, TopicPartition};
use crate::{Cursor, Run, Stop};

const ENDED_MAX: usize = 1000;
/// A partition that must be copied again so often without a cut waits for the next survey.
const RESTARTS_MAX: u32 = 3;

/// One of the two histories that a partition can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The history that gets the next cut.
    Current,
    /// A new copy, which replaces the current one.
    Successor,
}

pub struct Histories {
    /// The next point.
    pub point: Point,
    /// The partitions whose last fetch has failed.
    pub errors: BTreeMap<TopicPartition, Error>,
    /// The partitions in `errors` that cannot be copied. Each survey lets them try again.
    pub stopped: BTreeSet<TopicPartition>,
    /// The topics, or single partitions, whose offsets have changed their meaning. The caller takes them.
    pub replaced: Vec<(String, Option<i32>)>,
    pub skipped_offsets: i64,
    /// How often each partition was copied again since its last cut.
    pub restarts: BTreeMap<TopicPartition, u32>,
    /// The newest survey that has arrived, or 0.
    pub survey: u64,
    /// As of that survey, the source counts the retention of records from their arrival.
    counts_from_arrival: bool,
}

/// A run for a pack of this class.
pub struct Copied {
    pub history: HistoryId,
    pub class: u8,
    pub run: Run,
}

impl Histories {
    pub fn new(mut point: Point, now_ms: i64) -> Histories {
        // An earlier run may have had a clock that was ahead.
        point
            .ended
            .iter_mut()
            .for_each(|ended| ended.time_ms = ended.time_ms.min(now_ms));
        for saved in point
            .topics
            .values_mut()
            .flat_map(|saved| &mut saved.partitions)
        {
            saved.history.started_ms = saved.history.started_ms.min(now_ms);
            saved.history.ages.on_restart(now_ms);
        }
        Histories {
            point,
            errors: BTreeMap::new(),
            stopped: BTreeSet::new(),
            replaced: Vec::new(),
            skipped_offsets: 0,
            restarts: BTreeMap::new(),
            survey: 0,
            counts_from_arrival: false,
        }
    }

    /// Takes the present topics of the source. One that cannot be described stays as it is.
    pub fn follow(&mut self, host: &mut dyn Host, survey: &Survey) {
        self.survey = survey.number;
        self.counts_from_arrival = survey.listing.counts_from_arrival;
        self.stopped.clear();
        let mut previous = std::mem::take(&mut self.point.topics);
        let listing = &survey.listing;
        for name in BTreeSet::from_iter(listing.topics.keys().chain(listing.problems.keys())) {
            let mut saved = previous.remove(name).unwrap_or_else(|| SavedTopic {
                // A new topic has no output of the offsets that were read before it existed.
                groups_survey: survey.number - 1,
                ..SavedTopic::default()
            });
            self.follow_topic(host, survey, name, &mut saved);
            self.point.topics.insert(name.clone(), saved);
        }
        for name in previous.keys() {
            self.end(host, name, "deleted or excluded");
            self.replaced.push((name.clone(), None));
        }
        let topics = &self.point.topics;
        let exists = |partition: &TopicPartition| {
            let saved = topics.get(partition.topic.as_str());
            saved.is_some_and(|saved| partition.index < saved.topic.partitions)
        };
        self.errors.retain(|partition, _| exists(partition));
        self.restarts.retain(|partition, _| exists(partition));
    }

    fn follow_topic(
        &mut self,
        host: &mut dyn Host,
        survey: &Survey,
        name: &str,
        saved: &mut SavedTopic,
    ) {
        let Some(topic) = survey.listing.topics.get(name) else {
            return;
        };
        let is_same = saved.topic.id == topic.id && saved.topic.partitions <= topic.partitions;
        if !is_same && !saved.partitions.is_empty() {
            self.end(host, name, "deleted and created again");
            self.replaced.push((name.to_owned(), None));
            self.errors.retain(|partition, _| partition.topic != name);
            saved.partitions.clear();
            saved.retention = None;
        }
        let usual = Retention::of(if is_same { &saved.topic } else { topic });
        saved
            .retention
            .get_or_insert(usual)
            .follow(topic, host.now_ms());
        saved.topic.clone_from(topic);
        let marks = survey.marks.get(name);
        for index in 0..topic.partitions as usize {
            let marks = marks.map(|marks| marks[index]).unwrap_or_default();
            if index == saved.partitions.len() {
                let history = self.start_history(host.now_ms(), survey.number, marks.start);
                saved.partitions.push(SavedPartition::new(history));
            }
            let SavedPartition {
                history, successor, ..
            } = &mut saved.partitions[index];
            for history in [history].into_iter().chain(successor) {
                history.ledger.floor = history.cursor.end().max(marks.after);
            }
        }
    }

    /// Copies the damaged partitions again. Also copies the compacted partitions again, once their
    /// histories have doubled in total size and are older than `age_ms`: the backup would otherwise
    /// keep every value that a key ever had. Compacted partitions share their objects, so a
    /// partition that changes slowly is copied too.
    pub fn start_successors(&mut self, now_ms: i64, age_ms: i64) {
        let is_changed = |is_compacted: bool, saved: &SavedPartition| {
            let history = &saved.history;
            is_compacted
                && saved.successor.is_none()
                && history
                    .covers_ms
                    .is_some_and(|ms| ms.saturating_sub(history.started_ms) >= age_ms)
                && history.bytes > history.initial_bytes
        };
        let (mut bytes, mut initial_bytes) = (0_u64, 0_u64);
        for SavedTopic {
            topic, partitions, ..
        } in self.point.topics.values()
        {
            let is_compacted = topic.is_compacted();
            for saved in partitions
                .iter()
                .filter(|saved| is_changed(is_compacted, saved))
            {
                bytes = bytes.saturating_add(saved.history.bytes);
                initial_bytes = initial_bytes.saturating_add(saved.history.initial_bytes);
            }
        }
        let mut topics = std::mem::take(&mut self.point.topics);
        for SavedTopic {
            topic, partitions, ..
        } in topics.values_mut()
        {
            let is_due = topic.is_compacted() && bytes / 2 > initial_bytes;
            for saved in partitions {
                if is_changed(is_due, saved)
                    || (saved.history.is_damaged && saved.successor.is_none())
                {
                    let mut next = self.start_history(
                        now_ms,
                        saved.history.first_survey,
                        saved.first_offset(),
                    );
                    next.ledger.floor = saved.history.ledger.floor;
                    saved.successor = Some(next);
                }
            }
        }
        self.point.topics = topics;
    }

    pub fn fetches(&self, role: Role, now_ms: i64) -> Vec<Fetch> {
        let mut fetches = Vec::new();
        for (
            name,
            SavedTopic {
                topic, partitions, ..
            },
        ) in &self.point.topics
        {
            let topic_id = topic.uuid();
            for (partition, saved) in topic.partitions(name).zip(partitions) {
                let history = match role {
                    Role::Current => Some(&saved.history),
                    Role::Successor => saved.successor.as_ref(),
                };
                if let Some(history) = history.filter(|_| !self.stopped.contains(&partition)) {
                    let fetch = history.cursor.fetch(partition, topic_id, now_ms);
                    fetches.push(Fetch {
                        survey: self.survey,
                        ..fetch
                    });
                }
            }
        }
        fetches
    }

    /// Takes a response, and returns its new batches.
    pub fn on_fetched(
        &mut self,
        host: &mut dyn Host,
        role: Role,
        fetched: &Fetched,
    ) -> Option<Copied> {
        let partition = &fetched.fetch.partition;
        let SavedTopic {
            topic,
            partitions,
            retention,
            ..
        } = self.point.topics.get_mut(partition.topic.as_str())?;
        let saved = partitions.get_mut(partition.index as usize);
        let saved = saved.filter(|_| topic.uuid() == fetched.fetch.topic_id)?;
        let history = saved.history(role)?;
        let run =
            match history
                .cursor
                .on_fetched(fetched, topic.tombstone_window_ms(), host.mutants())
            {
                Ok(Step::Continued(run)) => run,
                Ok(Step::Ignored) => return None,
                Ok(Step::Failed(error)) => {
                    if role == Role::Current {
                        self.errors.insert(partition.clone(), error);
                    }
                    return None;
                }
                Err(stop) => {
                    self.on_stop(host, partition, role, stop);
                    return None;
                }
            };
        history.confirmed = Some((fetched.fetch.survey, fetched.leader.epoch));
        let copied = run.map(|run| {
            // These records were not in the last cut, so they have arrived after it.
            let arrival_ms = history.covers_ms.filter(|_| self.counts_from_arrival);
            history.on_run(&run, retention.as_ref(), arrival_ms, fetched.received_ms);
            Copied {
                history: history.id,
                class: class_of(topic),
                run,
            }
        });
        if role == Role::Current {
            self.errors.remove(partition);
        }
        let current = &saved.history;
        let epoch = |history: &History| history.confirmed.map(|(_, epoch)| epoch);
        let next = saved.successor.take_if(|next| {
            epoch(next).is_some()
                && epoch(next) == epoch(current)
                && current.cursor.has_reached(0)
                && next.cursor.has_reached(current.cursor.end())
                && next.cursor.has_every_key()
        });
        if let Some(next) = next {
            saved.history = next;
        }
        copied
    }

    /// Notes that only earlier points have some records of a topic.
    pub fn end(&mut self, host: &mut dyn Host, topic: &str, cause: &str) {
        let Some(last_point) = self.point.last_cut_point() else {
            return;
        };
        host.warn(&format!(
            "topic {topic} was {cause} after point {last_point}"
        ));
        let ended = &mut self.point.ended;
        ended.retain(|old| old.topic != topic || old.last_point != last_point);
        ended.drain(..ended.len().saturating_sub(ENDED_MAX - 1));
        ended.push(Ended {
            topic: topic.to_owned(),
            cause: cause.to_owned(),
            time_ms: host.now_ms(),
            last_point,
        });
    }

    fn on_stop(&mut self, host: &mut dyn Host, partition: &TopicPartition, role: Role, stop: Stop) {
        let saved = self
            .point
            .partition_mut(partition)
            .expect("it has the response");
        match (stop, role) {
            (Stop::Overtaken { from, to }, _) => {
                let history = saved.history(role).expect("it has the response");
                let is_new = history.covers_ms.is_none() && history.bytes == 0;
                history.cursor.skip_to(to);
                history.start = to;
                history.ledger.on_hole();
                if role == Role::Current && !is_new {
                    saved.hole = Some(from..to);
                    self.skipped_offsets =
                        self.skipped_offsets.saturating_add(to.saturating_sub(from));
                    host.warn(&format!("the backup of {partition} has a hole: {stop}"));
                }
            }
            (_, Role::Successor) => {
                saved.successor = None;
                // A single point waits for a repair only while that has a successor.
                if saved.history.is_damaged {
                    let restarts = self.restarts.entry(partition.clone()).or_default();
                    *restarts += 1;
                    if *restarts <= RESTARTS_MAX {
                        self.start_successors(host.now_ms(), i64::MAX);
                    }
                }
            }
            (
                Stop::Truncated { .. } | Stop::Compacted { .. } | Stop::Unverified { .. },
                Role::Current,
            ) => {
                self.restart(host, partition, stop);
            }
            (
                Stop::OldFormat { .. } | Stop::Corrupt { .. } | Stop::ProducerId { .. },
                Role::Current,
            ) => {
                self.stop(partition, stop);
            }
        }
    }

    fn restart(&mut self, host: &mut dyn Host, partition: &TopicPartition, stop: Stop) {
        let history = self.start_history(host.now_ms(), self.point.surveys + 1, 0);
        let saved = self
            .point
            .partition_mut(partition)
            .expect("it has the response");
        let old = std::mem::replace(saved, SavedPartition::new(history));
        let has_records = old.first_offset() < old.history.cursor.end();
        if has_records {
            host.warn(&format!("{partition} is copied again, because {stop}"));
        }
        if matches!(stop, Stop::Compacted { .. }) {
            saved.history.ledger.floor = old.history.ledger.floor;
        } else {
            self.replaced
                .push((partition.topic.to_string(), Some(partition.index)));
        }
        if matches!(stop, Stop::Truncated { .. }) {
            self.end(host, &partition.topic, "truncated");
        }
        let restarts = self.restarts.entry(partition.clone()).or_default();
        *restarts += u32::from(has_records);
        if *restarts > RESTARTS_MAX {
            *restarts = 0;
            self.stop(partition, stop);
        }
    }

    fn stop(&mut self, partition: &TopicPartition, stop: Stop) {
        let error = Error::fatal(format_args!("in {partition}, {stop}"));
        self.errors.insert(partition.clone(), error);
        self.stopped.insert(partition.clone());
    }

    fn start_history(&mut self, now_ms: i64, first_survey: u64, start: i64) -> History {
        let mut cursor = Cursor::default();
        cursor.skip_to(start);
        self.point.histories += 1;
        History {
            id: HistoryId(self.point.histories - 1),
            first_point: self.point.number,
            started_ms: now_ms,
            covers_ms: None,
            cursor,
            bytes: 0,
            initial_bytes: 0,
            start,
            ledger: Ledger::default(),
            ages: Ages::default(),
            is_damaged: false,
            first_survey,
            confirmed: None,
        }
    }
}

impl SavedPartition {
    fn new(history: History) -> SavedPartition {
        SavedPartition {
            start: 0,
            history,
            successor: None,
            hole: None,
        }
    }

    pub(super) fn history(&mut self, role: Role) -> Option<&mut History> {
        match role {
            Role::Current => Some(&mut self.history),
            Role::Successor => self.successor.as_mut(),
        }
    }
}

impl History {
    fn on_run(
        &mut self,
        run: &Run,
        retention: Option<&Retention>,
        arrival_ms: Option<i64>,
        now_ms: i64,
    ) {
        self.bytes = self.bytes.saturating_add(run.batches.len() as u64);
        for batch in batch::batches(&run.batches).map_while(Result::ok) {
            self.ledger.on_batch(&batch);
            if let Some(retention) = retention {
                self.ages
                    .on_batch(&batch.header, arrival_ms, retention, now_ms);
            }
        }
    }
}
