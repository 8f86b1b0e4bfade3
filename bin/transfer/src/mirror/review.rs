//! Compares the two clusters: starts new topics, and follows partitions, properties and log starts.

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::offsets::{EARLIEST, LATEST};
use trialog_client::{Client, Offsets, Result, deletion};
use trialog_cursor::Stop;

use super::copier::{Copier, Followed};
use super::{
    RunOptions, at_source, cluster_prefix, explain_stop, require_distinct, source_name,
    source_topic,
};
use crate::report::{Reporter, total_lag};
use crate::target::imports::{self, Import, Imports};
use crate::target::topics::{Blueprint, Purpose, await_listing};
use crate::topics::{self, Listing, Topic};
use crate::{Progress, now_ms};

/// Each saved state is a record in the metadata log, so a topic's progress is saved this rarely.
const SAVE_INTERVAL_MS: i64 = 600_000;

pub struct Reviewer<'a> {
    source: Client,
    target: Client,
    options: &'a RunOptions,
    reporter: Reporter,
    /// An entry for each topic of the copier.
    tracked: BTreeMap<String, Tracked>,
    /// The topics that were promoted. One that is then deleted must not return.
    promoted: BTreeSet<String>,
    /// Why each of the other selected topics is not copied.
    problems: BTreeMap<String, String>,
    /// The last known log start and high watermark of the source's partitions.
    starts: Offsets,
    ends: Offsets,
}

struct Tracked {
    target_id: String,
    /// The state in the cluster's property.
    saved: Import,
    /// A time, and the ends that the source had just after it, until the copy has reached them.
    goal: Option<(i64, Vec<i64>)>,
}

impl<'a> Reviewer<'a> {
    pub fn new(
        source: Client,
        target: Client,
        options: &'a RunOptions,
        reporter: &Reporter,
    ) -> Reviewer<'a> {
        Reviewer {
            source,
            target,
            options,
            reporter: reporter.clone(),
            tracked: BTreeMap::new(),
            promoted: BTreeSet::new(),
            problems: BTreeMap::new(),
            starts: Offsets::new(),
            ends: Offsets::new(),
        }
    }

    pub fn review(&mut self, copier: &mut Copier) -> Result<()> {
        let time_ms = now_ms();
        let is_selected = |name: &str| self.options.topics.has(name);
        let mut imports = imports::read(&mut self.target)?;
        imports.retain(|name, _| is_selected(name));
        let source = Listing::read(&mut self.source, &is_selected);
        let mut target = Listing::read(&mut self.target, &is_selected)?;
        self.forget_ended(copier, &imports, &target);
        // A forced promotion reports the lag at the time when the source was lost.
        let source = source
            .map_err(at_source)
            .or_else(|error| self.save(copier, 1).and(Err(error)))?;
        require_distinct(&source, &target)?;
        if source.topics.is_empty() {
            self.reporter
                .warn("no topic of the source matches --topics. An ACL may hide topics");
        }
        self.problems.clear();
        self.start_topics(&source, &mut target, &mut imports)?;
        for (name, import) in imports {
            let is_ours = import.source.starts_with(&cluster_prefix(&source));
            let Some(existing) = target
                .topics
                .get(&name)
                .filter(|_| is_ours || source.topics.contains_key(&name))
            else {
                continue;
            };
            let result = source_topic(&source, &name, &import).and_then(|topic| {
                self.follow(copier, &name, topic, existing, import)
                    .map_err(|error| error.message)
            });
            if let Err(problem) = result {
                copier.topics.remove(&name);
                self.tracked.remove(&name);
                self.problems.insert(name, problem);
            }
        }
        self.measure(copier, time_ms);
        for (name, why) in self.stopped(copier) {
            self.reporter
                .warn(&format!("topic {name} is stopped: {why}"));
        }
        self.save(copier, SAVE_INTERVAL_MS)?;
        follow_starts(&mut self.target, copier, &self.starts)
    }

    pub fn progress(&self, copier: &Copier) -> Progress {
        let topics = copier.topics.iter();
        Progress {
            bytes: copier.bytes,
            lag: topics
                .clone()
                .map(|(name, topic)| (name.clone(), self.lag(name, topic)))
                .collect(),
            stopped: self.stopped(copier).into_keys().collect(),
            skipped_offsets: copier.skipped_offsets,
            covers_ms: topics
                .map(|(_, topic)| topic.import.covers_ms)
                .min()
                .unwrap_or_else(|| (!self.promoted.is_empty()).then(now_ms)),
            ..Progress::default()
        }
    }

    /// Drops the topics that were promoted or deleted here.
    fn forget_ended(&mut self, copier: &mut Copier, imports: &Imports, target: &Listing) {
        self.tracked.retain(|name, tracked| {
            let is_same = target
                .topics
                .get(name)
                .is_some_and(|topic| topic.id == tracked.target_id);
            if is_same && !imports.contains_key(name) {
                self.reporter.note(&format!("topic {name} was promoted"));
                self.promoted.insert(name.clone());
            }
            is_same && imports.contains_key(name)
        });
        copier
            .topics
            .retain(|name, _| self.tracked.contains_key(name));
    }

    /// Creates the topics that the target lacks, and adds them to `target` and `imports`.
    fn start_topics(
        &mut self,
        source: &Listing,
        target: &mut Listing,
        imports: &mut Imports,
    ) -> Result<()> {
        let mut new = Imports::new();
        for (name, topic) in source.topics.iter().filter(|(name, _)| {
            !target.topics.contains_key(*name) && !self.promoted.contains(*name)
        }) {
            let import = Import {
                source: source_name(source, topic),
                retention: self.blueprint(topic).retention(),
                started_ms: now_ms(),
                ..Import::default()
            };
            new.insert(name.clone(), import);
        }
        // The topic may exist already, unknown to a broker that lags. Then its state must stay.
        let mut unmarked = new.clone();
        unmarked.retain(|name, import| {
            imports
                .get(name)
                .is_none_or(|old| old.source != import.source)
        });
        imports::write(&mut self.target, &unmarked)?;
        imports.extend(unmarked);
        new.retain(|name, _| {
            let created =
                self.blueprint(&source.topics[name])
                    .create(&mut self.target, name, &self.reporter);
            created
                .map_err(|error| self.problems.insert(name.clone(), error.message))
                .is_ok()
        });
        if !new.is_empty() {
            target
                .topics
                .extend(await_listing(&mut self.target, &new)?.topics);
        }
        let ordinary = Vec::from_iter(
            source
                .topics
                .keys()
                .filter(|name| !imports.contains_key(*name) && !self.promoted.contains(*name))
                .cloned(),
        );
        if !ordinary.is_empty() {
            self.reporter.warn(&format!("these topics are not mirrored, because they are ordinary or promoted topics here: {}", ordinary.join(", ")));
        }
        Ok(())
    }

    fn follow(
        &mut self,
        copier: &mut Copier,
        name: &str,
        source: &Topic,
        existing: &Topic,
        saved: Import,
    ) -> Result<()> {
        let blueprint = self.blueprint(source);
        blueprint.apply(&mut self.target, name, existing)?;
        let is_changed = copier
            .topics
            .get(name)
            .is_none_or(|topic| topic.source.overrides != source.overrides);
        let topic = copier.topics.entry(name.to_owned()).or_insert_with(|| {
            self.reporter.note(&format!("mirroring topic {name}"));
            Followed::new(
                source.clone(),
                Import {
                    stop: None,
                    ..saved.clone()
                },
            )
        });
        if is_changed && !blueprint.omitted.is_empty() {
            self.reporter.warn(&format!(
                "topic {name} does not get these properties, unless --set names them: {}",
                blueprint.omitted.join(", ")
            ));
        }
        topic.source.clone_from(source);
        topic.import.retention = blueprint.retention();
        let names = topic.import.retention.keys();
        topic.import.chosen = names
            .filter(|name| self.options.placement.properties.contains_key(*name))
            .cloned()
            .collect();
        topic.import.accepts_gaps = is_purged_by_streams(name)
            || self
                .options
                .accept_gaps
                .iter()
                .any(|pattern| pattern.matches(name));
        // A new process finds every other stop again, if it still applies.
        if matches!(saved.stop, Some((_, Stop::Truncated { .. }))) {
            topic.import.stop = saved.stop;
        }
        let target_id = existing.id.clone();
        self.tracked.entry(name.to_owned()).or_insert(Tracked {
            target_id,
            saved,
            goal: None,
        });
        Ok(())
    }

    /// Reads the source's offsets, and updates the progress of each topic that has them all.
    fn measure(&mut self, copier: &mut Copier, time_ms: i64) {
        let partitions = Vec::from_iter(
            copier
                .topics
                .iter()
                .flat_map(|(name, topic)| topic.source.partitions(name)),
        );
        self.starts = topics::available(&mut self.source, &partitions, EARLIEST);
        self.ends = topics::available(&mut self.source, &partitions, LATEST);
        for (name, topic) in &mut copier.topics {
            let ends = topic
                .source
                .partitions(name)
                .map(|partition| self.ends.get(&partition).copied());
            let present = ends
                .collect::<Option<Vec<i64>>>()
                .map(|ends| (time_ms, ends));
            if present.is_some() {
                topic.import.lag = self.lag(name, topic);
                topic.import.lag_ms = time_ms;
            }
            let tracked = self.tracked.get_mut(name).expect("each topic is tracked");
            for (time_ms, ends) in [tracked.goal.take(), present].into_iter().flatten() {
                if topic.import.stop.is_none()
                    && (0..)
                        .zip(&ends)
                        .all(|(index, end)| topic.has_reached(index, *end))
                {
                    topic.import.covers_ms = Some(time_ms);
                    tracked.goal = None;
                } else {
                    tracked.goal.get_or_insert((time_ms, ends));
                }
            }
        }
    }

    /// Saves the states that have changed in more than their progress, or are `interval_ms` old.
    fn save(&mut self, copier: &Copier, interval_ms: i64) -> Result<()> {
        let due = copier.topics.iter().filter(|(name, topic)| {
            let (saved, import) = (&self.tracked[*name].saved, &topic.import);
            import.lag_ms.saturating_sub(saved.lag_ms)
                >= interval_ms.min(topic.source.tombstone_window_ms() / 4)
                || import.stop != saved.stop
                || (&import.retention, &import.chosen) != (&saved.retention, &saved.chosen)
                || import.accepts_gaps != saved.accepts_gaps
                || import.covers_ms.is_some() != saved.covers_ms.is_some()
        });
        let mut due =
            Imports::from_iter(due.map(|(name, topic)| (name.clone(), topic.import.clone())));
        imports::write(&mut self.target, &due)?;
        for (name, tracked) in &mut self.tracked {
            if let Some(import) = due.remove(name) {
                tracked.saved = import;
            }
        }
        Ok(())
    }

    /// The last known lag stands in while an offset of either side is unknown.
    fn lag(&self, name: &str, topic: &Followed) -> i64 {
        let lags = topic.source.partitions(name).map(|partition| {
            let is_new = topic.import.lag_ms == 0;
            let copied = topic
                .last_known_end(partition.index)
                .or(is_new.then_some(0))?
                .max(*self.starts.get(&partition)?);
            Some(self.ends.get(&partition)?.saturating_sub(copied).max(0))
        });
        total_lag(lags).unwrap_or(topic.import.lag)
    }

    fn stopped(&self, copier: &Copier) -> BTreeMap<String, String> {
        let stops = copier.topics.iter().filter_map(|(name, topic)| {
            Some((name.clone(), explain_stop(name, topic.import.stop?)))
        });
        stops.chain(self.problems.clone()).collect()
    }

    fn blueprint(&self, topic: &Topic) -> Blueprint {
        Blueprint::new(topic, &self.options.placement, Purpose::Mirror)
    }
}

/// Deletes the records that the source has deleted. A topic that is or will be stopped keeps its own.
pub fn follow_starts(target: &mut Client, copier: &Copier, source_starts: &Offsets) -> Result<()> {
    let mut starts = source_starts.clone();
    starts.retain(|partition, start| {
        let topic = copier.topics.get(partition.topic.as_str());
        *start > 0
            && topic.is_some_and(|topic| {
                topic.import.stop.is_none() && topic.has_reached(partition.index, *start)
            })
    });
    let present = topics::available(target, &Vec::from_iter(starts.keys().cloned()), EARLIEST);
    starts.retain(|partition, start| {
        present
            .get(partition)
            .is_some_and(|present| present < start)
    });
    deletion::delete_records(target, &starts).map(drop)
}

/// Kafka Streams deletes the records of a repartition topic as soon as it has processed them. Those
/// of a foreign-key join have other names.
fn is_purged_by_streams(topic: &str) -> bool {
    let joins = ["-subscription-registration-", "-subscription-response-"];
    let is_of_join = topic.ends_with("-topic")
        && joins
            .iter()
            .any(|part| topic.to_ascii_lowercase().contains(part));
    topic.ends_with("-repartition") || is_of_join
}
