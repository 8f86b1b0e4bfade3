//! Reads and writes the offsets of consumer groups, and the start offsets of share groups.

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::configs::{self, Operation};
use trialog_client::{Client, Error, Result, TopicPartition, by_topic, groups, share_groups};
use trialog_metadata::OFFSETS_TOPIC;
use trialog_transfer_core::groups::{Commit, Group, Groups, Kind, Metadata};
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::{ApiKey, ErrorCode, OffsetCommitRequest, OffsetFetchRequest, Str};

use crate::Selection;

/// A commit becomes one batch, of at most 1 MiB, and each offset may have 4 KiB of metadata.
const COMMITS_PER_REQUEST: usize = 200;
/// The first version of OffsetFetch that has `require_stable`.
const STABLE_VERSION: i16 = 7;

/// What to do about the offsets of a transaction that is not complete (KIP-447).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pending {
    /// Return the earlier committed offsets.
    Ignore,
    Await,
}

/// What to do about a listed group whose offsets the user may not read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    Fail,
    /// The caller warns of hidden groups.
    Skip,
}

/// The result of [`write`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Written {
    All,
    /// Only its members can commit for the group now.
    HasMembers,
}

/// The offsets of the selected groups in the selected topics. Fails unless every coordinator responds.
///
/// A source may list only the groups with members. So it also reads the `known` ones, and those that
/// the selection spells out.
pub fn read_all(
    client: &mut Client,
    selection: &Selection,
    known: &BTreeSet<String>,
    has_topic: &dyn Fn(&str) -> bool,
    pending: Pending,
    denied: Denied,
) -> Result<Groups> {
    let mut all = Groups::new();
    let listed = client.retry(|client| {
        let coordinators = coordinator_epochs(client)?;
        let listed = groups::list(client)?;
        // A group that moves between two brokers can be missing from both responses.
        if coordinators != coordinator_epochs(client)? {
            return Err(Error::retriable("the group coordinators keep changing"));
        }
        Ok(listed)
    })?;
    for listed in listed
        .iter()
        .filter(|listed| selection.has(&listed.group_id))
    {
        let kind = if listed.protocol_type == share_groups::TYPE {
            Kind::Share
        } else {
            Kind::Consumer
        };
        let group = match read_topics(client, &listed.group_id, kind, has_topic, pending) {
            Err(error)
                if error.code == ErrorCode::GROUP_AUTHORIZATION_FAILED
                    && denied == Denied::Skip =>
            {
                continue;
            }
            group => group?,
        };
        if !group.commits.is_empty() {
            all.insert(listed.group_id.to_string(), group);
        }
    }
    let mut unlisted = BTreeSet::from_iter(selection.names());
    unlisted.extend(known.iter().filter(|id| selection.has(id)).cloned());
    for listed in &listed {
        unlisted.remove(listed.group_id.as_str());
    }
    for id in unlisted {
        match read_topics(client, &id, Kind::Consumer, has_topic, pending) {
            Ok(group) if !group.commits.is_empty() => drop(all.insert(id, group)),
            Err(error) if error.code != ErrorCode::GROUP_AUTHORIZATION_FAILED => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(all)
}

/// The leader epochs of the offsets topic, if this client may see it.
fn coordinator_epochs(client: &mut Client) -> Result<Vec<i32>> {
    let metadata = client.metadata(Some(&[OFFSETS_TOPIC.into()]), false)?;
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let epochs = partitions.map(|partition| match partition.leader_id {
        0.. => Ok(partition.leader_epoch),
        _ => Err(Error::retriable(format_args!(
            "cannot list all groups: {OFFSETS_TOPIC}-{} has no leader",
            partition.partition_index
        ))),
    });
    epochs.collect()
}

/// A group that does not exist has no commits.
pub fn read(client: &mut Client, id: &str, kind: Kind) -> Result<Group> {
    read_topics(client, id, kind, &|_| true, Pending::Ignore)
}

fn read_topics(
    client: &mut Client,
    id: &str,
    kind: Kind,
    has_topic: &dyn Fn(&str) -> bool,
    pending: Pending,
) -> Result<Group> {
    let id = Str::from(id.to_owned());
    let commits = match kind {
        Kind::Consumer => client.retry(|client| read_commits(client, &id, has_topic, pending)),
        Kind::Share => read_start_offsets(client, &id, has_topic),
    };
    let commits = match commits {
        Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Vec::new(),
        commits => commits?,
    };
    let has_properties = kind == Kind::Share && !commits.is_empty();
    let properties = has_properties
        .then(|| configs::of_group(client, &id))
        .transpose()?;
    let properties = properties
        .into_iter()
        .flatten()
        .filter_map(|(name, value)| Some((name, value?)));
    Ok(Group {
        kind,
        commits,
        properties: properties.collect(),
    })
}

/// Commits the offsets, and reads them back.
pub fn write(group: &Group, client: &mut Client, id: &str) -> Result<Written> {
    if group.commits.is_empty() {
        return Ok(Written::All);
    }
    let id = Str::from(id.to_owned());
    write_properties(group, client, &id)?;
    let result = client.retry(|client| {
        for commits in group.commits.chunks(COMMITS_PER_REQUEST) {
            write_commits(client, &id, group.kind, commits)?;
        }
        let stored = read(client, &id, group.kind)?;
        let stored = stored.by_partition();
        for (partition, commit) in group.by_partition() {
            if stored.get(&partition).map(|stored| stored.offset) != Some(commit.offset) {
                return Err(Error::retriable(format_args!(
                    "group {id} does not keep offset {} of {partition}",
                    commit.offset
                )));
            }
        }
        Ok(())
    });
    let has_members = [
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::NON_EMPTY_GROUP,
    ];
    match result {
        Err(error) if has_members.contains(&error.code) => Ok(Written::HasMembers),
        result => result.map(|()| Written::All),
    }
}

fn write_properties(group: &Group, client: &mut Client, id: &Str) -> Result<()> {
    if group.properties.is_empty() {
        return Ok(());
    }
    let properties = group.properties.clone().into_iter();
    let changes = properties.map(|(name, value)| (name, Operation::Set(value)));
    configs::alter_group(client, id, &changes.collect())
}

fn read_commits(
    client: &mut Client,
    id: &Str,
    has_topic: &dyn Fn(&str) -> bool,
    pending: Pending,
) -> Result<Vec<Commit>> {
    let (_, version) = client.any_broker_version(ApiKey::OffsetFetch)?;
    let request = OffsetFetchRequest {
        group_id: id.clone(),
        topics: None,
        require_stable: pending == Pending::Await && version >= Some(STABLE_VERSION),
        ..Default::default()
    };
    let response = client.call_coordinator(id, &request)?;
    let action = format!("fetch the offsets of group {id}");
    Error::check(response.error_code, None, &action)?;
    let mut commits = Vec::new();
    for topic in response
        .topics
        .into_iter()
        .filter(|topic| has_topic(&topic.name))
    {
        for partition in topic.partitions {
            Error::check(partition.error_code, None, &action)?;
            commits.extend((partition.committed_offset >= 0).then(|| Commit {
                topic: topic.name.to_string(),
                partition: partition.partition_index,
                offset: partition.committed_offset,
                metadata: Metadata::new(&partition.metadata.unwrap_or_default()),
                has_epoch: partition.committed_leader_epoch >= 0,
            }));
        }
    }
    Ok(commits)
}

fn read_start_offsets(
    client: &mut Client,
    id: &Str,
    has_topic: &dyn Fn(&str) -> bool,
) -> Result<Vec<Commit>> {
    let (starts, _) = share_groups::offsets(client, id)?;
    let commits = starts.into_iter().map(|(partition, offset)| Commit {
        topic: partition.topic.to_string(),
        partition: partition.index,
        offset,
        ..Commit::default()
    });
    Ok(commits.filter(|commit| has_topic(&commit.topic)).collect())
}

fn write_commits(client: &mut Client, id: &Str, kind: Kind, commits: &[Commit]) -> Result<()> {
    let commits = BTreeMap::from_iter(
        commits
            .iter()
            .map(|commit| (commit.topic_partition(), commit)),
    );
    if kind == Kind::Share {
        let starts = commits
            .into_iter()
            .map(|(partition, commit)| (partition, commit.offset));
        return share_groups::reset(client, id, &starts.collect());
    }
    let request = OffsetCommitRequest {
        group_id: id.clone(),
        generation_id_or_member_epoch: -1,
        topics: by_topic(
            commits.keys(),
            |partition| OffsetCommitRequestPartition {
                partition_index: partition.index,
                committed_offset: commits[partition].offset,
                committed_leader_epoch: -1,
                committed_metadata: Some(commits[partition].metadata.text().into()),
                ..Default::default()
            },
            |name, partitions| OffsetCommitRequestTopic {
                name,
                partitions,
                ..Default::default()
            },
        ),
        ..Default::default()
    };
    for topic in client.call_coordinator(id, &request)?.topics {
        for result in &topic.partitions {
            let partition = TopicPartition::new(&topic.name, result.partition_index);
            Error::check(
                result.error_code,
                None,
                format_args!("commit {partition} for group {id}"),
            )?;
        }
    }
    Ok(())
}
