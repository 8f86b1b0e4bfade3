//! Ends the mirroring of topics, which then accept writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use trialog_client::offsets::{Isolation, Position};
use trialog_client::{Client, Error, Offsets, Result, TopicPartition, view};
use trialog_transfer_core::groups::{Groups, SkippedInput};
use trialog_transfer_core::import::Imports;
use trialog_transfer_core::mirror::{Followed, Stage};
use trialog_transfer_core::topic::Listing;
use trialog_transfer_core::{Blueprint, Purpose, Stop};

use super::copier::Copier;
use super::review::follow_starts;
use super::{SOURCE_PREFIX, at_source, doubt, explain_stop, offsets, source_topic};
use crate::groups::{self, Denied, Pending};
use crate::report::{Outage, Reporter};
use crate::target::topics::{apply, await_listing};
use crate::target::{completion, imports};
use crate::{Observer, Placement, Progress, Selection, hidden, topics};

/// The settings of a promotion.
#[derive(Clone, Debug)]
pub struct PromoteOptions {
    /// The groups whose offsets are copied once more.
    pub groups: Selection,
    /// How long the source must be without writes, both before and after the promotion.
    pub quiet: Duration,
}

/// The result of a promotion.
#[derive(Debug, Default, Serialize)]
pub struct Promotion {
    /// The topics, each with the end offsets of its partitions as they were copied.
    pub topics: BTreeMap<String, Vec<i64>>,
    /// The groups that have the offsets of the source.
    pub groups: Vec<String>,
    /// The groups that have already consumed here, and keep their own offsets.
    pub kept_groups: Vec<String>,
    /// The abort markers for transactions whose outcome was not copied.
    pub aborted: usize,
    /// After a forced promotion: each topic's last known lag in offsets, and its time in ms.
    pub last_known_lag: BTreeMap<String, (i64, i64)>,
    /// After a forced promotion: the deleted input whose output the topics may lack.
    pub skipped_input: Vec<SkippedInput>,
    /// The topics are promoted, but the source had writes afterwards, or could not be checked.
    pub problem: Option<String>,
}

/// A promotion of topics as they are, without their source.
pub struct ForcedPromotion {
    /// The deleted input whose output the topics may lack. Nothing can find it after the promotion.
    pub skipped_input: Vec<SkippedInput>,
    /// The commits that skip the deleted input.
    raised: Groups,
    imports: Imports,
    partitions: Vec<TopicPartition>,
}

/// Copies the rest of the topics, whether or not a mirror runs, and promotes them together.
pub fn promote(
    mut source: Client,
    mut target: Client,
    names: &[String],
    options: &PromoteOptions,
    observer: &Arc<dyn Observer>,
) -> Result<Promotion> {
    let mut reporter = Reporter::new(observer);
    let imports = mirrored(&mut target, names)?;
    let is_named = |name: &str| imports.contains_key(name);
    let listing = topics::read(&mut source, &is_named).map_err(at_source)?;
    topics::require_visible(&mut source, imports.keys(), &listing).map_err(at_source)?;
    require_groups(&mut source, &options.groups)?;
    let mut copier = start_copier(&source, &mut target, &listing, &imports, &reporter)?;
    let partitions = listing.partitions();
    let ends = topics::ends(&mut source, &partitions).map_err(at_source)?;

    reporter.note("checking that the source has no writes");
    std::thread::sleep(options.quiet);
    let require_quiet = |source: &mut Client| match find_write(source, &ends)? {
        Some(write) => Err(Error::fatal(format_args!(
            "nothing was promoted: {write}. Stop its producers first"
        ))),
        None => Ok(()),
    };
    require_quiet(&mut source)?;
    require_stable(&mut source, &ends)?;
    catch_up(&mut copier, &mut source, &mut target, &ends, &mut reporter)?;
    let doubts = Vec::from_iter(
        copier
            .topics
            .lock()
            .iter()
            .filter_map(|(name, topic)| doubt(name, &topic.import)),
    );
    doubts.iter().for_each(|doubt| reporter.warn(doubt));
    let known = offsets::known_groups(&mut target)?;
    let starts = topics::starts(&mut source, &partitions).map_err(at_source)?;
    let groups = groups::read_all(
        &mut source,
        &options.groups,
        &known,
        &is_named,
        Pending::Await,
        Denied::Fail,
    )
    .map_err(at_source)?;
    if groups.is_empty() {
        reporter.warn("no group has offsets in these topics at the source");
    }
    let copied = offsets::copy(
        &mut source,
        &mut target,
        groups.clone(),
        &ends,
        Stage::Promotion,
    )?;
    // Until now, the older group offsets may have needed that input.
    follow_starts(&mut target, &copier.topics, &starts)?;
    require_quiet(&mut source)?;
    let aborted = completion::complete(
        &mut target,
        &with_present_retention(&imports, &listing),
        &partitions,
    )?;

    reporter.note("the topics accept writes. Watching the source for forgotten producers");
    std::thread::sleep(options.quiet);
    let problem = match find_write(&mut source, &ends) {
        Ok(write) => write.map(|write| format!("{write}. This cluster lacks those records: stop their producer, and send them again")),
        Err(error) => Some(format!("later writes cannot be ruled out: {}", error.message)),
    };
    for (id, later) in groups::read_all(
        &mut source,
        &options.groups,
        &known,
        &is_named,
        Pending::Ignore,
        Denied::Fail,
    )
    .unwrap_or_default()
    {
        if groups.get(&id).map(|group| group.by_partition()) != Some(later.by_partition()) {
            reporter.warn(&format!(
                "group {id} still commits at the source, so it will read some records again here"
            ));
        }
    }
    Ok(Promotion {
        topics: by_topic(&ends),
        groups: copied.equal,
        kept_groups: copied.kept,
        aborted,
        problem,
        ..Promotion::default()
    })
}

impl ForcedPromotion {
    /// Changes nothing.
    pub fn plan(target: &mut Client, names: &[String]) -> Result<ForcedPromotion> {
        let imports = mirrored(target, names)?;
        let partitions = await_listing(target, &imports)?.partitions();
        let (raised, skipped_input) = offsets::raised_to_starts(target, &partitions)?;
        Ok(ForcedPromotion {
            skipped_input,
            raised,
            imports,
            partitions,
        })
    }

    /// Carries out the plan.
    pub fn run(self, target: &mut Client) -> Result<Promotion> {
        for (id, group) in &self.raised {
            groups::write(group, target, id)?;
        }
        let imports = self.imports.iter();
        let lags = imports.map(|(name, import)| (name.clone(), (import.lag, import.lag_ms)));
        Ok(Promotion {
            topics: by_topic(&topics::ends(target, &self.partitions)?),
            aborted: completion::complete(target, &self.imports, &self.partitions)?,
            last_known_lag: lags.collect(),
            skipped_input: self.skipped_input,
            ..Promotion::default()
        })
    }
}

fn mirrored(target: &mut Client, names: &[String]) -> Result<Imports> {
    let all = imports::read(target)?;
    let named = names.iter().map(|name| match all.get(name) {
        Some(import) if import.source.starts_with(SOURCE_PREFIX) => Ok((name.clone(), import.clone())),
        _ => Err(Error::fatal(format_args!("topic {name} is not being mirrored, or is promoted already. See `trialog mirror status`"))),
    });
    named.collect()
}

/// The source's retention may have grown since a mirror last saved it.
fn with_present_retention(imports: &Imports, source: &Listing) -> Imports {
    let mut imports = imports.clone();
    for (name, import) in &mut imports {
        let mut present =
            Blueprint::new(&source.topics[name], &Placement::default(), Purpose::Mirror)
                .retention();
        present.retain(|property, _| !import.chosen.contains(property));
        import.retention.extend(present);
    }
    imports
}

fn start_copier(
    source: &Client,
    target: &mut Client,
    listing: &Listing,
    imports: &Imports,
    reporter: &Reporter,
) -> Result<Copier> {
    let copier = Copier::new(source, target, reporter);
    for (name, existing) in await_listing(target, imports)?.topics {
        let import = imports[&name].clone();
        let topic = source_topic(listing, &name, &import).map_err(|why| stopped(&name, &why))?;
        if let Some(stop) = import.stop {
            return Err(stopped(&name, &explain_stop(&name, stop)));
        }
        // The properties may have changed since a mirror last ran.
        let properties = import.set.clone().unwrap_or_default();
        let mut blueprint = Blueprint::new(
            topic,
            &Placement {
                properties,
                ..Placement::default()
            },
            Purpose::Mirror,
        );
        let changes = Vec::from_iter(blueprint.changes(&existing).into_keys());
        if import.set.is_none() && !changes.is_empty() {
            reporter.warn(&format!(
                "topic {name} keeps its {}, which may come from --set, but differs at the source",
                changes.join(", ")
            ));
            blueprint.topic.overrides.clone_from(&existing.overrides);
            blueprint.topic.inherited.clear();
        }
        apply(&blueprint, target, &name, &existing)?;
        copier
            .topics
            .lock()
            .insert(name, Followed::new(topic.clone(), import));
    }
    Ok(copier)
}

/// This also compares the last batch of each partition with the source.
fn catch_up(
    copier: &mut Copier,
    source: &mut Client,
    target: &mut Client,
    ends: &Offsets,
    reporter: &mut Reporter,
) -> Result<()> {
    let mut outage = Outage::new(Some(target.timeout()));
    loop {
        outage.note(copier.round(), reporter)?;
        copier.topics.compare(source, target)?;
        let topics = copier.topics.lock();
        let mut progress = Progress {
            bytes: copier.bytes,
            ..Progress::default()
        };
        let mut is_complete = true;
        for (partition, &end) in ends {
            let (name, index) = (partition.topic.as_str(), partition.index);
            let topic = &topics[name];
            let copied = topic.end(index).unwrap_or(0);
            let has_reached = topic.has_reached(index, end);
            // A source that has lost exactly one offset returns neither an error nor a batch.
            let is_longer = (end.checked_add(1) == Some(copied) && !has_reached)
                .then_some((index, Stop::Truncated { offset: end }));
            if let Some(stop) = topic.import.stop.or(is_longer) {
                return Err(stopped(name, &explain_stop(name, stop)));
            }
            is_complete &= has_reached;
            progress.add_lag(name, copied..end);
        }
        if is_complete {
            return Ok(());
        }
        if reporter.is_progress_due() {
            reporter.progress(progress);
        }
    }
}

/// Describes a partition of the source that no longer has its end.
fn find_write(source: &mut Client, ends: &Offsets) -> Result<Option<String>> {
    let later = topics::ends(source, &Vec::from_iter(ends.keys().cloned())).map_err(at_source)?;
    let changed = later
        .iter()
        .find(|(partition, end)| ends[*partition] != **end);
    Ok(changed.map(|(partition, end)| {
        format!(
            "the source's end of {partition} has moved from offset {} to {end}",
            ends[partition]
        )
    }))
}

/// A group that is left behind would restart at `auto.offset.reset`, and nothing copies it later.
fn require_groups(source: &mut Client, selection: &Selection) -> Result<()> {
    let hidden = view::hidden_groups(source, selection).map_err(at_source)?;
    if hidden.is_empty() {
        return Ok(());
    }
    Err(Error::fatal(format_args!(
        "nothing was promoted: {}",
        hidden::explain_groups(&hidden)
    )))
}

fn require_stable(source: &mut Client, ends: &Offsets) -> Result<()> {
    let partitions = Vec::from_iter(ends.keys().cloned());
    let stable = topics::list(source, &partitions, Position::End, Isolation::ReadCommitted)
        .map_err(at_source)?;
    match stable
        .iter()
        .find(|(partition, offset)| **offset < ends[*partition])
    {
        Some((partition, offset)) => Err(Error::fatal(format_args!(
            "nothing was promoted: the source has an open transaction at offset {offset} of {partition}. Wait for its timeout, or abort it"
        ))),
        None => Ok(()),
    }
}

fn stopped(name: &str, why: &str) -> Error {
    Error::fatal(format_args!(
        "nothing was promoted, because topic {name} is stopped: {why}"
    ))
}

fn by_topic(ends: &Offsets) -> BTreeMap<String, Vec<i64>> {
    let mut topics: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for (partition, end) in ends {
        topics
            .entry(partition.topic.to_string())
            .or_default()
            .push(*end);
    }
    topics
}
