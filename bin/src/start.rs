//! `trialog start`: a node from a configuration file.

use std::path::PathBuf;

use rustix::process::{Signal, set_parent_process_death_signal};

use crate::exit::Failure;
use crate::format;
use crate::properties::{Override, Properties};
use crate::serve::{self, Recording, Serve};

/// What `trialog start` takes.
#[derive(clap::Args)]
pub struct Args {
    /// The node's configuration file, in the format of Kafka's server.properties.
    config: PathBuf,
    /// Override a property of the file or the environment (where KAFKA_LOG_DIRS sets log.dirs). Repeatable.
    #[arg(short = 'X', long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
    #[command(flatten)]
    recording: Recording,
    /// End, as by `kill -9`, when the process that started this one is gone.
    #[arg(long, hide = true)]
    with_parent: bool,
}

/// Runs the node until it is stopped.
pub fn run(args: &Args) -> Result<(), Failure> {
    serve::log_to_stderr();
    if args.with_parent {
        set_parent_process_death_signal(Some(Signal::KILL)).map_err(Failure::failed)?;
    }
    let mut properties = Properties::load(&args.config, &args.overrides)?;
    let config = properties.check()?;
    let unformatted = format::instructions(&config, &args.config, &args.overrides);
    serve::run(Serve {
        notes: properties.notes(&config),
        config,
        unformatted,
        recording: args.recording.clone(),
        ready: None,
    })
}
