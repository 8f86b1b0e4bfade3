//! `trialog restore`: writes a point of a backup into a running cluster.

mod show;

use trialog_net::objects::bucket::Access;
use trialog_transfer::restore::{self, Options, Plan, Scope};

use super::cluster::Cluster;
use super::flags::{Common, GroupFlags, PlacementFlags, topic_name};
use super::location::Location;
use super::metrics::Family;
use super::point::{INCOMPLETE, When};
use super::session::{MetricsFlag, Session};
use crate::exit::Failure;
use crate::output::plain;
use crate::tools::confirm::confirm;
use crate::tools::options::Bootstrap;
use show::Planned;

/// The arguments of `trialog restore`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    when: When,
    /// Restore only this topic, and no ACLs or quotas. Repeatable. Default: all topics.
    #[arg(long, value_name = "NAME", value_parser = topic_name)]
    topic: Vec<String>,
    /// Give the only --topic this name.
    #[arg(long = "as", value_name = "NAME", value_parser = topic_name)]
    new_name: Option<String>,
    #[command(flatten)]
    groups: GroupFlags,
    #[command(flatten)]
    placement: PlacementFlags,
    /// Leave out the topics that exist, instead of failing.
    #[arg(long)]
    skip_existing: bool,
    /// Leave out the ACLs and quotas.
    #[arg(long, conflicts_with = "topic")]
    no_access: bool,
    /// Set the original retention.ms even if it deletes restored records at once. By default, such
    /// a topic has no time limit.
    #[arg(long)]
    apply_retention: bool,
    /// Accept a --point that the backup wrote while it was behind.
    #[arg(long, conflicts_with = "at")]
    allow_incomplete: bool,
    /// Show the plan, and change nothing.
    #[arg(long, conflicts_with = "metrics")]
    dry_run: bool,
    /// Create the ACLs and quotas without a prompt for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    metrics: MetricsFlag,
    #[command(flatten, next_help_heading = "Common options")]
    bootstrap: Bootstrap,
    #[command(flatten)]
    common: Common,
}

/// Shows the plan, and carries it out. Fails if the backup is damaged.
pub fn run(args: &Args) -> Result<(), Failure> {
    let options = args.options()?;
    let target = Cluster::load(&args.bootstrap)?;
    let session = Session::command(&args.common);
    session.serve_metrics(&args.metrics, Family::Restore)?;
    let store = args.location.open(Access::Read, &session)?;
    let target = &mut target.connect(&session)?;
    let plan = Plan::new(&store, target, options)?;
    if !plan.summary.is_complete && !args.allow_incomplete {
        return Err(Failure::failed(format_args!(
            "point {} is incomplete. {INCOMPLETE} Choose another from `trialog backup list`, or pass --allow-incomplete.",
            plan.summary.point
        )));
    }
    if args.dry_run {
        return session.print(&plan, show::plan);
    }
    session.announce(&show::plan(&plan))?;
    let changes_access = !plan.access.acls.is_empty() || !plan.access.quotas.is_empty();
    if changes_access && !args.yes {
        confirm("restore with these ACLs and quotas")?;
    }
    let planned = Planned::of(&plan);
    let outcome = restore::run(&store, target, plan).map_err(|error| {
        Failure::failed(format_args!(
            "{}. Any topic that the restore has created rejects writes until you fix that and run it again.",
            plain(&error.message)
        ))
    })?;
    session.print(&outcome, |outcome| {
        show::outcome(outcome, &planned, &args.bootstrap.flags())
    })?;
    match outcome.damage.first() {
        Some(damage) => Err(Failure::failed(format_args!(
            "{}. Put intact objects back, and run the command again with --skip-existing. Or delete the damaged topics, and restore them from another --point.",
            plain(&damage.to_string())
        ))),
        None => Ok(()),
    }
}

impl Args {
    fn options(&self) -> Result<Options, Failure> {
        let scope = match (&self.topic[..], &self.new_name) {
            ([], None) => Scope::Cluster,
            (names, None) => Scope::Topics(
                names
                    .iter()
                    .map(|name| (name.clone(), name.clone()))
                    .collect(),
            ),
            ([from], Some(name)) => Scope::Topics([(name.clone(), from.clone())].into()),
            (_, Some(_)) => return Err(Failure::usage("--as needs exactly one --topic.")),
        };
        Ok(Options {
            choice: self.when.choice(),
            scope,
            groups: self.groups.selection(),
            placement: self.placement.placement()?,
            skip_existing: self.skip_existing,
            with_access: !self.no_access,
            apply_retention: self.apply_retention,
        })
    }
}
