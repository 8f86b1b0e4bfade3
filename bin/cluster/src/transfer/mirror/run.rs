//! `trialog mirror run`: the service that follows the source.

use std::time::Duration;

use trialog_terminal::exit::Failure;
use trialog_transfer::Pattern;
use trialog_transfer::mirror::{self, RunOptions};

use crate::transfer::cluster::{Cluster, Source};
use crate::transfer::flags::{Common, GroupFlags, PlacementFlags, selection};
use crate::transfer::metrics::Family;
use crate::transfer::session::{MetricsFlag, Session};
use crate::transfer::time;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Copy the topics whose entire name matches this regular expression, also those that are
    /// created later. Repeatable.
    #[arg(long, required = true, value_name = "PATTERN")]
    topics: Vec<Pattern>,
    /// Leave out the topics that match. Repeatable.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Pattern>,
    #[command(flatten)]
    groups: GroupFlags,
    #[command(flatten)]
    placement: PlacementFlags,
    /// Let the topics that match continue if the source deletes records before they are copied.
    /// Repeatable.
    #[arg(long, value_name = "PATTERN")]
    accept_gaps: Vec<Pattern>,
    /// How often to look for new topics, properties and group offsets. Records are copied at once.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = time::interval)]
    interval: Duration,
    #[command(flatten)]
    metrics: MetricsFlag,
}

/// Returns only with a failure.
pub fn run(args: &Args, target: &Cluster, common: &Common) -> Result<(), Failure> {
    let source = args.source.load()?;
    let options = RunOptions {
        topics: selection(&args.topics, &args.exclude),
        groups: args.groups.selection(),
        accept_gaps: args.accept_gaps.clone(),
        placement: args.placement.placement()?,
        interval: args.interval,
    };
    let session = Session::service(common, args.interval)?;
    session.serve_metrics(&args.metrics, Family::Mirror)?;
    let source = source.wait(&session)?;
    let target = target.wait(&session)?;
    let Err(error) = mirror::run(source, target, &options, &session.observer());
    Err(error.into())
}
