//! `trialog sim replay`: one seed again, with its event log, the same hash and the story of what was broken; or a recording of a real node, effect by effect.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Write};
use std::path::Path;

use trialog_core::config::Config;

use trialog_core::node::Node;
use trialog_net::recorder;
use trialog_net::recorder::replay::{ReplayError, replay};
use trialog_sim::{RunOptions, Verdict};

use super::source::{Source, is_simulation};
use super::{failure_trace, pool};
use crate::exit::{self, Failure};

/// What `trialog sim replay` takes.
#[derive(clap::Args)]
pub struct Args {
    /// A seed with the options of its run, a plan file, or the directory of a recording that `trialog start --record` made.
    #[arg(value_name = "SEED|PLAN|DIR")]
    what: String,
    #[command(flatten)]
    source: Source,
}

/// Runs it again.
pub fn run(args: &Args) -> Result<(), Failure> {
    if !is_simulation(&args.what) {
        return recording(args);
    }
    let loaded = args.source.open(&args.what)?;
    let seed = loaded.plan.seed;
    pool::silence_panics();
    // Nobody reads so many lines on a terminal.
    let keep_log = !io::stdout().is_terminal();
    let report = trialog_sim::run_with(
        &loaded.plan,
        RunOptions {
            keep_log,
            ..RunOptions::default()
        },
    );
    loaded.compare(&report);
    let story = failure_trace(&loaded, &report);
    let story: Vec<String> = story.iter().map(|line| format!("{line}\n")).collect();
    let mut out = io::BufWriter::new(io::stdout().lock());
    let written = report
        .log
        .iter()
        .try_for_each(|line| writeln!(out, "{line}"))
        .and_then(|()| out.flush())
        .and_then(|()| {
            // Whoever reads stdout only has the log.
            let _ = io::stderr().write_all(story.concat().as_bytes());
            if !keep_log {
                exit::say("for the full event log, redirect stdout: add `> FILE`");
            }
            writeln!(
                out,
                "seed {seed}: {}, hash {:016x}, {} events, {} operations",
                report.in_words(),
                report.hash,
                report.events,
                report.operations
            )
        })
        .and_then(|()| out.flush());
    let code = match report.verdict {
        Verdict::Passed => 0,
        Verdict::Violated => 1,
        Verdict::Inconclusive => 2,
    };
    written.map_err(|error| exit::unwritten(&error))?;
    match code {
        0 => Ok(()),
        code => Err(Failure {
            code,
            message: String::new(),
        }),
    }
}

/// Lives every recording of a directory (or one file) again and compares each effect.
fn recording(args: &Args) -> Result<(), Failure> {
    let path = Path::new(&args.what);
    let files = match path.is_dir() {
        true => recorder::recordings(path).map_err(Failure::failed)?,
        false if path.is_file() => vec![path.to_owned()],
        false => Vec::new(),
    };
    if files.is_empty() {
        return Err(Failure::usage(format!(
            "`{}` is neither a seed nor a recording: `trialog start CONFIG --record DIR` makes one",
            args.what
        )));
    }
    exit::at_panic(|| {
        exit::say(
            "a step of the recording broke an invariant, which is a bug: please report the lines above.",
        );
    });
    let mut outcome = Ok(());
    for file in files {
        let name = file.display();
        let bytes = File::open(&file)
            .map(BufReader::new)
            .map_err(|error| Failure::failed(format!("{name}: {error}")))?;
        let replayed = replay(bytes, |origin| {
            let config = Config::parse(&origin.properties)?;
            Ok(Node::new(config, origin.seed, origin.boot))
        });
        // After an upgrade, newer recordings follow these in the same directory.
        if let Err(error @ ReplayError::Format1 { .. }) = &replayed {
            exit::say(format_args!("{name}: {error}"));
            outcome = Err(Failure::failed(
                "the recordings of older releases were not replayed",
            ));
            continue;
        }
        let replayed = replayed.map_err(|error| Failure::failed(format!("{name}: {error}")))?;
        let torn = match replayed.torn {
            true => "; the recording is truncated, which is normal after a kill",
            false => "",
        };
        exit::print(format_args!(
            "{name}: {} steps and {} effects as recorded by release {}, hash {:016x}{torn}",
            replayed.steps, replayed.effects, replayed.version, replayed.hash,
        ))?;
        if replayed.steps == 0 {
            return Err(Failure {
                code: 2,
                message: format!("{name}: it ends before its first step, so nothing was compared"),
            });
        }
    }
    outcome
}
