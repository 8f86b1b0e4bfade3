//! The steps of a restore. Each can be repeated, and the topics accept writes only after the last.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;
use trialog_client::{Client, Error, Offsets, Result, TopicPartition, deletion};
use trialog_transfer_core::backup::{Damage, Hold};
use trialog_transfer_core::groups::SkippedInput;
use trialog_transfer_core::import::Imports;
use trialog_transfer_core::restore::{self, Options, Plan, Restored};

use super::records::Target;
use super::retention;
use crate::backup::{Store, access};
use crate::groups::{self, Written};
use crate::report::Reporter;
use crate::target::topics::{apply, await_listing, create};
use crate::target::{completion, imports};
use crate::{client_error, now_ms, topics};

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
    /// The input that the point lacks, although it may also lack the output.
    pub skipped_input: Vec<SkippedInput>,
    /// The abort markers for transactions that were open at the point.
    pub aborted: usize,
    /// The topics with unlimited `retention.ms`, each with its original, which would delete records.
    pub suspended_retention: BTreeMap<String, i64>,
    /// The same for `retention.bytes`.
    pub suspended_size_limits: BTreeMap<String, i64>,
    /// The offsets that the topics lack, because gaps were accepted.
    pub gaps: Vec<Damage>,
    /// If there is any, the restore has failed for these topics, and they reject writes.
    pub damage: Vec<Damage>,
}

/// Fails if a topic is not in the point, or exists in the cluster. It changes nothing.
pub fn plan(store: &mut Store, target: &mut Client, options: Options) -> Result<Plan> {
    imports::require_support(target)?;
    let (imports, cluster) = (
        imports::read(target)?,
        topics::read_each(target, &|_| true)?,
    );
    let mut plan = Plan::new(store, &imports, &cluster, options).map_err(client_error)?;
    if plan.options.is_offsets_only {
        let listing = topics::read(target, &|name| plan.topics.contains_key(name))?;
        let partitions = listing.partitions();
        let (starts, ends) = (
            topics::starts(target, &partitions)?,
            topics::ends(target, &partitions)?,
        );
        for (name, planned) in &mut plan.topics {
            let partitions = listing
                .topics
                .get(name)
                .into_iter()
                .flat_map(|topic| topic.partitions(name));
            planned.offsets = partitions
                .map(|partition| starts[&partition]..ends[&partition])
                .collect();
        }
    }
    Ok(plan)
}

/// Carries out a plan. Damage in the backup does not hold back the other topics.
pub fn run(store: &mut Store, target: &mut Client, mut plan: Plan) -> Result<Outcome> {
    let mut outcome = Outcome {
        point: plan.summary.point,
        skipped_input: std::mem::take(&mut plan.skipped_input),
        ..Outcome::default()
    };
    if plan.options.is_offsets_only {
        return write_groups(target, &plan, &mut outcome).map(|()| outcome);
    }
    let owner = plan.owner(
        &target
            .retry(|target| topics::read_shapes(target, &|_| false))?
            .cluster_id,
    );
    let mut hold = Hold::take(store, outcome.point, owner).map_err(client_error)?;
    // The ACLs come first, because they protect the records.
    access::write_acls(&plan.access, target).map_err(|error| {
        Error::fatal(format_args!(
            "{}. --no-access leaves out ACLs and quotas",
            error.message
        ))
    })?;
    let mut imports = start_imports(target, &plan, &store.reporter)?;
    let mut restored = Restored::default();
    restore::import_records(
        &mut Target::new(store, target),
        &plan,
        &mut hold,
        &mut restored,
    )
    .map_err(client_error)?;
    if plan.options.accept_gaps {
        outcome.gaps = restored.damage;
    } else {
        outcome.damage = restored.damage;
    }
    for damage in &outcome.damage {
        plan.topics.remove(&damage.topic);
        imports.remove(&damage.topic);
        outcome
            .skipped_input
            .retain(|skipped| skipped.topic != damage.topic);
    }
    outcome.topics = plan.topics.keys().cloned().collect();
    outcome.bytes = restored.bytes;
    let bounds = bounds(&plan);
    set_bounds(target, &plan, &bounds)?;
    write_groups(target, &plan, &mut outcome)?;
    for suspension in retention::suspend(target, &plan, &restored.sizes, &mut imports)? {
        let list = match suspension.property {
            "retention.ms" => &mut outcome.suspended_retention,
            _ => &mut outcome.suspended_size_limits,
        };
        list.insert(suspension.topic, suspension.value);
    }
    // The quotas come last, because they would slow down the restore.
    access::write_quotas(&plan.access, target)?;
    outcome.aborted = restored.aborted
        + completion::complete(target, &imports, &Vec::from_iter(bounds.into_keys()))?;
    if outcome.damage.is_empty() {
        hold.release(store);
    }
    Ok(outcome)
}

/// The offsets that each partition must have.
fn bounds(plan: &Plan) -> BTreeMap<TopicPartition, Range<i64>> {
    let topics = plan.topics.iter();
    topics
        .flat_map(|(name, planned)| {
            planned
                .blueprint
                .topic
                .partitions(name)
                .zip(planned.offsets.clone())
        })
        .collect()
}

fn start_imports(target: &mut Client, plan: &Plan, reporter: &Reporter) -> Result<Imports> {
    let imports = Imports::from_iter(
        plan.topics
            .keys()
            .map(|name| (name.clone(), plan.import(name, now_ms()))),
    );
    imports::write(target, &imports)?;
    for (name, planned) in plan
        .topics
        .iter()
        .filter(|(_, planned)| !planned.is_resumed)
    {
        create(&planned.blueprint, target, name, reporter).inspect_err(|_| {
            // A name that stayed marked would give its next topic no writes.
            if let Ok(existing) = topics::read(target, &|name| imports.contains_key(name)) {
                let mut unused = imports.clone();
                unused.retain(|other, _| other >= name && !existing.topics.contains_key(other));
                drop(imports::remove(target, &unused));
            }
        })?;
    }
    for (name, existing) in await_listing(target, &imports)?.topics {
        apply(&plan.topics[&name].blueprint, target, &name, &existing)?;
    }
    Ok(imports)
}

/// Moves the log starts, and reads both ends of each partition back.
fn set_bounds(
    target: &mut Client,
    plan: &Plan,
    saved: &BTreeMap<TopicPartition, Range<i64>>,
) -> Result<()> {
    let starts = saved
        .iter()
        .map(|(partition, saved)| (partition.clone(), saved.start));
    deletion::delete_records(
        target,
        &Offsets::from_iter(starts.filter(|(_, start)| *start > 0)),
    )?;
    let partitions = Vec::from_iter(saved.keys().cloned());
    let (starts, ends) = (
        topics::starts(target, &partitions)?,
        topics::ends(target, &partitions)?,
    );
    for (partition, expected) in saved {
        let found = starts[partition]..ends[partition];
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
    for id in &plan.groups {
        let group = plan.group(id);
        match groups::write(&group, target, id)? {
            Written::All => outcome
                .groups
                .extend(group.commits.first().map(|_| id.clone())),
            Written::HasMembers => outcome.active_groups.push(id.clone()),
        }
    }
    // The members of a group go on reading the original of a renamed topic.
    if !outcome.active_groups.is_empty()
        && (plan.options.is_offsets_only
            || plan
                .topics
                .iter()
                .any(|(name, planned)| *name == planned.from))
    {
        return Err(Error::fatal(format_args!(
            "{}these groups have members, so they cannot get their offsets: {}. Stop their consumers or pass --exclude-groups, and run the command again",
            if outcome.topics.is_empty() {
                ""
            } else {
                "the records are restored, but "
            },
            outcome.active_groups.join(", ")
        )));
    }
    Ok(())
}
