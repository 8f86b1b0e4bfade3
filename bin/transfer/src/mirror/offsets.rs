//! Copies group offsets, but never over those that consumers have committed in the target.

use std::collections::BTreeSet;

use trialog_client::{Client, Error, Offsets, Result, groups};

use crate::groups::{Commit, Group, Groups, Kind, Written};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Mirroring,
    /// The last copy. Afterwards, no offset of the source may be missing.
    Promotion,
}

/// The ids of the groups with offsets in the topics.
#[derive(Default)]
pub struct Copied {
    /// They have the offsets of the source.
    pub equal: Vec<String>,
    /// They have consumed in the target, and keep some offsets of their own.
    pub kept: Vec<String>,
}

/// Copies the offsets in the partitions of `ends`, at most up to those. An error spares other groups.
pub fn copy(target: &mut Client, source: Groups, ends: &Offsets, stage: Stage) -> Result<Copied> {
    // A group gets its protocol type from its first member.
    let listed = groups::list(target)?.into_iter();
    let moved = BTreeSet::from_iter(
        listed
            .filter(|group| !group.protocol_type.is_empty())
            .map(|group| group.group_id),
    );
    let (mut copied, mut errors) = (Copied::default(), Vec::new());
    for (id, mut group) in source {
        group.commits.retain_mut(|commit| {
            let end = ends.get(&commit.topic_partition());
            commit.offset = commit.offset.min(end.copied().unwrap_or(0));
            end.is_some()
        });
        let rule = match (group.kind, stage) {
            _ if group.commits.is_empty() => continue,
            (Kind::Consumer, _) if !moved.contains(id.as_str()) => Rule::Exactly,
            (Kind::Consumer, Stage::Mirroring) => continue,
            (Kind::Consumer, Stage::Promotion) | (Kind::Share, _) => Rule::Forwards,
        };
        errors.extend(copy_group(target, id, group, rule, stage, &mut copied).err());
    }
    Error::most_severe(errors).map(|()| copied)
}

/// How an offset follows that of the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Also backwards, after a reset.
    Exactly,
    /// The group may have consumed here.
    Forwards,
}

fn copy_group(
    target: &mut Client,
    id: String,
    mut group: Group,
    rule: Rule,
    stage: Stage,
    copied: &mut Copied,
) -> Result<()> {
    let stored = Group::read(target, &id, group.kind)?;
    let stored = stored.by_partition();
    let stored = |commit: &Commit| stored.get(&commit.topic_partition()).copied();
    let differs = |commit: &Commit| stored(commit).is_none_or(|old| old.offset != commit.offset);
    // A consumer with a manual assignment is no member, but its commits have a leader epoch.
    let kept = Vec::from_iter(group.commits.extract_if(.., |commit| {
        stored(commit).is_some_and(|old| {
            old.has_epoch || (rule == Rule::Forwards && old.offset >= commit.offset)
        })
    }));
    // A promotion commits them all, which restarts `offsets.retention.minutes`.
    if stage == Stage::Mirroring {
        group.commits.retain(differs);
    }
    let written = group.write(target, &id)?;
    if (written, stage) == (Written::HasMembers, Stage::Promotion)
        && let Some(missing) = group.commits.iter().find(|commit| stored(commit).is_none())
    {
        return Err(Error::fatal(format_args!(
            "group {id} has members in this cluster, so it cannot get its offset in {}. Stop them for the promotion, or pass --exclude-groups",
            missing.topic_partition()
        )));
    }
    if written == Written::HasMembers || kept.iter().any(differs) {
        copied.kept.push(id);
    } else {
        copied.equal.push(id);
    }
    Ok(())
}
