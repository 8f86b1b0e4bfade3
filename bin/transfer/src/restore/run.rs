//! The steps of a restore. Each can be repeated, and the topics accept writes only after the last.

use std::collections::BTreeMap;

use serde::Serialize;
use trialog_client::{Client, Error, Offsets, Result, deletion};

use super::plan::{Plan, source_name};
use super::records;
use crate::backup::{Damage, Store};
use crate::groups::{Commit, Group, Written};
use crate::report::Reporter;
use crate::target::imports::{self, Import, Imports};
use crate::target::{completion, topics::await_listing};
use crate::{fetch, now_ms, topics};

/// The result of a restore.
#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    /// The number of the point.
    pub point: u64,
    /// The topics that are complete, and accept writes.
    pub topics: Vec<String>,
    /// The size of the batches that this run has read.
    pub bytes: u64,
    /// The groups whose offsets were committed and read back.
    pub groups: Vec<String>,
    /// The groups that have members, and therefore got no offsets in a renamed topic.
    pub active_groups: Vec<String>,
    /// The abort markers for transactions that were open at the point.
    pub aborted: usize,
    /// The topics with unlimited `retention.ms`, each with its original, which would delete records.
    pub suspended_retention: BTreeMap<String, i64>,
    /// If there is any, the restore has failed for these topics, and they reject writes.
    pub damage: Vec<Damage>,
}

/// Carries out a plan. Damage in the backup does not hold back the other topics.
pub fn run(store: &Store, target: &mut Client, mut plan: Plan) -> Result<Outcome> {
    let reporter = store.reporter();
    // The ACLs come first, because they protect the records.
    plan.access.write_acls(target).map_err(|error| {
        Error::fatal(format_args!(
            "{}. --no-access leaves out ACLs and quotas",
            error.message
        ))
    })?;
    let mut imports = start_imports(target, &plan, &reporter)?;
    let (damage, bytes) = records::restore(store, target, &plan)?;
    for damage in &damage {
        plan.topics.remove(&damage.topic);
        imports.remove(&damage.topic);
    }
    let mut outcome = Outcome {
        point: plan.point.number,
        topics: plan.topics.keys().cloned().collect(),
        bytes,
        damage,
        ..Outcome::default()
    };
    set_bounds(target, &plan)?;
    write_groups(target, &plan, &mut outcome)?;
    if !plan.options.apply_retention {
        outcome.suspended_retention = suspend_retention(target, &plan, &mut imports);
        suspend_size_limits(&plan, &mut imports, &reporter);
    }
    // The quotas come last, because they would slow down the restore.
    plan.access.write_quotas(target)?;
    outcome.aborted = completion::complete(
        target,
        &imports,
        &Vec::from_iter(plan.partitions().into_keys()),
    )?;
    Ok(outcome)
}

fn start_imports(target: &mut Client, plan: &Plan, reporter: &Reporter) -> Result<Imports> {
    let imports = Imports::from_iter(plan.topics.iter().map(|(name, planned)| {
        let import = Import {
            source: source_name(&plan.point, &planned.from),
            retention: planned.blueprint.retention(),
            started_ms: now_ms(),
            ..Import::default()
        };
        (name.clone(), import)
    }));
    imports::write(target, &imports)?;
    for (name, planned) in plan
        .topics
        .iter()
        .filter(|(_, planned)| !planned.is_resumed)
    {
        planned
            .blueprint
            .create(target, name, reporter)
            .inspect_err(|_| {
                // A name that stayed marked would give its next topic no writes.
                if let Ok(existing) =
                    topics::Listing::read(target, &|name| imports.contains_key(name))
                {
                    let mut unused = imports.clone();
                    unused.retain(|other, _| other >= name && !existing.topics.contains_key(other));
                    drop(imports::remove(target, &unused));
                }
            })?;
    }
    for (name, existing) in await_listing(target, &imports)?.topics {
        plan.topics[&name]
            .blueprint
            .apply(target, &name, &existing)?;
    }
    Ok(imports)
}

/// Moves the log starts, and reads both ends of each partition back.
fn set_bounds(target: &mut Client, plan: &Plan) -> Result<()> {
    let saved = plan.partitions();
    let starts = saved
        .iter()
        .map(|(partition, saved)| (partition.clone(), saved.offsets().start));
    deletion::delete_records(
        target,
        &Offsets::from_iter(starts.filter(|(_, start)| *start > 0)),
    )?;
    let partitions = Vec::from_iter(saved.keys().cloned());
    let (starts, ends) = (
        topics::starts(target, &partitions)?,
        topics::ends(target, &partitions)?,
    );
    for (partition, saved) in &saved {
        let (found, expected) = (starts[partition]..ends[partition], saved.offsets());
        // An interrupted run may have appended abort markers, and set the retention.
        let is_resumed = plan.topics[partition.topic.as_str()].is_resumed;
        if found.start < expected.start
            || (found.start > expected.start && !is_resumed)
            || found.end < expected.end
        {
            return Err(Error::fatal(format_args!(
                "{partition} has offsets {found:?} instead of {expected:?}. Delete the topic, and restore it again"
            )));
        }
    }
    Ok(())
}

fn write_groups(target: &mut Client, plan: &Plan, outcome: &mut Outcome) -> Result<()> {
    let by_origin = BTreeMap::from_iter(
        plan.topics
            .iter()
            .map(|(name, planned)| (&planned.from, (name, planned))),
    );
    for id in &plan.groups {
        let saved = &plan.point.groups[id];
        let commits = saved.commits.iter().filter_map(|commit| {
            let (name, planned) = by_origin.get(&commit.topic)?;
            let offsets = planned
                .offsets
                .get(usize::try_from(commit.partition).ok()?)?;
            // Outside the log, `auto.offset.reset=latest` would skip every restored record.
            let offset = commit.offset.clamp(offsets.start, offsets.end);
            Some(Commit {
                topic: (*name).clone(),
                offset,
                ..commit.clone()
            })
        });
        let group = Group {
            kind: saved.kind,
            properties: saved.properties.clone(),
            commits: commits.collect(),
        };
        match group.write(target, id)? {
            Written::All => outcome
                .groups
                .extend(group.commits.first().map(|_| id.clone())),
            Written::HasMembers => outcome.active_groups.push(id.clone()),
        }
    }
    // The members of a group go on reading the original of a renamed topic.
    if !outcome.active_groups.is_empty()
        && plan
            .topics
            .iter()
            .any(|(name, planned)| *name == planned.from)
    {
        return Err(Error::fatal(format_args!(
            "the records are restored, but these groups have members, so they cannot get their offsets: {}. Stop their consumers or pass --exclude-groups, and run the command again",
            outcome.active_groups.join(", ")
        )));
    }
    Ok(())
}

/// Takes `retention.ms` from the imports whose oldest record has expired, or cannot be examined.
fn suspend_retention(
    target: &mut Client,
    plan: &Plan,
    imports: &mut Imports,
) -> BTreeMap<String, i64> {
    let mut suspended = BTreeMap::new();
    for (name, import) in imports {
        let planned = &plan.topics[name];
        let Some(retention_ms) = planned.blueprint.topic.limit("retention.ms") else {
            continue;
        };
        let mut partitions = planned
            .blueprint
            .topic
            .partitions(name)
            .zip(&planned.offsets);
        let has_expired = partitions.any(|(partition, offsets)| {
            let oldest =
                target.retry(|target| fetch::first_timestamp(target, &partition, offsets.clone()));
            !oldest.is_ok_and(|oldest| oldest.is_none_or(|ms| now_ms() - ms < retention_ms))
        });
        if has_expired {
            import.retention.remove("retention.ms");
            suspended.insert(name.clone(), retention_ms);
        }
    }
    suspended
}

/// A restored compacted topic is larger than its source until the cleaner has run. `retention.bytes`
/// would then delete live keys.
fn suspend_size_limits(plan: &Plan, imports: &mut Imports, reporter: &Reporter) {
    for (name, import) in imports {
        let topic = &plan.topics[name].blueprint.topic;
        if let Some(bytes) = topic
            .limit("retention.bytes")
            .filter(|_| topic.is_compacted())
        {
            import.retention.remove("retention.bytes");
            reporter.warn(&format!("topic {name} has no size limit. Set retention.bytes={bytes} when the cleaner has compacted it"));
        }
    }
}
