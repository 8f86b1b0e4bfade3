//! How the commands connect: the properties of `--command-config`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use trialog_core::config::properties;
use trialog_core::wire::Str;
use trialog_core::wire::reader::STRING_BYTES_MAX;
use trialog_tls::{CLIENT_PROPERTIES, Context};

use crate::properties::{providers, text};
use crate::security::Login;

/// The security settings and identity of a client. The default is anonymous plaintext.
#[derive(Default)]
pub struct Connector {
    pub(super) tls: Option<Context>,
    pub(super) login: Option<Login>,
    pub(super) client_id: Option<Str>,
    /// `bootstrap.servers`
    pub servers: Vec<String>,
}

impl Connector {
    /// Reads a Java client's properties file. Also returns warnings. Messages have no final period, and contain no secret.
    pub fn load(path: &Path) -> Result<(Connector, Vec<String>), String> {
        let bytes =
            std::fs::read(path).map_err(|error| format!("cannot read the file: {error}"))?;
        let entries = properties::entries(&text::decode(&bytes)?);
        let entries =
            entries.map_err(|error| format!("line {} has a malformed \\u escape", error.line))?;
        let mut values = BTreeMap::from_iter(
            entries
                .iter()
                .map(|entry| (entry.name.clone(), entry.value.clone())),
        );
        providers::resolve(&mut values).map_err(|(name, why)| format!("{name}: {why}"))?;
        let read = RefCell::new(BTreeSet::new());
        let connector = Connector::new(&|name| {
            read.borrow_mut().insert(name.to_owned());
            values.get(name).map(|value| value.trim().to_owned())
        })?;
        let mut warnings = connector
            .tls
            .iter()
            .flat_map(Context::warnings)
            .collect::<Vec<_>>();
        let unread = entries.iter().filter(|entry| {
            !read.borrow().contains(&entry.name) && !entry.name.starts_with("config.providers")
        });
        // A line that is no property may be the rest of a key or a password.
        let is_name = |name: &str| {
            name == "acks"
                || (name.contains('.') && name.bytes().all(|c| c == b'.' || c.is_ascii_lowercase()))
        };
        let unread = Vec::from_iter(unread.map(|entry| match is_name(&entry.name) {
            true => entry.name.clone(),
            false => format!("line {}", entry.line),
        }));
        if !unread.is_empty() {
            warnings.push(format!(
                "these settings have no effect with {}: {}",
                connector.protocol(),
                unread.join(", ")
            ));
        }
        Ok((connector, warnings))
    }

    fn new(lookup: &dyn Fn(&str) -> Option<String>) -> Result<Connector, String> {
        let set = |name| lookup(name).filter(|value| !value.is_empty());
        if let Some(classes) = set("security.providers") {
            return Err(format!(
                "security.providers={classes} selects Java classes, which Trialog cannot load. Remove the property"
            ));
        }
        let protocol = lookup("security.protocol").map(|name| name.to_ascii_uppercase());
        let (has_tls, has_sasl) = match protocol.as_deref() {
            None | Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_PLAINTEXT") => (false, true),
            Some("SASL_SSL") => (true, true),
            Some(other) => {
                return Err(format!(
                    "security.protocol={other} is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
                ));
            }
        };
        let client_id = set("client.id");
        if client_id
            .as_ref()
            .is_some_and(|id| id.len() > STRING_BYTES_MAX)
        {
            return Err(format!("client.id is longer than {STRING_BYTES_MAX} bytes"));
        }
        let tls = has_tls.then(|| {
            Context::client(&|name| CLIENT_PROPERTIES.contains(&name).then(|| lookup(name))?)
        });
        let servers = set("bootstrap.servers");
        Ok(Connector {
            tls: tls.transpose().map_err(|error| error.to_string())?,
            login: has_sasl.then(|| Login::new(lookup)).transpose()?,
            client_id: client_id.map(Str::from),
            servers: servers
                .iter()
                .flat_map(|list| list.split(','))
                .map(|server| server.trim().to_owned())
                .collect(),
        })
    }

    fn protocol(&self) -> &'static str {
        match (&self.tls, &self.login) {
            (None, None) => "security.protocol=PLAINTEXT",
            (Some(_), None) => "security.protocol=SSL",
            (None, Some(_)) => "security.protocol=SASL_PLAINTEXT",
            (Some(_), Some(_)) => "security.protocol=SASL_SSL",
        }
    }
}
