//! Parses and checks the `ssl.*` properties. It reads no file.

use std::fmt;
use std::path::PathBuf;

use rustls::crypto::ring::DEFAULT_CIPHER_SUITES;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::principal::MappingRules;

/// Returns the value of a property, if it is set.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The `ssl.*` properties of a client. A listener has a few more.
pub const CLIENT_PROPERTIES: &[&str] = &[
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Properties that select Java code, with the values that match this package's behaviour.
const JAVA_IMPLEMENTATIONS: [(&str, &[&str]); 5] = [
    (
        "ssl.engine.factory.class",
        &[
            "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
            "org.apache.kafka.common.security.ssl.CommonNameLoggingSslEngineFactory",
        ],
    ),
    ("ssl.provider", &["SunJSSE"]),
    (
        "ssl.keymanager.algorithm",
        &["SunX509", "NewSunX509", "PKIX"],
    ),
    (
        "ssl.trustmanager.algorithm",
        &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"],
    ),
    (
        "ssl.secure.random.implementation",
        &["NativePRNG", "NativePRNGBlocking", "NativePRNGNonBlocking"],
    ),
];
const OBSOLETE_PROTOCOLS: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];

/// A property or store that cannot be used. The message names it, and has no final period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub(crate) String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

/// `ssl.client.auth`
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    #[default]
    None,
    Requested,
    Required,
}

/// Where a key store or trust store comes from.
pub(crate) enum Source {
    /// PEM text in the properties.
    Inline(String),
    PemFile(PathBuf),
    /// JKS or PKCS12. As in Java, the content decides which.
    BinaryFile {
        path: PathBuf,
        password: Option<String>,
    },
}

/// It holds passwords, so it has no `Debug`.
pub(crate) struct Settings {
    pub key_store: Option<Source>,
    pub key_password: Option<String>,
    /// `None` stands for the system's certificate authorities.
    pub trust_store: Option<Source>,
    pub versions: Vec<&'static SupportedProtocolVersion>,
    /// `ssl.protocol=TLSv1.2` keeps a client from offering TLS 1.3.
    pub client_versions: Vec<&'static SupportedProtocolVersion>,
    /// In the order of preference.
    pub cipher_suites: Vec<SupportedCipherSuite>,
    pub verifies_host: bool,
    pub client_auth: ClientAuth,
    pub mapping_rules: MappingRules,
    pub allows_dn_changes: bool,
    pub allows_san_changes: bool,
    /// Enabled protocols and cipher suites that are never negotiated.
    pub warnings: Vec<String>,
}

impl Settings {
    pub fn parse(lookup: Lookup<'_>) -> Result<Settings, ConfigError> {
        let properties = Properties(lookup);
        for (name, equivalent) in JAVA_IMPLEMENTATIONS {
            if let Some(value) = properties.text(name)
                && !equivalent
                    .iter()
                    .any(|known| known.eq_ignore_ascii_case(&value))
            {
                return Err(ConfigError(format!(
                    "{name}={value} selects a Java implementation, which Trialog cannot load. Remove the property"
                )));
            }
        }
        let mut warnings = Vec::new();
        let versions = properties.versions(&mut warnings)?;
        let protocols = [
            ("TLSv1.3", true),
            ("TLSv1.2", false),
            ("TLS", true),
            ("SSL", true),
        ];
        let offers_tls13 = properties.choice("ssl.protocol", &protocols)?;
        let client_versions = versions
            .iter()
            .copied()
            .filter(|version| offers_tls13 || *version == &TLS12);
        let identification = "ssl.endpoint.identification.algorithm";
        let rules = lookup("ssl.principal.mapping.rules");
        let rules = rules.map(|rules| MappingRules::parse(&rules)).transpose();
        let booleans = [("false", false), ("true", true)];
        Ok(Settings {
            key_store: properties.key_store()?,
            key_password: properties.text("ssl.key.password"),
            trust_store: properties.trust_store()?,
            client_versions: client_versions.collect(),
            cipher_suites: properties.cipher_suites(&versions, &mut warnings)?,
            versions,
            verifies_host: properties.choice(identification, &[("https", true), ("", false)])?,
            client_auth: properties.choice(
                "ssl.client.auth",
                &[
                    ("none", ClientAuth::None),
                    ("requested", ClientAuth::Requested),
                    ("required", ClientAuth::Required),
                ],
            )?,
            mapping_rules: rules
                .map_err(|reason| ConfigError(format!("ssl.principal.mapping.rules: {reason}")))?
                .unwrap_or_default(),
            allows_dn_changes: properties.choice("ssl.allow.dn.changes", &booleans)?,
            allows_san_changes: properties.choice("ssl.allow.san.changes", &booleans)?,
            warnings,
        })
    }
}

struct Properties<'a>(Lookup<'a>);

impl Properties<'_> {
    /// Trimmed, as Kafka does with passwords, too. An empty value counts as unset.
    fn text(&self, name: &str) -> Option<String> {
        let value = self.0(name)?;
        Some(value.trim_ascii().to_owned()).filter(|value| !value.is_empty())
    }

    fn list(&self, name: &str) -> Vec<String> {
        let text = self.text(name).unwrap_or_default();
        let items = text
            .split(',')
            .map(str::trim_ascii)
            .filter(|item| !item.is_empty());
        items.map(str::to_owned).collect()
    }

    /// The first choice is the default.
    fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<T, ConfigError> {
        let Some(value) = self.0(name) else {
            return Ok(choices[0].1);
        };
        let found = choices
            .iter()
            .find(|(text, _)| text.eq_ignore_ascii_case(value.trim_ascii()));
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let known = Vec::from_iter(choices.iter().map(|(text, _)| format!("{text:?}")));
            ConfigError(format!(
                "{name}={value} is not supported. Use one of {}",
                known.join(", ")
            ))
        })
    }

    fn versions(
        &self,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
        let names = self.list("ssl.enabled.protocols");
        let mut versions = if names.is_empty() {
            vec![&TLS13, &TLS12]
        } else {
            Vec::new()
        };
        let invalid = |what| {
            ConfigError(format!(
                "ssl.enabled.protocols has {what}. Enable TLSv1.2 or TLSv1.3"
            ))
        };
        for name in names {
            match name.as_str() {
                "TLSv1.3" => versions.push(&TLS13),
                "TLSv1.2" => versions.push(&TLS12),
                name if OBSOLETE_PROTOCOLS.contains(&name) => {
                    warnings.push(format!("ssl.enabled.protocols allows {name}, which is obsolete and never negotiated"));
                }
                name => return Err(invalid(format!("the unknown protocol {name}"))),
            }
        }
        if versions.is_empty() {
            return Err(invalid("only obsolete protocols".to_owned()));
        }
        Ok(versions)
    }

    fn cipher_suites(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        warnings: &mut Vec<String>,
    ) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
        let names = self.list("ssl.cipher.suites");
        if names.is_empty() {
            return Ok(DEFAULT_CIPHER_SUITES.to_vec());
        }
        let (mut suites, mut unsupported) = (Vec::new(), Vec::new());
        for name in names {
            match DEFAULT_CIPHER_SUITES
                .iter()
                .find(|suite| standard_name(suite) == name)
            {
                Some(suite) => suites.push(*suite),
                None => unsupported.push(name),
            }
        }
        if !suites
            .iter()
            .any(|suite| versions.contains(&suite.version()))
        {
            let usable = DEFAULT_CIPHER_SUITES
                .iter()
                .filter(|suite| versions.contains(&suite.version()));
            return Err(ConfigError(format!(
                "ssl.cipher.suites has no suite that Trialog supports with the enabled protocols. Add one of {}",
                Vec::from_iter(usable.map(standard_name)).join(", ")
            )));
        }
        if !unsupported.is_empty() {
            warnings.push(format!(
                "ssl.cipher.suites allows suites that Trialog never negotiates: {}",
                unsupported.join(", ")
            ));
        }
        Ok(suites)
    }

    fn key_store(&self) -> Result<Option<Source>, ConfigError> {
        let inline = match (
            self.text("ssl.keystore.key"),
            self.text("ssl.keystore.certificate.chain"),
        ) {
            (Some(key), Some(chain)) => Some(format!("{key}\n{chain}")),
            (None, None) => None,
            _ => {
                return Err(ConfigError(
                    "ssl.keystore.key and ssl.keystore.certificate.chain must be set together"
                        .to_owned(),
                ));
            }
        };
        self.store("ssl.keystore", "key", inline)
    }

    fn trust_store(&self) -> Result<Option<Source>, ConfigError> {
        let source = self.store(
            "ssl.truststore",
            "certificates",
            self.text("ssl.truststore.certificates"),
        )?;
        // An empty value is usually an unset variable, and must not make every public authority trusted.
        let mut names = ["ssl.truststore.location", "ssl.truststore.certificates"].into_iter();
        match names.find(|name| source.is_none() && self.0(name).is_some()) {
            Some(name) => Err(ConfigError(format!(
                "{name} is empty. Set it, or remove it to trust the system's authorities"
            ))),
            None => Ok(source),
        }
    }

    /// `inline` is the text of the property `{store}.{inline_name}`.
    fn store(
        &self,
        store: &str,
        inline_name: &str,
        inline: Option<String>,
    ) -> Result<Option<Source>, ConfigError> {
        let is_pem = self.choice(
            &format!("{store}.type"),
            &[("JKS", false), ("PKCS12", false), ("PEM", true)],
        )?;
        let path = self.text(&format!("{store}.location")).map(PathBuf::from);
        let password = self.text(&format!("{store}.password"));
        let conflict = match (inline, path) {
            (Some(_), Some(_)) => {
                format!("{store}.{inline_name} and {store}.location are both set. Remove one")
            }
            (Some(_), None) if !is_pem => format!("{store}.{inline_name} needs {store}.type=PEM"),
            (None, None) if password.is_some() => {
                format!("{store}.password is set without {store}.location")
            }
            (None, None) => return Ok(None),
            _ if is_pem && password.is_some() => {
                format!("{store}.password is set, but a PEM store has no password. Remove it")
            }
            (Some(text), None) => return Ok(Some(Source::Inline(text))),
            (None, Some(path)) if is_pem => return Ok(Some(Source::PemFile(path))),
            (None, Some(path)) => return Ok(Some(Source::BinaryFile { path, password })),
        };
        Err(ConfigError(conflict))
    }
}

/// The name that IANA and Java use.
fn standard_name(suite: &SupportedCipherSuite) -> String {
    suite
        .suite()
        .as_str()
        .unwrap_or_default()
        .replace("TLS13_", "TLS_")
}
