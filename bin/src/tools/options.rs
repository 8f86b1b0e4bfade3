//! The flags that all client commands share: how to connect, and how to print.

use std::time::Duration;

use trialog_core::wire::Str;
use trialog_core::wire::reader::STRING_BYTES_MAX;

use crate::client::{Client, Error};
use crate::dev;
use crate::exit::{self, Failure};
use crate::output::plain;

/// Which cluster to connect to.
#[derive(clap::Args)]
pub struct Bootstrap {
    /// Brokers to connect to, separated by commas. Default: those of the `trialog dev -n` that runs in this directory, else 127.0.0.1:9092.
    #[arg(
        short,
        long,
        global = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "TRIALOG_BOOTSTRAP_SERVER"
    )]
    bootstrap_server: Vec<String>,
}

impl Bootstrap {
    /// The bootstrap addresses; never empty.
    pub fn servers(&self) -> Vec<String> {
        match self.bootstrap_server.is_empty() {
            true => dev::addresses().unwrap_or_else(|| vec!["127.0.0.1:9092".to_owned()]),
            false => self.bootstrap_server.clone(),
        }
    }
}

/// Connection and output flags.
#[derive(clap::Args)]
#[command(next_help_heading = "Common options")]
pub struct Options {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// How long to retry an operation, for example during a leader change.
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s", value_parser = timeout)]
    timeout: Duration,
    /// Print JSON.
    #[arg(long, global = true)]
    pub json: bool,
}

impl Options {
    /// Connects to the cluster, or fails with exit code 2.
    pub fn connect(&self) -> Result<Client, Failure> {
        Client::connect(self.bootstrap.servers(), self.timeout).map_err(|error| Failure {
            code: 2,
            message: format!(
                "{}. Pass the address of a running broker with --bootstrap-server HOST:PORT.",
                plain(&error.message)
            ),
        })
    }

    /// Prints `result` as one line of JSON, or else its `text`.
    pub fn print<T: serde::Serialize>(
        &self,
        result: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        match self.json {
            true => exit::print(serde_json::to_string(result).map_err(Failure::failed)?),
            false => exit::print(text(result)),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::failed(format_args!("{}.", plain(&error.message)))
    }
}

/// Parses a topic name or group id.
pub fn name(text: &str) -> Result<Str, String> {
    match text.len() {
        1..=STRING_BYTES_MAX => Ok(text.to_owned().into()),
        _ => Err(format!("expected 1 to {STRING_BYTES_MAX} bytes")),
    }
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    let limit = Duration::from_secs(24 * 3600);
    humantime::parse_duration(text)
        .ok()
        .filter(|timeout| *timeout <= limit)
        .ok_or("expected a duration up to 24h, such as 30s or 5m")
}
