//! Reads the records of `--feed-file` and `--feed-command`: one JSON object on each line.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use trialog_chaos::rule::{Feed, Source};
use trialog_sim::clock::SECOND;

use super::args::Args;
use super::feed_line;
use super::shell::{self, Job};
use crate::exit::Failure;

/// A run without a duration gets the records for this time.
const OPEN_DURATION: u64 = 3600 * SECOND;

/// Reads no more than faults of this duration can use, so a command need not end.
pub fn of(args: &Args, seed: u64, duration: Option<u64>) -> Result<Option<Feed>, Failure> {
    let Some((topic, rate)) = args.input.clone().zip(args.feed) else {
        return Ok(None);
    };
    let lines_max = (duration.unwrap_or(OPEN_DURATION) / SECOND + 2) as usize * rate as usize;
    let source = if let Some(path) = &args.feed_file {
        let name = path.display().to_string();
        let lines = File::open(path).and_then(|file| shell::read_lines(file, lines_max));
        listed(
            &name,
            &lines.map_err(|error| Failure::config(format_args!("cannot read {name}: {error}")))?,
        )?
    } else if let Some(text) = &args.feed_command {
        let environment = vec![
            ("TRIALOG_SEED", seed.to_string()),
            ("TRIALOG_RECORDS", lines_max.to_string()),
        ];
        let mut command = shell::command(text, &environment);
        let timeout = Duration::from_nanos(args.startup.nanos());
        let job = Job::start(
            "--feed-command",
            command.stdout(Stdio::piped()),
            lines_max,
            timeout,
        );
        listed(
            "the output of --feed-command",
            &job.and_then(Job::wait).map_err(Failure::config)?,
        )?
    } else {
        Source::Numbered {
            value: args.feed_value.clone(),
            keys: args.feed_keys,
        }
    };
    Ok(Some(Feed {
        topic,
        rate,
        source,
    }))
}

fn listed(name: &str, lines: &[Vec<u8>]) -> Result<Source, Failure> {
    let lines = lines
        .iter()
        .zip(1..)
        .filter(|(line, _)| !line.trim_ascii().is_empty());
    let records = lines.map(|(line, number)| {
        feed_line::parse(line).map_err(|why| Failure::config(format_args!(
            r#"{name}, line {number}: {why}. A line looks like {{"key": "a", "value": "text"}} or {{"value_base64": "AAE="}}"#
        )))
    });
    let records: Vec<_> = records.collect::<Result<_, _>>()?;
    if records.is_empty() {
        return Err(Failure::config(format_args!("{name} has no records")));
    }
    Ok(Source::Listed(records))
}
