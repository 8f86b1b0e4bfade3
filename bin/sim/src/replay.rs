//! `trialog sim replay`: runs a seed or plan again with the same hash, prints its events, and explains its violation.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use trialog_base::escape;
use trialog_runs::events::{Printer, Selection};
use trialog_runs::source::{Source, is_simulation};
use trialog_runs::{recording, saved_run};
use trialog_seeds::{ViolationRecord, pool};
use trialog_sim::trace::Rank;
use trialog_terminal::exit::{self, Failure};

use super::report;

/// The arguments of `trialog sim replay`.
#[derive(clap::Args)]
pub struct Args {
    /// A seed with the options of its run, a plan file, or a directory that `trialog start --record` or `trialog chaos` made.
    #[arg(value_name = "SEED|PLAN|DIR")]
    what: String,
    /// Explain a simulation's violation without the limit of 60 lines.
    #[arg(long)]
    full_explanation: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    source: Source,
}

/// Runs the command. The exit code is that of the run's verdict.
pub fn run(
    Args {
        what,
        full_explanation,
        selection,
        source,
    }: &Args,
) -> Result<(), Failure> {
    if !is_simulation(what) {
        let mut flags = source.flags();
        if *full_explanation {
            flags.push_str(" --full-explanation");
        }
        if !flags.is_empty() {
            exit::say(format_args!(
                "these options do not apply to a recording:{flags}"
            ));
        }
        let path = Path::new(what);
        return match saved_run::is_saved_run(path) {
            true => saved_run::replay(path, selection),
            false => recording::run(path, selection),
        };
    }
    let loaded = source.open(what)?;
    let mut printer = Printer::new(selection)?;
    pool::silence_panics();
    // The unfiltered log is too long for a terminal.
    let prints_events = selection.is_given() || !io::stdout().is_terminal();
    let (report, trace) = trialog_sim::trace_plan(
        &loaded.plan,
        if prints_events {
            selection.rank()
        } else {
            Rank::Idle
        },
    );
    loaded.compare(&report);
    let lines = if *full_explanation {
        trace.full_explanation()
    } else if selection.is_given() {
        Vec::new()
    } else {
        trace.explanation()
    };
    let explanation = report::explanation(&loaded, &report, lines);
    if prints_events {
        printer.print(trace.events);
        printer.flush();
    }
    for line in &explanation {
        // A closed stderr does not change the verdict.
        let _ = writeln!(io::stderr(), "{}", escape::output(line));
    }
    if !prints_events {
        exit::say(
            "for the events, add a filter such as `--partition` or redirect stdout; for a timeline, use `sim report`",
        );
    }
    let hash = format!("{:016x}", report.hash);
    let text = format!(
        "seed {}: {}, hash {hash}, {} events, {} operations",
        report.seed,
        report.in_words(),
        report.events,
        report.operations
    );
    let record = |violation| ViolationRecord::new(violation, loaded.replay.clone());
    let json = serde_json::json!({
        "type": "summary",
        "seed": report.seed,
        "verdict": report.verdict.name(),
        "hash": hash,
        "events": report.events,
        "operations": report.operations,
        "violation": report.violation.as_ref().map(record),
        "suspicion": report.suspicion.as_ref().map(record),
    });
    printer.finish(&text, &json)?;
    trialog_seeds::exit_with(report.verdict)
}
