//! `trialog cluster rebind-store`: makes the object store of one broker the cluster's store.
//!
//! A sample rejects a wrong store at once, and a check of every segment an incomplete one. If the
//! operator accepts missing segments, the check follows the rebind: it can take long, and the other
//! brokers upload to the previous store until the rebind.

use trialog_client::Client;
use trialog_extension::command::RebindMode;
use trialog_extension::report::store::Sample;
use trialog_terminal::confirm::confirm;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;

use super::check_store::{Findings, check};
use super::store_request::Target;
use crate::options::Options;

/// The arguments of `trialog cluster rebind-store`.
#[derive(clap::Args)]
pub struct Args {
    /// The running broker whose trialog.remote.url is the right one.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: i32,
    /// Accept a store that lacks remote segments: rebind at once, and check them afterwards.
    #[arg(long)]
    allow_missing: bool,
    /// Accept a store that has none of the sampled remote segments. Implies --allow-missing.
    #[arg(long)]
    allow_empty: bool,
    /// Rebind without a confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(serde::Serialize)]
struct Rebound {
    broker: i32,
    store_id: String,
    url: String,
    sampled_segments: usize,
    found_segments: usize,
    /// `None` if the check after the rebind did not end.
    check: Option<serde_json::Value>,
}

/// Binds the store, and prints its new id.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let broker = args.broker;
    let client = &mut options.connect()?;
    let (target, report) = Target::open(client, broker)?;
    let url = plain(&report.binding.url);
    let (sample, _) = target.sample(client, RebindMode::DryRun)?;
    let Sample { sampled, found } = sample;
    if sampled == 0 {
        exit::say("the cluster has no remote segments to look for.");
    } else {
        exit::say(format_args!(
            "the store has {found} of {sampled} sampled remote segments."
        ));
    }
    if sample.lacks_all() && !args.allow_empty {
        return Err(Failure::failed(
            "nothing was changed. Correct the broker's store, or copy the objects there. If the remote records are lost for good, pass --allow-empty.",
        ));
    }
    let findings = if args.allow_missing || args.allow_empty {
        None
    } else {
        Some(check_before_rebind(client, &target)?)
    };
    if !args.yes {
        for problem in &report.problems {
            exit::say(plain(&problem.what));
        }
        exit::say(
            "this command copies no objects, so remote records that the store lacks stay unreadable. Another cluster with this id loses the store, and this cluster may delete its records there.",
        );
        confirm("rebind the store")?;
    }
    let mode = if args.allow_empty {
        RebindMode::AllowEmpty
    } else {
        RebindMode::RequireCopies
    };
    let store = target.submit(client, mode, |request, report| {
        report.store.filter(|store| *store == request.id)
    })?;
    let findings = findings.or_else(|| check_after_rebind(client, &target));
    let rebound = Rebound {
        broker,
        store_id: store.to_string(),
        url: report.binding.url,
        sampled_segments: sampled,
        found_segments: found,
        check: findings.as_ref().map(Findings::json),
    };
    options.print(&rebound, |_| {
        format!("The object store {url} of broker {broker} is now the store of the cluster.")
    })
}

fn check_before_rebind(client: &mut Client, target: &Target) -> Result<Findings, Failure> {
    let findings = check(client, target)?;
    exit::say(findings.text());
    if findings.report.missing > 0 {
        return Err(Failure::failed(format_args!(
            "nothing was changed. {} To rebind without them, pass --allow-missing: do that now if other brokers still upload to the previous store.",
            findings.report.remedy()
        )));
    }
    Ok(findings)
}

/// The rebind has succeeded, so no result of this check fails the command.
fn check_after_rebind(client: &mut Client, target: &Target) -> Option<Findings> {
    exit::say("the store is rebound. Checking its segments.");
    let again = format!("`trialog cluster check-store --broker {}`", target.broker);
    match check(client, target) {
        Ok(findings) => {
            exit::say(findings.text());
            if findings.report.missing > 0 {
                exit::say(format_args!(
                    "{} Then run {again}.",
                    findings.report.remedy()
                ));
            }
            Some(findings)
        }
        Err(error) => {
            exit::say(format_args!("{}. Run {again}.", plain(&error.message)));
            None
        }
    }
}
