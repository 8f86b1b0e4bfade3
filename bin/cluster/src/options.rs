//! The flags that all client commands share: how to connect, and how to print.

mod properties;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use trialog_client::{Client, Connector, Error, REQUIRES_TLS};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::layout;
use trialog_terminal::output::{plain, quoted};
use trialog_wire::wire::Str;
use trialog_wire::wire::reader::STRING_BYTES_MAX;

use self::properties::ClientProperties;
use crate::dev_control;

/// Which cluster to connect to, and how.
#[derive(clap::Args)]
pub(crate) struct Bootstrap {
    #[command(flatten)]
    properties: ClientProperties,
    /// Brokers to connect to, separated by commas. A prefix such as PLAINTEXT:// or SSL:// is accepted. Default: the client property bootstrap.servers, else those of the `trialog dev -n` that runs in this directory, else 127.0.0.1:9092.
    #[arg(
        short,
        long,
        global = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "TRIALOG_BOOTSTRAP_SERVER"
    )]
    bootstrap_server: Vec<String>,
    /// The properties file of a Java client or of kcat, with security.protocol, ssl.* and sasl.*.
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "TRIALOG_COMMAND_CONFIG"
    )]
    command_config: Option<PathBuf>,
}

impl Bootstrap {
    /// The bootstrap addresses, of which there is at least one, and the settings of `--command-config` and `-X`.
    pub fn load(&self) -> Result<(Vec<String>, Arc<Connector>), Failure> {
        let path = self.command_config.as_deref();
        let properties = &self.properties.values;
        let sentence = |text| match path {
            Some(path) if properties.is_empty() => {
                plain(&format!("--command-config {}: {text}.", path.display()))
            }
            Some(path) => plain(&format!(
                "--command-config {} with -X: {text}.",
                path.display()
            )),
            None => plain(&format!("{text}.")),
        };
        let (connector, warnings) = Connector::load(path, properties, self.addresses()?)
            .map_err(|why| Failure::config(sentence(why)))?;
        warnings.into_iter().map(sentence).for_each(exit::say);
        let given = Some(connector.servers.clone()).filter(|servers| !servers.is_empty());
        let servers = given.or_else(dev_control::addresses);
        Ok((
            servers.unwrap_or_else(|| vec!["127.0.0.1:9092".to_owned()]),
            Arc::new(connector),
        ))
    }

    /// The flags that connect a suggested command to the same cluster, each after a space. The
    /// values of `-X` are left out, because they may be passwords.
    pub fn flags(&self) -> String {
        let mut flags = String::new();
        let addresses = self.addresses().unwrap_or_default();
        if !addresses.is_empty() {
            flags += &format!(" --bootstrap-server {}", quoted(&addresses.join(",")));
        }
        if let Some(path) = &self.command_config {
            flags += &format!(" --command-config {}", quoted(&path.to_string_lossy()));
        }
        for property in &self.properties.values {
            flags += &format!(" --command-property {}=VALUE", quoted(property.name()));
        }
        flags
    }

    /// The addresses that override `bootstrap.servers`. Those of the environment do not override `-X`.
    fn addresses(&self) -> Result<&[String], Failure> {
        let mut names = self
            .properties
            .values
            .iter()
            .map(|property| property.name());
        match names.find(|name| ["bootstrap.servers", "metadata.broker.list"].contains(name)) {
            None => Ok(&self.bootstrap_server),
            Some(name) if self.properties.has_bootstrap_flag => Err(Failure::usage(format_args!(
                "--bootstrap-server and the client property {name} are both set. Remove one."
            ))),
            Some(_) => Ok(&[]),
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
    /// Connects to the cluster. The exit code is 2 if no broker responds, and 1 if a certificate or credential is rejected.
    pub fn connect(&self) -> Result<Client, Failure> {
        let (servers, connector) = self.bootstrap.load()?;
        Client::connect(servers, connector, self.timeout)
            .map_err(|error| connection_failure(error, "--bootstrap-server"))
    }

    /// See [`Bootstrap::flags`].
    pub fn flags(&self) -> String {
        self.bootstrap.flags()
    }

    /// Whether the command line, and not just the environment, names a cluster or a client property.
    pub fn names_cluster(&self) -> bool {
        let properties = &self.bootstrap.properties;
        properties.has_bootstrap_flag || !properties.values.is_empty()
    }

    /// Prints `result` as one line of JSON, or else its `text`.
    pub fn print<T: serde::Serialize>(
        &self,
        result: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        match self.json {
            true => exit::print(serde_json::to_string(result).map_err(Failure::failed)?),
            false => exit::print(layout::fitted(text(result))),
        }
    }

    /// Runs `action` once for each distinct name, up to the first failure, and prints the texts or values that it has returned.
    ///
    /// The JSON is an object if there is one name, and otherwise an array.
    pub fn print_each<T: serde::Serialize>(
        &self,
        names: &[Str],
        separator: &str,
        mut action: impl FnMut(&Str) -> Result<(String, T), Failure>,
    ) -> Result<(), Failure> {
        let (mut seen, mut texts, mut values) = (BTreeSet::new(), Vec::new(), Vec::new());
        let outcome = names
            .iter()
            .filter(|name| seen.insert(*name))
            .try_for_each(|name| {
                let (text, value) = action(name)?;
                texts.push(text);
                values.push(value);
                Ok(())
            });
        match (names, &values[..]) {
            (_, []) => {}
            ([_], [value]) => self.print(value, |_| texts.join(separator))?,
            _ => self.print(&values, |_| texts.join(separator))?,
        }
        outcome
    }
}

/// The failure to connect to the brokers that `flag` names.
pub(crate) fn connection_failure(error: Error, flag: &str) -> Failure {
    if !error.is_retriable {
        return error.into();
    }
    Failure {
        code: 2,
        message: with_address_advice(&error.message, flag),
    }
}

/// Completes the `cause` of a failed connection. A broker that needs other security settings does
/// run, so another address would not help.
pub(crate) fn with_address_advice(cause: &str, flag: &str) -> String {
    let cause = plain(cause);
    if cause.contains(REQUIRES_TLS) {
        return format!("{cause}.");
    }
    format!("{cause}. Pass the address of a running broker with {flag} HOST:PORT.")
}

/// Parses a topic name or group id.
pub(crate) fn name(text: &str) -> Result<Str, String> {
    match text.len() {
        1..=STRING_BYTES_MAX => Ok(text.to_owned().into()),
        _ => Err(format!("expected 1 to {STRING_BYTES_MAX} bytes")),
    }
}

/// Parses the value of `--timeout`.
pub(crate) fn timeout(text: &str) -> Result<Duration, &'static str> {
    let limit = Duration::from_secs(24 * 3600);
    humantime::parse_duration(text)
        .ok()
        .filter(|timeout| *timeout <= limit)
        .ok_or("expected a duration up to 24h, such as 30s or 5m")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_requires_tls_needs_no_other_address() {
        let message = |cause| connection_failure(Error::retriable(cause).of("a:1"), "-b").message;
        assert!(message("refused").ends_with("a running broker with -b HOST:PORT."));
        assert_eq!(message(REQUIRES_TLS), format!("a:1 {REQUIRES_TLS}."));
    }
}
