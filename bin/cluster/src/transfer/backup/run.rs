//! `trialog backup run`: writes one point, or runs as a service.

use std::time::Duration;

use trialog_objects::bucket::Access;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::plain;
use trialog_transfer::backup::{self, RunOptions};
use trialog_transfer::{Pattern, hidden};

use crate::options::Bootstrap;
use crate::transfer::cluster::Cluster;
use crate::transfer::flags::{Common, GroupFlags, selection};
use crate::transfer::location::Location;
use crate::transfer::metrics::Family;
use crate::transfer::session::{MetricsFlag, Session};
use crate::transfer::text::Text;
use crate::transfer::{point, time};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    location: Location,
    /// End after one point, which has everything that the cluster has now. The exit code is 1 if a
    /// topic lags in it, or if ACLs may hide a selected topic or group.
    #[arg(long)]
    once: bool,
    /// Back up only the topics whose entire name matches this regular expression. Repeatable.
    /// Default: all but the internal topics.
    #[arg(long, value_name = "PATTERN")]
    topics: Vec<Pattern>,
    /// Leave out the topics that match. Repeatable.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Pattern>,
    #[command(flatten)]
    groups: GroupFlags,
    /// Leave out the ACLs, the quotas and the names of the SCRAM users.
    #[arg(long)]
    no_access: bool,
    /// The time between two points. With --once, it decides how often a long copy is saved.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = time::interval)]
    interval: Duration,
    /// The least time between two full copies of a compacted partition. A new copy lets the
    /// overwritten records expire.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = time::long_interval)]
    recopy_interval: Duration,
    /// The time in which the backup reads all its objects, to find and repair damage. It notices a
    /// missing one within an hour.
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = time::long_interval)]
    scrub_interval: Duration,
    #[command(flatten)]
    metrics: MetricsFlag,
    #[command(flatten, next_help_heading = "Common options")]
    bootstrap: Bootstrap,
}

/// Without `--once`, it returns only with a failure.
pub fn run(args: &Args, common: &Common) -> Result<(), Failure> {
    let source = Cluster::load(&args.bootstrap)?;
    let options = RunOptions {
        topics: selection(&args.topics, &args.exclude),
        groups: args.groups.selection(),
        with_access: !args.no_access,
        interval: args.interval,
        recopy_interval: args.recopy_interval,
        scrub_interval: args.scrub_interval,
    };
    let session = if args.once {
        Session::command(common)
    } else {
        Session::service(common, args.interval)?
    };
    session.serve_metrics(&args.metrics, Family::Backup)?;
    let store = args.location.open(Access::Write, &session)?;
    if !args.once {
        let Err(error) = backup::run(source.wait(&session)?, store, &options);
        return Err(error.into());
    }
    let summary = backup::run_once(source.connect(&session)?, store, &options)?;
    session.print(&summary, |summary| {
        let mut text = Text::default();
        point::describe(&mut text, summary);
        text
    })?;
    if summary.is_complete && summary.hidden_groups.is_empty() {
        return Ok(());
    }
    let lags = summary
        .lagging
        .iter()
        .map(|(name, lag)| format!("topic {name} lags: {}", lag.cause));
    let (topics, groups) = (&summary.hidden, &summary.hidden_groups);
    let causes = summary
        .omission
        .clone()
        .into_iter()
        .chain((!topics.is_empty()).then(|| hidden::explain_topics(topics)))
        .chain((!groups.is_empty()).then(|| hidden::explain_groups(groups)))
        .chain(lags);
    let causes = Vec::from_iter(causes.take(3));
    Err(Failure::failed(format_args!(
        "point {} is not complete: {}.",
        summary.point,
        plain(&causes.join("; "))
    )))
}
