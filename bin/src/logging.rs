//! Sets up a node's log on stderr.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use tracing_subscriber::filter::EnvFilter;

use crate::exit;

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
    let logger = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_target(false)
        .with_writer(io::stderr)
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

/// Reports the error that ends the process, as JSON if the log is JSON.
pub fn fatal(message: &str) {
    if FORMAT.get() == Some(&LogFormat::Json) && tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("{message}");
    } else {
        exit::say(message);
    }
}
