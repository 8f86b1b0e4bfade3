//! `trialog cluster elect`: returns leadership to the preferred replicas, or gives an offline partition a leader that may lack records.

use std::collections::BTreeSet;

use indicatif::DecimalBytes;
use serde::Serialize;
use trialog_client::elections::{self, Election};
use trialog_client::reassignments::{self, Assignments};
use trialog_client::view::{self, Scope};
use trialog_client::{Client, Error, TopicPartition, log_dirs};
use trialog_terminal::confirm::confirm;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, joined, or_dash, plain, table};
use trialog_wire::wire::Str;
use trialog_wire::wire::metadata_response::MetadataResponsePartition;

use super::plan::named;
use crate::options::{Options, name};

const LOSS: &str = "An unclean election LOSES every record that the new leader lacks, even those that were acknowledged or consumed. New records reuse \
their offsets, and the other replicas delete them when they return. To lose nothing, start a broker that was last in sync instead.";

/// The arguments of `trialog cluster elect`.
#[derive(clap::Args)]
pub struct Args {
    /// Only these topics. Repeatable. Default: all.
    #[arg(short, long, value_parser = name, value_delimiter = ',')]
    topic: Vec<Str>,
    /// Only these partitions of the topics. Repeatable.
    #[arg(short, long, requires = "topic", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Give each partition without a leader a live replica that is out of sync, and let each read-only
    /// leader stop waiting for its other replicas. The records that the leader lacks are LOST.
    #[arg(long)]
    unclean: bool,
    /// Show the partitions that need an election, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Run an unclean election without a confirmation.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Serialize)]
struct Report {
    unclean: bool,
    dry_run: bool,
    /// Only those that needed an election.
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    #[serde(skip)]
    name: TopicPartition,
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    /// The ISR. Without a leader, the replicas that were last in it.
    in_sync: Vec<i32>,
    /// The replicas that the election can choose.
    candidates: Vec<Candidate>,
    previous_leader: Option<i32>,
    leader: Option<i32>,
    elected: bool,
    /// Its restarted leader waits for the other replicas.
    read_only: bool,
}

#[derive(Serialize)]
struct Candidate {
    broker: i32,
    /// Read only for an unclean election.
    bytes: Option<u64>,
}

/// Runs the elections. Fails after its report if a partition did not get its leader.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    if args.unclean && options.json && !args.yes && !args.dry_run {
        return Err(Failure::usage(
            "--unclean with --json needs --yes or --dry-run.",
        ));
    }
    let election = if args.unclean {
        Election::Unclean
    } else {
        Election::Preferred
    };
    let client = &mut options.connect()?;
    if args.topic.is_empty() {
        view::require_complete(client, Scope::Cluster)?;
    }
    let selected = BTreeSet::from_iter(client.partitions(&args.topic, &args.partition)?);
    let mut assignments = client.retry(reassignments::assignments)?;
    assignments.retain(|name, _| args.topic.is_empty() || selected.contains(name));
    let read_only = match election {
        Election::Preferred => BTreeSet::new(),
        Election::Unclean => find_read_only(client, &assignments)?,
    };
    assignments.retain(|name, state| is_needed(election, state) || read_only.contains(name));
    let partitions = assignments.into_iter().map(|(name, state)| Partition {
        read_only: read_only.contains(&name),
        ..Partition::new(name, state)
    });
    let mut report = Report {
        unclean: args.unclean,
        dry_run: args.dry_run,
        partitions: partitions.collect(),
    };
    match election {
        Election::Preferred => report
            .partitions
            .iter_mut()
            .for_each(Partition::add_preferred_candidate),
        Election::Unclean => add_unclean_candidates(client, &mut report.partitions)?,
    }
    if args.dry_run || report.partitions.is_empty() {
        return options.print(&report, Report::plan);
    }
    if args.unclean && report.partitions.iter().any(Partition::is_electable) {
        if !options.json {
            exit::print(report.plan())?;
        }
        if !args.yes {
            confirm("accept this loss")?;
        }
    }
    elect(client, election, &mut report.partitions)?;
    options.print(&report, Report::result)?;
    let failed = report
        .partitions
        .iter()
        .filter(|partition| !partition.elected);
    let failed = Vec::from_iter(failed.map(|partition| &partition.name));
    let names = plain(&named(&failed));
    match election {
        _ if failed.is_empty() => Ok(()),
        Election::Preferred => Err(Failure::failed(format_args!(
            "the preferred replica of {names} is down or out of sync. See `trialog status`."
        ))),
        Election::Unclean => Err(Failure::failed(format_args!(
            "no live replica can lead {names}. Start a broker that has a replica, or a newly formatted one with its id."
        ))),
    }
}

fn is_needed(election: Election, state: &MetadataResponsePartition) -> bool {
    match election {
        Election::Preferred => state.replica_nodes.first() != Some(&state.leader_id),
        Election::Unclean => state.leader_id < 0,
    }
}

fn leader_of(state: &MetadataResponsePartition) -> Option<i32> {
    (state.leader_id >= 0).then_some(state.leader_id)
}

/// The partitions whose leader waits for the other replicas. Such a leader is alone in its ISR.
fn find_read_only(
    client: &mut Client,
    assignments: &Assignments,
) -> Result<BTreeSet<TopicPartition>, Error> {
    let mut read_only = BTreeSet::new();
    for (broker, address) in client.retry(Client::brokers)? {
        let alone = assignments.iter().filter(|(_, state)| {
            state.leader_id == broker && state.isr_nodes.len() == 1 && state.replica_nodes.len() > 1
        });
        let names = Vec::from_iter(alone.map(|(name, _)| name.clone()));
        // A broker that has just died must not hold up the elections of other partitions.
        if !names.is_empty() {
            match elections::read_only(client, &address, &names) {
                Ok(found) => read_only.extend(found),
                Err(error) => exit::say(format_args!(
                    "Warning: broker {broker} may have read-only partitions: {}",
                    plain(&error.message)
                )),
            }
        }
    }
    Ok(read_only)
}

/// Finds the live replicas and their sizes, and the brokers that have all records.
fn add_unclean_candidates(client: &mut Client, partitions: &mut [Partition]) -> Result<(), Error> {
    let names = Vec::from_iter(partitions.iter().map(|partition| partition.name.clone()));
    let mut in_sync = client.retry(|client| elections::last_in_sync(client, &names))?;
    for (broker, address) in client.retry(Client::brokers)? {
        let dirs = log_dirs::describe(client, &address, Some(&names));
        let sizes = dirs.ok().map(|dirs| log_dirs::sizes(&dirs));
        for partition in partitions
            .iter_mut()
            .filter(|partition| partition.replicas.contains(&broker))
            .filter(|partition| !partition.read_only || partition.leader == Some(broker))
        {
            let bytes = sizes
                .as_ref()
                .map(|sizes| sizes.get(&partition.name).copied().unwrap_or(0));
            partition.candidates.push(Candidate { broker, bytes });
        }
    }
    for partition in partitions {
        if let Some(ids) = in_sync.remove(&partition.name) {
            partition.in_sync = ids;
        }
        // The controller takes the first live replica of the assignment.
        let replicas = &partition.replicas;
        partition
            .candidates
            .sort_by_key(|candidate| replicas.iter().position(|id| *id == candidate.broker));
    }
    Ok(())
}

/// Leaves out the partitions that had no candidate: the user has not confirmed a loss for them.
fn elect(
    client: &mut Client,
    election: Election,
    partitions: &mut [Partition],
) -> Result<(), Error> {
    let electable = partitions
        .iter()
        .filter(|partition| partition.is_electable() && !partition.read_only);
    let names = Vec::from_iter(electable.map(|partition| partition.name.clone()));
    let mut elected = BTreeSet::from_iter(elections::elect(client, election, &names)?);
    reassignments::await_assignments(client, &|assignments: &Assignments| {
        let mut states = elected.iter().filter_map(|name| assignments.get(name));
        !states.any(|state| is_needed(election, state))
    });
    let mut ended = Vec::new();
    for (broker, address) in client.retry(Client::brokers)? {
        let waiting = partitions
            .iter()
            .filter(|partition| partition.read_only && partition.leader == Some(broker));
        let names = Vec::from_iter(waiting.map(|partition| partition.name.clone()));
        elections::end_waits(client, &address, &names)?;
        ended.push((address, names));
    }
    // One slow broker must not keep the election from the others.
    for (address, names) in ended {
        elections::await_leading(client, &address, &names)?;
        elected.extend(names);
    }
    let assignments = client.retry(reassignments::assignments)?;
    for partition in partitions {
        partition.elected = elected.contains(&partition.name);
        partition.leader = assignments.get(&partition.name).and_then(leader_of);
    }
    Ok(())
}

impl Partition {
    fn new(name: TopicPartition, state: MetadataResponsePartition) -> Partition {
        let leader = leader_of(&state);
        Partition {
            topic: name.topic.to_string(),
            partition: name.index,
            name,
            replicas: state.replica_nodes,
            in_sync: state.isr_nodes,
            candidates: Vec::new(),
            previous_leader: leader,
            leader,
            elected: false,
            read_only: false,
        }
    }

    fn add_preferred_candidate(&mut self) {
        let preferred = self
            .replicas
            .first()
            .filter(|id| self.leader.is_some() && self.in_sync.contains(id));
        self.candidates.extend(preferred.map(|&broker| Candidate {
            broker,
            bytes: None,
        }));
    }

    fn is_electable(&self) -> bool {
        !self.candidates.is_empty()
    }
}

impl Report {
    fn plan(&self) -> String {
        match (self.partitions.is_empty(), self.unclean) {
            (true, true) => "No election is needed: each partition has a leader.".to_owned(),
            (true, false) => "No election is needed: the preferred replicas lead.".to_owned(),
            (false, true) => self.unclean_plan(),
            (false, false) => self.preferred_plan(),
        }
    }

    fn preferred_plan(&self) -> String {
        let rows = self.partitions.iter().map(|row| {
            let note = if row.is_electable() {
                ""
            } else {
                "not in sync"
            };
            [
                row.name.to_string(),
                or_dash(row.leader),
                or_dash(row.replicas.first()),
                note.to_owned(),
            ]
        });
        table(["partition", "leader", "preferred", ""], rows)
    }

    fn unclean_plan(&self) -> String {
        let rows = self.partitions.iter().map(|row| {
            let candidates = row
                .candidates
                .iter()
                .map(|Candidate { broker, bytes }| match bytes {
                    Some(0) => format!("{broker} (EMPTY)"),
                    Some(bytes) => format!("{broker} ({})", DecimalBytes(*bytes)),
                    None => broker.to_string(),
                });
            [
                row.name.to_string(),
                joined(&row.replicas),
                joined(&row.in_sync),
                joined(&Vec::from_iter(candidates)),
            ]
        });
        let mut plan = table(
            ["partition", "replicas", "last in sync", "live replicas"],
            rows,
        );
        let read_only = self.partitions.iter().filter(|row| row.read_only);
        let read_only = Vec::from_iter(read_only.map(|row| &row.name));
        if !read_only.is_empty() {
            plan += &format!(
                "\n\nThe leader of {} has restarted, and is read-only until another replica confirms its log. The election ends that wait.",
                plain(&named(&read_only))
            );
        }
        plan + "\n\n" + LOSS
    }

    fn result(&self) -> String {
        let elected = Vec::from_iter(self.partitions.iter().filter(|row| row.elected));
        if elected.is_empty() {
            return "No leader was elected.".to_owned();
        }
        let rows = elected.iter().map(|row| {
            [
                row.name.to_string(),
                or_dash(row.previous_leader),
                or_dash(row.leader),
            ]
        });
        let leaders = table(["partition", "old leader", "new leader"], rows);
        format!("{leaders}\n\nElected {}.", counted(elected.len(), "leader"))
    }
}
