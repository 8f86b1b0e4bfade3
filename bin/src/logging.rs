//! Sets up a node's log on stderr.

use std::io::{self, IsTerminal};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use trialog_net::background_writer::BackgroundWriter;

use crate::exit;

/// Lines beyond this backlog are dropped.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The prefixes of the targets that a node logs to.
const TARGETS: [&str; 3] = ["trialog", "requests", "step_time"];

static WRITER: OnceLock<Arc<BackgroundWriter>> = OnceLock::new();
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// The format of log lines.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// Installs the logger. `TRIALOG_LOG` selects the level, which defaults to info.
pub fn init(format: LogFormat) {
    let (filter, error) = match filter(&std::env::var("TRIALOG_LOG").unwrap_or_default()) {
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new("info"), Some(error)),
    };
    let writer = match BackgroundWriter::start("log", QUEUED_BYTES_MAX, io::stderr()) {
        Ok(writer) => BoxMakeWriter::new(Arc::clone(WRITER.get_or_init(|| writer))),
        Err(_) => BoxMakeWriter::new(io::stderr),
    };
    let logger = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_target(false)
        .with_writer(writer)
        // Reporting a failed write to stderr on stderr would panic.
        .log_internal_errors(false);
    match FORMAT.get_or_init(|| format) {
        LogFormat::Text => logger.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => logger.json().flatten_event(true).init(),
    }
    if let Some(error) = error {
        tracing::warn!(
            "Ignoring TRIALOG_LOG: {error}. Set a log level, such as TRIALOG_LOG=debug."
        );
    }
}

/// Parses `TRIALOG_LOG`. `EnvFilter` takes a misspelled level for a target, and disables all targets that are not named. Either would
/// hide even errors.
fn filter(setting: &str) -> Result<EnvFilter, String> {
    let is_unknown = |word: &&str| {
        !word.is_empty()
            && !word.contains('=')
            && word.parse::<LevelFilter>().is_err()
            && !TARGETS.iter().any(|target| word.starts_with(target))
    };
    match setting.split(',').map(str::trim).find(is_unknown) {
        Some(word) => Err(format!(
            "{word} is not one of error, warn, info, debug and trace"
        )),
        None => EnvFilter::try_new(format!("info,{setting}")).map_err(|error| error.to_string()),
    }
}

/// Gives the queued lines time to be written before the process ends.
pub fn flush() {
    if let Some(writer) = WRITER.get() {
        writer.drain(Duration::from_secs(2));
    }
}

/// Reports the error that ends the process, as JSON if the log is JSON.
pub fn fatal(message: &str) {
    if FORMAT.get() == Some(&LogFormat::Json) && tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("{message}");
        flush();
    } else {
        exit::say(message);
    }
}
