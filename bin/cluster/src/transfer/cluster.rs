//! Connects to the cluster of `--bootstrap-server`, and to the source of a mirror.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use trialog_client::{Client, Connector, Error};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;

use super::session::Session;
use crate::options::{Bootstrap, connection_failure};

const RETRY_DELAY: Duration = Duration::from_millis(500);
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// The source of a mirror or a copy. It has no default, which could be the target, or get its credentials.
#[derive(clap::Args)]
pub struct Source {
    /// Brokers of the source cluster, separated by commas.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    from: Vec<String>,
    /// The client properties for the source, with security.protocol, ssl.* and sasl.*. Without
    /// --from, the file must have bootstrap.servers.
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
}

/// The checked settings for a cluster.
pub struct Cluster {
    servers: Vec<String>,
    connector: Arc<Connector>,
    flags: Flags,
}

/// The flags that describe a cluster, and that its errors must therefore name.
#[derive(Clone, Copy)]
enum Flags {
    Bootstrap,
    Source,
}

impl Source {
    pub fn is_given(&self) -> bool {
        !self.from.is_empty() || self.from_config.is_some()
    }

    pub fn load(&self) -> Result<Cluster, Failure> {
        let path = self.from_config.as_deref();
        let flag = path.map_or_else(
            || "--from".to_owned(),
            |path| format!("--from-config {}", path.display()),
        );
        let sentence = |text: String| plain(&format!("{flag}: {}.", for_source(&text)));
        let (connector, warnings) =
            Connector::load(path, &[], &self.from).map_err(|why| Failure::config(sentence(why)))?;
        warnings.into_iter().map(sentence).for_each(exit::say);
        if connector.servers.is_empty() {
            return Err(Failure::usage(
                "name the source with --from HOST:PORT, or with bootstrap.servers in --from-config FILE.",
            ));
        }
        Ok(Cluster {
            servers: connector.servers.clone(),
            connector: Arc::new(connector),
            flags: Flags::Source,
        })
    }
}

impl Cluster {
    pub fn load(bootstrap: &Bootstrap) -> Result<Cluster, Failure> {
        let (servers, connector) = bootstrap.load()?;
        Ok(Cluster {
            servers,
            connector,
            flags: Flags::Bootstrap,
        })
    }

    /// Fails at once, with exit code 2, if no broker responds.
    pub fn connect(&self, session: &Session) -> Result<Client, Failure> {
        self.connect_with(session.timeout)
    }

    /// The same for a command without a session. Its operations are retried for `timeout`.
    pub fn connect_with(&self, timeout: Duration) -> Result<Client, Failure> {
        let flag = match self.flags {
            Flags::Bootstrap => "--bootstrap-server",
            Flags::Source => "--from",
        };
        self.open(timeout)
            .map_err(|error| connection_failure(error, flag))
    }

    /// Waits until the cluster has a live broker. Fails if a certificate or credential is rejected.
    pub fn wait(&self, session: &Session) -> Result<Client, Failure> {
        let mut warned_at: Option<Instant> = None;
        loop {
            let ready = self.try_connect(session).and_then(|mut client| {
                client.brokers().map_err(|error| self.explain(error))?;
                Ok(client)
            });
            let error = match ready {
                Ok(client) => return Ok(client),
                Err(error) if error.is_retriable => error,
                Err(error) => return Err(error.into()),
            };
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                session
                    .observer()
                    .warn(&format!("{}. Retrying", error.message));
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    pub fn try_connect(&self, session: &Session) -> Result<Client, Error> {
        self.open(session.timeout)
    }

    fn open(&self, timeout: Duration) -> Result<Client, Error> {
        let connector = Arc::clone(&self.connector);
        let mut client = Client::connect(self.servers.clone(), connector, timeout)
            .map_err(|error| self.explain(error))?;
        // Only a request shows that a listener requires a login.
        match client.brokers() {
            Err(error) if !error.is_retriable => Err(self.explain(error)),
            _ => Ok(client),
        }
    }

    fn explain(&self, error: Error) -> Error {
        match self.flags {
            Flags::Bootstrap => error,
            Flags::Source => Error {
                message: format!("at the source, {}", for_source(&error.message)),
                ..error
            },
        }
    }
}

/// The client's advice names the flags that here belong to the target.
fn for_source(message: &str) -> String {
    message
        .replace("--command-config or -X", "--from-config")
        .replace("--command-config", "--from-config")
}
