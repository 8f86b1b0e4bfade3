//! `trialog cluster rebalance`, `drain` and `reassign`: their flags, and the steps from a snapshot to the result.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use trialog_base::config::units::bytes_per_second;
use trialog_base::work::placement::planner::{self, Goal, State, TooFewBrokers};
use trialog_client::view::{self, Scope};
use trialog_client::{Client, TopicPartition, reassignments};
use trialog_terminal::confirm::confirm;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, plain};
use trialog_wire::wire::Str;

use super::plan::{Plan, named};
use super::snapshot::{Snapshot, Stable};
use super::throttle::Throttle;
use super::{balance, execute, nodes};
use crate::options::{Options, name};

/// The moves that are listed before a real run.
const ROWS_MAX: usize = 20;
/// The plans that one drain runs while self-healing is on.
const DRAIN_PLANS_MAX: usize = 3;

/// The arguments of `trialog cluster rebalance`.
#[derive(clap::Args)]
pub struct Rebalance {
    /// Give every partition this many replicas, also those of internal topics. Default: keep their number.
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Balance and change only these topics. Repeatable.
    #[arg(short, long, value_parser = name, value_delimiter = ',')]
    topic: Vec<Str>,
    #[command(flatten)]
    flags: Flags,
}

/// The arguments of `trialog cluster drain`.
#[derive(clap::Args)]
pub struct Drain {
    /// The ids of the brokers. Name all that will leave, so that none gets the replicas of another.
    #[arg(required = true, value_name = "BROKER", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    /// Drop the replicas that no remaining broker can take, instead of failing.
    #[arg(long)]
    lower_replication_factor: bool,
    #[command(flatten)]
    flags: Flags,
}

/// The arguments of `trialog cluster reassign`.
#[derive(clap::Args)]
pub struct Reassign {
    #[arg(value_parser = name)]
    topic: Str,
    /// The partition of the topic.
    #[arg(short, long)]
    partition: i32,
    /// The brokers, such as 3,1,2. The first becomes the leader. A move in progress to other brokers is cancelled.
    #[arg(long, required = true, value_name = "BROKERS", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    replicas: Vec<i32>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(clap::Args)]
struct Flags {
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Run the plan without a confirmation.
    #[arg(short, long)]
    yes: bool,
    /// The bytes a second that each broker may send, and receive, for the moves: such as 500kB or 1GiB, or `none`.
    #[arg(long, value_name = "RATE", default_value = "50MB", value_parser = rate)]
    throttle: Rate,
    /// How many partitions move at a time.
    #[arg(long, value_name = "COUNT", default_value = "100", value_parser = clap::value_parser!(u16).range(1..=500))]
    parallel: u16,
}

/// Bytes a second, or no limit.
#[derive(Clone, Copy)]
struct Rate(Option<u64>);

/// Runs `trialog cluster rebalance`.
pub fn rebalance(args: &Rebalance, options: &Options) -> Result<(), Failure> {
    let replication_factor = args.replication_factor.map(usize::from);
    let goal = Goal::Rebalance { replication_factor };
    run(&goal, &args.topic, &args.flags, options)
}

/// Runs `trialog cluster drain`.
pub fn drain(args: &Drain, options: &Options) -> Result<(), Failure> {
    let goal = Goal::Drain {
        brokers: args.brokers.iter().copied().collect(),
        may_lower: args.lower_replication_factor,
    };
    run(&goal, &[], &args.flags, options)
}

/// Runs `trialog cluster reassign`.
pub fn reassign(args: &Reassign, options: &Options) -> Result<(), Failure> {
    if BTreeSet::from_iter(&args.replicas).len() < args.replicas.len() {
        return Err(Failure::usage("--replicas names a broker twice."));
    }
    let goal = Goal::Reassign {
        partition: TopicPartition::new(&args.topic, args.partition),
        replicas: args.replicas.clone(),
    };
    run(
        &goal,
        std::slice::from_ref(&args.topic),
        &args.flags,
        options,
    )
}

/// `selected` limits the plan to some topics, unless it is empty.
fn run(goal: &Goal, selected: &[Str], flags: &Flags, options: &Options) -> Result<(), Failure> {
    if options.json && !flags.yes && !flags.dry_run {
        return Err(Failure::usage("--json needs --yes or --dry-run."));
    }
    let client = &mut options.connect()?;
    client.partitions(selected, selected_index(goal).as_slice())?;
    require_view(client, goal, selected)?;
    // Self-healing fills a drained broker until it is excluded, which needs the confirmation.
    let races_healing = matches!(goal, Goal::Drain { .. }) && balance::is_on(client);
    let stable = if races_healing {
        Stable::None
    } else {
        Stable::All
    };
    let snapshot = Snapshot::read(client, goal, stable)?;
    reject_unknown_brokers(goal, &snapshot)?;
    let mut job = Job::new(client, snapshot, goal, selected, flags)?;
    if flags.dry_run {
        return options.print(&job.plan.json(true), |_| job.plan.text(usize::MAX));
    }
    if !options.json {
        exit::print(job.plan.text(ROWS_MAX))?;
    }
    if !flags.yes && !job.plan.is_empty() {
        confirm("run the plan")?;
    }
    if let Goal::Drain { brokers, .. } = goal {
        balance::exclude(client, brokers)?;
    }
    let started = Instant::now();
    if races_healing {
        job = drain_excluded(client, goal, flags)?;
    } else {
        job.execute(client, flags, &|_| false)?;
    }
    let plan = job.plan;
    if let Some(message) = plan.blocked_message() {
        return Err(Failure::failed(plain(&message)));
    }
    let elapsed = humantime::format_duration(Duration::from_secs(started.elapsed().as_secs()));
    let mut text = format!("Done in {elapsed}.");
    if let Goal::Drain { brokers, .. } = goal {
        text += &verify_drained(client, brokers)?;
    }
    options.print(&plan.json(false), |_| text)
}

/// A plan without the hidden partitions would report success, and leave them where they are.
fn require_view(client: &mut Client, goal: &Goal, selected: &[Str]) -> Result<(), Failure> {
    match goal {
        Goal::Drain { brokers, .. } => {
            for id in brokers {
                view::require_complete(client, Scope::Broker(*id))?;
            }
        }
        Goal::Rebalance { .. } if selected.is_empty() => {
            view::require_complete(client, Scope::Cluster)?;
        }
        Goal::Rebalance { .. } | Goal::Reassign { .. } => {}
    }
    Ok(())
}

/// A plan, with what its execution needs.
struct Job {
    snapshot: Snapshot,
    throttle: Throttle,
    plan: Plan,
}

impl Job {
    fn new(
        client: &mut Client,
        mut snapshot: Snapshot,
        goal: &Goal,
        selected: &[Str],
        flags: &Flags,
    ) -> Result<Job, Failure> {
        let partitions = &mut snapshot.partitions;
        let mut topics = Vec::from_iter(partitions.iter().map(|each| each.name.topic.clone()));
        topics.dedup();
        partitions.retain(|each| selected.is_empty() || selected.contains(&each.name.topic));
        partitions.retain(|each| selected_index(goal).is_none_or(|index| index == each.name.index));
        reject_unusable_targets(goal, &snapshot)?;
        let targets = planner::assign(&snapshot.brokers, &snapshot.partitions, goal)
            .map_err(|error| too_few_brokers(goal, &error))?;
        let throttle = Throttle::read(client, &topics, flags.throttle.0)?;
        let plan = Plan::new(&snapshot, &targets, goal, &throttle);
        Ok(Job {
            snapshot,
            throttle,
            plan,
        })
    }

    fn execute(
        &mut self,
        client: &mut Client,
        flags: &Flags,
        is_acceptable: &dyn Fn(&[i32]) -> bool,
    ) -> Result<(), Failure> {
        let Job {
            snapshot,
            throttle,
            plan,
        } = self;
        execute::run(
            client,
            snapshot,
            plan,
            throttle,
            flags.parallel.into(),
            is_acceptable,
        )
    }
}

fn selected_index(goal: &Goal) -> Option<i32> {
    match goal {
        Goal::Reassign { partition, .. } => Some(partition.index),
        Goal::Rebalance { .. } | Goal::Drain { .. } => None,
    }
}

/// Plans and runs a drain whose brokers self-healing has just stopped filling. A move of
/// self-healing can still complete before its cancellation, so another plan may follow. Returns the
/// last plan, with the moves of all plans.
fn drain_excluded(client: &mut Client, goal: &Goal, flags: &Flags) -> Result<Job, Failure> {
    let is_drained = |replicas: &[i32]| goal.is_met_by(replicas);
    let (mut plans, mut moves) = (0, Vec::new());
    loop {
        let snapshot = Snapshot::read(client, goal, Stable::OnDrainedBrokers)?;
        let mut job = Job::new(client, snapshot, goal, &[], flags)?;
        exit::say(format_args!(
            "planned again after the moves of self-healing. {}",
            job.plan.summary()
        ));
        job.execute(client, flags, &is_drained)?;
        plans += 1;
        moves.append(&mut job.plan.moves);
        let assignments = client.retry(reassignments::assignments)?;
        let is_done = assignments
            .values()
            .all(|each| is_drained(&each.replica_nodes));
        if is_done || !job.plan.blocked.is_empty() || plans == DRAIN_PLANS_MAX {
            job.plan.moves = moves;
            return Ok(job);
        }
    }
}

/// The snapshot omits an unregistered broker that only a cancelled move names.
fn reject_unknown_brokers(goal: &Goal, snapshot: &Snapshot) -> Result<(), Failure> {
    if let Goal::Drain { brokers, .. } = goal
        && let Some(id) = brokers.iter().find(|id| !snapshot.brokers.contains_key(id))
        && snapshot.cancelled.is_empty()
    {
        return Err(Failure::failed(format_args!(
            "broker {id} is not registered and has no replicas. `trialog status` lists the brokers."
        )));
    }
    Ok(())
}

/// The controller would reject these brokers, or wait for them, after the throttles are set.
fn reject_unusable_targets(goal: &Goal, snapshot: &Snapshot) -> Result<(), Failure> {
    let Goal::Reassign {
        partition,
        replicas,
    } = goal
    else {
        return Ok(());
    };
    let current = snapshot
        .partition(partition)
        .map_or(&[][..], |each| &each.replicas);
    for id in replicas {
        let problem = match snapshot.brokers.get(id).map(|broker| broker.state) {
            Some(State::Active) => continue,
            Some(State::Fenced) if current.contains(id) => continue,
            Some(State::Cordoned) if current == replicas => continue,
            Some(State::Fenced) => "is fenced",
            Some(State::Cordoned) => "has only cordoned or offline log directories",
            Some(State::Unregistered) | None => "is not registered",
        };
        return Err(Failure::failed(format_args!(
            "broker {id} {problem}. See `trialog status`."
        )));
    }
    Ok(())
}

fn too_few_brokers(goal: &Goal, error: &TooFewBrokers) -> Failure {
    let alternative = match goal {
        _ if error.available == 0 => "",
        Goal::Reassign { .. } => "",
        Goal::Rebalance { .. } => ", or choose a lower --replication-factor",
        Goal::Drain { .. } => ", or pass --lower-replication-factor",
    };
    Failure::failed(format_args!(
        "partition {} needs {}, but only {} can hold it. Add a broker{alternative}.",
        plain(&error.partition.to_string()),
        counted(error.needed, "replica"),
        counted(error.available, "broker")
    ))
}

/// The controller keeps placing new partitions on a broker that is not cordoned. Returns the sentences that report success.
fn verify_drained(client: &mut Client, brokers: &BTreeSet<i32>) -> Result<String, Failure> {
    let mut text = String::new();
    for &id in brokers {
        let left = nodes::replicas_on(client, id)?;
        if !left.is_empty() {
            return Err(Failure::failed(format_args!(
                "broker {id} got new replicas meanwhile: {}. Run the command again.",
                plain(&named(&left))
            )));
        }
        text += &format!(
            "\nBroker {id} has no replicas. To remove it: `trialog cluster remove-controller {id}` if it votes, stop it, then `trialog cluster unregister {id}`."
        );
    }
    Ok(text)
}

fn rate(text: &str) -> Result<Rate, &'static str> {
    match bytes_per_second(text) {
        None if text != "none" => {
            Err("expected bytes a second, such as 500kB, 50MB or 1GiB, or `none`")
        }
        bytes => Ok(Rate(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_units() {
        let parse = |text| rate(text).ok().map(|rate| rate.0);
        assert_eq!(parse("none"), Some(None));
        assert_eq!(parse("500kB/s"), Some(Some(500_000)));
        assert_eq!(parse("2MiB"), Some(Some(2 << 20)));
        assert_eq!(parse("7"), Some(Some(7)));
        for invalid in ["", "0", "-1", "MB", "1.5MB", "5Mb", "9999999999GiB"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
