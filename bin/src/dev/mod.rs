//! `trialog dev`: a node to develop against, or a cluster of them, without a configuration.

mod cluster;
mod environment;
mod node;
mod plan;
mod readiness;
mod stop;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use trialog_client::properties::Override;
use trialog_cluster::dev_control::{self, Order};
use trialog_files::format;
use trialog_files::properties::{self, Properties};
use trialog_terminal::exit::{self, Failure};

use crate::logging;
use crate::serve::{self, Serve};

/// The default address for clients.
const HOST: &str = "127.0.0.1";
const PORT: u16 = 9092;
const VOTERS: &str = "controller.quorum.voters";

/// The arguments of `trialog dev`.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    order: Option<Order>,
    /// Run a cluster of COUNT processes. Control them with `trialog dev add`, `kill`, `restart`, `pause`, `resume` and `stop`.
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=i64::from(plan::NODES_MAX)))]
    nodes: Option<u16>,
    /// Client port (default 9092; 0 picks a free one). A cluster also uses the following ports.
    #[arg(long, env = "TRIALOG_DEV_PORT")]
    port: Option<u16>,
    /// Address to listen on (default 127.0.0.1). Anyone who can reach it can read and write everything.
    #[arg(long)]
    host: Option<String>,
    /// Without --host: listen for clients on all interfaces, and advertise 127.0.0.1. This suits a container with published ports.
    #[arg(long, env = "TRIALOG_BIND_ALL", value_parser = clap::builder::BoolishValueParser::new())]
    bind_all: bool,
    /// Keep the data here; without it, it is removed at exit.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Set a property, overriding the environment (KAFKA_NUM_PARTITIONS is num.partitions).
    #[arg(short = 'X', long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
    /// Kill the nodes and exit when stdin closes. With a pipe as stdin, the cluster cannot outlive its caller.
    #[arg(long, requires = "nodes")]
    until_stdin_closes: bool,
    #[command(flatten)]
    options: serve::Options,
}

impl Args {
    fn binds_all(&self) -> bool {
        self.bind_all && self.host.is_none()
    }
}

/// Runs a node or cluster until it is stopped, or sends an order to the running one.
pub fn run(args: Args) -> Result<(), Failure> {
    if args.order.is_none() && args.binds_all() {
        eprintln!(
            "trialog: listening on all interfaces, because of --bind-all or TRIALOG_BIND_ALL. For loopback only, pass --host 127.0.0.1."
        );
    }
    match (args.order, args.nodes) {
        (Some(Order::Stop { node: None, all }), _) => stop::run(all),
        (Some(order), _) => send_order(order),
        (None, Some(count)) => cluster::run(&args, count),
        (None, None) => run_one(args),
    }
}

fn send_order(order: Order) -> Result<(), Failure> {
    match dev_control::order(order) {
        Some(Ok(Ok(done))) => exit::print(done),
        Some(Ok(Err(why))) => Err(Failure::failed(why)),
        Some(Err(_)) => Err(Failure::failed("the cluster was stopped meanwhile.")),
        None => {
            let here = std::env::current_dir().unwrap_or_default();
            Err(Failure::failed(format_args!(
                "no `trialog dev` cluster is running in {}. Start one with `trialog dev -n 3`, or change to the directory where yours was started.",
                here.display()
            )))
        }
    }
}

fn run_one(args: Args) -> Result<(), Failure> {
    logging::init_with(args.options.log_format, &logging::dev_setting());
    let mut overrides = flag_overrides(args.host.as_deref(), args.port, args.data.as_deref())?;
    overrides.extend(args.overrides.iter().cloned());
    let environment = environment::below(&args, properties::variables());
    let mut properties = Properties::from(defaults()).under(environment, &overrides);
    let temporary = ensure_log_dir(&mut properties)?;
    let port = args.port.unwrap_or(PORT);
    let binds_all =
        args.binds_all() && properties.get("listeners") == Some(&listeners(HOST, port, 0));
    if binds_all {
        bind_all(&mut properties, port);
    }
    // The node is the only voter, whatever its id. Nothing connects to this address.
    if properties.get(VOTERS).is_none() {
        let id = properties.get("node.id").or(properties.get("broker.id"));
        properties.set(VOTERS, format!("{}@127.0.0.1:9093", id.unwrap_or("1")));
    }
    let config = properties.check()?;
    let mut dirs = config.log_dirs().iter();
    if let Some((dir, count)) = dirs.find_map(|dir| Some((dir, plan::nodes_in(Path::new(dir))?))) {
        return Err(Failure::usage(format_args!(
            "{dir} holds the data of {count} nodes: start them with -n {count}, or name another directory with --data."
        )));
    }
    format::if_needed(&config, None)?;
    let data = data(&config.log_dirs().join(", "), temporary.as_ref());
    let clients = config.advertised_listeners().first();
    let clients = clients.map(|listener| listener.name.clone());
    let (stop_sender, stop_requests) = std::sync::mpsc::channel();
    let data_in_greeting = data.clone();
    let ended = serve::run(Serve {
        notes: properties.notes(&config),
        config,
        unformatted: "create it, or leave out --data".into(),
        bind_all: false,
        options: args.options,
        ready: Some(Box::new(move |bound| {
            // The node handles stop signals by now.
            stop::listen(stop_sender);
            let clients = bound
                .iter()
                .find(|listener| Some(&listener.name) == clients.as_ref());
            if let Some(clients) = clients {
                let host = if binds_all { HOST } else { &clients.host };
                let address = format!("{}:{}", bracketed(host), clients.port);
                greet(&address, &data_in_greeting, "");
            }
        })),
    });
    remove(temporary);
    stop::respond(stop_requests.try_iter(), "node", &data, &ended);
    ended
}

/// Creates a temporary log directory if none is configured.
fn ensure_log_dir(properties: &mut Properties) -> Result<Option<tempfile::TempDir>, Failure> {
    if properties
        .get("log.dirs")
        .or(properties.get("log.dir"))
        .is_some()
    {
        return Ok(None);
    }
    let directory = temporary()?;
    let path = directory.path().display().to_string();
    properties.set("log.dirs", path);
    Ok(Some(directory))
}

/// Describes where the data is, and whether it is kept.
fn data(path: &str, temporary: Option<&tempfile::TempDir>) -> String {
    match temporary {
        Some(_) => format!("{path} (removed at exit)"),
        None => format!("{path} (kept)"),
    }
}

fn remove(temporary: Option<tempfile::TempDir>) {
    if let Some(Err(error)) = temporary.map(tempfile::TempDir::close) {
        exit::say(format_args!(
            "the temporary data could not be removed: {error}."
        ));
    }
}

/// The properties that the given flags set. Like every flag, they override the environment.
fn flag_overrides(
    host: Option<&str>,
    port: Option<u16>,
    data: Option<&Path>,
) -> Result<Vec<Override>, Failure> {
    let mut overrides = Vec::new();
    if host.is_some() || port.is_some() {
        let listeners = listeners(host.unwrap_or(HOST), port.unwrap_or(PORT), 0);
        overrides.push(Override::new("listeners", listeners));
    }
    if let Some(data) = data {
        check_log_dir(data, "--data")?;
        overrides.push(Override::new("log.dirs", data.display().to_string()));
    }
    Ok(overrides)
}

/// A data directory that is removed at exit.
fn temporary() -> Result<tempfile::TempDir, Failure> {
    check_log_dir(&std::env::temp_dir(), "TMPDIR")?;
    let made = tempfile::Builder::new().prefix("trialog-dev-").tempdir();
    made.map_err(|error| {
        Failure::failed(format_args!(
            "cannot make a temporary directory: {error}. Name a writable directory with --data."
        ))
    })
}

/// Rejects a path that `log.dirs`, a comma-separated list, cannot hold.
fn check_log_dir(path: &Path, of: &str) -> Result<(), Failure> {
    if path.to_str().is_some_and(|path| !path.contains(',')) {
        return Ok(());
    }
    Err(Failure::usage(format_args!(
        "{of} is {}: a log directory's name must be UTF-8 without a comma. Choose another one with --data; \
         several log directories are for `trialog start`.",
        path.display()
    )))
}

/// Where clients connect, and where other controllers do.
fn listeners(host: &str, port: u16, controller_port: u16) -> String {
    let host = bracketed(host);
    format!("PLAINTEXT://{host}:{port},CONTROLLER://{HOST}:{controller_port}")
}

/// Moves the clients' listener, which is the first, from loopback to all interfaces.
fn bind_all(properties: &mut Properties, port: u16) {
    let listeners = properties
        .get("listeners")
        .unwrap_or_default()
        .replacen(HOST, "0.0.0.0", 1);
    properties.set("listeners", listeners);
    if properties.get("advertised.listeners").is_none() {
        properties.set("advertised.listeners", format!("PLAINTEXT://{HOST}:{port}"));
    }
}

/// The host in the form that precedes a port: an IPv6 address gets brackets.
fn bracketed(host: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]"),
        false => host.to_owned(),
    }
}

/// A broker and controller of its own.
fn defaults() -> BTreeMap<String, String> {
    owned([
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("listeners", &listeners(HOST, PORT, 0)),
        ("controller.listener.names", "CONTROLLER"),
        // The first consumer of a group need not wait for others.
        ("group.initial.rebalance.delay.ms", "0"),
    ])
}

fn owned<'a>(properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    let properties = properties.into_iter();
    let owned = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
    owned.collect()
}

/// Says on stdout where clients connect, and what to do next.
fn greet(addresses: &str, data: &str, more: &str) {
    let program = cluster::me();
    let text = format!(
        "bootstrap.servers={addresses}\n\
         Data: {data}. Stop with Ctrl-C. Try:\n  \
         echo hello | {program} produce greetings -b {addresses}\n  \
         {program} consume greetings -b {addresses}\n{more}"
    );
    // The parent process may have closed stdout.
    let _ = std::io::stdout().write_all(text.as_bytes());
}
