//! `trialog sim report`, and the explanations and reports of `sim run`. Each runs its plan again under a tracer.

use std::path::{Path, PathBuf};

use trialog_runs::source::{Loaded, Source, is_simulation, unwritable};
use trialog_seeds::{again, pool, print, replay_of};
use trialog_sim::trace::Rank;
use trialog_sim::{Report, html, trace_plan};
use trialog_terminal::exit::Failure;

/// The arguments of `trialog sim report`.
#[derive(clap::Args)]
pub struct Args {
    /// A seed with the options of its run, or a plan file.
    #[arg(value_name = "SEED|PLAN")]
    what: String,
    /// The file to write.
    #[arg(short, long, value_name = "FILE", default_value = "report.html")]
    out: PathBuf,
    #[command(flatten)]
    source: Source,
}

/// Runs the command. It succeeds if the file is written, whatever the verdict.
pub fn run(Args { what, out, source }: &Args) -> Result<(), Failure> {
    if !is_simulation(what) {
        return Err(Failure::usage(format!(
            "`{what}` is neither a seed nor a plan. To examine a recording, use `sim replay`"
        )));
    }
    let loaded = source.open(what)?;
    pool::silence_panics();
    let report = write(&loaded, out)?;
    loaded.compare(&report);
    print(format_args!(
        "seed {}: {}; wrote {}",
        report.seed,
        report.in_words(),
        out.display()
    ))
}

/// Writes the HTML report of a plan.
pub fn write(loaded: &Loaded, path: &Path) -> Result<Report, Failure> {
    let (report, trace) = trace_plan(&loaded.plan, Rank::Idle);
    let replay = replay_of(&loaded.replay, report.violation.as_ref());
    let page = html(&loaded.plan, &report, &trace, &replay);
    let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    directory
        .and_then(|()| std::fs::write(path, page))
        .map_err(|error| unwritable(path, &error))?;
    Ok(report)
}

/// [`explanation`] for a run that was not traced.
pub fn explain(loaded: &Loaded, report: &Report) -> Vec<String> {
    match report.violation {
        Some(_) => explanation(
            loaded,
            report,
            trace_plan(&loaded.plan, Rank::Idle).1.explanation(),
        ),
        None => Vec::new(),
    }
}

/// The lines that explain a violation, and its replay command; nothing without a violation.
pub fn explanation(loaded: &Loaded, report: &Report, mut lines: Vec<String>) -> Vec<String> {
    if !lines.is_empty() {
        lines.push(again(&replay_of(&loaded.replay, report.violation.as_ref())));
    }
    lines
}
