//! Sets up a node's log on stderr.

use std::io::{self, IsTerminal};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use trialog_net::background_writer::BackgroundWriter;

use crate::exit;

/// Lines beyond this backlog are dropped.
const QUEUED_BYTES_MAX: usize = 4 << 20;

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
    let (filter, error) = match std::env::var("TRIALOG_LOG").map(EnvFilter::try_new) {
        Ok(Ok(filter)) => (filter, None),
        Ok(Err(error)) => (EnvFilter::new("info"), Some(error)),
        Err(_) => (EnvFilter::new("info"), None),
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
