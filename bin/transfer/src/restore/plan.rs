//! Decides what a restore does, without changing anything.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;
use trialog_client::{Client, Error, Result, TopicPartition};

use crate::backup::format::{Point, SavedPartition};
use crate::backup::{Access, Choice, Store, Summary};
use crate::target::imports::{self, Imports, RESTORE_PREFIX};
use crate::target::topics::{Blueprint, Purpose};
use crate::topics::Listing;
use crate::{Placement, Selection};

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

/// The settings of a restore.
#[derive(Clone, Debug)]
pub struct Options {
    /// The point. With `Newest`, an interrupted restore keeps the one that it began with.
    pub choice: Choice,
    /// The topics.
    pub scope: Scope,
    /// The groups that get their offsets in those topics.
    pub groups: Selection,
    /// The replicas and properties of the new topics.
    pub placement: Placement,
    /// Leave out the topics that exist, instead of failing.
    pub skip_existing: bool,
    /// Whether a cluster gets its ACLs and quotas.
    pub with_access: bool,
    /// Set the original retention even if it deletes restored records at once.
    pub apply_retention: bool,
}

/// What a restore will do.
#[derive(Serialize)]
pub struct Plan {
    /// The point.
    #[serde(rename = "backup")]
    pub summary: Summary,
    /// The topics by their new names.
    pub topics: BTreeMap<String, PlannedTopic>,
    /// The topics that are left out, because they exist.
    pub skipped: Vec<String>,
    /// The groups that have offsets in the topics.
    pub groups: Vec<String>,
    /// The ACLs and quotas to create, and the users that the operator must create.
    #[serde(flatten)]
    pub access: Access,
    #[serde(skip)]
    pub(super) point: Point,
    #[serde(skip)]
    pub(super) options: Options,
}

/// One topic of a restore.
#[derive(Serialize)]
pub struct PlannedTopic {
    /// Its name in the backup.
    pub from: String,
    /// The offsets of its partitions.
    pub offsets: Vec<Range<i64>>,
    /// An earlier run has begun to restore it.
    #[serde(rename = "resumed")]
    pub is_resumed: bool,
    /// The properties that it does not get, as `name=value`.
    pub omitted_properties: Vec<String>,
    #[serde(skip)]
    pub(super) blueprint: Blueprint,
}

impl Plan {
    /// Fails if a topic is not in the point, or exists in the cluster.
    pub fn new(store: &Store, target: &mut Client, options: Options) -> Result<Plan> {
        options.placement.check()?;
        imports::require_support(target)?;
        let imports = imports::read(target)?;
        let point = choose_point(store, &imports, &options)?;
        let names = match &options.scope {
            Scope::Cluster => point
                .topics
                .keys()
                .map(|name| (name.clone(), name.clone()))
                .collect(),
            Scope::Topics(names) => names.clone(),
        };
        warn_of_ended(store, &point, &options.scope);
        if names.is_empty() {
            return Err(Error::fatal(format_args!(
                "point {} has no topic. Choose an earlier one with --point or --at",
                point.number
            )));
        }
        let existing = Listing::read(target, &|name| names.contains_key(name))?.topics;
        let (mut topics, mut skipped) = (BTreeMap::new(), Vec::new());
        for (name, from) in names {
            let saved = point
                .topics
                .get(&from)
                .ok_or_else(|| missing(&point, &from))?;
            let is_resumed = existing.contains_key(&name);
            match imports.get(&name) {
                _ if !is_resumed => {}
                Some(import) if import.source == source_name(&point, &from) => {}
                _ if options.skip_existing => {
                    skipped.push(name);
                    continue;
                }
                Some(import) => {
                    return Err(Error::fatal(format_args!(
                        "topic {name} is being imported from {}. Continue that, or delete the topic",
                        import.source
                    )));
                }
                None => {
                    return Err(Error::fatal(format_args!(
                        "topic {name} exists, and a restore never overwrites a topic. Use --topic {from} --as NAME, or --skip-existing"
                    )));
                }
            }
            let blueprint = Blueprint::new(&saved.topic, &options.placement, Purpose::Restore);
            let planned = PlannedTopic {
                from,
                offsets: saved
                    .partitions
                    .iter()
                    .map(SavedPartition::offsets)
                    .collect(),
                is_resumed,
                omitted_properties: blueprint.omitted.clone(),
                blueprint,
            };
            topics.insert(name, planned);
        }
        let restored = BTreeSet::from_iter(topics.values().map(|topic| &topic.from));
        let groups = point.groups.iter().filter(|(id, group)| {
            options.groups.has(id)
                && group
                    .commits
                    .iter()
                    .any(|commit| restored.contains(&commit.topic))
        });
        let has_access = options.with_access && matches!(options.scope, Scope::Cluster);
        Ok(Plan {
            summary: Summary::of(&point),
            groups: groups.map(|(id, _)| id.clone()).collect(),
            access: if has_access {
                point.access.clone()
            } else {
                Access::default()
            },
            topics,
            skipped,
            point,
            options,
        })
    }

    /// The new partitions, each with its state in the backup.
    pub(super) fn partitions(&self) -> BTreeMap<TopicPartition, &SavedPartition> {
        let topics = self
            .topics
            .iter()
            .map(|(name, planned)| (name, &self.point.topics[&planned.from]));
        topics
            .flat_map(|(name, saved)| saved.topic.partitions(name).zip(&saved.partitions))
            .collect()
    }
}

/// The source of an import that restores the topic `from`.
pub(super) fn source_name(point: &Point, from: &str) -> String {
    format!(
        "{RESTORE_PREFIX}{}:{}:{from}",
        point.backup_id, point.number
    )
}

fn choose_point(store: &Store, imports: &Imports, options: &Options) -> Result<Point> {
    let point = store.choose(options.choice)?;
    let prefix = format!("{RESTORE_PREFIX}{}:", point.backup_id);
    let begun = imports.iter().find_map(|(name, import)| {
        let (number, from) = import.source.strip_prefix(&prefix)?.split_once(':')?;
        let is_in_scope = match &options.scope {
            Scope::Cluster => name == from,
            Scope::Topics(names) => names.get(name).is_some_and(|named| named == from),
        };
        number.parse().ok().filter(|_| is_in_scope)
    });
    match begun {
        Some(number) if options.choice == Choice::Newest && number != point.number => {
            store.reporter().note(&format!(
                "continuing the restore of point {number}. The newest is {}",
                point.number
            ));
            store.point(number)
        }
        _ => Ok(point),
    }
}

fn warn_of_ended(store: &Store, point: &Point, scope: &Scope) {
    let recent = point
        .ended
        .iter()
        .filter(|ended| point.written_ms.saturating_sub(ended.time_ms) <= RECENT_MS);
    for ended in recent {
        let is_in_scope = match scope {
            Scope::Cluster => true,
            Scope::Topics(names) => {
                point.topics.contains_key(&ended.topic)
                    && names.values().any(|from| *from == ended.topic)
            }
        };
        if is_in_scope {
            store.reporter().warn(&format!(
                "topic {} was {} before this point. For its earlier records, pass --point {}",
                ended.topic, ended.cause, ended.last_point
            ));
        }
    }
}

fn missing(point: &Point, topic: &str) -> Error {
    let advice = match point.ended.iter().rfind(|ended| ended.topic == topic) {
        Some(ended) => format!(
            "It was {} after point {1}: pass --point {1}",
            ended.cause, ended.last_point
        ),
        None => "See `trialog backup list`".to_owned(),
    };
    Error::fatal(format_args!(
        "point {} has no topic {topic}. {advice}",
        point.number
    ))
}
