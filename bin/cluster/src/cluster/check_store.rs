//! `trialog cluster check-store`: makes one broker look for every remote segment in its object
//! store. An interrupted command leaves the check running.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use trialog_client::{Client, Error};
use trialog_extension::command::RebindMode;
use trialog_extension::report::store::CheckReport;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;

use super::store_request::Target;
use crate::options::Options;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The arguments of `trialog cluster check-store`.
#[derive(clap::Args)]
pub struct Args {
    /// The running broker whose store to check. Default: one whose last check found missing segments, else one with the cluster's store.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: Option<i32>,
}

/// The result of a check.
pub struct Findings {
    pub report: CheckReport,
}

impl Findings {
    /// The counts, and a line for each of the first missing segments.
    pub fn text(&self) -> String {
        let (checked, missing) = (self.report.checked, self.report.missing);
        let mut text = if missing == 0 {
            format!("{checked} of {checked} remote segments are in the store.")
        } else {
            format!("{missing} of {checked} remote segments are missing from the store.")
        };
        for segment in &self.report.examples {
            text += &format!("\n  {}", plain(&segment.to_string()));
        }
        let more = missing.saturating_sub(self.report.examples.len());
        if more > 0 {
            text += &format!("\n  and {more} more");
        }
        text
    }

    pub fn json(&self) -> Value {
        let examples = self.report.examples.iter().map(|segment| {
            json!({
                "topic": segment.topic,
                "partition": segment.partition,
                "first_offset": segment.first_offset,
                "last_offset": segment.last_offset,
            })
        });
        json!({
            "checked_segments": self.report.checked,
            "missing_segments": self.report.missing,
            "first_missing": Vec::from_iter(examples),
            // Scripts may read this documented field.
            "sample_only": false,
        })
    }
}

/// Prints the findings, and fails if segments are missing.
pub fn run(args: &Args, options: &Options) -> Result<(), Failure> {
    let client = &mut options.connect()?;
    let broker = match args.broker {
        Some(broker) => broker,
        None => client.retry(default_broker)?,
    };
    let (target, report) = Target::open(client, broker)?;
    // The property holds one request, so the check's would cancel the rebind.
    if report
        .binding
        .rebind
        .is_some_and(|request| request.mode().binds())
    {
        return Err(Failure::failed(
            "a rebind is pending. Try again after it; see `trialog status`.",
        ));
    }
    let findings = check(client, &target)?;
    let result = json!({ "broker": broker, "url": report.binding.url, "check": findings.json() });
    options.print(&result, |_| findings.text())?;
    if findings.report.missing > 0 {
        return Err(Failure::failed(format_args!(
            "the store is incomplete. {} Then run this command again.",
            findings.report.remedy()
        )));
    }
    Ok(())
}

/// Starts a check, and shows its progress until it ends. `--timeout` limits only the time without
/// progress. If a later check replaces this one, its result serves both commands.
pub fn check(client: &mut Client, target: &Target) -> Result<Findings, Error> {
    let (_, started) = target.sample(client, RebindMode::Check)?;
    let mut report = started.ok_or_else(|| Error::fatal("the broker has not started the check"))?;
    let mut printed_at: Option<Instant> = None;
    while !report.is_complete {
        if printed_at.is_none_or(|at| at.elapsed() >= LINE_INTERVAL) {
            exit::say(format_args!(
                "checked {} of about {} remote segments, {} missing.",
                report.checked, report.listed, report.missing
            ));
            printed_at = Some(Instant::now());
        }
        std::thread::sleep(POLL_INTERVAL);
        report = client.retry(|client| progress_since(client, target, &report))?;
    }
    Ok(Findings { report })
}

fn progress_since(
    client: &mut Client,
    target: &Target,
    last: &CheckReport,
) -> Result<CheckReport, Error> {
    match target
        .report(client)?
        .and_then(|report| report.binding.check)
    {
        Some(report) if report != *last => Ok(report),
        Some(_) => Err(Error::retriable(
            "the check makes no progress. The broker keeps trying; it needs a reachable store and all partitions of __remote_log_metadata",
        )),
        None => Err(Error::fatal("the broker has restarted during the check")),
    }
}

/// Prefers a broker that reports missing segments, because only its own check clears that report.
fn default_broker(client: &mut Client) -> Result<i32, Error> {
    let mut ranked = Vec::new();
    for (broker, address) in client.brokers()? {
        let target = Target { broker, address };
        if let Some(report) = target.report(client)? {
            let is_clean = report.binding.check.is_none_or(|check| check.missing == 0);
            ranked.push((is_clean, report.store.is_none(), broker));
        }
    }
    let best = ranked.into_iter().min().map(|(.., broker)| broker);
    best.ok_or_else(|| Error::fatal("no broker reports an object store. That needs Trialog with tiered storage, and DescribeConfigs on the cluster"))
}
