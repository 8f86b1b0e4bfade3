//! Decides what a restore does, without changing anything.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;
use trialog_base::mutate;
use trialog_base::rng::keyed;

use crate::backup::point::{PartitionCut, Point, Starts, TopicCut, start_of};
use crate::backup::{Access, Choice, Summary, catalog};
use crate::groups::{Commit, Group, Groups, SkippedInput};
use crate::import::{Import, Imports, RESTORE_PREFIX};
use crate::io::{Error, Result, Store, TopicPartition};
use crate::topic::Listing;
use crate::{Blueprint, Mutant, Placement, Purpose, Selection};

/// A topic that ended this recently is probably the reason for the restore.
const RECENT_MS: i64 = 24 * 3_600_000;

/// What to restore.
#[derive(Clone, Debug)]
pub enum Scope {
    /// All topics, with the ACLs and quotas.
    Cluster,
    /// These topics: each new name, with the name in the backup.
    Topics(BTreeMap<String, String>),
}

/// Which group offsets a restore sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupOffsets {
    /// Those from before the lag of any topic that it restores.
    Safe,
    /// The newest in the point, even if a lagging topic lacks their outputs.
    Latest,
}

/// The settings of a restore.
#[derive(Clone, Debug)]
pub struct Options {
    /// The point. An interrupted restore keeps the one that it began with, unless this names another.
    pub choice: Choice,
    /// The time of [`Choice::At`] as it was typed, such as `-15m`.
    pub at: Option<String>,
    /// The topics.
    pub scope: Scope,
    /// The groups that get their offsets in those topics.
    pub groups: Selection,
    /// Which offsets they get.
    pub group_offsets: GroupOffsets,
    /// Set only those offsets, in topics that exist.
    pub is_offsets_only: bool,
    /// The replicas and properties of the new topics.
    pub placement: Placement,
    /// Leave out the topics that exist, instead of failing.
    pub skip_existing: bool,
    /// Whether a cluster gets its ACLs and quotas.
    pub with_access: bool,
    /// Set the original retention even if it deletes restored records at once.
    pub apply_retention: bool,
    /// Continue after offsets that the backup cannot return.
    pub accept_gaps: bool,
    /// Also restore whatever is copied of the topics that have no cut yet.
    pub allow_incomplete: bool,
}

/// What a restore will do.
#[derive(Serialize)]
pub struct Plan {
    /// The point.
    #[serde(rename = "backup")]
    pub summary: Summary,
    /// The topics by their new names.
    pub topics: BTreeMap<String, PlannedTopic>,
    /// The topics that are left out, because they exist. For offsets alone: because they do not.
    pub skipped: Vec<String>,
    /// The groups that have offsets in the topics.
    pub groups: Vec<String>,
    /// When those offsets were read, in ms since the epoch.
    pub groups_ms: Option<i64>,
    /// The input that the point lacks, although it may also lack the output.
    pub skipped_input: Vec<SkippedInput>,
    /// The ACLs and quotas to create, and the users that the operator must create.
    #[serde(flatten)]
    pub access: Access,
    /// The settings.
    #[serde(skip)]
    pub options: Options,
    /// The offsets of the groups, with the topic names of the backup.
    #[serde(skip)]
    offsets: Groups,
    #[serde(skip)]
    pub(super) point: Point,
}

/// One topic of a restore.
#[derive(Serialize)]
pub struct PlannedTopic {
    /// Its name in the backup.
    pub from: String,
    /// The offsets of its partitions. For group offsets alone, the caller sets those of the cluster.
    pub offsets: Vec<Range<i64>>,
    /// An earlier run has begun to restore it.
    #[serde(rename = "resumed")]
    pub is_resumed: bool,
    /// The properties that it does not get, as `name=value`.
    pub omitted_properties: Vec<String>,
    /// What it is created with.
    #[serde(skip)]
    pub blueprint: Blueprint,
    #[serde(skip)]
    partitions: Vec<PartitionCut>,
}

impl Plan {
    /// Fails if a topic is not in the point, or exists in the cluster that has these `imports`.
    pub fn new(
        store: &mut dyn Store,
        imports: &Imports,
        cluster: &Listing,
        options: Options,
    ) -> Result<Plan> {
        options.placement.check()?;
        let point = choose_point(store, imports, &options)?;
        warn_of_ended(store, &point, &options.scope);
        let mut contents = point.contents();
        for (name, saved) in point.topics.iter().filter(|_| options.allow_incomplete) {
            if let Some(copied) = saved.copied(point.written_ms) {
                contents.entry(name.clone()).or_insert(copied);
            }
        }
        let names = match &options.scope {
            Scope::Cluster => contents
                .keys()
                .map(|name| (name.clone(), name.clone()))
                .collect(),
            Scope::Topics(names) => names.clone(),
        };
        if names.is_empty() {
            return Err(Error::fatal(format_args!(
                "point {} has no topic. Choose an earlier one with --point or --at",
                point.number
            )));
        }
        let is_cluster = matches!(options.scope, Scope::Cluster);
        let has_access = options.with_access && is_cluster && !options.is_offsets_only;
        let mut plan = Plan {
            summary: Summary::of(&point),
            topics: BTreeMap::new(),
            skipped: Vec::new(),
            groups: Vec::new(),
            groups_ms: None,
            skipped_input: Vec::new(),
            access: if has_access {
                point.access.clone()
            } else {
                Access::default()
            },
            options,
            offsets: Groups::new(),
            point,
        };
        for (name, from) in names {
            let cut = contents
                .remove(&from)
                .ok_or_else(|| missing(&plan.point, &from))?;
            plan.add_topic(store, imports, cluster, name, from, cut)?;
        }
        plan.choose_groups(store)?;
        Ok(plan)
    }

    /// The state with which the cluster marks a planned topic.
    #[must_use]
    pub fn import(&self, name: &str, now_ms: i64) -> Import {
        let planned = &self.topics[name];
        Import {
            source: source_name(&self.point, &planned.from),
            retention: planned.blueprint.retention(),
            accepts_gaps: self.options.accept_gaps,
            started_ms: now_ms,
            at: self.options.at.clone(),
            ..Import::default()
        }
    }

    /// Identifies the runs of this restore into the cluster with this id.
    #[must_use]
    pub fn owner(&self, cluster_id: &str) -> u64 {
        let names = match &self.options.scope {
            Scope::Cluster => String::new(),
            Scope::Topics(names) => format!("{names:?}"),
        };
        let bytes = cluster_id.bytes().chain(names.bytes());
        bytes.fold(self.point.number, |hash, byte| {
            keyed(hash, 0, [u64::from(byte)])
        })
    }

    /// The offsets that a planned group gets in the planned topics.
    #[must_use]
    pub fn group(&self, id: &str) -> Group {
        let by_origin = by_origin(&self.topics);
        let saved = &self.offsets[id];
        let commits = saved.commits.iter().filter_map(|commit| {
            let (name, planned) = by_origin.get(&commit.topic)?;
            let offsets = planned
                .offsets
                .get(usize::try_from(commit.partition).ok()?)?;
            Some(Commit {
                topic: (*name).clone(),
                // Outside the log, `auto.offset.reset=latest` would skip every restored record.
                offset: commit.offset.min(offsets.end).max(offsets.start),
                ..commit.clone()
            })
        });
        Group {
            kind: saved.kind,
            properties: saved.properties.clone(),
            commits: commits.collect(),
        }
    }

    /// The new partitions, each with its cut.
    pub(super) fn cuts(&self) -> BTreeMap<TopicPartition, &PartitionCut> {
        let topics = self.topics.iter();
        topics
            .flat_map(|(name, planned)| {
                planned
                    .blueprint
                    .topic
                    .partitions(name)
                    .zip(&planned.partitions)
            })
            .collect()
    }

    fn add_topic(
        &mut self,
        store: &mut dyn Store,
        imports: &Imports,
        cluster: &Listing,
        name: String,
        from: String,
        cut: TopicCut,
    ) -> Result<()> {
        let exists = cluster.topics.contains_key(&name) || cluster.problems.contains_key(&name);
        let is_offsets_only = self.options.is_offsets_only;
        match (exists, imports.get(&name)) {
            (false, _) if is_offsets_only => {
                self.skipped.push(name);
                return Ok(());
            }
            (true, _) if is_offsets_only => {
                if cluster
                    .topics
                    .get(&name)
                    .is_some_and(|topic| topic.id != cut.topic.id)
                {
                    store.warn(&format!("topic {name} is not the one that was backed up. The offsets fit only if it was restored or mirrored from that"));
                }
            }
            (false, _) => {}
            (true, Some(import)) if import.source == source_name(&self.point, &from) => {
                if import.accepts_gaps && !std::mem::replace(&mut self.options.accept_gaps, true) {
                    store.warn(
                        "the interrupted restore had --accept-gaps, which therefore still applies",
                    );
                }
            }
            (true, _) if self.options.skip_existing => {
                self.skipped.push(name);
                return Ok(());
            }
            (true, Some(import)) => {
                return Err(Error::fatal(format_args!(
                    "topic {name} is being imported from {}. Continue that, or delete the topic",
                    import.source
                )));
            }
            (true, None) => {
                return Err(Error::fatal(format_args!(
                    "topic {name} exists, and a restore never overwrites a topic. Use --topic {from} --as NAME, --skip-existing, or --offsets-only"
                )));
            }
        }
        let blueprint = Blueprint::new(&cut.topic, &self.options.placement, Purpose::Restore);
        let planned = PlannedTopic {
            from,
            offsets: cut
                .partitions
                .iter()
                .map(|cut| cut.offsets.clone())
                .collect(),
            is_resumed: exists && !is_offsets_only,
            omitted_properties: blueprint.omitted.clone(),
            blueprint,
            partitions: cut.partitions,
        };
        self.topics.insert(name, planned);
        Ok(())
    }

    fn choose_groups(&mut self, store: &mut dyn Store) -> Result<()> {
        let restored = BTreeSet::from_iter(self.topics.values().map(|topic| &topic.from));
        let (point, options) = (&mut self.point, &self.options);
        self.offsets = std::mem::take(&mut point.groups);
        self.groups_ms = point.groups_ms;
        let mut safe_starts = std::mem::take(&mut point.groups_starts);
        let mut caveat = None;
        if let Some(newer) = point.newer_groups.take() {
            // An earlier run may have restored a skipped topic, with the output that it lacks.
            let skipped = &self.skipped[..];
            mutate!(store.mutants(), Mutant::IgnoreLagOfSkippedTopic => let skipped = &skipped[..0]);
            let lagging = point.topics.iter().filter(|(_, saved)| {
                options.group_offsets == GroupOffsets::Safe && saved.groups_survey < newer.survey
            });
            let (own, others): (Vec<_>, Vec<_>) = lagging
                .map(|(name, _)| name)
                .partition(|name| restored.contains(name) || skipped.contains(name));
            if let Some(name) = own.first() {
                caveat = Some(format!(
                    "the group offsets are from before the lag of topic {name}, and newer groups begin at the log start. --latest-offsets takes newer ones, with which a group can skip input whose output that topic lacks"
                ));
                add_starts(&mut self.offsets, newer.groups);
            } else {
                caveat = others.first().map(|name| format!("the group offsets are newer than topic {name}, which lags and is not restored. If you restore it separately, a group can skip input whose output it lacks"));
                safe_starts = newer.starts();
                self.offsets = newer.groups;
                self.groups_ms = Some(newer.time_ms);
            }
        }
        self.offsets.retain(|id, group| {
            options.groups.has(id)
                && group
                    .commits
                    .iter()
                    .any(|commit| restored.contains(&commit.topic))
        });
        self.groups = self.offsets.keys().cloned().collect();
        if let Some(caveat) = caveat.filter(|_| !self.groups.is_empty()) {
            store.warn(&caveat);
        }
        if options.is_offsets_only && self.groups.is_empty() {
            return Err(Error::fatal(format_args!(
                "point {} has no offsets of the selected groups in topics that exist here",
                point.number
            )));
        }
        if self.topics.is_empty() {
            let message = "all topics exist, so no record and no group offset is restored. For the offsets alone, pass --offsets-only";
            if !options.groups.include.is_empty() {
                return Err(Error::fatal(message));
            }
            store.warn(message);
        }
        if !options.is_offsets_only {
            self.find_skipped_input(&safe_starts);
        }
        Ok(())
    }

    /// Finds the offsets that [`Plan::group`] raises beyond the log starts that were read with them.
    fn find_skipped_input(&mut self, safe_starts: &Starts) {
        let by_origin = by_origin(&self.topics);
        for (id, group) in &self.offsets {
            let skipped = group.commits.iter().filter_map(|commit| {
                let (name, planned) = by_origin.get(&commit.topic)?;
                let index = usize::try_from(commit.partition).ok()?;
                let first = commit
                    .offset
                    .max(start_of(safe_starts, &commit.topic_partition()));
                let offsets = first..planned.offsets.get(index)?.start;
                (!offsets.is_empty()).then(|| SkippedInput {
                    group: id.clone(),
                    topic: (*name).clone(),
                    partition: commit.partition,
                    offsets,
                })
            });
            self.skipped_input.extend(skipped);
        }
    }
}

/// The planned topics with their new names, by their names in the backup.
fn by_origin(
    topics: &BTreeMap<String, PlannedTopic>,
) -> BTreeMap<&String, (&String, &PlannedTopic)> {
    let topics = topics.iter();
    topics
        .map(|(name, planned)| (&planned.from, (name, planned)))
        .collect()
}

/// Adds the commits that only `newer` has, at offset 0. Without one, a group may start at the end.
fn add_starts(groups: &mut Groups, newer: Groups) {
    for (id, mut newer) in newer {
        let commits = std::mem::take(&mut newer.commits);
        let group = groups.entry(id).or_insert(newer);
        let known = BTreeSet::from_iter(group.by_partition().into_keys());
        let added = commits
            .into_iter()
            .filter(|commit| !known.contains(&commit.topic_partition()));
        group.commits.extend(added.map(|commit| Commit {
            topic: commit.topic,
            partition: commit.partition,
            ..Commit::default()
        }));
    }
}

/// The source of an import that restores the topic `from`.
fn source_name(point: &Point, from: &str) -> String {
    format!(
        "{RESTORE_PREFIX}{}:{}:{from}",
        point.backup_id, point.number
    )
}

fn choose_point(store: &mut dyn Store, imports: &Imports, options: &Options) -> Result<Point> {
    let point = catalog::choose(store, options.choice)?;
    let prefix = format!("{RESTORE_PREFIX}{}:", point.backup_id);
    let begun = imports.iter().find_map(|(name, import)| {
        let (number, from) = import.source.strip_prefix(&prefix)?.split_once(':')?;
        let is_in_scope = match &options.scope {
            Scope::Cluster => name == from,
            Scope::Topics(names) => names.get(name).is_some_and(|named| named == from),
        };
        // A relative time has moved since. Release 0.6.0 did not save it.
        let is_repeated = options.at.as_ref().is_some_and(|at| {
            import
                .at
                .as_ref()
                .map_or(at.starts_with('-'), |earlier| earlier == at)
        });
        let is_continued = is_in_scope && (options.choice == Choice::Newest || is_repeated);
        number.parse::<u64>().ok().filter(|_| is_continued)
    });
    match begun.filter(|number| *number != point.number) {
        Some(number) => {
            store.note(&format!(
                "continuing the restore of point {number}, instead of point {}",
                point.number
            ));
            catalog::point(store, number)
        }
        None => Ok(point),
    }
}

fn warn_of_ended(store: &mut dyn Store, point: &Point, scope: &Scope) {
    for ended in &point.ended {
        let is_in_scope = match scope {
            Scope::Cluster => true,
            Scope::Topics(names) => {
                point.topics.contains_key(&ended.topic)
                    && names.values().any(|from| *from == ended.topic)
            }
        };
        if is_in_scope && point.written_ms.saturating_sub(ended.time_ms) <= RECENT_MS {
            store.warn(&format!(
                "topic {} was {} before this point. For its earlier records, pass --point {}",
                ended.topic, ended.cause, ended.last_point
            ));
        }
    }
}

fn missing(point: &Point, topic: &str) -> Error {
    let lag = point.topics.get(topic).and_then(|saved| saved.lag.as_ref());
    let advice = match (lag, point.ended.iter().rfind(|ended| ended.topic == topic)) {
        (Some(lag), _) => format!(
            "Its first copy is not complete: {lag}. --allow-incomplete restores what is copied"
        ),
        (None, Some(ended)) => format!(
            "It was {} after point {1}: pass --point {1}",
            ended.cause, ended.last_point
        ),
        (None, None) => "See `trialog backup list`".to_owned(),
    };
    Error::fatal(format_args!(
        "point {} has no topic {topic}. {advice}",
        point.number
    ))
}
