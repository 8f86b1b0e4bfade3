//! The TLS configuration of one listener or client, and its replacement when a store's file changes.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, Error, RootCertStore, ServerConfig, SignatureScheme};

use crate::certificate::{Certificate, date};
use crate::failure::{Failure, FailureKind, explain_certificate};
use crate::session::{ServerConfigs, Session};
use crate::settings::{ClientAuth, ConfigError, Lookup, Settings};
use crate::store::Store;
use crate::verifier::Verifier;

/// The uses of a listener's settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct Listener<'a> {
    /// Properties with the prefix `listener.name.<name in lower case>.` override the others.
    pub name: &'a str,
    /// The protocol is SASL_SSL. As in Kafka, `ssl.client.auth` then counts only with the listener's prefix.
    pub uses_sasl: bool,
    /// The node accepts connections with these settings.
    pub accepts: bool,
    /// The node connects to other nodes with these settings.
    pub connects: bool,
    /// As in Kafka, the inter-broker listener must trust its own certificate.
    pub is_inter_broker: bool,
}

/// The result of [`Context::reload`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reload {
    /// The files have the content that is in use.
    Unchanged,
    /// New sessions use the new content.
    Replaced,
    /// The files have changed but cannot be used. The previous content stays in use.
    Rejected(ConfigError),
}

/// Creates the sessions of one listener or client.
pub struct Context {
    settings: Settings,
    accepts: bool,
    connects: bool,
    current: Mutex<Arc<Loaded>>,
}

/// The content of the key store and the trust store.
type Contents = [Option<Vec<u8>>; 2];

struct Loaded {
    contents: Contents,
    keys: Arc<Keys>,
    /// Why other keys of the store are not used.
    skipped_keys: Vec<ConfigError>,
    /// `None` for a listener that verifies no peer.
    verifier: Option<Arc<Verifier>>,
    server: Option<ServerConfigs>,
    client: Option<Arc<ClientConfig>>,
}

impl Context {
    /// For a client's properties.
    pub fn client(lookup: Lookup<'_>) -> Result<Context, ConfigError> {
        Context::new(Settings::parse(lookup)?, false, true)
    }

    /// For one listener in a node's properties.
    pub fn listener(listener: Listener<'_>, lookup: Lookup<'_>) -> Result<Context, ConfigError> {
        let prefix = format!("listener.name.{}.", listener.name.to_ascii_lowercase());
        let prefixed = |name: &str| lookup(&format!("{prefix}{name}"));
        let mut settings = Settings::parse(&|name| prefixed(name).or_else(|| lookup(name)))?;
        if listener.uses_sasl {
            // The principal comes from SASL.
            settings.mapping_rules = Default::default();
            if listener.accepts
                && settings.client_auth != ClientAuth::None
                && prefixed("ssl.client.auth").is_none()
            {
                settings.client_auth = ClientAuth::None;
                settings.warnings.push(format!(
                    "ssl.client.auth does not apply to SASL_SSL listeners, as in Kafka. To verify client certificates there, set {prefix}ssl.client.auth"
                ));
            }
        }
        if listener.accepts
            && settings.client_auth != ClientAuth::None
            && settings.trust_store.is_none()
        {
            return Err(ConfigError("ssl.client.auth has no trust store, so any public authority could issue a client certificate. Set ssl.truststore.location".to_owned()));
        }
        if listener.accepts && settings.key_store.is_none() {
            return Err(ConfigError("it has no certificate. Set ssl.keystore.location, or ssl.keystore.key and ssl.keystore.certificate.chain".to_owned()));
        }
        let context = Context::new(settings, listener.accepts, listener.connects)?;
        if listener.is_inter_broker {
            context.current().check_trusts_itself()?;
        }
        Ok(context)
    }

    fn new(settings: Settings, accepts: bool, connects: bool) -> Result<Context, ConfigError> {
        let loaded = Loaded::new(&settings, read_stores(&settings)?, accepts, connects)?;
        let current = Mutex::new(Arc::new(loaded));
        Ok(Context {
            settings,
            accepts,
            connects,
            current,
        })
    }

    /// Warnings for the operator about the settings and the certificate. The messages have no final period.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let current = self.current();
        let invalid = current.keys.check_validity().err();
        self.settings
            .warnings
            .iter()
            .cloned()
            .chain(
                current
                    .skipped_keys
                    .iter()
                    .chain(&invalid)
                    .map(ToString::to_string),
            )
            .collect()
    }

    /// The subject and expiry of each own certificate, for the log.
    #[must_use]
    pub fn certificates(&self) -> String {
        let describe = |certificate: Certificate<'_>| {
            format!(
                "{:?}, valid until {}",
                certificate.name,
                date(certificate.not_after)
            )
        };
        Vec::from_iter(self.current().keys.certificates().map(describe)).join("; ")
    }

    /// The subject of this side's first certificate, in RFC 2253 notation.
    #[must_use]
    pub fn subject(&self) -> Option<String> {
        let current = self.current();
        let mut certificates = current.keys.certificates();
        certificates.next().map(|certificate| certificate.name)
    }

    /// The server side of a new connection.
    pub fn accept(&self) -> Result<Session, Failure> {
        let current = self.current();
        let configs = current.server.clone().ok_or(Error::General(
            "these settings accept no connections".to_owned(),
        ));
        configs
            .and_then(|configs| Session::server(configs, current.verifier.clone()))
            .map_err(|error| Failure::explain(&error, None))
    }

    /// The client side of a new connection to `host`, which is a name or an IP address.
    pub fn connect(&self, host: &str) -> Result<Session, Failure> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            Failure::new(
                FailureKind::Untrusted,
                format!("no certificate can be valid for the host name {host:?}"),
            )
        })?;
        let config = self.current().client.clone().ok_or(Error::General(
            "these settings open no connections".to_owned(),
        ));
        let connection = config.and_then(|config| ClientConnection::new(config, name));
        Ok(Session::new(
            connection
                .map_err(|error| Failure::explain(&error, None))?
                .into(),
            None,
        ))
    }

    /// The configuration for a library that drives rustls itself. `None` for a listener that opens
    /// no connections. [`Failure::of_rustls`] explains the library's errors.
    #[must_use]
    pub fn client_config(&self) -> Option<ClientConfig> {
        self.current().client.as_deref().cloned()
    }

    /// Reads the stores' files, and uses their content if it has changed and is valid. Open sessions are not affected. This blocks.
    pub fn reload(&self) -> Reload {
        self.try_reload().unwrap_or_else(Reload::Rejected)
    }

    fn try_reload(&self) -> Result<Reload, ConfigError> {
        let (old, contents) = (self.current(), read_stores(&self.settings)?);
        if contents == old.contents {
            return Ok(Reload::Unchanged);
        }
        let new = Loaded::new(&self.settings, contents, self.accepts, self.connects)?;
        if new.contents[0] != old.contents[0] {
            new.keys.check_validity()?;
            new.keys.check_replaces(&old.keys, &self.settings)?;
        }
        // Otherwise one bad file could isolate this node from the others.
        if self.connects && old.check_trusts_itself().is_ok() {
            new.check_trusts_itself()?;
        }
        *self.lock() = Arc::new(new);
        Ok(Reload::Replaced)
    }

    fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Arc<Loaded>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").finish_non_exhaustive()
    }
}

/// Rejects every server. It is for a library that requires a configuration even for plaintext.
#[must_use]
pub fn config_without_trust() -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports them")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth()
}

#[expect(
    deprecated,
    reason = "`ring` has no post-quantum key exchange, but it compiles much faster than the provider that has"
)]
pub(crate) fn provider() -> CryptoProvider {
    CryptoProvider {
        // A client sends a key share for the first group. P-384 takes ten times the CPU of the others.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring::default_provider()
    }
}

fn stores(settings: &Settings) -> [Option<Store<'_>>; 2] {
    [
        settings
            .key_store
            .as_ref()
            .map(|source| Store("ssl.keystore", source)),
        settings
            .trust_store
            .as_ref()
            .map(|source| Store("ssl.truststore", source)),
    ]
}

fn read_stores(settings: &Settings) -> Result<Contents, ConfigError> {
    let [keys, trusted] = stores(settings).map(|store| store.map(Store::read).transpose());
    Ok([keys?, trusted?])
}

impl Loaded {
    /// Sessions are never resumed, so that every connection is verified against the current trust store and time.
    fn new(
        settings: &Settings,
        contents: Contents,
        accepts: bool,
        connects: bool,
    ) -> Result<Loaded, ConfigError> {
        let provider = Arc::new(CryptoProvider {
            cipher_suites: settings.cipher_suites.clone(),
            ..provider()
        });
        let [key_store, trust_store] = stores(settings);
        let keys = key_store
            .zip(contents[0].as_ref())
            .map(|(store, content)| store.keys(content, settings.key_password.as_deref()));
        let (keys, skipped_keys) = keys.transpose()?.unwrap_or_default();
        let trusted = match trust_store.zip(contents[1].as_ref()) {
            Some((store, content)) => Some(store.trusted(content)?),
            None if connects || settings.client_auth != ClientAuth::None => {
                Some(rustls_native_certs::load_native_certs().certs)
            }
            None => None,
        };
        let verifier = trusted
            .map(|trusted| Verifier::new(trusted, settings, &provider).map(Arc::new))
            .transpose()?;
        let no_suite = |_| {
            ConfigError("ssl.protocol, ssl.enabled.protocols and ssl.cipher.suites have no protocol version in common".to_owned())
        };
        let mut loaded = Loaded {
            contents,
            keys: Arc::new(Keys(keys)),
            skipped_keys,
            verifier,
            server: None,
            client: None,
        };
        if accepts {
            let config = |groups: &[_]| {
                let provider = CryptoProvider {
                    kx_groups: groups.to_vec(),
                    ..CryptoProvider::clone(&provider)
                };
                loaded.server_config(settings, provider).map_err(no_suite)
            };
            loaded.server = Some(ServerConfigs {
                preferred: config(&[X25519, SECP256R1])?,
                fallback: config(&[SECP384R1])?,
            });
        }
        if let Some(verifier) = loaded.verifier.clone().filter(|_| connects) {
            let builder = ClientConfig::builder_with_provider(provider);
            let builder = builder
                .with_protocol_versions(&settings.client_versions)
                .map_err(no_suite)?;
            let builder = builder
                .dangerous()
                .with_custom_certificate_verifier(verifier);
            let mut config = builder.with_client_cert_resolver(loaded.keys.clone());
            config.resumption = Resumption::disabled();
            loaded.client = Some(Arc::new(config));
        }
        Ok(loaded)
    }

    fn server_config(
        &self,
        settings: &Settings,
        provider: CryptoProvider,
    ) -> Result<Arc<ServerConfig>, Error> {
        let builder = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&settings.versions)?;
        let builder = match self.verifier.clone() {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(self.keys.clone());
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    fn check_trusts_itself(&self) -> Result<(), ConfigError> {
        let Some(verifier) = &self.verifier else {
            return Ok(());
        };
        for (key, certificate) in self.keys.0.iter().zip(self.keys.certificates()) {
            let reason = match verifier.verify_node(&key.cert[0], &key.cert[1..], UnixTime::now()) {
                Ok(()) => continue,
                Err(Error::InvalidCertificate(error)) => explain_certificate(&error).1,
                Err(error) => format!("is invalid: {error}"),
            };
            return Err(ConfigError(format!(
                "other nodes would reject the certificate {:?}: it {reason}",
                certificate.name
            )));
        }
        Ok(())
    }
}

/// The keys of a key store. Each chain starts with a certificate that parses.
struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    fn certificates(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.0
            .iter()
            .filter_map(|key| Certificate::parse(&key.cert[0]).ok())
    }

    fn check_validity(&self) -> Result<(), ConfigError> {
        self.certificates().try_for_each(|certificate| {
            let explain = |error| {
                ConfigError(format!(
                    "the certificate {:?} {}",
                    certificate.name,
                    explain_certificate(&error).1
                ))
            };
            certificate.check_validity(UnixTime::now()).map_err(explain)
        })
    }

    /// ACLs depend on the subject, and clients on the host names.
    fn check_replaces(&self, old: &Keys, settings: &Settings) -> Result<(), ConfigError> {
        for old in old.certificates() {
            let mut successors = Vec::from_iter(self.certificates());
            successors.retain(|new| {
                settings.allows_dn_changes || new.name.eq_ignore_ascii_case(&old.name)
            });
            let name = &old.name;
            if successors.is_empty() {
                return Err(ConfigError(format!(
                    "the new certificate's subject is not {name:?}, and ssl.allow.dn.changes is false"
                )));
            }
            if !settings.allows_san_changes
                && !successors
                    .iter()
                    .any(|new| new.has_alternative_names_of(&old))
            {
                return Err(ConfigError("the new certificate lacks a subject alternative name of the old one, and ssl.allow.san.changes is false".to_owned()));
            }
        }
        Ok(())
    }

    fn usable(&self, schemes: &[SignatureScheme]) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.0
            .iter()
            .filter(move |key| key.key.choose_scheme(schemes).is_some())
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // With an unusable key, rustls reports the incompatibility.
        self.usable(hello.signature_schemes())
            .chain(&self.0)
            .next()
            .cloned()
    }
}

impl ResolvesClientCert for Keys {
    /// Prefers a key from an authority that the server names. Any other is sent too, so that the server's log says what is wrong with it.
    fn resolve(
        &self,
        authorities: &[&[u8]],
        schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        let is_named = |key: &&Arc<CertifiedKey>| {
            let mut chain = key
                .cert
                .iter()
                .filter_map(|certificate| Certificate::parse(certificate).ok());
            chain.any(|certificate| authorities.contains(&certificate.issuer.encoded))
        };
        self.usable(schemes)
            .filter(is_named)
            .chain(self.usable(schemes))
            .next()
            .cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}
