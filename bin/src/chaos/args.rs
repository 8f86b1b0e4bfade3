//! The command line of `trialog chaos`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use trialog_chaos::faults::Kind;
use trialog_chaos::rule::IdField;
use trialog_chaos::verdict::KINDS;
use trialog_sim::hosted::Topic;

use crate::properties::Override;
use crate::sim::{self, Span};

const CLUSTER: &str = "The cluster";
const APPLICATION: &str = "The application";
const VERDICT: &str = "The verdict";

/// The arguments of `trialog chaos`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("sink").args(["output", "processed"]).requires("input"))]
#[command(group = clap::ArgGroup::new("input_use").args(["output", "processed", "feed"]).multiple(true))]
pub struct Args {
    /// The application. It gets KAFKA_BOOTSTRAP_SERVERS, which also replaces {bootstrap} in its arguments. Without one, the cluster runs until Ctrl-C.
    #[arg(last = true)]
    pub command: Vec<String>,
    /// Fixes the faults, but not the application's timing. Default: that of the plan, or a random one.
    #[arg(long)]
    pub seed: Option<u64>,
    /// How long faults are injected, from the application's first write or fetch. Default: 60s, or until Ctrl-C without a command.
    #[arg(long, value_name = "TIME")]
    pub duration: Option<Span>,
    /// Inject only these kinds or families of fault, separated by commas. An unknown name lists them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = Kind::select)]
    pub faults: Vec<BTreeSet<Kind>>,
    /// Inject neither these kinds or families, nor the faults that involve them.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = Kind::select)]
    pub without: Vec<BTreeSet<Kind>>,
    /// A plan in JSON, with nodes, properties, topics and faults.
    #[arg(long, value_name = "FILE")]
    pub plan: Option<PathBuf>,

    /// Number of nodes, 1 to 7. Default: 3.
    #[arg(long, value_parser = sim::nodes, help_heading = CLUSTER)]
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
    /// The address to listen on. The brokers have no authentication.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", help_heading = CLUSTER)]
    pub bind: IpAddr,
    /// The host that the brokers advertise, for clients in containers. Default: the address of --bind.
    #[arg(long, value_name = "HOST", value_parser = host, help_heading = CLUSTER)]
    advertise: Option<String>,

    /// Run this many copies. Each gets its number, from 1, in TRIALOG_INSTANCE.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64), requires = "command", help_heading = APPLICATION)]
    pub instances: u8,
    /// Also kill, pause or restart the instances. Separate several with commas.
    #[arg(long, value_name = "HOW", value_delimiter = ',', value_parser = ["kill", "pause", "restart"], help_heading = APPLICATION)]
    pub disrupt: Vec<String>,
    /// Start an instance again when it fails, as a supervisor would. Otherwise that fails the run.
    #[arg(long, requires = "command", help_heading = APPLICATION)]
    pub restart: bool,
    /// Wait until the command ends, as for a test suite. Otherwise it gets SIGTERM once it has caught up.
    #[arg(long, requires = "command", help_heading = APPLICATION)]
    pub wait: bool,
    /// How long the command may take until its first write or fetch.
    #[arg(long, value_name = "TIME", default_value = "2m", requires = "command", help_heading = APPLICATION)]
    pub startup: Span,
    /// How long the application may take to catch up after the faults.
    #[arg(long, value_name = "TIME", default_value = "90s", help_heading = APPLICATION)]
    pub recovery: Span,

    /// The topic that the application consumes.
    #[arg(long, value_name = "TOPIC", requires = "input_use", help_heading = VERDICT)]
    pub input: Option<String>,
    /// Every record of the input must reach this topic.
    #[arg(long, value_name = "TOPIC", help_heading = VERDICT)]
    pub output: Option<String>,
    /// The application must append the id of every input record to this file, one on each line.
    #[arg(long, value_name = "FILE", help_heading = VERDICT)]
    pub processed: Option<PathBuf>,
    /// How often each record must get there.
    #[arg(long, value_parser = ["at-least-once", "exactly-once"], default_value = "at-least-once", requires = "sink", help_heading = VERDICT)]
    pub expect: String,
    /// The id of a record: key, value or header:NAME.
    #[arg(long = "match", value_name = "FIELD", default_value = "key", requires = "sink", help_heading = VERDICT)]
    pub id_field: IdField,
    /// Write this many records a second to the input. Their key, value and `id` header hold their number.
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=1000), requires = "input", help_heading = VERDICT)]
    pub feed: Option<u32>,
    /// The value of those records, in which {id} stands for their number.
    #[arg(long, value_name = "TEXT", default_value = "{id}", requires = "feed", help_heading = VERDICT)]
    pub feed_value: String,
    /// Report these kinds of finding without failing.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = KINDS, help_heading = VERDICT)]
    pub allow: Vec<String>,
    /// Save the report and the recordings in a new directory below this one.
    #[arg(long, value_name = "DIR", default_value = "chaos-runs", help_heading = VERDICT)]
    pub out: PathBuf,
    /// Keep the keys, values and headers of records in the recordings.
    #[arg(long, help_heading = VERDICT)]
    pub record_payloads: bool,
    /// Print the result as one JSON object. The command's output then goes to stderr.
    #[arg(long, help_heading = VERDICT)]
    pub json: bool,
}

impl Args {
    pub fn advertised_host(&self) -> String {
        let default = if self.bind.is_unspecified() {
            "localhost".to_owned()
        } else {
            self.bind.to_string()
        };
        self.advertise.clone().unwrap_or(default)
    }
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
