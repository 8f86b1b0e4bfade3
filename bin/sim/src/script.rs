//! `trialog sim script`: runs scenarios on one node or a cluster, and reports all output that differs from the expected text.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use trialog_base::escape;
use trialog_core::mutant::Mutant;
use trialog_seeds::pool;
use trialog_sim::script::{BYTES_MAX, COMMANDS, Difference, Outcome, Scenario, ScenarioError};
use trialog_terminal::exit::{self, Failure};

/// The name that stands for stdin.
const STDIN: &str = "-";
/// Lines of each side of a difference that are shown.
const SHOWN: usize = 20;

/// The arguments of `trialog sim script`.
#[derive(clap::Args)]
// `COMMANDS` is a table, whose columns a narrower page would break.
#[command(after_help = COMMANDS, term_width = trialog_terminal::layout::HELP_COLUMNS)]
pub struct Args {
    /// Scenario files; `-` reads one from stdin.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Save the actual output in the files instead of comparing it.
    #[arg(long)]
    write: bool,
    /// Enable this known bug in the nodes (see `sim mutants --list`).
    #[arg(long, value_name = "NAME", value_parser = trialog_runs::source::mutant, conflicts_with = "write")]
    mutant: Option<Mutant>,
    /// One JSON object per scenario on stdout.
    #[arg(long, conflicts_with = "write")]
    json: bool,
}

/// Runs the scenarios; fails if any output differs from the expected text.
pub fn run(args: &Args) -> Result<(), Failure> {
    if args.write && args.files.iter().any(|file| is_stdin(file)) {
        return Err(Failure::usage("--write needs a file, not stdin"));
    }
    // Parse all scenarios before running any.
    let read = |file: &PathBuf| {
        let text = read(file).map_err(|why| Failure::usage(format!("{}: {why}", name(file))))?;
        let scenario = Scenario::parse(&text).map_err(|mistake| usage_error(file, &mistake))?;
        Ok((file.clone(), text, scenario))
    };
    let scenarios = args.files.iter().map(read);
    let scenarios: Vec<_> = scenarios.collect::<Result<_, Failure>>()?;
    pool::silence_panics();
    let (many, mut wrong) = (scenarios.len() > 1, 0);
    for (file, text, scenario) in scenarios {
        let play = || scenario.run(args.mutant);
        let output = pool::or_exit(&format!("in {}", name(&file)), play);
        let output = output.map_err(|mistake| usage_error(&file, &mistake))?;
        if args.write {
            if output.text != text {
                write(&file, &output.text)
                    .map_err(|why| Failure::failed(format!("{}: {why}", name(&file))))?;
                exit::say(format_args!("{}: updated", name(&file)));
            }
            continue;
        }
        wrong += usize::from(!output.differences.is_empty());
        if args.json {
            exit::print(json(&file, &output))?;
            continue;
        }
        if many {
            exit::print(format_args!("# {}", name(&file)))?;
        }
        exit::print(output.text.strip_suffix('\n').unwrap_or(&output.text))?;
        if many {
            exit::print("")?;
        }
        for difference in &output.differences {
            let _ = io::stderr().write_all(escape::output(&shown(&file, difference)).as_bytes());
        }
    }
    match wrong {
        0 => Ok(()),
        _ if args.json => Err(Failure::failed("")),
        wrong => Err(Failure::failed(format!(
            "{wrong} of {} differed from the expected output; if the new output is right, save it with --write",
            match args.files.len() {
                1 => "1 scenario".to_owned(),
                many => format!("{many} scenarios"),
            }
        ))),
    }
}

fn is_stdin(file: &Path) -> bool {
    file.as_os_str() == STDIN
}

fn name(file: &Path) -> String {
    match is_stdin(file) {
        true => "stdin".to_owned(),
        false => file.display().to_string(),
    }
}

fn usage_error(file: &Path, mistake: &ScenarioError) -> Failure {
    let (line, message) = (mistake.line, &mistake.message);
    Failure::usage(format!("{}:{line}: {message}", name(file)))
}

/// Reads a scenario, and rejects one above the size limit.
fn read(file: &Path) -> Result<String, String> {
    let bytes: Box<dyn Read> = match is_stdin(file) {
        true => Box::new(io::stdin().lock()),
        false => Box::new(File::open(file).map_err(|error| error.to_string())?),
    };
    let mut text = Vec::new();
    let most = BYTES_MAX as u64 + 1;
    let read = bytes.take(most).read_to_end(&mut text);
    read.map_err(|error| error.to_string())?;
    if text.len() > BYTES_MAX {
        return Err(format!("a scenario has at most {BYTES_MAX} bytes"));
    }
    String::from_utf8(text).map_err(|_| "the scenario is not valid UTF-8".to_owned())
}

/// Replaces a file atomically: the old one stays intact on failure.
fn write(file: &Path, text: &str) -> io::Result<()> {
    let path = fs::canonicalize(file)?;
    let mut beside = path.clone().into_os_string();
    beside.push(".tmp");
    let mut new = File::create_new(&beside)?;
    let written = new
        .write_all(text.as_bytes())
        .and_then(|()| new.set_permissions(fs::metadata(&path)?.permissions()))
        .and_then(|()| new.sync_all())
        .and_then(|()| fs::rename(&beside, &path));
    if written.is_err() {
        let _ = fs::remove_file(&beside);
    }
    written
}

fn shown(file: &Path, difference: &Difference) -> String {
    let mut text = format!(
        "{}:{}: unexpected output for `{}`\n",
        name(file),
        difference.line,
        difference.command
    );
    let sides = [("-", &difference.expected), ("+", &difference.actual)];
    for (sign, lines) in sides {
        for line in lines.iter().take(SHOWN) {
            text.push_str(&format!("{sign} {line}\n"));
        }
        if let Some(more) = lines.len().checked_sub(SHOWN).filter(|more| *more > 0) {
            text.push_str(&format!("{sign} … {more} more lines\n"));
        }
    }
    text
}

fn json(file: &Path, output: &Outcome) -> serde_json::Value {
    let differences = output.differences.iter().map(|difference| {
        serde_json::json!({
            "line": difference.line,
            "command": difference.command,
            "written": difference.expected,
            "answered": difference.actual,
        })
    });
    serde_json::json!({
        "file": name(file),
        "as_written": output.differences.is_empty(),
        "differences": differences.collect::<Vec<_>>(),
        "trace": output.text,
    })
}
