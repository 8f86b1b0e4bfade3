//! Translates the properties of librdkafka, which kcat's files use, to those of the Java client.

use std::collections::BTreeMap;
use std::path::Path;

use trialog_sasl::Mechanism;

use super::bootstrap::Protocol;

/// Pairs of librdkafka's name and Java's, for the properties that differ in nothing else.
const ALIASES: [(&str, &str); 4] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    (
        "sasl.oauthbearer.client.id",
        "sasl.oauthbearer.client.credentials.client.id",
    ),
    (
        "sasl.oauthbearer.client.secret",
        "sasl.oauthbearer.client.credentials.client.secret",
    ),
];

/// The stem of librdkafka's `.location` and `.pem`, Java's property for the PEM text, and that for the type of its store.
const PEM_TEXTS: [(&str, &str, &str); 3] = [
    (
        "ssl.ca",
        "ssl.truststore.certificates",
        "ssl.truststore.type",
    ),
    (
        "ssl.certificate",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.type",
    ),
    ("ssl.key", "ssl.keystore.key", "ssl.keystore.type"),
];

/// The credentials in which a backslash is an ordinary character, as it is for kcat.
const LITERAL: [&str; 3] = [
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.secret",
];

const JAAS: &str = "sasl.jaas.config";

/// A client's properties, with the Java equivalents of librdkafka's added.
#[derive(Default)]
pub struct Translation {
    pub values: BTreeMap<String, String>,
    /// Pairs of a librdkafka property and the Java property that stands for it.
    pub origins: Vec<(String, &'static str)>,
}

/// The other client's name for a property, if the two differ in nothing else.
pub fn synonym(name: &str) -> Option<&'static str> {
    let mut pairs = ALIASES
        .into_iter()
        .flat_map(|(one, other)| [(one, other), (other, one)]);
    pairs.find(|(one, _)| *one == name).map(|(_, other)| other)
}

/// Doubles the backslashes that Java's syntax would take for escapes, and kcat's does not.
pub fn protect_backslashes(text: &str) -> String {
    let lines = text.split_inclusive('\n').map(|line| {
        let name = line.split('=').next().unwrap_or_default();
        match LITERAL.contains(&name.trim()) {
            true => line.replace('\\', r"\\"),
            false => line.to_owned(),
        }
    });
    lines.collect()
}

impl Translation {
    /// Translates the properties that differ only in their names.
    pub fn new(values: BTreeMap<String, String>) -> Result<Translation, String> {
        let mut translation = Translation {
            values,
            origins: Vec::new(),
        };
        for (name, java) in ALIASES {
            if let Some(value) = translation.get(name) {
                translation.set(&[name], java, value)?;
            }
        }
        Ok(translation)
    }

    /// Translates the certificates and credentials that `protocol` uses.
    pub fn add_security(&mut self, protocol: Protocol) -> Result<(), String> {
        if protocol.has_tls {
            self.add_tls()?;
        }
        match self.get("sasl.mechanism").as_deref() {
            _ if !protocol.has_sasl => Ok(()),
            Some("OAUTHBEARER") => self.add_oauth(),
            _ => self.add_password(),
        }
    }

    /// The trimmed value of a property.
    pub fn get(&self, name: &str) -> Option<String> {
        self.values
            .get(name)
            .map(|value| value.trim_ascii().to_owned())
    }

    /// Adds the names in the file to a message about Java's properties.
    pub fn explain(&self, mut message: String) -> String {
        let original = message.clone();
        for (name, java) in &self.origins {
            let store = java
                .strip_prefix("ssl.")
                .and_then(|rest| rest.split_once('.'));
            if store.is_some_and(|(store, _)| original.contains(&format!("ssl.{store}."))) {
                message += &format!(" ({name} sets {java})");
            }
        }
        message
    }

    fn add_tls(&mut self) -> Result<(), String> {
        for (stem, java, store_type) in PEM_TEXTS {
            let (location, pem) = (format!("{stem}.location"), format!("{stem}.pem"));
            let (name, text) = match (self.get(&location), self.get(&pem)) {
                (None, None) => continue,
                (Some(_), Some(_)) => return Err(conflict(&location, &pem)),
                // It selects the system's authorities, which is the default here.
                (Some(path), None) if stem == "ssl.ca" && path == "probe" => {
                    self.origins.push((location, java));
                    continue;
                }
                (Some(path), None) => {
                    let text = read_pem(Path::new(&path))
                        .map_err(|error| format!("cannot read {location}={path}: {error}"))?;
                    (location, text)
                }
                (None, Some(text)) => (pem, text),
            };
            self.set(&[&name], java, text)?;
            self.values.insert(store_type.to_owned(), "PEM".to_owned());
        }
        let identification = "ssl.endpoint.identification.algorithm";
        if self.has(identification, "none") {
            self.values.insert(identification.to_owned(), String::new());
        }
        self.accept("enable.ssl.certificate.verification", "true");
        Ok(())
    }

    fn add_password(&mut self) -> Result<(), String> {
        let names = ["sasl.username", "sasl.password"];
        match names.map(|name| self.get(name).filter(|value| !value.is_empty())) {
            [None, None] => Ok(()),
            [Some(user), Some(password)] => {
                // The modules of PLAIN and SCRAM are interchangeable in a client.
                let options = [("username".into(), user), ("password".into(), password)];
                self.set(&names, JAAS, jaas_line(Mechanism::Plain, &options))
            }
            _ => Err("sasl.username and sasl.password must be set together".to_owned()),
        }
    }

    fn add_oauth(&mut self) -> Result<(), String> {
        const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
        const AUTHORITY: &str = "https.ca.location";
        self.accept("sasl.oauthbearer.method", "oidc");
        self.accept("sasl.oauthbearer.grant.type", "client_credentials");
        let (mut names, mut options) = (Vec::new(), Vec::new());
        if let Some(list) = self.get(EXTENSIONS) {
            names.push(EXTENSIONS);
            for pair in list.split(',').filter(|pair| !pair.trim().is_empty()) {
                let (name, value) = pair
                    .split_once('=')
                    .ok_or_else(|| format!("{EXTENSIONS} is not a list of NAME=VALUE"))?;
                options.push((format!("extension_{}", name.trim()), value.to_owned()));
            }
        }
        if let Some(path) = self.get(AUTHORITY) {
            names.push(AUTHORITY);
            if path != "probe" {
                options.push(("ssl.truststore.type".to_owned(), "PEM".to_owned()));
                options.push(("ssl.truststore.location".to_owned(), path));
            }
        }
        match names.is_empty() {
            true => Ok(()),
            false => self.set(&names, JAAS, jaas_line(Mechanism::OAuthBearer, &options)),
        }
    }

    fn has(&self, name: &str, value: &str) -> bool {
        self.get(name)
            .is_some_and(|actual| actual.eq_ignore_ascii_case(value))
    }

    /// Counts `name` as used if its value selects what the commands do anyway.
    fn accept(&mut self, name: &str, value: &str) {
        if self.has(name, value) {
            self.origins.push((name.to_owned(), "security.protocol"));
        }
    }

    fn set(&mut self, names: &[&str], java: &'static str, value: String) -> Result<(), String> {
        if self.get(java).is_some_and(|other| other != value) {
            return Err(conflict(names[0], java));
        }
        self.values.insert(java.to_owned(), value);
        let origins = names.iter().map(|name| ((*name).to_owned(), java));
        self.origins.extend(origins);
        Ok(())
    }
}

fn conflict(one: &str, other: &str) -> String {
    format!("{one} and {other} are both set. Remove one")
}

/// The content of a file, or of all files in a directory.
fn read_pem(path: &Path) -> std::io::Result<String> {
    if !path.is_dir() {
        return Ok(String::from_utf8_lossy(&std::fs::read(path)?).into_owned());
    }
    let mut text = String::new();
    for entry in std::fs::read_dir(path)? {
        let file = entry?.path();
        if file.is_file() {
            text += &read_pem(&file)?;
        }
    }
    Ok(text)
}

fn jaas_line(mechanism: Mechanism, options: &[(String, String)]) -> String {
    let quote = |text: &str| {
        let text = text.replace('\\', r"\\").replace('"', "\\\"");
        format!("\"{}\"", text.replace('\n', r"\n").replace('\r', r"\r"))
    };
    let options = options
        .iter()
        .map(|(name, value)| format!(" {}={}", quote(name), quote(value)));
    let options = String::from_iter(options);
    format!("{} required{options};", mechanism.login_module())
}
