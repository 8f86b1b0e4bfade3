//! `trialog sim merge`: one summary from the results of several shards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trialog_runs::record::{Batch, Record};
use trialog_runs::source::read_text;
use trialog_seeds::print;
use trialog_terminal::exit::{self, Failure};

use super::summary::{Sections, Summary};

/// The arguments of `trialog sim merge`.
#[derive(clap::Args)]
pub struct Args {
    /// Directories that `sim run --out` wrote, their parent, or files with the output of `sim run --json`. `-` is stdin.
    #[arg(required = true, value_name = "DIR|FILE")]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    sections: Sections,
    /// One JSON object per seed on stdout.
    #[arg(long)]
    json: bool,
}

/// The exit code is that of `sim run`. Missing seeds or shards make the result inconclusive.
pub fn run(args: &Args) -> Result<(), Failure> {
    let mut records = BTreeMap::new();
    let mut batches: BTreeMap<Batch, BTreeSet<u64>> = BTreeMap::new();
    for input in &args.inputs {
        for record in read(input)? {
            batches
                .entry(record.batch.clone())
                .or_default()
                .insert(record.seed);
            // A retried job repeats its seeds.
            records.insert(
                (record.seed, record.hash.clone(), record.verdict.clone()),
                record,
            );
        }
    }
    if records.is_empty() {
        return Err(Failure::usage(
            "found no results: `sim run` writes them with --out or --json",
        ));
    }
    let mut summary = Summary::default();
    records.values().for_each(|record| summary.add(record));
    match args.json {
        true => records
            .values()
            .try_for_each(|record| exit::print(record.json()))?,
        false => print(format_args!(
            "{}\n\n{}",
            summary.text(args.sections),
            summary.counts()
        ))?,
    }
    for gap in batches
        .iter()
        .filter_map(|(batch, seeds)| missing(batch, seeds))
    {
        exit::say(format_args!("the results are incomplete: {gap}"));
        summary.inconclusive += 1;
    }
    summary.verdict()
}

fn missing(batch: &Batch, seeds: &BTreeSet<u64>) -> Option<String> {
    let count = batch.shards.max(1);
    if let Some([first, last]) = batch.seeds {
        let seed = (first..=last).find(|seed| !seeds.contains(seed))?;
        return Some(format!(
            "found {} of the seeds {first}..{last}; the first missing one is {seed}, of shard {}/{count}",
            seeds.len(),
            seed % count
        ));
    }
    let shards: BTreeSet<u64> = seeds.iter().map(|seed| seed % count).collect();
    (0..count)
        .find(|shard| !shards.contains(shard))
        .map(|shard| format!("shard {shard}/{count} is missing"))
}

fn read(path: &Path) -> Result<Vec<Record>, Failure> {
    let unreadable =
        |error| Failure::config(format_args!("cannot read {}: {error}", path.display()));
    let mut records = Vec::new();
    if path.is_dir() {
        for entry in path.read_dir().map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            if (path.is_dir() && !path.is_symlink())
                || path
                    .extension()
                    .is_some_and(|extension| extension == "jsonl")
            {
                records.extend(read(&path)?);
            }
        }
        return Ok(records);
    }
    let text = if path == "-" {
        std::io::read_to_string(std::io::stdin()).map_err(unreadable)?
    } else {
        read_text(path)?
    };
    // Container logs include stderr.
    for (number, line) in (1..)
        .zip(text.lines())
        .filter(|(_, line)| !line.trim().is_empty() && !line.starts_with("trialog: "))
    {
        let invalid = |error| {
            Failure::config(format_args!(
                "{}, line {number}: not a result of `sim run`: {error}",
                path.display()
            ))
        };
        records.push(serde_json::from_str(line).map_err(invalid)?);
    }
    Ok(records)
}
