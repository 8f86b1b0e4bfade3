//! Prepares the process for one command, and prints its result.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use trialog_client::Endpoint;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;
use trialog_transfer::Observer;

use super::console::{Console, Mode};
use super::flags::Common;
use super::metrics::{self, Family};
use super::text::Text;
use super::time::now_ms;

#[derive(clap::Args)]
pub struct MetricsFlag {
    /// Serve Prometheus metrics at /metrics while the command runs.
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<Endpoint>,
}

/// One run of a command. The progress line disappears when this is dropped.
pub struct Session {
    pub timeout: Duration,
    is_json: bool,
    console: Arc<Console>,
}

impl Session {
    /// For a command that ends with a result.
    pub fn command(common: &Common) -> Session {
        Session::new(common, Mode::Command)
    }

    /// For a command that runs until a signal. It has nothing to save, because it survives a kill.
    pub fn service(common: &Common, interval: Duration) -> Result<Session, Failure> {
        let mode = if common.json {
            Mode::Events(interval)
        } else {
            Mode::Service
        };
        let session = Session::new(common, mode);
        let console = Arc::clone(&session.console);
        signals::on_stop(move || {
            console.clear();
            std::process::exit(0);
        })?;
        Ok(session)
    }

    pub fn observer(&self) -> Arc<dyn Observer> {
        self.console.clone()
    }

    pub fn serve_metrics(&self, flag: &MetricsFlag, family: Family) -> Result<(), Failure> {
        let Some(endpoint) = &flag.metrics else {
            return Ok(());
        };
        let console = Arc::clone(&self.console);
        let started_ms = now_ms();
        let render = move || metrics::render(family, &console.latest(), started_ms, now_ms());
        let bound = trialog_http::metrics::serve_text((&endpoint.host, endpoint.port), render).map_err(|error| {
            Failure::failed(format_args!(
                "cannot serve metrics on {endpoint}: {error}. Pass another address to --metrics."
            ))
        })?;
        self.console.note(&format!(
            "serving metrics at http://{bound}/metrics for Prometheus"
        ));
        Ok(())
    }

    /// Prints `result` as one line of JSON, or else its `text`.
    pub fn print<T: Serialize>(
        &self,
        result: &T,
        text: impl FnOnce(&T) -> Text,
    ) -> Result<(), Failure> {
        self.console.clear();
        if self.is_json {
            exit::print(serde_json::to_string(result).map_err(Failure::failed)?)
        } else {
            exit::print(text(result))
        }
    }

    /// Shows what the command is about to do. With `--json`, stdout has only the result.
    pub fn announce(&self, text: &Text) -> Result<(), Failure> {
        if self.is_json {
            exit::say(text);
            return Ok(());
        }
        exit::print(format_args!("{text}\n"))
    }

    fn new(common: &Common, mode: Mode) -> Session {
        // Otherwise a service would go on without the thread that has panicked.
        exit::at_panic(|| {});
        Session {
            timeout: common.timeout,
            is_json: common.json,
            console: Arc::new(Console::new(mode)),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.console.clear();
    }
}
