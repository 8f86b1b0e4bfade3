//! `trialog restore`: writes a point of a backup into a running cluster.

mod show;

use trialog_objects::bucket::Access;
use trialog_terminal::confirm::confirm;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::plain;
use trialog_transfer::restore::{self, GroupOffsets, Options, Scope};

use super::cluster::Cluster;
use super::flags::{Common, GroupFlags, PlacementFlags, topic_name};
use super::location::Location;
use super::metrics::Family;
use super::point::{INCOMPLETE, When};
use super::session::{MetricsFlag, Session};
use crate::options::Bootstrap;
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
    /// Set the original retention even if it deletes restored records at once. By default, such a
    /// topic has no limit.
    #[arg(long)]
    apply_retention: bool,
    /// Accept a --point that the backup wrote while it was behind.
    #[arg(long, conflicts_with = "at")]
    allow_incomplete: bool,
    /// Continue after records that the backup has lost. Transactions that are open there are aborted.
    #[arg(long)]
    accept_gaps: bool,
    /// Set only the offsets of the groups, in topics that exist. Stop their consumers first.
    #[arg(long, conflicts_with_all = ["skip_existing", "accept_gaps", "apply_retention", "set", "replication_factor"])]
    offsets_only: bool,
    /// Take the newest group offsets even if a topic lags. A group can then skip input whose output
    /// that topic lacks.
    #[arg(long)]
    latest_offsets: bool,
    /// Show the plan, and change nothing.
    #[arg(long, conflicts_with = "metrics")]
    dry_run: bool,
    /// Create the ACLs and quotas, or replace group offsets, without a prompt for confirmation.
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
    let mut store = args.location.open(Access::Read, &session)?;
    let target = &mut target.connect(&session)?;
    let plan = restore::plan(&mut store, target, options)?;
    if plan.summary.cut_ms.is_none() && !args.allow_incomplete {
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
    if args.offsets_only && plan.options.groups.include.is_empty() && !args.yes {
        confirm("replace the offsets of all these groups")?;
    }
    // Only now is it certain that the location has a backup. Without write access, there is no hold.
    let mut store = args.location.open(Access::Write, &session).unwrap_or(store);
    let planned = Planned::of(&plan);
    let outcome = restore::run(&mut store, target, plan).map_err(|error| {
        if args.offsets_only {
            return error.into();
        }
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
            "{}. Run the command again with --skip-existing: after you have put intact objects back, or with --accept-gaps. Or delete the damaged topics, and restore them from another --point.",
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
            at: self.when.typed(),
            scope,
            group_offsets: if self.latest_offsets {
                GroupOffsets::Latest
            } else {
                GroupOffsets::Safe
            },
            is_offsets_only: self.offsets_only,
            accept_gaps: self.accept_gaps,
            allow_incomplete: self.allow_incomplete,
            groups: self.groups.selection(),
            placement: self.placement.placement()?,
            skip_existing: self.skip_existing,
            with_access: !self.no_access,
            apply_retention: self.apply_retention,
        })
    }
}
