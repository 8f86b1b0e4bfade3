//! `trialog group`: lists, describes, resets, configures and deletes groups.

mod config;
mod reset;
mod stuck;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use trialog_client::offsets::{self, EARLIEST, LATEST};
use trialog_client::streams_groups::Thread;
use trialog_client::{Client, Offsets, TopicPartition, groups};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, joined, or_dash, plain, table};
use trialog_wire::wire::{ErrorCode, Str};

use crate::lag::{Progress, StuckAfter, Topics, distinct};
use crate::options::{Options, name};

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
    /// List the groups, with their total lag and whether they are stuck.
    List {
        #[command(flatten)]
        stuck_after: StuckAfter,
    },
    /// Show the members of groups, their lag in each partition, and whether they are stuck.
    Describe {
        #[arg(required = true, value_name = "GROUP", value_parser = name)]
        groups: Vec<Str>,
        #[command(flatten)]
        stuck_after: StuckAfter,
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
    #[serde(flatten)]
    stuck: stuck::Verdict,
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
        Command::List { stuck_after } => {
            options.print(&list(client, stuck_after.time)?, |groups| {
                let rows = groups.iter().map(|row| {
                    [
                        row.group.clone(),
                        row.r#type.clone(),
                        row.state.clone(),
                        or_dash(row.lag),
                        row.stuck.word().to_owned(),
                    ]
                });
                table(["group", "type", "state", "lag", "stuck"], rows)
            })
        }
        Command::Describe {
            groups: ids,
            stuck_after,
        } => options.print_each(ids, "\n\n", |group| {
            let description = describe(client, group, stuck_after.time)?;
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

fn list(client: &mut Client, stuck_after: Duration) -> Result<Vec<Summary>, Failure> {
    let listed = groups::list(client)?;
    let (mut all, mut hidden) = (Vec::new(), Vec::new());
    for group in &listed {
        let description = match groups::describe_members(client, group) {
            // The ACLs hide a topic of the group's members. The lag then covers only the other
            // topics.
            Err(error) if error.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                hidden.push(&group.group_id);
                None
            }
            description => description?,
        };
        let (id, protocol_type) = (&group.group_id, &group.protocol_type);
        all.push(Progress::read(
            client,
            id,
            protocol_type,
            description.as_ref(),
        )?);
    }
    let (starts, ends) = complete(client, &mut all)?;
    let summaries = listed.iter().zip(&all).map(|(group, progress)| Summary {
        group: group.group_id.to_string(),
        r#type: groups::type_of(group),
        state: group.group_state.to_string(),
        lag: progress.total(|key| progress.lag(key, &starts, &ends)),
        stuck: match stuck::find(client, &group.group_id, progress, &ends, stuck_after) {
            verdict if hidden.contains(&&group.group_id) => verdict.without_assignment(),
            verdict => verdict,
        },
    });
    Ok(summaries.collect())
}

fn describe(client: &mut Client, id: &Str, stuck_after: Duration) -> Result<Description, Failure> {
    let group = existing(client, id)?;
    let mut progress = Progress::read(client, id, &group.protocol_type, Some(&group))?;
    let (starts, ends) = complete(client, std::slice::from_mut(&mut progress))?;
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
    let partitions = progress.partitions.iter().map(|key| Partition {
        topic: key.topic.to_string(),
        partition: key.index,
        committed_offset: progress.committed.get(key).copied(),
        end_offset: ends.get(key).copied(),
        lag: progress.lag(key, &starts, &ends),
        // A partition of a share group has no single owner.
        member: owners
            .get(key)
            .filter(|_| progress.share_lags.is_none())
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
            lag: progress.total(|key| progress.lag(key, &starts, &ends)),
            stuck: stuck::find(client, id, &progress, &ends, stuck_after),
        },
        assignor: group.assignor.to_string(),
        members: members.collect(),
        partitions: partitions.collect(),
    })
}

/// Adds the partitions that `groups` read without a commit. Returns the log starts of the added
/// partitions, and the ends of all partitions.
fn complete(client: &mut Client, groups: &mut [Progress]) -> Result<(Offsets, Offsets), Failure> {
    let topics = Topics::read(client, groups.iter())?;
    groups.iter_mut().for_each(|group| group.complete(&topics));
    let partitions = distinct(groups.iter().flat_map(|group| &group.partitions));
    let ends = offsets::list_available(client, &partitions, LATEST);
    let uncommitted = groups.iter().flat_map(Progress::uncommitted);
    let uncommitted = distinct(uncommitted.filter(|key| ends.contains_key(key)));
    Ok((
        offsets::list_available(client, &uncommitted, EARLIEST),
        ends,
    ))
}

impl Description {
    fn text(&self) -> String {
        let Summary {
            group,
            r#type,
            state,
            lag,
            stuck,
        } = &self.summary;
        let mut sections = vec![format!(
            "Group: {}\nType: {}\nState: {}\nLag: {}",
            plain(group),
            r#type,
            plain(state),
            or_dash(*lag)
        )];
        if let Some(verdict) = stuck.text() {
            sections[0] += &format!("\nStuck: {verdict}");
        }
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
