//! Compares the two clusters: starts new topics, and follows partitions, properties and log starts.

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::offsets::{EARLIEST, LATEST};
use trialog_client::{Client, Offsets, Result, deletion, view};
use trialog_extension::ClusterEntry;
use trialog_transfer_core::import::{Import, Imports};
use trialog_transfer_core::mirror::{Coverage, Followed};
use trialog_transfer_core::topic::{Listing, Topic, is_purged_by_streams};
use trialog_transfer_core::{Blueprint, Purpose, Stop};

use super::copier::Topics;
use super::group_follower::{SharedCoverage, SharedStarts};
use super::{
    BLOCKED, RunOptions, at_source, cluster_prefix, doubt, epochs, explain_stop, require_distinct,
    source_name, source_topic,
};
use crate::report::{Reporter, total_lag, uptime_ms};
use crate::target::topics::{apply, await_listing, create};
use crate::target::{imports, notes};
use crate::{Progress, hidden, millis, now_ms, topics};

/// Each saved state is a record in the metadata log, so a topic's progress is saved this rarely. A
/// short `delete.retention.ms` needs more frequent saves, but they stay at least
/// `SAVE_INTERVAL_MIN_MS` apart.
const SAVE_INTERVAL_MS: i64 = 600_000;
const SAVE_INTERVAL_MIN_MS: i64 = 75_000;
/// The search for hidden names lists all ACLs, so it runs once in so many intervals.
const HIDDEN_INTERVALS: u32 = 12;

pub struct Reviewer {
    pub findings: Findings,
    pub coverage: SharedCoverage,
    pub starts: SharedStarts,
    source: Client,
    target: Client,
    options: RunOptions,
    reporter: Reporter,
    topics: Topics,
    /// An entry for each of the `topics`.
    tracked: BTreeMap<String, Tracked>,
    /// The uptime at which the next search for hidden names is due.
    hidden_at: i64,
}

/// What the last review has found.
#[derive(Clone, Default)]
pub struct Findings {
    /// The topics that were promoted. A promoted topic that is then deleted must not return.
    promoted: BTreeSet<String>,
    /// Why each of the other selected topics is not copied.
    problems: BTreeMap<String, String>,
    /// The patterns of selected topics that the source's user may not describe.
    hidden: Vec<String>,
    /// The patterns of selected groups that the source's user may not describe.
    hidden_groups: Vec<String>,
    /// The last known log start and high watermark of the source's partitions.
    starts: Offsets,
    ends: Offsets,
}

struct Tracked {
    target_id: String,
    /// The state in the cluster's property.
    saved: Import,
}

impl Findings {
    pub fn progress(&self, topics: &BTreeMap<String, Followed>) -> Progress {
        let covers_ms = topics.values().map(|topic| topic.import.covers_ms).min();
        Progress {
            lag: topics
                .iter()
                .map(|(name, topic)| (name.clone(), self.lag(name, topic)))
                .collect(),
            stopped: self.stopped(topics).into_keys().collect(),
            covers_ms: covers_ms.unwrap_or_else(|| (!self.promoted.is_empty()).then(now_ms)),
            ..Progress::default()
        }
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

    fn stopped(&self, topics: &BTreeMap<String, Followed>) -> BTreeMap<String, String> {
        let stops = topics.iter().filter_map(|(name, topic)| {
            Some((name.clone(), explain_stop(name, topic.import.stop?)))
        });
        stops.chain(self.problems.clone()).collect()
    }
}

impl Reviewer {
    pub fn new(
        source: &Client,
        target: &Client,
        options: &RunOptions,
        topics: &Topics,
        reporter: &Reporter,
    ) -> Reviewer {
        Reviewer {
            findings: Findings::default(),
            coverage: SharedCoverage::default(),
            starts: SharedStarts::default(),
            source: source.duplicate(),
            target: target.duplicate(),
            options: options.clone(),
            reporter: reporter.clone(),
            topics: topics.clone(),
            tracked: BTreeMap::new(),
            hidden_at: 0,
        }
    }

    pub fn review(&mut self) -> Result<()> {
        let (time_ms, selection) = (now_ms(), self.options.topics.clone());
        let is_selected = |name: &str| selection.has(name);
        let mut imports = imports::read(&mut self.target)?;
        imports.retain(|name, _| is_selected(name));
        let source = topics::read_each(&mut self.source, &is_selected);
        let mut target = topics::read(&mut self.target, &is_selected)?;
        self.forget_ended(&imports, &target);
        // A forced promotion reports the lag at the time when the source was lost.
        let source = source
            .map_err(at_source)
            .or_else(|error| self.save(1).and(Err(error)))?;
        require_distinct(&source, &target)?;
        if source.topics.is_empty() && source.problems.is_empty() {
            self.reporter
                .warn("no topic of the source matches --topics. An ACL may hide topics");
        }
        self.find_hidden(&source, &imports, &target);
        let undescribed = source
            .problems
            .iter()
            .filter(|(name, _)| !target.topics.contains_key(*name));
        self.findings.problems = undescribed
            .map(|(name, error)| (name.clone(), error.message.clone()))
            .collect();
        self.start_topics(&source, &mut target, &mut imports)?;
        let mut ordinary = self.findings.promoted.clone();
        ordinary.extend(
            target
                .topics
                .keys()
                .filter(|name| !imports.contains_key(*name))
                .cloned(),
        );
        let blocked = self.find_blocked(&source, &ordinary)?;
        ordinary.retain(|name| !blocked.contains(name));
        let deleted = self.find_deleted(&source, &imports)?;
        let (mut failed, mut changed) = (Vec::from_iter(blocked), Imports::new());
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
                self.follow(
                    &name,
                    topic,
                    epochs(&source, &name),
                    existing,
                    import.clone(),
                )
                .map_err(|error| error.message)
            });
            if let Err(problem) = result {
                self.topics.lock().remove(&name);
                self.tracked.remove(&name);
                // A deleted topic gets no more outputs, so it holds back no group offsets.
                if !deleted.contains(&name) {
                    failed.push(name.clone());
                }
                if is_ours && import.problem.as_ref() != Some(&problem) {
                    changed.insert(
                        name.clone(),
                        Import {
                            problem: Some(problem.clone()),
                            ..import
                        },
                    );
                }
                self.findings.problems.insert(name, problem);
            }
        }
        let compared = self.topics.compare(&mut self.source, &mut self.target);
        self.measure(time_ms);
        let topics = self.topics.lock();
        self.coverage
            .set(Coverage::new(&topics, failed, ordinary, time_ms));
        let starts = self
            .starts
            .lock()
            .on_reviewed(&self.findings.starts, &topics, uptime_ms());
        let stopped = self.findings.stopped(&topics).into_iter();
        let mut warnings =
            Vec::from_iter(stopped.map(|(name, why)| format!("topic {name} is stopped: {why}")));
        warnings.extend(
            topics
                .iter()
                .filter_map(|(name, topic)| doubt(name, &topic.import)),
        );
        drop(topics);
        warnings
            .iter()
            .for_each(|warning| self.reporter.warn(warning));
        self.save(SAVE_INTERVAL_MS)?;
        follow_starts(&mut self.target, &self.topics, &starts)?;
        imports::write(&mut self.target, &changed).and(compared)
    }

    /// Drops the topics that were promoted or deleted here.
    fn forget_ended(&mut self, imports: &Imports, target: &Listing) {
        self.tracked.retain(|name, tracked| {
            let is_same = target
                .topics
                .get(name)
                .is_some_and(|topic| topic.id == tracked.target_id);
            if is_same && !imports.contains_key(name) {
                self.reporter.note(&format!("topic {name} was promoted"));
                self.findings.promoted.insert(name.clone());
            }
            is_same && imports.contains_key(name)
        });
        self.topics
            .lock()
            .retain(|name, _| self.tracked.contains_key(name));
    }

    /// If the search fails, its last result stays, and the next review repeats it.
    fn find_hidden(&mut self, source: &Listing, imports: &Imports, target: &Listing) {
        if uptime_ms() < self.hidden_at {
            return;
        }
        let is_known = |name: &str| {
            source.topics.contains_key(name)
                || imports.contains_key(name)
                || target.topics.contains_key(name)
        };
        let found = view::hidden_topics(&mut self.source, &self.options.topics, &is_known);
        let found = found.and_then(|topics| {
            self.findings.hidden = topics;
            view::hidden_groups(&mut self.source, &self.options.groups)
        });
        match found {
            Ok(groups) => {
                let period = self.options.interval.saturating_mul(HIDDEN_INTERVALS);
                self.hidden_at = uptime_ms().saturating_add(millis(period));
                self.findings.hidden_groups = groups;
            }
            Err(error) => self
                .reporter
                .warn(&format!("{}. Retrying", at_source(error).message)),
        }
        if !self.findings.hidden.is_empty() {
            self.reporter
                .warn(&hidden::explain_topics(&self.findings.hidden));
        }
        if !self.findings.hidden_groups.is_empty() {
            self.reporter
                .warn(&hidden::explain_groups(&self.findings.hidden_groups));
        }
    }

    /// The imported topics that the source has deleted, and does not only hide.
    fn find_deleted(&mut self, source: &Listing, imports: &Imports) -> Result<BTreeSet<String>> {
        let prefix = cluster_prefix(source);
        let vanished = imports.iter().filter(|(name, import)| {
            import.source.starts_with(&prefix)
                && !source.topics.contains_key(*name)
                && !source.problems.contains_key(*name)
        });
        let mut vanished = BTreeSet::from_iter(vanished.map(|(name, _)| name.clone()));
        let names = Vec::from_iter(vanished.iter().cloned().map(Into::into));
        let mut hidden = Listing::default();
        topics::add_hidden(&mut self.source, &names, &mut hidden).map_err(at_source)?;
        vanished.retain(|name| !hidden.problems.contains_key(name));
        Ok(vanished)
    }

    /// Notes and returns the ordinary topics that never had a record here, although their source
    /// has. No promotion has made these topics, but a client that started too early may have
    /// created them.
    fn find_blocked(
        &mut self,
        source: &Listing,
        ordinary: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>> {
        let mut blocked = BTreeSet::from_iter(super::blocked(&mut self.target)?);
        let mut partitions = source.partitions();
        let unexplained =
            |name: &str| ordinary.contains(name) && !self.findings.promoted.contains(name);
        partitions.retain(|partition| unexplained(&partition.topic));
        blocked.retain(|name| {
            unexplained(name)
                && (source.topics.contains_key(name) || source.problems.contains_key(name))
        });
        let [there, here] = [&mut self.source, &mut self.target].map(|client| {
            let ends = topics::available(client, &partitions, LATEST).into_iter();
            let mut sums = BTreeMap::<String, i64>::new();
            ends.for_each(|(partition, end)| {
                *sums.entry(partition.topic.to_string()).or_default() |= end
            });
            sums
        });
        blocked.extend(
            there
                .into_iter()
                .filter(|(name, ends)| *ends > 0 && here.get(name) == Some(&0))
                .map(|(name, _)| name),
        );
        let is_replaced = |note: ClusterEntry| match note {
            ClusterEntry::MirrorBlocked(name) => self.options.topics.has(name),
            _ => false,
        };
        notes::replace(
            &mut self.target,
            &is_replaced,
            blocked
                .iter()
                .map(|name| ClusterEntry::MirrorBlocked(name).to_string())
                .collect(),
        )?;
        self.findings.problems.extend(
            blocked
                .iter()
                .map(|name| (name.clone(), BLOCKED.to_owned())),
        );
        Ok(blocked)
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
            !target.topics.contains_key(*name) && !self.findings.promoted.contains(*name)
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
            let created = create(
                &self.blueprint(&source.topics[name]),
                &mut self.target,
                name,
                &self.reporter,
            );
            created
                .map_err(|error| self.findings.problems.insert(name.clone(), error.message))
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
                .filter(|name| {
                    !imports.contains_key(*name) && !self.findings.promoted.contains(*name)
                })
                .cloned(),
        );
        if !ordinary.is_empty() {
            self.reporter.warn(&format!("these topics are not mirrored, because they are ordinary or promoted topics here: {}", ordinary.join(", ")));
        }
        Ok(())
    }

    fn follow(
        &mut self,
        name: &str,
        source: &Topic,
        epochs: Option<i64>,
        existing: &Topic,
        saved: Import,
    ) -> Result<()> {
        let blueprint = self.blueprint(source);
        apply(&blueprint, &mut self.target, name, existing)?;
        let known = self
            .topics
            .lock()
            .get(name)
            .map(|topic| topic.source.overrides == source.overrides);
        if known.is_none() {
            self.reporter.note(&format!("mirroring topic {name}"));
        }
        let omitted = blueprint.omitted_in(existing);
        if known != Some(true) && !omitted.is_empty() {
            self.reporter.warn(&format!(
                "topic {name} does not get these properties, unless --set names them: {}",
                omitted.join(", ")
            ));
        }
        let mut topics = self.topics.lock();
        let topic = topics.entry(name.to_owned()).or_insert_with(|| {
            Followed::new(
                source.clone(),
                Import {
                    stop: None,
                    problem: None,
                    ..saved.clone()
                },
            )
        });
        let (import, chosen) = (&mut topic.import, &self.options.placement.properties);
        topic.source.clone_from(source);
        import.retention = blueprint.retention();
        import.chosen = import
            .retention
            .keys()
            .filter(|name| chosen.contains_key(*name))
            .cloned()
            .collect();
        import.set = Some(chosen.clone());
        import.hidden.clone_from(&self.findings.hidden);
        import
            .hidden_groups
            .clone_from(&self.findings.hidden_groups);
        import.epochs = epochs.or(import.epochs);
        import.accepts_gaps = is_purged_by_streams(name)
            || self
                .options
                .accept_gaps
                .iter()
                .any(|pattern| pattern.matches(name));
        // A new process finds every other stop again, if it still applies.
        if matches!(saved.stop, Some((_, Stop::Truncated { .. }))) {
            import.stop = saved.stop;
        }
        let target_id = existing.id.clone();
        self.tracked
            .entry(name.to_owned())
            .or_insert(Tracked { target_id, saved });
        Ok(())
    }

    /// Reads the source's offsets, and updates the progress of each topic whose offsets are all
    /// known.
    fn measure(&mut self, time_ms: i64) {
        let partitions = Vec::from_iter(
            self.topics
                .lock()
                .iter()
                .flat_map(|(name, topic)| topic.source.partitions(name)),
        );
        let findings = &mut self.findings;
        findings.starts = topics::available(&mut self.source, &partitions, EARLIEST);
        findings.ends = topics::available(&mut self.source, &partitions, LATEST);
        for (name, topic) in self.topics.lock().iter_mut() {
            let ends = topic
                .source
                .partitions(name)
                .map(|partition| findings.ends.get(&partition).copied());
            let ends = ends.collect::<Option<Vec<i64>>>();
            if ends.is_some() {
                topic.import.lag = findings.lag(name, topic);
                topic.import.lag_ms = time_ms;
            }
            topic.on_ends(time_ms, ends);
        }
    }

    /// Saves the states that have changed in more than their progress, or are `interval_ms` old.
    fn save(&mut self, interval_ms: i64) -> Result<()> {
        let topics = self.topics.lock();
        let due = topics.iter().filter(|(name, topic)| {
            let (saved, import) = (&self.tracked[*name].saved, &topic.import);
            let interval_ms =
                interval_ms.min((topic.source.tombstone_window_ms() / 4).max(SAVE_INTERVAL_MIN_MS));
            let covers_ms = import.covers_ms.map(|ms| saved.covers_ms.unwrap_or(ms));
            !(0..interval_ms).contains(&import.lag_ms.saturating_sub(saved.lag_ms))
                || *saved
                    != Import {
                        lag: saved.lag,
                        lag_ms: saved.lag_ms,
                        covers_ms,
                        ..import.clone()
                    }
        });
        let mut due =
            Imports::from_iter(due.map(|(name, topic)| (name.clone(), topic.import.clone())));
        drop(topics);
        imports::write(&mut self.target, &due)?;
        for (name, tracked) in &mut self.tracked {
            if let Some(import) = due.remove(name) {
                tracked.saved = import;
            }
        }
        Ok(())
    }

    fn blueprint(&self, topic: &Topic) -> Blueprint {
        Blueprint::new(topic, &self.options.placement, Purpose::Mirror)
    }
}

/// Deletes the records that the source has deleted. A topic that is or will be stopped keeps its
/// records.
pub fn follow_starts(
    target: &mut Client,
    followed: &Topics,
    source_starts: &Offsets,
) -> Result<()> {
    let mut starts = source_starts.clone();
    let followed = followed.lock();
    starts.retain(|partition, start| {
        let topic = followed.get(partition.topic.as_str());
        *start > 0
            && topic.is_some_and(|topic| {
                topic.import.stop.is_none() && topic.has_reached(partition.index, *start)
            })
    });
    drop(followed);
    let present = topics::available(target, &Vec::from_iter(starts.keys().cloned()), EARLIEST);
    starts.retain(|partition, start| {
        present
            .get(partition)
            .is_some_and(|present| present < start)
    });
    deletion::delete_records(target, &starts).map(drop)
}
