//! `trialog group`: lists, describes, resets, configures and deletes groups.

mod config;
mod reset;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::json;
use trialog_client::offsets::{self, LATEST};
use trialog_client::streams_groups::Thread;
use trialog_client::{Client, Offsets, TopicPartition};
use trialog_client::{groups, share_groups};
use trialog_core::wire::Str;

use super::options::{Options, name};
use crate::exit::Failure;
use crate::output::{counted, joined, or_dash, plain, table};

/// The arguments of `trialog group`.
#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the groups, with their total lag.
    List,
    /// Show the members of groups, and their lag in each partition.
    Describe {
        #[arg(required = true, value_name = "GROUP", value_parser = name)]
        groups: Vec<Str>,
    },
    /// Set the committed offsets, or a share group's start offsets, while the group has no members.
    Reset(reset::Args),
    /// Show and change the properties of a group, which need not exist yet.
    Config(config::Args),
    /// Delete groups that have no members, and their offsets.
    Delete {
        #[arg(required = true, value_name = "GROUP", value_parser = name)]
        groups: Vec<Str>,
    },
}

#[derive(Serialize)]
struct Summary {
    group: String,
    r#type: String,
    state: String,
    lag: Option<i64>,
}

#[derive(Serialize)]
struct Description {
    #[serde(flatten)]
    summary: Summary,
    assignor: String,
    members: Vec<Member>,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Member {
    id: String,
    client_id: String,
    host: String,
    partitions: Vec<String>,
    #[serde(flatten)]
    thread: Option<Thread>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    end_offset: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
}

/// Runs a `group` subcommand.
pub fn run(Args { command, options }: &Args) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    match command {
        Command::List => options.print(&list(client)?, |groups| {
            let rows = groups.iter().map(|row| {
                [
                    row.group.clone(),
                    row.r#type.clone(),
                    row.state.clone(),
                    or_dash(row.lag),
                ]
            });
            table(["group", "type", "state", "lag"], rows)
        }),
        Command::Describe { groups: ids } => options.print_each(ids, "\n\n", |group| {
            let description = describe(client, group)?;
            Ok((description.text(), description))
        }),
        Command::Reset(args) => reset::run(client, args, options),
        Command::Config(args) => config::run(client, args, options),
        Command::Delete { groups: ids } => {
            for group in ids {
                let description = existing(client, group)?;
                // For a single group, the coordinator's own check comes early enough.
                if ids.len() > 1 {
                    require_no_members(group, &description)?;
                }
            }
            options.print_each(ids, "\n", |group| {
                groups::delete(client, group)?;
                let deletion = json!({"group": group.as_str(), "deleted": true});
                Ok((format!("Deleted group {}.", plain(group)), deletion))
            })
        }
    }
}

fn require_no_members(group: &Str, description: &groups::Description) -> Result<(), Failure> {
    match description.members.len() {
        0 => Ok(()),
        members => Err(Failure::failed(format_args!(
            "group {} has {}: stop its consumers first.",
            plain(group),
            counted(members, "member")
        ))),
    }
}

fn existing(client: &mut Client, group: &Str) -> Result<groups::Description, Failure> {
    groups::describe(client, group)?.ok_or_else(|| {
        Failure::failed(format_args!(
            "consumer group {} does not exist. See `trialog group list`.",
            plain(group)
        ))
    })
}

fn list(client: &mut Client) -> Result<Vec<Summary>, Failure> {
    let mut listed = Vec::new();
    for group in groups::list(client)? {
        let progress = Progress::of(client, &group.group_id, &group.group_type)?;
        listed.push((group, progress));
    }
    let partitions = distinct(
        listed
            .iter()
            .flat_map(|(_, progress)| progress.committed.keys()),
    );
    let ends = offsets::list_available(client, &partitions, LATEST);
    let summaries = listed.iter().map(|(group, progress)| Summary {
        group: group.group_id.to_string(),
        // Brokers that know only classic groups omit the type.
        r#type: if group.group_type.is_empty() {
            "classic".into()
        } else {
            group.group_type.to_lowercase()
        },
        state: group.group_state.to_string(),
        lag: progress.total_lag(&ends),
    });
    Ok(summaries.collect())
}

fn describe(client: &mut Client, id: &Str) -> Result<Description, Failure> {
    let group = existing(client, id)?;
    let progress = Progress::of(client, id, group.group_type)?;
    let committed = &progress.committed;
    let owners: BTreeMap<&TopicPartition, &Str> = group
        .members
        .iter()
        .flat_map(|member| {
            member
                .partitions
                .iter()
                .map(|partition| (partition, &member.id))
        })
        .collect();
    let partitions = distinct(committed.keys().chain(owners.keys().copied()));
    let ends = offsets::list_available(client, &partitions, LATEST);
    let partitions = partitions.iter().map(|key| Partition {
        topic: key.topic.to_string(),
        partition: key.index,
        committed_offset: committed.get(key).copied(),
        end_offset: ends.get(key).copied(),
        lag: progress.lag(key, &ends),
        // A partition of a share group has no single owner.
        member: owners
            .get(key)
            .filter(|_| progress.lags.is_none())
            .map(ToString::to_string),
    });
    let members = group.members.iter().map(|member| Member {
        id: member.id.to_string(),
        thread: member.thread.clone(),
        client_id: member.client_id.to_string(),
        host: member.host.trim_start_matches('/').to_owned(),
        partitions: member.partitions.iter().map(ToString::to_string).collect(),
    });
    Ok(Description {
        summary: Summary {
            group: id.to_string(),
            r#type: group.group_type.to_owned(),
            state: group.state.to_string(),
            lag: progress.total_lag(&ends),
        },
        assignor: group.assignor.to_string(),
        members: members.collect(),
        partitions: partitions.collect(),
    })
}

fn distinct<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Vec<TopicPartition> {
    BTreeSet::from_iter(partitions)
        .into_iter()
        .cloned()
        .collect()
}

/// How far a group has come.
struct Progress {
    /// For a share group, its start offsets.
    committed: Offsets,
    /// A share group completes records out of order, so only the brokers know its lag.
    lags: Option<Offsets>,
}

impl Progress {
    fn of(client: &mut Client, id: &Str, group_type: &str) -> Result<Progress, Failure> {
        if group_type.eq_ignore_ascii_case(share_groups::TYPE) {
            let (committed, lags) = share_groups::offsets(client, id)?;
            return Ok(Progress {
                committed,
                lags: Some(lags),
            });
        }
        Ok(Progress {
            committed: groups::committed(client, id, false)?,
            lags: None,
        })
    }

    fn lag(&self, partition: &TopicPartition, ends: &Offsets) -> Option<i64> {
        match &self.lags {
            Some(lags) => lags.get(partition).copied(),
            None => Some(
                ends.get(partition)?
                    .saturating_sub(*self.committed.get(partition)?)
                    .max(0),
            ),
        }
    }

    /// `None` if the group has no offsets, or the end of a partition is unknown.
    fn total_lag(&self, ends: &Offsets) -> Option<i64> {
        self.committed
            .keys()
            .try_fold(0_i64, |total, partition| {
                Some(total.saturating_add(self.lag(partition, ends)?))
            })
            .filter(|_| !self.committed.is_empty())
    }
}

impl Description {
    fn text(&self) -> String {
        let Summary {
            group,
            r#type,
            state,
            lag,
        } = &self.summary;
        let mut sections = vec![format!(
            "Group: {}\nType: {}\nState: {}\nLag: {}",
            plain(group),
            r#type,
            plain(state),
            or_dash(*lag)
        )];
        if !self.partitions.is_empty() {
            let rows = self.partitions.iter().map(|row| {
                [
                    row.topic.clone(),
                    row.partition.to_string(),
                    or_dash(row.committed_offset),
                    or_dash(row.end_offset),
                    or_dash(row.lag),
                    or_dash(row.member.as_ref()),
                ]
            });
            sections.push(table(
                ["topic", "partition", "committed", "end", "lag", "member"],
                rows,
            ));
        }
        if !self.members.is_empty() {
            let rows = self.members.iter().map(|row| {
                [
                    row.id.clone(),
                    row.client_id.clone(),
                    row.host.clone(),
                    joined(&row.partitions),
                ]
            });
            sections.push(table(["member", "client", "host", "partitions"], rows));
        }
        let threads = Vec::from_iter(self.members.iter().filter_map(|member| {
            let thread = member.thread.as_ref()?;
            Some([
                member.id.clone(),
                thread.process_id.clone(),
                or_dash(thread.endpoint.as_ref()),
                joined(&thread.active_tasks),
                joined(&thread.standby_tasks),
            ])
        }));
        if !threads.is_empty() {
            sections.push(table(
                ["member", "process", "endpoint", "active", "standby"],
                threads.into_iter(),
            ));
        }
        sections.join("\n\n")
    }
}
