//! `trialog start`: runs a node from a configuration file, the environment, or both.

use std::io::{self, Write};
use std::path::PathBuf;

use trialog_base::config::binding;
use trialog_client::properties::Override;
use trialog_files::format;
use trialog_files::properties::Properties;
use trialog_platform as platform;
use trialog_terminal::exit::Failure;
use trialog_terminal::profile;

use crate::logging;
use crate::serve::{self, Serve};

/// The arguments of `trialog start`.
#[derive(clap::Args)]
pub struct Args {
    /// The node's configuration file, in the format of Kafka's server.properties. Optional if KAFKA_* variables configure the node.
    config: Option<PathBuf>,
    /// Override a property of the file or the environment (where KAFKA_LOG_DIRS sets log.dirs). Repeatable.
    #[arg(short = 'X', long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
    /// Bind PLAINTEXT listeners without a host, such as PLAINTEXT://:9092, to all interfaces, as Kafka does. Default: 127.0.0.1 only.
    #[arg(long, env = "TRIALOG_BIND_ALL", value_parser = clap::builder::BoolishValueParser::new())]
    bind_all: bool,
    #[command(flatten)]
    options: serve::Options,
    /// Get SIGKILL when the parent process exits, and print a line for it once clients are served.
    #[arg(long, hide = true)]
    with_parent: bool,
}

/// Runs the node until it is stopped.
pub fn run(args: &Args) -> Result<(), Failure> {
    logging::init(args.options.log_format);
    if args.with_parent {
        platform::current()
            .die_with_parent()
            .map_err(Failure::failed)?;
    }
    let file = args.config.as_deref();
    let mut properties = Properties::gather(file, &args.overrides)?;
    let config = properties.check()?;
    properties.require_log_dir(&config)?;
    if let Some(why) = binding::open_controller(&config, args.bind_all) {
        return Err(Failure::config(format_args!("{why}.")));
    }
    format::on_first_start(&config, file.is_some())?;
    // The nodes of `trialog dev` are not for production anyway.
    if let Some(warning) = profile::warning()
        && !args.with_parent
    {
        tracing::warn!("This node is {warning}.");
    }
    serve::run(Serve {
        notes: properties.notes(&config),
        unformatted: format::instructions(&config, file, &args.overrides),
        config,
        bind_all: args.bind_all,
        options: args.options.clone(),
        ready: args.with_parent.then(|| Box::new(notify_parent) as _),
    })
}

fn notify_parent<T>(_listeners: &[T]) {
    // The parent need not read it.
    let _ = writeln!(io::stdout(), "ready");
}
