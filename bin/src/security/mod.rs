//! The I/O around a node's SASL: its threads, randomness, password files, and the endpoints of OAUTHBEARER.

mod oauth;
mod password_file;

use std::collections::BTreeMap;
use std::sync::Arc;

use trialog_base::config::{Channel, Config};
use trialog_base::keyring::{self, Issuer, JaasFile, Keyring};
use trialog_base::time::WallMs;
use trialog_client::security::http::Http;
use trialog_client::security::{Tokens, jaas_file, now_ms};
use trialog_net::sasl::SaslThreads;
use trialog_sasl::jwt::KeySet;
use trialog_sasl::{Mechanism, Step, TokenSource};
use trialog_terminal::exit::Failure;
use trialog_wire::ids::ListenerId;

use self::oauth::Keys;
use self::password_file::PasswordFiles;

/// Reads the node's SASL settings, loads the keys of token issuers, and starts the threads if a listener or a channel has SASL.
pub fn start(config: &Config) -> Result<SaslThreads, Failure> {
    let has_listener = config
        .listeners()
        .iter()
        .any(|listener| listener.protocol.has_sasl());
    if !has_listener && config.channel_mechanism(Channel::Controller).is_none() {
        return Ok(SaslThreads::default());
    }
    let file = jaas_file().map_err(invalid)?;
    let keyring = Keyring::new(config, &file, &rand::random()).map_err(invalid)?;
    let endpoints = Endpoints::new(config, &file, &keyring)?;
    let password_files = PasswordFiles::new(config, &file).map_err(invalid)?;
    SaslThreads::start(Arc::new(move |role, step| {
        let run =
            |step: &Step| keyring.step(role, step, WallMs(now_ms()), &rand::random(), &endpoints);
        password_files.step(role, step, &run)
    }))
    .map_err(|error| Failure::failed(format_args!("cannot start a thread: {error}.")))
}

fn invalid(why: String) -> Failure {
    Failure::config(format_args!("the SASL configuration is invalid: {why}."))
}

/// The OAuth endpoints of a node.
struct Endpoints {
    keys: BTreeMap<ListenerId, Keys>,
    tokens: Vec<(Channel, Tokens)>,
}

impl Endpoints {
    fn new(config: &Config, file: &JaasFile, keyring: &Keyring) -> Result<Endpoints, Failure> {
        let http = |listener: &str| {
            let mechanism = Mechanism::OAuthBearer;
            let property = |name: &str| {
                let value = config.mechanism_property(listener, mechanism, name);
                value.map(str::to_owned)
            };
            let entries =
                keyring::jaas_entries(config, file, listener, mechanism).map_err(invalid)?;
            Ok::<_, Failure>(Http::new(&property, &entries))
        };
        let mut keys = BTreeMap::new();
        for (id, source) in keyring.key_sources() {
            let listener = &config.listeners()[usize::from(id.0)].name;
            keys.insert(id, Keys::load(http(listener)?, source)?);
        }
        let mut tokens = Vec::new();
        for channel in [Channel::InterBroker, Channel::Controller] {
            if config.channel_mechanism(channel) == Some(Mechanism::OAuthBearer)
                && let Some((listener, _)) = config.channel_listener(channel)
            {
                tokens.push((channel, Tokens::new(http(&listener)?)));
            }
        }
        Ok(Endpoints { keys, tokens })
    }
}

impl Issuer for Endpoints {
    fn keys(&self, listener: ListenerId, key_id: Option<&str>) -> Arc<KeySet> {
        self.keys[&listener].current(key_id)
    }

    fn token(&self, channel: Channel, source: &TokenSource) -> Result<String, String> {
        let tokens = self.tokens.iter().find(|(other, _)| *other == channel);
        let (_, tokens) = tokens.expect("each OAUTHBEARER channel has an entry");
        tokens.current(source)
    }
}
