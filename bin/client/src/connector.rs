//! How the commands connect: the bootstrap addresses, and the properties of `--command-config` and `-X`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use trialog_base::config::properties::{self, Entry};
use trialog_base::config::{Channel, Config, unknown};
use trialog_base::keyring;
use trialog_tls::{CLIENT_PROPERTIES, Context, Listener};
use trialog_wire::wire::Str;
use trialog_wire::wire::reader::STRING_BYTES_MAX;

use super::bootstrap::{self, Protocol};
use super::librdkafka::{self, Translation};
use crate::properties::{Override, providers, text};
use crate::security::{Login, jaas_file};

/// Properties of the Java client, kcat and rpk that the commands do not read, and what to use instead.
const REPLACEMENTS: [(&[&str], &str); 11] = [
    (
        &["acks", "enable.idempotence"],
        "`produce` is always idempotent, with acks=all",
    ),
    (&["auto.offset.reset"], "Use `consume --offset`"),
    (&["brokers"], "Use --bootstrap-server"),
    (
        &["compression.type", "compression.codec"],
        "Use `produce --compression`",
    ),
    (&["group.id"], "Use `consume --group`"),
    (
        &["isolation.level"],
        "`consume` reads committed records unless you pass --read-uncommitted",
    ),
    (
        &[
            "request.timeout.ms",
            "delivery.timeout.ms",
            "message.timeout.ms",
        ],
        "Use --timeout",
    ),
    (&["user", "pass"], "Use sasl.username and sasl.password"),
    (&["tls.enabled"], "Use security.protocol=SSL or SASL_SSL"),
    (&["tls.ca"], "Use ssl.ca.location"),
    (
        &["tls.cert", "tls.key"],
        "Use ssl.certificate.location and ssl.key.location",
    ),
];
/// Settings that describe what the commands always do.
const IMPLIED: [(&str, &str); 3] = [
    ("acks", "all"),
    ("acks", "-1"),
    ("enable.idempotence", "true"),
];

/// The security settings and identity of a client. The default is anonymous plaintext.
#[derive(Default)]
pub struct Connector {
    pub(super) tls: Option<Context>,
    pub(super) login: Option<Login>,
    pub(super) client_id: Option<Str>,
    /// The bootstrap addresses as `HOST:PORT`. Empty if the user gave none.
    pub servers: Vec<String>,
}

impl Connector {
    /// Reads the properties file of a Java or librdkafka client, if there is one. `overrides` replace its properties, and
    /// `addresses` replace `bootstrap.servers`. An override without effect is an error.
    ///
    /// Also returns warnings. Messages have no final period, and contain no secret.
    pub fn load(
        path: Option<&Path>,
        overrides: &[Override],
        addresses: &[String],
    ) -> Result<(Connector, Vec<String>), String> {
        let entries = path.map(read_entries).transpose()?.unwrap_or_default();
        let pairs = entries.iter().cloned();
        let mut values = BTreeMap::from_iter(pairs.map(|entry| (entry.name, entry.value)));
        let mut replaced = Vec::new();
        for property in overrides {
            if let Some(synonym) = librdkafka::synonym(property.name()) {
                values.remove(synonym);
                replaced.push(synonym.to_owned());
            }
            values.insert(property.name().to_owned(), property.value().to_owned());
        }
        providers::resolve(&mut values).map_err(|(name, why)| format!("{name}: {why}"))?;
        let mut file = Translation::new(values)?;

        let listed = file.get("bootstrap.servers").unwrap_or_default();
        let listed = listed.split(',').filter(|address| !address.is_empty());
        let listed = Vec::from_iter(listed.map(str::to_owned));
        // The prefixes in the file count even if its addresses are overridden, as its security.protocol would.
        let all = [addresses, &listed].concat();
        let protocol = Protocol::select(configured_protocol(&file)?, &all)?;
        reject_misspelled_protocol(&entries, protocol)?;
        file.add_security(protocol)?;

        let used = ["bootstrap.servers", "security.protocol"].map(str::to_owned);
        let used = RefCell::new(BTreeSet::from(used));
        let connector = Connector::new(protocol, &|name| {
            used.borrow_mut().insert(name.to_owned());
            file.get(name)
        });
        let mut connector = connector.map_err(|why| file.explain(why))?;
        let servers = if addresses.is_empty() {
            &listed
        } else {
            addresses
        };
        let servers = servers.iter().map(|address| bootstrap::split(address).1);
        connector.servers = servers.map(bootstrap::with_host).collect();

        let mut used = used.into_inner();
        for (name, java) in file.origins {
            if used.contains(java) {
                used.insert(name);
            }
        }
        for property in overrides {
            let is_replaced =
                librdkafka::synonym(property.name()).is_some_and(|name| used.contains(name));
            if is_replaced || IMPLIED.contains(&(property.name(), property.value())) {
                continue;
            }
            require_used(property.name(), &used, protocol)?;
        }
        used.extend(replaced);
        let mut warnings = Vec::from_iter(connector.tls.iter().flat_map(Context::warnings));
        warnings.extend(unused_warning(&entries, &used, protocol));
        Ok((connector, warnings))
    }

    /// Connects to controllers with the TLS and SASL settings of the node that `config` describes.
    pub fn of_node(config: &Config) -> Result<Connector, String> {
        let (name, protocol) = config
            .channel_listener(Channel::Controller)
            .ok_or("controller.listener.names names no listener")?;
        let tls = protocol.has_tls().then(|| {
            let listener = Listener {
                name: &name,
                uses_sasl: protocol.has_sasl(),
                connects: true,
                ..Listener::default()
            };
            Context::listener(listener, &|name| config.set().get(name).cloned())
        });
        let mechanism = config.channel_mechanism(Channel::Controller);
        let login = mechanism.map(|mechanism| {
            let entries = keyring::jaas_entries(config, &jaas_file()?, &name, mechanism)?;
            let properties = |property: &str| {
                let value = config.mechanism_property(&name, mechanism, property);
                value.map(str::to_owned)
            };
            Login::with_entries(mechanism, &properties, entries)
        });
        Ok(Connector {
            tls: tls.transpose().map_err(|error| error.to_string())?,
            login: login.transpose()?,
            ..Connector::default()
        })
    }

    /// The user, for messages. Brokers derive a principal from a certificate by rules that a client cannot know.
    pub fn user(&self) -> String {
        match (&self.login, self.tls.as_ref().and_then(Context::subject)) {
            (Some(login), _) => login.user().map_or_else(
                || "the user of the token".to_owned(),
                |name| format!("User:{name}"),
            ),
            (None, Some(subject)) => format!("the user of the certificate \"{subject}\""),
            (None, None) => "User:ANONYMOUS".to_owned(),
        }
    }

    fn new(
        protocol: Protocol,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Connector, String> {
        let set = |name| lookup(name).filter(|value| !value.is_empty());
        if let Some(classes) = set("security.providers") {
            return Err(format!(
                "security.providers={classes} selects Java classes, which Trialog cannot load. Remove the property"
            ));
        }
        if protocol.has_sasl && set("sasl.mechanism").is_none() {
            return Err(format!(
                "{} needs sasl.mechanism and credentials in --command-config or -X. Choose PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER: Kafka's default, Kerberos, is not supported",
                protocol.name()
            ));
        }
        let client_id = set("client.id");
        if client_id
            .as_ref()
            .is_some_and(|id| id.len() > STRING_BYTES_MAX)
        {
            return Err(format!("client.id is longer than {STRING_BYTES_MAX} bytes"));
        }
        let tls = protocol.has_tls.then(|| {
            Context::client(&|name| CLIENT_PROPERTIES.contains(&name).then(|| lookup(name))?)
        });
        Ok(Connector {
            tls: tls.transpose().map_err(|error| error.to_string())?,
            login: protocol.has_sasl.then(|| Login::new(lookup)).transpose()?,
            client_id: client_id.map(Str::from),
            servers: Vec::new(),
        })
    }
}

fn read_entries(path: &Path) -> Result<Vec<Entry>, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read the file: {error}"))?;
    properties::entries(&librdkafka::protect_backslashes(&text::decode(&bytes)?))
        .map_err(|error| format!("line {} {}", error.line, error.problem()))
}

fn configured_protocol(file: &Translation) -> Result<Option<Protocol>, String> {
    let protocol = file.get("security.protocol").map(|name| {
        Protocol::parse(&name).ok_or_else(|| {
            format!("security.protocol={name} is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
        })
    });
    protocol.transpose()
}

/// Without the intended protocol, records would travel in clear text.
fn reject_misspelled_protocol(entries: &[Entry], protocol: Protocol) -> Result<(), String> {
    const NAME: &str = "security.protocol";
    let misspelled = entries.iter().find(|entry| {
        let intended = Protocol::parse(entry.value.trim());
        entry.name != NAME
            && unknown::resembles(&entry.name, NAME)
            && intended.is_some_and(|intended| {
                (intended.has_tls && !protocol.has_tls) || (intended.has_sasl && !protocol.has_sasl)
            })
    });
    misspelled.map_or(Ok(()), |entry| {
        Err(format!(
            "line {}: unknown property {}. Write {NAME}, or the connection uses {}",
            entry.line,
            entry.name,
            protocol.name()
        ))
    })
}

fn require_used(name: &str, used: &BTreeSet<String>, protocol: Protocol) -> Result<(), String> {
    if used.contains(name) || name.starts_with("config.providers") {
        return Ok(());
    }
    let advice = match REPLACEMENTS.iter().find(|(names, _)| names.contains(&name)) {
        Some((_, advice)) => (*advice).to_owned(),
        None if name.starts_with("ssl.") || name.starts_with("sasl.") => format!(
            "Check its spelling, and whether it applies to security.protocol={}",
            protocol.name()
        ),
        None => "The commands read bootstrap.servers, client.id, security.protocol, ssl.*, sasl.* and config.providers".to_owned(),
    };
    Err(format!(
        "the client property {name} would have no effect. {advice}"
    ))
}

fn unused_warning(
    entries: &[Entry],
    used: &BTreeSet<String>,
    protocol: Protocol,
) -> Option<String> {
    let unused = entries
        .iter()
        .filter(|entry| !used.contains(&entry.name) && !entry.name.starts_with("config.providers"));
    // A line that is no property may be the rest of a key or a password.
    let is_name = |name: &str| {
        name == "acks"
            || (name.contains('.') && name.bytes().all(|c| c == b'.' || c.is_ascii_lowercase()))
    };
    let unused = Vec::from_iter(unused.map(|entry| match is_name(&entry.name) {
        true => entry.name.clone(),
        false => format!("line {}", entry.line),
    }));
    (!unused.is_empty()).then(|| {
        format!(
            "these settings have no effect with security.protocol={}: {}",
            protocol.name(),
            unused.join(", ")
        )
    })
}
