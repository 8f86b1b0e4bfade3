//! Reads everything of the source but its records, in the order that makes a cut of it.
//!
//! No request reads the ends of all partitions at one moment. So a survey reads them three times.
//! The second pass is the cut. Whatever is below the first pass was written before the cut began,
//! and whatever was written before the cut ended is below the third.

use std::collections::{BTreeMap, BTreeSet};

use super::access::Access;
use crate::groups::{Groups, Metadata};
use crate::io::{Error, Host, Result, TopicPartition};
use crate::topic::{Listing, Topic};

/// A point has at most this much of long metadata, after compression.
const METADATA_BYTES_MAX: usize = 64 << 20;

/// The cluster that a backup copies, reduced to its selected topics and groups.
pub trait Source: Host {
    /// The topics with their properties. A `known` one that an ACL hides is among the problems.
    fn listing(&mut self, known: &BTreeSet<String>) -> Result<Listing>;
    /// The patterns of selected topics that the `listing` would omit, because ACLs hide them.
    fn hidden(&mut self, listing: &Listing) -> Result<Vec<String>>;
    /// The patterns of selected groups that the user may not describe. A source without ACLs has none.
    fn hidden_groups(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
    /// The id and the number of partitions of each topic.
    fn shapes(&mut self) -> Result<BTreeMap<String, (String, i32)>>;
    /// The offsets of the listed groups, and of the `known` ones: a source may omit idle groups.
    fn groups(&mut self, known: &BTreeSet<String>) -> Result<Groups>;
    /// The ACLs, quotas and users.
    fn access(&mut self) -> Result<Access>;
    /// What tells the cluster from an earlier one with the same id. Empty if it has no founding id, and `None`
    /// if it does not report that.
    fn founding_id(&mut self) -> Result<Option<String>> {
        Ok(None)
    }
    /// Makes one attempt to read an offset of each partition. The results are in the same order.
    fn offsets(&mut self, partitions: &[TopicPartition], bound: Bound) -> Vec<Result<i64>>;
}

/// One of the two ends of a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The log start offset.
    Start,
    /// The high watermark.
    End,
}

/// A survey that the writer wants. It may run on another thread.
pub struct SurveyRequest {
    pub(super) number: u64,
    /// The topics that the backup has.
    pub(super) topics: BTreeSet<String>,
    /// The groups that the backup has. `None` if it needs only a cut.
    pub(super) groups: Option<BTreeSet<String>>,
}

/// The result of a [`SurveyRequest`].
pub struct Survey {
    pub(super) number: u64,
    pub(super) time_ms: i64,
    pub(super) listing: Listing,
    pub(super) founding_id: Option<String>,
    /// The offsets of each topic that has no problem.
    pub(super) marks: BTreeMap<String, Vec<Marks>>,
    pub(super) groups: Option<Result<Groups>>,
    pub(super) access: Option<Result<Access>>,
    /// The result of [`Source::hidden`], in a survey with groups.
    pub(super) hidden: Vec<String>,
    /// The result of [`Source::hidden_groups`], in a survey with groups.
    pub(super) hidden_groups: Vec<String>,
}

/// The offsets of one partition, in the order in which they were read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Marks {
    pub leader_epoch: i32,
    pub start: i64,
    pub before: i64,
    pub end: i64,
    pub after: i64,
}

impl SurveyRequest {
    /// Fails only if the source does not list its topics.
    pub fn run(self, source: &mut dyn Source) -> Result<Survey> {
        let time_ms = source.now_ms();
        let listing = source.listing(&self.topics)?;
        let hidden = self.groups.is_some().then(|| source.hidden(&listing));
        let hidden = hidden.transpose()?.unwrap_or_default();
        // The offsets come first: every output of the records below them is then below the ends.
        let mut hidden_groups = Vec::new();
        let mut groups = self.groups.map(|known| {
            hidden_groups = source.hidden_groups()?;
            source.groups(&known)
        });
        if let Some(Ok(groups)) = &mut groups {
            limit_metadata(source, groups);
        }
        let marks = listing
            .epochs
            .iter()
            .filter(|(name, _)| listing.topics.contains_key(*name));
        let marks = marks.map(|(name, epochs)| {
            let marks = epochs.iter().map(|&leader_epoch| Marks {
                leader_epoch,
                ..Marks::default()
            });
            (name.clone(), marks.collect())
        });
        let mut survey = Survey {
            number: self.number,
            time_ms,
            marks: marks.collect(),
            listing,
            founding_id: None,
            groups,
            access: None,
            hidden,
            hidden_groups,
        };
        survey.read_pass(source, Bound::Start, |marks, offset| marks.start = offset);
        survey.read_pass(source, Bound::End, |marks, offset| marks.before = offset);
        survey.read_pass(source, Bound::End, |marks, offset| marks.end = offset);
        survey.read_pass(source, Bound::End, |marks, offset| marks.after = offset);
        survey.reject_changed(source.shapes()?);
        survey.access = survey.groups.is_some().then(|| source.access());
        // The founding id comes last, so that it reveals a cluster that was replaced during the
        // survey.
        survey.founding_id = source.founding_id()?;
        Ok(survey)
    }
}

impl Survey {
    fn read_pass(&mut self, source: &mut dyn Source, bound: Bound, set: fn(&mut Marks, i64)) {
        let names = self.marks.keys();
        let partitions =
            Vec::from_iter(names.flat_map(|name| self.listing.topics[name].partitions(name)));
        for (partition, result) in partitions.iter().zip(source.offsets(&partitions, bound)) {
            let name = partition.topic.as_str();
            match (result, self.marks.get_mut(name)) {
                (Ok(offset), Some(marks)) => set(&mut marks[partition.index as usize], offset),
                (Err(error), Some(_)) => self.reject(name.to_owned(), error),
                (_, None) => {}
            }
        }
    }

    /// A new topic or partition may have a part of a transaction that the cut has.
    fn reject_changed(&mut self, mut shapes: BTreeMap<String, (String, i32)>) {
        let mut changed = Vec::new();
        for (name, marks) in &self.marks {
            let Topic { id, partitions, .. } = &self.listing.topics[name];
            let is_ordered =
                |marks: &Marks| [0, marks.start, marks.before, marks.end, marks.after].is_sorted();
            if shapes.remove(name) != Some((id.clone(), *partitions))
                || !marks.iter().all(is_ordered)
            {
                changed.push(name.clone());
            }
        }
        for name in changed.into_iter().chain(shapes.into_keys()) {
            self.reject(
                name,
                Error::retriable("it changed while its offsets were read"),
            );
        }
    }

    fn reject(&mut self, name: String, error: Error) {
        self.marks.remove(&name);
        self.listing.problems.entry(name).or_insert(error);
    }
}

fn limit_metadata(source: &mut dyn Source, groups: &mut Groups) {
    let size = |commit: &crate::groups::Commit| commit.metadata.compressed_len();
    let mut sizes = Vec::from_iter(
        groups
            .iter_mut()
            .map(|(id, group)| (group.commits.iter().map(size).sum::<usize>(), id, group)),
    );
    sizes.sort_by_key(|(bytes, ..)| *bytes);
    let mut total = 0;
    for (bytes, id, group) in sizes {
        total += bytes;
        if total > METADATA_BYTES_MAX {
            for commit in group.commits.iter_mut().filter(|commit| size(commit) > 0) {
                commit.metadata = Metadata::default();
            }
            source.warn(&format!("the offsets of group {id} are saved without their metadata, because all groups together have more than 64 MiB of it"));
        }
    }
}
