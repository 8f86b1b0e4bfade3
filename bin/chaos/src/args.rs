//! The command line of `trialog chaos`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use regex::bytes::{Regex, RegexBuilder};
use trialog_base::config::units;
use trialog_chaos::faults::Kind;
use trialog_chaos::library::LIBRARIES;
use trialog_chaos::rule::{IdField, Inputs};
use trialog_chaos::verdict::KINDS;
use trialog_client::properties::Override;
use trialog_runs::Span;
use trialog_seeds::Seeds;
use trialog_sim::hosted::Topic;

use super::dependencies::DependencyArgs;
use super::process_tree::Reach;

const CLUSTER: &str = "The cluster";
const APPLICATION: &str = "The application";
const CONTAINERS: &str = "Instances in containers";
const VERDICT: &str = "The verdict";

/// The arguments of `trialog chaos`.
#[derive(Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("application").args(["command", "start_command"]))]
#[command(group = clap::ArgGroup::new("several_runs").args(["seeds", "shrink", "plan"]).multiple(true))]
#[command(group = clap::ArgGroup::new("sink").args(["output", "processed", "processed_command", "processed_by_test"]).multiple(true))]
#[command(group = clap::ArgGroup::new("origin").args(["input", "expected", "expected_command"]).multiple(true))]
#[command(group = clap::ArgGroup::new("input_use").args(["output", "processed", "processed_command", "processed_by_test", "feed", "check_command"]).multiple(true))]
#[command(group = clap::ArgGroup::new("output_use").args(["input", "expected", "expected_command", "ordered", "unique"]).multiple(true))]
pub struct Args {
    /// The application. It gets KAFKA_BOOTSTRAP_SERVERS, which also replaces {bootstrap} in its arguments. Without one, the cluster runs until Ctrl-C.
    #[arg(last = true)]
    pub command: Vec<String>,
    /// Fixes the faults, but not the application's timing. Default: that of the plan, or a random one.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Run these seeds side by side, such as 1..8. Each has its own cluster and working folder, and its number in TRIALOG_SEED.
    #[arg(long, value_name = "FIRST..LAST", conflicts_with_all = ["seed", "port"], requires = "application")]
    pub seeds: Option<Seeds>,
    /// After a finding, run the application again with fewer and earlier faults, and save the smallest plan that reproduces it. Each run is isolated as with --seeds.
    #[arg(long, conflicts_with = "port", requires = "application")]
    pub shrink: bool,
    /// The kind of finding to shrink for. Default: the one that the run has most often, unless another returns far more reliably.
    #[arg(long, value_name = "KIND", value_parser = finding_kinds(), requires = "shrink")]
    pub target: Option<String>,
    /// Run --plan up to this many times, until a run does not pass. Default: as often as the plan's `count` requires, or once.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..), requires_all = ["plan", "application"], conflicts_with = "seeds")]
    pub repeat: Option<u16>,
    /// How many runs of --seeds, --shrink or --repeat go on at once. Default: four for each core, but one for --repeat, or if a command that lists, checks or resets state does not use TRIALOG_SEED.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..), requires = "several_runs", conflicts_with = "port")]
    pub jobs: Option<u16>,
    /// The seed that this process runs for --seeds or --shrink.
    #[arg(long, hide = true, requires = "several_runs")]
    pub worker: Option<u64>,
    /// So many runs go on at once, if that command has more than this one.
    #[arg(long, hide = true, requires = "worker")]
    pub overlap: Option<u64>,
    /// The folder of that run, with the plan that --shrink tries.
    #[arg(long, hide = true, requires = "worker")]
    pub trial: Option<PathBuf>,
    /// This process is the parent of one instance.
    #[arg(long, hide = true, requires = "command")]
    pub reaper: Option<Reach>,
    /// How long faults are injected, from the application's first write or fetch. Default: 60s, or until Ctrl-C without a command.
    #[arg(long, value_name = "TIME")]
    pub duration: Option<Span>,
    /// Continue after --duration until each fault has hit each kind of request that it applies to. The run is inconclusive if that takes longer than LIMIT, by default 10m.
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, default_missing_value = "10m")]
    pub until_covered: Option<Span>,
    /// Inject only these kinds or families of fault, separated by commas. An unknown name lists them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = Kind::select)]
    pub faults: Vec<BTreeSet<Kind>>,
    /// Inject neither these kinds or families, nor the faults that involve them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = Kind::select)]
    pub without: Vec<BTreeSet<Kind>>,
    /// A plan in JSON, with nodes, properties, topics and faults, such as the plan.json that every run saves.
    #[arg(long, value_name = "FILE")]
    pub plan: Option<PathBuf>,
    /// Serve one test, which arms faults, starts the application if there is one, and requests the verdict over HTTP. Prints the addresses and a token as JSON, and runs until stdin closes.
    #[arg(long, conflicts_with_all = ["seeds", "shrink", "plan", "duration", "until_covered", "faults", "without", "disrupt", "wait", "json", "junit"])]
    pub test_api: bool,

    /// Number of nodes, 1 to 7. Default: 3.
    #[arg(long, value_parser = trialog_runs::nodes, help_heading = CLUSTER)]
    pub nodes: Option<usize>,
    /// Create a topic, such as orders, orders:6 or state:3:cleanup.policy=compact. Repeatable.
    #[arg(long, value_name = "NAME[:PARTITIONS[:REPLICAS]][:PROPERTY=VALUE]", value_parser = topic, help_heading = CLUSTER)]
    pub topic: Vec<Topic>,
    /// Give all nodes the settings of this server.properties.
    #[arg(short, long, value_name = "FILE", help_heading = CLUSTER)]
    pub config: Option<PathBuf>,
    /// Set a broker property. Repeatable.
    #[arg(short = 'X', value_name = "NAME=VALUE", help_heading = CLUSTER)]
    pub overrides: Vec<Override>,
    /// The port of the first broker; the others follow it. Default: any free ports.
    #[arg(long, default_value_t = 0, hide_default_value = true, help_heading = CLUSTER)]
    pub port: u16,
    /// The address to listen on. Without --sasl-user, the brokers accept every client.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", help_heading = CLUSTER)]
    pub bind: IpAddr,
    /// The host that the brokers advertise, for clients in containers. Default: the address of --bind.
    #[arg(long, value_name = "HOST", value_parser = host, help_heading = CLUSTER)]
    advertise: Option<String>,
    /// The clients' security.protocol. With TLS they must trust the PEM file in TRIALOG_CA_FILE, which also replaces {ca} in the command.
    #[arg(long, value_name = "PROTOCOL", value_parser = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"], ignore_case = true, default_value = "PLAINTEXT", help_heading = CLUSTER)]
    pub security_protocol: String,
    /// A user for PLAIN and SCRAM. Repeatable. Without one, PLAIN and OAUTHBEARER accept any credentials.
    #[arg(long, value_name = "NAME:PASSWORD", env = "TRIALOG_SASL_USER", hide_env_values = true, help_heading = CLUSTER)]
    pub sasl_user: Vec<String>,
    /// The bytes a second that all clients together can send. Until the first fault, it is at most 512KiB.
    #[arg(long, value_name = "BYTES", default_value = "32MB", value_parser = bytes, help_heading = CLUSTER)]
    pub bandwidth: u64,
    /// End as inconclusive when the clusters, whose disks are in memory, use this much. Default: half of the machine's memory.
    #[arg(long, value_name = "BYTES", value_parser = bytes, help_heading = CLUSTER)]
    pub memory: Option<u64>,

    /// Run this many copies. Each gets its number, from 1, in TRIALOG_INSTANCE.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64), requires = "application", help_heading = APPLICATION)]
    pub instances: u8,
    /// Also kill, pause or restart the instances. Separate several with commas.
    #[arg(long, value_name = "HOW", value_delimiter = ',', value_parser = ["kill", "pause", "restart"], help_heading = APPLICATION)]
    pub disrupt: Vec<String>,
    /// Start an instance again when it fails, as a supervisor would. Otherwise that fails the run.
    #[arg(long, requires = "application", help_heading = APPLICATION)]
    pub restart: bool,
    /// Wait until the command ends, as for a test suite. Otherwise it gets SIGTERM once it has caught up.
    #[arg(long, requires = "application", help_heading = APPLICATION)]
    pub wait: bool,
    /// How long the command may take until its first write or fetch.
    #[arg(long, value_name = "TIME", default_value = "2m", requires = "application", help_heading = APPLICATION)]
    pub startup: Span,
    /// How long the application may take to catch up after the faults. Default: 90s, but only 10s for a record that all groups have committed.
    #[arg(long, value_name = "TIME", help_heading = APPLICATION)]
    pub recovery: Option<Span>,
    /// A shell command that clears the application's state, such as its database. It runs before the application of each run starts.
    #[arg(long, value_name = "COMMAND", value_parser = shell_command, help_heading = APPLICATION)]
    pub reset_command: Option<String>,
    #[command(flatten)]
    pub(crate) commands: InstanceCommands,
    #[command(flatten)]
    pub(crate) dependencies: DependencyArgs,

    /// The topics that the application consumes, such as orders,refunds. Each record of each of them needs its own result.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',', requires = "input_use", help_heading = VERDICT)]
    pub input: Vec<String>,
    /// The application joins the inputs: an id that each of them has needs one result.
    #[arg(long, requires = "input", help_heading = VERDICT)]
    join: bool,
    /// A file with the ids that must reach the output, one on each line. It takes the place of the input's ids, and is read after the faults.
    #[arg(long, value_name = "FILE", requires = "sink", conflicts_with = "may_drop", help_heading = VERDICT)]
    pub expected: Option<PathBuf>,
    /// A shell command that prints those ids, such as a query of an outbox. It runs several times, and gets the ids of --input on stdin.
    #[arg(long, value_name = "COMMAND", requires = "sink", conflicts_with_all = ["expected", "may_drop"], help_heading = VERDICT)]
    pub expected_command: Option<String>,
    /// Every record of the input must reach this topic, or one of several, such as invoices,dead-letters.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',', requires = "output_use", help_heading = VERDICT)]
    pub output: Vec<String>,
    /// The application must append the id of every input record to this file, one on each line.
    #[arg(long, value_name = "FILE", requires = "origin", help_heading = VERDICT)]
    pub processed: Option<PathBuf>,
    /// A shell command that prints all processed ids, one on each line, such as a database query. It runs several times.
    #[arg(long, value_name = "COMMAND", requires = "origin", conflicts_with = "processed", help_heading = VERDICT)]
    pub processed_command: Option<String>,
    /// The test sends the processed ids with its request for the verdict. It must state --expect.
    #[arg(long, requires_all = ["test_api", "origin", "expect"], conflicts_with_all = ["processed", "processed_command"], help_heading = VERDICT)]
    pub processed_by_test: bool,
    /// Your own check: a shell command that gets the ids of --input on stdin, and exits with 0 if the application's state is right, or 1 if not. It is repeated until it passes or --recovery ends.
    #[arg(long, value_name = "COMMAND", value_parser = shell_command, help_heading = VERDICT)]
    pub check_command: Option<String>,
    /// Every record must reach each of the outputs, not just one.
    #[arg(long, requires_all = ["origin", "output"], help_heading = VERDICT)]
    pub fan_out: bool,
    /// An input record needs no result if this regular expression matches in its value.
    #[arg(long, value_name = "REGEX", value_parser = pattern, requires_all = ["input", "sink"], help_heading = VERDICT)]
    pub may_drop: Option<Regex>,
    /// The results of each key must have the order of the input. Without --input, the last numbers in their ids must rise.
    #[arg(long, requires = "sink", help_heading = VERDICT)]
    pub ordered: bool,
    /// No output topic may have an id twice.
    #[arg(long, requires = "output", help_heading = VERDICT)]
    pub unique: bool,
    /// How often each record must get there.
    #[arg(long, value_parser = ["at-least-once", "exactly-once"], default_value = "at-least-once", requires_all = ["origin", "sink"], help_heading = VERDICT)]
    pub expect: String,
    /// The id of a record: key, value or header:NAME.
    #[arg(long = "match", value_name = "FIELD", default_value = "key", help_heading = VERDICT)]
    pub id_field: IdField,
    /// The id is only a part of that field: the first group of this regular expression that has matched, or else the entire match.
    #[arg(long, value_name = "REGEX", value_parser = pattern, help_heading = VERDICT)]
    id_pattern: Option<Regex>,
    /// A result may combine several inputs: each match of --id-pattern in it is an id.
    #[arg(long, requires_all = ["id_pattern", "output"], help_heading = VERDICT)]
    pub several_ids: bool,
    /// Write this many records a second, to the inputs in turn. Their key, value and `id` header hold their number. With --join, each input gets every number.
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=1000), requires = "input", help_heading = VERDICT)]
    pub feed: Option<u32>,
    /// The value of those records, in which {id} stands for their number.
    #[arg(long, value_name = "TEXT", default_value = "{id}", requires = "feed", help_heading = VERDICT)]
    pub feed_value: String,
    /// Those records share this many keys, from key-1 on.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000), requires = "feed", help_heading = VERDICT)]
    pub feed_keys: Option<u32>,
    /// Feed the records of this file instead. Each line is a JSON object with key, value, headers and, for several inputs, topic, or a line of `trialog consume --json` or `kcat -J`.
    #[arg(long, value_name = "FILE", requires = "feed", conflicts_with_all = ["feed_value", "feed_keys"], help_heading = VERDICT)]
    pub feed_file: Option<PathBuf>,
    /// Feed the records that this shell command prints, in the same format.
    #[arg(long, value_name = "COMMAND", requires = "feed", conflicts_with_all = ["feed_value", "feed_keys", "feed_file"], help_heading = VERDICT)]
    pub feed_command: Option<String>,
    /// Report these kinds of finding without failing.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = KINDS, help_heading = VERDICT)]
    pub allow: Vec<String>,
    /// Give advice in the names of this client library. Default: the one that each client's requests show.
    #[arg(long, value_name = "NAME", value_parser = LIBRARIES.map(|library| library.name), help_heading = VERDICT)]
    pub library: Option<String>,
    /// Save the report and the recordings in a new directory below this one.
    #[arg(long, value_name = "DIR", default_value = "chaos-runs", help_heading = VERDICT)]
    pub out: PathBuf,
    /// Keep the keys, values and headers of records in the recordings, their ids and the first bytes of calls in findings, and the command's output in the report.
    #[arg(long, help_heading = VERDICT)]
    pub record_payloads: bool,
    /// Print the result as one JSON object. The command's output then goes to stderr.
    #[arg(long, help_heading = VERDICT)]
    pub json: bool,
    /// Also write the result as JUnit XML, with a test case for each seed.
    #[arg(long, value_name = "FILE", help_heading = VERDICT)]
    pub junit: Option<PathBuf>,
}

// Shell commands that take the place of the application's command and of signals.
#[derive(Clone, clap::Args)]
pub struct InstanceCommands {
    /// A shell command that starts an instance, in place of the application's command. It may return at once. All these commands get the instance's variables.
    #[arg(long, value_name = "COMMAND", requires = "kill_command", conflicts_with = "wait", help_heading = CONTAINERS)]
    pub start_command: Option<String>,
    /// Kills the instance, and returns when it can be started again.
    #[arg(long, value_name = "COMMAND", requires = "start_command", conflicts_with = "command", help_heading = CONTAINERS)]
    pub kill_command: Option<String>,
    /// Stops it gracefully, likewise. Without this, it is killed at the end.
    #[arg(long, value_name = "COMMAND", requires = "start_command", conflicts_with = "command", help_heading = CONTAINERS)]
    pub stop_command: Option<String>,
    /// Pauses it.
    #[arg(long, value_name = "COMMAND", requires_all = ["start_command", "resume_command"], conflicts_with = "command", help_heading = CONTAINERS)]
    pub pause_command: Option<String>,
    /// Ends its pause.
    #[arg(long, value_name = "COMMAND", requires = "pause_command", conflicts_with = "command", help_heading = CONTAINERS)]
    pub resume_command: Option<String>,
}

impl Args {
    pub(crate) fn inputs(&self) -> Inputs {
        Inputs {
            topics: self.input.clone(),
            is_join: self.join,
        }
    }

    /// The id of a record, by `--match` and `--id-pattern`.
    pub fn record_id(&self) -> IdField {
        let field = self.id_field.clone();
        match &self.id_pattern {
            Some(pattern) => IdField::Part(Box::new(field), pattern.clone()),
            None => field,
        }
    }

    pub(crate) fn advertised_host(&self) -> String {
        let default = if self.bind.is_unspecified() {
            "localhost".to_owned()
        } else {
            self.bind.to_string()
        };
        self.advertise.clone().unwrap_or(default)
    }
}

fn finding_kinds() -> PossibleValuesParser {
    PossibleValuesParser::new(
        KINDS
            .into_iter()
            .chain(["command-failed", "node-invariant"]),
    )
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    units::bytes(text)
        .filter(|bytes| *bytes >= 10_000)
        .ok_or("expected at least 10kB, such as 20MB or 4GiB")
}

/// An empty command, as from an unset variable, would always pass.
fn shell_command(text: &str) -> Result<String, &'static str> {
    (!text.trim().is_empty())
        .then(|| text.to_owned())
        .ok_or("expected a shell command")
}

/// Values may be binary, so the pattern matches bytes.
pub fn pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text)
        .unicode(false)
        .dot_matches_new_line(true)
        .build()
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_valid = match text.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => {
            (1..=253).contains(&text.len())
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        }
    };
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a host name or an IP address that clients can reach, without a port")
}

fn topic(text: &str) -> Result<Topic, String> {
    let mut parts = text.split(':');
    let mut topic = Topic {
        name: parts.next().unwrap_or_default().to_owned(),
        ..Topic::default()
    };
    for part in parts {
        match (part.split_once('='), part.parse::<i16>()) {
            (Some((name, value)), _) => {
                topic.configs.insert(name.to_owned(), value.to_owned());
            }
            (None, Ok(count @ 1..)) if topic.partitions.is_none() => {
                topic.partitions = Some(count.into())
            }
            (None, Ok(count @ 1..)) if topic.replication_factor.is_none() => {
                topic.replication_factor = Some(count)
            }
            _ => {
                return Err(format!(
                    "`{part}` is neither a number of partitions or replicas, nor PROPERTY=VALUE"
                ));
            }
        }
    }
    Ok(topic)
}
