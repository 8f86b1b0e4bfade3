//! Copies group offsets, without undoing what consumers have committed in the target.

use std::collections::BTreeSet;

use trialog_client::{Client, Error, Offsets, Result, TopicPartition};
use trialog_transfer_core::groups::{Commit, Group, Groups, Kind, SkippedInput};
use trialog_transfer_core::mirror::{Stage, leave_unwritten};

use super::at_source;
use crate::groups::{self, Denied, Pending, Written};
use crate::{Selection, topics};

/// The ids of the groups with offsets in the topics.
#[derive(Default)]
pub struct Copied {
    /// They have the offsets of the source.
    pub equal: Vec<String>,
    /// They have consumed in the target, and keep some offsets of their own.
    pub kept: Vec<String>,
}

/// The groups of the target. A source may no longer list one that was copied.
pub fn known_groups(target: &mut Client) -> Result<BTreeSet<String>> {
    Ok(trialog_client::groups::list(target)?
        .iter()
        .map(|group| group.group_id.to_string())
        .collect())
}

/// Copies the offsets in the partitions of `ends`, at most up to those. An error spares other groups.
pub fn copy(
    source: &mut Client,
    target: &mut Client,
    groups: Groups,
    ends: &Offsets,
    stage: Stage,
) -> Result<Copied> {
    // A group gets its protocol type from its first member.
    let listed = trialog_client::groups::list(target)?.into_iter();
    let moved = listed.filter(|group| !group.protocol_type.is_empty());
    let mut pass = Pass {
        moved: moved.map(|group| group.group_id.to_string()).collect(),
        source,
        target,
        stage,
        copied: Copied::default(),
    };
    let mut errors = Vec::new();
    for (id, mut group) in groups {
        group.commits.retain_mut(|commit| {
            let end = ends.get(&commit.topic_partition());
            commit.offset = commit.offset.min(end.copied().unwrap_or(0));
            end.is_some()
        });
        if !group.commits.is_empty() {
            errors.extend(pass.copy(id, group).err());
        }
    }
    Error::most_severe(errors).map(|()| pass.copied)
}

/// The commits that move copied offsets up to the log start, and the input that they skip. Outside
/// the log, `auto.offset.reset=latest` would skip every record.
pub fn raised_to_starts(
    target: &mut Client,
    partitions: &[TopicPartition],
) -> Result<(Groups, Vec<SkippedInput>)> {
    let starts = topics::starts(target, partitions)?;
    let mut skipped = Vec::new();
    let mut groups = groups::read_all(
        target,
        &Selection::default(),
        &BTreeSet::new(),
        &|_| true,
        Pending::Ignore,
        Denied::Skip,
    )?;
    for (id, group) in &mut groups {
        group.commits.retain_mut(|commit| {
            let start = starts.get(&commit.topic_partition()).copied().unwrap_or(0);
            let offsets = std::mem::replace(&mut commit.offset, start)..start;
            if offsets.is_empty() {
                return false;
            }
            skipped.push(SkippedInput {
                group: id.clone(),
                topic: commit.topic.clone(),
                partition: commit.partition,
                offsets,
            });
            true
        });
    }
    groups.retain(|_, group| !group.commits.is_empty());
    Ok((groups, skipped))
}

struct Pass<'a> {
    source: &'a mut Client,
    target: &'a mut Client,
    stage: Stage,
    /// The groups that have had members in the target.
    moved: BTreeSet<String>,
    copied: Copied,
}

impl Pass<'_> {
    fn copy(&mut self, id: String, mut group: Group) -> Result<()> {
        let stored_group = groups::read(self.target, &id, group.kind)?;
        let stored = stored_group.by_partition();
        let stored = |commit: &Commit| stored.get(&commit.topic_partition()).copied();
        let is_below =
            |commit: &Commit| stored(commit).is_some_and(|old| commit.offset < old.offset);
        // An offset follows a reset at the source. But another process may have copied a newer one.
        let mut reset = BTreeSet::new();
        if group.kind == Kind::Consumer
            && self.stage != Stage::Holding
            && !self.moved.contains(&id)
            && group.commits.iter().any(is_below)
        {
            let present = groups::read(self.source, &id, group.kind).map_err(at_source)?;
            reset.extend(
                present
                    .commits
                    .iter()
                    .filter(|commit| is_below(commit))
                    .map(Commit::topic_partition),
            );
        }
        let unwritten = leave_unwritten(
            &mut group,
            &stored_group,
            &reset,
            self.moved.contains(&id),
            self.stage,
        );
        let has_members = groups::write(&group, self.target, &id)? == Written::HasMembers;
        if has_members
            && let Some(missing) = group.commits.iter().find(|commit| stored(commit).is_none())
        {
            return Err(Error::fatal(format_args!(
                "group {id} has members in this cluster, so it cannot get its offset in {}. Stop them for the promotion, or pass --exclude-groups",
                missing.topic_partition()
            )));
        }
        if has_members || unwritten.iter().any(is_below) {
            self.copied.kept.push(id);
        } else {
            self.copied.equal.push(id);
        }
        Ok(())
    }
}
