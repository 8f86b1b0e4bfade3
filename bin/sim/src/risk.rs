//! `trialog sim risk`: puts configurations through the same incidents, and prints what each run has measured.
//! Without files, `live` reports on a running cluster instead.

mod commits;
mod live;
mod outcome;

use std::collections::BTreeSet;
use std::path::PathBuf;

use comfy_table::ContentArrangement;
use trialog_base::config::broker_key;
use trialog_client::properties::Override;
use trialog_cluster::options::Options;
use trialog_runs::source::{Planner, Source};
use trialog_seeds::{Seeds, Strict, Suspicions, pool, print, printable_lines};
use trialog_sim::committer::Kind;
use trialog_sim::plan::{Incident, Load};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::layout::wrap;

use super::summary;
use commits::Commits;
use outcome::{Outcome, Status};

/// More records than an incident writes. Kafka's own default, the largest number, counts as unset.
const KAFKA_FLUSH_MESSAGES: &str = "1000000000";

/// How the simulation of `two-brokers-die` differs from the real incident.
const TWO_BROKERS_NOTE: &str = "two-brokers-die: 30 s stand for the hour between the deaths, and trialog.balance.delay.ms shrinks alike. The first broker\n\
    returns 30 s after the second has died, to end the run. If writes wait for that, a real outage would last until an operator\n\
    acts, and the records that only those two brokers had would be lost.";

/// The arguments of `trialog sim risk`.
#[derive(clap::Args)]
pub struct Args {
    /// The server.properties files to compare. Without any, the command reads a running cluster.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Set a broker property in all files, or `acks` for the producers. Repeatable.
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
    /// Acknowledge records without fsync, as Apache Kafka does, unless a file or -X sets
    /// log.flush.interval.messages.
    #[arg(long, requires = "files")]
    kafka_flushing: bool,
    /// Use Apache Kafka's defaults, one replica and a minimum ISR of 1, unless a file or -X sets
    /// default.replication.factor or min.insync.replicas.
    #[arg(long, requires = "files")]
    kafka_replication: bool,
    /// Leave out groups and transactions, which saves time.
    #[arg(long, requires = "files")]
    records_only: bool,
    /// Only these incidents, separated by commas: broker-dies, disk-lost, rack-lost, power-fails,
    /// network-splits, rolling-restart, broker-then-broker, broker-then-disk, broker-then-power,
    /// two-brokers-die, store-outage.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    incident: Vec<Incident>,
    /// Run each incident with the seeds from A to B, and report the worst figures. Default: 1..3 for files, and 1..1 for a cluster.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    #[command(flatten)]
    strict: Strict,
    /// Number of threads; results do not depend on it. Default: one per core.
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    #[command(flatten)]
    options: Options,
}

/// One incident with one configuration.
struct Cell {
    incident: Incident,
    /// The name of the configuration.
    label: String,
    planner: Planner,
}

impl Args {
    fn selects(&self, incident: Incident) -> bool {
        self.incident.is_empty() || self.incident.contains(&incident)
    }

    fn seeds_of_files(&self) -> Seeds {
        self.seeds.unwrap_or(Seeds { first: 1, last: 3 })
    }
}

/// The exit code is 1 if an invariant was violated, else 2 if something was not tested. A permitted loss is no failure.
pub fn run(args: &Args) -> Result<(), Failure> {
    let status = match (args.files.is_empty(), args.overrides.first()) {
        (true, None) => live::run(args)?,
        (true, Some(_)) => {
            return Err(Failure::usage(
                "here -X sets a broker property in the files to compare, and there are none. Pass a client property with --command-property.",
            ));
        }
        (false, _) if args.options.names_cluster() => {
            return Err(Failure::usage(
                "pass either files to compare, or the --bootstrap-server of a cluster to read.",
            ));
        }
        (false, _) => compare_files(args)?,
    };
    let code = match status {
        Some(Status::Violated) => 1,
        Some(Status::NotTested) => 2,
        Some(Status::Tested) | None => return Ok(()),
    };
    Err(Failure {
        code,
        message: String::new(),
    })
}

/// Returns the worst status.
fn compare_files(args: &Args) -> Result<Option<Status>, Failure> {
    let mut incidents = Incident::ALL.to_vec();
    incidents.retain(|incident| args.selects(*incident));
    let outcomes = measure(args, &incidents)?;
    match args.options.json {
        true => outcomes
            .iter()
            .try_for_each(|outcome| exit::print(serde_json::json!(outcome)))?,
        false => print(text(args, &outcomes))?,
    }
    Ok(outcomes.iter().map(|outcome| outcome.status).max())
}

/// The outcomes by incident, and within one by file.
fn measure(args: &Args, incidents: &[Incident]) -> Result<Vec<Outcome>, Failure> {
    let seeds = args.seeds_of_files();
    let load = if args.records_only {
        Load::Records
    } else {
        Load::RecordsAndCommits
    };
    let mut are_tiered = true;
    let mut planners = Vec::new();
    for file in &args.files {
        let mut planner =
            Source::of_incident(incidents[0], Some(file), &args.overrides, load, args.strict)
                .planner()?;
        let example = planner
            .draw(seeds.first)
            .map_err(|Failure { code, message }| Failure {
                code,
                message: format!("{}: {message}", file.display()),
            })?;
        planner.warn_of_ineffective_settings(&example.plan);
        are_tiered &= example.plan.properties.contains_key("trialog.remote.url");
        let flush = broker_key::LOG_FLUSH_INTERVAL_MESSAGES.name;
        let messages = example.plan.properties.get(flush);
        let mut kafka = Vec::new();
        if args.kafka_flushing && messages.is_none_or(|count| count.parse() == Ok(i64::MAX)) {
            kafka.push(Override::new(flush, KAFKA_FLUSH_MESSAGES.to_owned()));
        }
        for key in [
            broker_key::DEFAULT_REPLICATION_FACTOR,
            broker_key::MIN_INSYNC_REPLICAS,
        ] {
            if args.kafka_replication && !example.plan.properties.contains_key(key.name) {
                kafka.push(Override::new(key.name, "1".to_owned()));
            }
        }
        if !kafka.is_empty() {
            let mut overrides = args.overrides.clone();
            overrides.retain(|flag| kafka.iter().all(|default| default.name() != flag.name()));
            overrides.extend(kafka);
            planner = Source::of_incident(incidents[0], Some(file), &overrides, load, args.strict)
                .planner()?;
        }
        planners.push((file, planner));
    }
    let mut cells = Vec::new();
    for &incident in incidents {
        if incident == Incident::StoreOutage && args.incident.is_empty() && !are_tiered {
            continue;
        }
        for (file, planner) in &planners {
            cells.push(Cell {
                incident,
                label: file.display().to_string(),
                planner: planner.with_incident(incident),
            });
        }
    }
    run_cells(&cells, seeds, args.jobs)
}

/// The outcome of each cell.
fn run_cells(cells: &[Cell], seeds: Seeds, jobs: Option<u16>) -> Result<Vec<Outcome>, Failure> {
    let Seeds { first, last } = seeds;
    let runs = (last - first)
        .saturating_add(1)
        .saturating_mul(cells.len() as u64);
    let progress = pool::progress(runs, "{bar:30} {pos}/{len} runs, {eta} left");
    let runs = (0..cells.len()).flat_map(|cell| (first..=last).map(move |seed| (cell, seed)));
    let run = |(cell, seed): (usize, u64)| {
        let Cell {
            incident,
            label,
            planner,
        } = &cells[cell];
        let loaded = planner.draw(seed)?;
        let report = pool::timed(seed, || trialog_sim::run_plan(&loaded.plan)).report;
        Ok((cell, Outcome::new(*incident, label, &loaded, &report)))
    };
    pool::silence_panics();
    let (mut outcomes, mut failure) = (Vec::<Outcome>::new(), None);
    pool::ordered(runs, pool::jobs(jobs), run, |result: Result<_, Failure>| {
        progress.inc(1);
        match result {
            Ok((cell, outcome)) if cell < outcomes.len() => outcomes[cell].merge(outcome),
            Ok((_, outcome)) => outcomes.push(outcome),
            Err(error) => failure = Some(error),
        }
        failure.is_none()
    });
    progress.finish_and_clear();
    let mut suspicions = Suspicions::default();
    for suspicion in outcomes
        .iter()
        .filter_map(|outcome| outcome.suspicion.as_ref())
    {
        suspicions.add(suspicion);
    }
    for paragraph in suspicions.paragraphs() {
        exit::say(printable_lines(&paragraph));
    }
    failure.map_or(Ok(outcomes), Err)
}

fn text(args: &Args, outcomes: &[Outcome]) -> String {
    let rows = || outcomes.chunks(args.files.len());
    let files = outcomes
        .iter()
        .take(args.files.len())
        .map(|outcome| outcome.file.as_str());
    let mut table = summary::table(&Vec::from_iter(["incident"].into_iter().chain(files)));
    table.set_content_arrangement(ContentArrangement::Disabled);
    for row in rows() {
        let cells = row.iter().map(Outcome::cell);
        table.add_row([row[0].incident.to_owned()].into_iter().chain(cells));
    }
    let Seeds { first, last } = args.seeds_of_files();
    let unset = if args.kafka_replication {
        "Kafka's single replica"
    } else {
        "three replicas. --kafka-replication shows Kafka's defaults"
    };
    let legend = format!(
        "Each figure is the worst of the seeds {first}..{last}: acknowledged records that were lost, the longest time without writes to a\n\
         partition, and records that retries wrote twice. The topic has the file's default.replication.factor, or else\n\
         {unset}."
    );
    let duplicates = "Half of the producers are not idempotent, and the duplicates are theirs. Idempotence (enable.idempotence=true, with\n\
         acks=all) removes them, as long as producer.id.expiration.ms outlasts the retries.";
    let flushing = if args.kafka_flushing {
        format!(
            "Kafka's flushing: log.flush.interval.messages={KAFKA_FLUSH_MESSAGES} stands for its default, which acknowledges records without fsync.\n\
             The brokers are still Trialog's. A real kernel also writes pages back by itself, and may lose fewer records."
        )
    } else {
        "A power failure without a loss rests on fsync: unless log.flush.* relaxes it, Trialog syncs records before it acknowledges\n\
         them. Apache Kafka by default does not. --kafka-flushing shows this table with Kafka's flushing.".to_owned()
    };
    let mut sections = vec![table.trim_fmt(), legend];
    for column in 0..args.files.len() {
        sections.extend(commits_text(&Vec::from_iter(
            rows().map(|row| &row[column]),
        )));
    }
    sections.extend([duplicates.to_owned(), flushing]);
    if outcomes
        .iter()
        .any(|outcome| outcome.incident == Incident::TwoBrokersDie.name())
    {
        sections.push(TWO_BROKERS_NOTE.to_owned());
    }
    sections.extend(outcomes.iter().filter_map(Outcome::advice));
    sections.extend(outcomes.iter().filter_map(Outcome::explanation));
    sections.join("\n\n")
}

/// The table of one file's groups and transactions, and the settings that weaken them.
fn commits_text(outcomes: &[&Outcome]) -> Option<String> {
    let tested = Vec::from_iter(outcomes.iter().filter(|each| !each.commits().is_empty()));
    let file = &tested.first()?.file;
    let users = Kind::ALL.map(|kind| commits::state_topic(kind).users);
    let mut table = summary::table(&Vec::from_iter(["incident"].into_iter().chain(users)));
    table.set_content_arrangement(ContentArrangement::Disabled);
    for outcome in &tested {
        let cells = outcome.commits().iter().map(Commits::cell);
        table.add_row([outcome.incident.to_owned()].into_iter().chain(cells));
    }
    let commits = tested.iter().flat_map(|outcome| outcome.commits());
    let warnings = commits.filter_map(|commits| Some((commits.kind, commits.warning.as_ref()?)));
    let warnings = BTreeSet::from_iter(warnings).into_iter();
    let lines = warnings.flat_map(|(_, text)| wrap(&format!("Warning: {text}."), 120, "", "  "));
    let warnings = lines.map(|line| format!("\n{line}"));
    Some(format!(
        "The longest time without a commit, with {file}:\n{}{}",
        table.trim_fmt(),
        String::from_iter(warnings)
    ))
}
