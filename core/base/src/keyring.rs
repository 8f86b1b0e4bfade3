//! A node's SASL credentials, and the execution of [`Effect::Sasl`](crate::io::Effect::Sasl).
//!
//! A driver owns the keyring; `Node` never sees it. The driver supplies randomness, key sets and bearer tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use trialog_sasl::jaas::{self, Entry};
use trialog_sasl::jwt::KeySet;
use trialog_sasl::{Client, Entropy, KeySource, Mechanism, Outcome, Server, Step, TokenSource};
use trialog_wire::ids::ListenerId;

use crate::config::{Channel, Config};
use crate::io::SaslRole;
use crate::time::WallMs;

/// The sections of a JAAS file.
pub type JaasFile = BTreeMap<String, Vec<Entry>>;

/// The servers of all SASL listeners, and the clients of both channels.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    servers: BTreeMap<(ListenerId, Mechanism), Server>,
    clients: Vec<(Channel, Result<Client, String>)>,
}

/// The I/O of OAUTHBEARER.
pub trait Issuer {
    /// The keys of a listener's [`KeySource`]. A token has named `key_id`.
    fn keys(&self, listener: ListenerId, key_id: Option<&str>) -> Arc<KeySet>;
    /// A bearer token for this node.
    ///
    /// # Errors
    /// Why there is none.
    fn token(&self, channel: Channel, source: &TokenSource) -> Result<String, String>;
}

impl Keyring {
    /// Reads the JAAS entries and SASL properties.
    ///
    /// # Errors
    /// The listener, and the setting that is missing or cannot be honoured.
    pub fn new(config: &Config, file: &JaasFile, entropy: &Entropy) -> Result<Keyring, String> {
        let mut keyring = Keyring::default();
        for (listener, id) in config.listeners().iter().zip((0..).map(ListenerId)) {
            let name = &listener.name;
            let mechanisms = config.mechanisms(name).into_iter();
            for mechanism in mechanisms.filter(|_| listener.protocol.has_sasl()) {
                let entries = jaas_entries(config, file, name, mechanism)?;
                let properties = properties(config, name, mechanism);
                let server = Client::check_classes(&properties)
                    .and_then(|()| Server::new(mechanism, &properties, &entries, entropy))
                    .map_err(|why| format!("listener {name}: {why}"))?;
                keyring.servers.insert((id, mechanism), server);
            }
        }
        for channel in [Channel::InterBroker, Channel::Controller] {
            let listener = config.channel_listener(channel);
            let Some(((name, _), mechanism)) = listener.zip(config.channel_mechanism(channel))
            else {
                continue;
            };
            let entries = jaas_entries(config, file, &name, mechanism)?;
            let client = Client::new(mechanism, &properties(config, &name, mechanism), &entries)
                .map_err(|why| format!("connections to listener {name} of other nodes: {why}"));
            // A single node opens no connections.
            if let (Err(why), false) = (&client, config.is_standalone()) {
                return Err(why.clone());
            }
            keyring.clients.push((channel, client));
        }
        Ok(keyring)
    }

    /// The endpoints whose keys [`Issuer::keys`] must have.
    pub fn key_sources(&self) -> impl Iterator<Item = (ListenerId, &KeySource)> {
        let servers = self.servers.iter();
        servers.filter_map(|((listener, _), server)| Some((*listener, server.key_source()?)))
    }

    /// Runs one step. `entropy` must be fresh and unpredictable.
    pub fn step(
        &self,
        role: SaslRole,
        step: &Step,
        now: WallMs,
        entropy: &Entropy,
        issuer: &dyn Issuer,
    ) -> Outcome {
        match role {
            SaslRole::Server(listener, mechanism) => match self.servers.get(&(listener, mechanism))
            {
                Some(server) => server.step(step, now.0, entropy, |id| issuer.keys(listener, id)),
                None => Outcome::failed("the mechanism is not enabled"),
            },
            SaslRole::Client(channel) => {
                match self.clients.iter().find(|(other, _)| *other == channel) {
                    Some((_, Ok(client))) => {
                        client.step(step, entropy, |source| issuer.token(channel, source))
                    }
                    Some((_, Err(why))) => Outcome::failed(why),
                    None => Outcome::failed("the channel has no SASL"),
                }
            }
        }
    }
}

/// The JAAS entries of a mechanism, in Kafka's order: the property, the file's `LISTENER.KafkaServer`, its `KafkaServer`.
///
/// # Errors
/// If the property is malformed, or an entry needs a Java class.
pub fn jaas_entries(
    config: &Config,
    file: &JaasFile,
    listener: &str,
    mechanism: Mechanism,
) -> Result<Vec<Entry>, String> {
    let listener = listener.to_ascii_lowercase();
    let entries = match config.mechanism_property(&listener, mechanism, "sasl.jaas.config") {
        Some(line) => vec![jaas::parse_line(line).map_err(|why| {
            let mechanism = mechanism.name().to_ascii_lowercase();
            format!("listener.name.{listener}.{mechanism}.sasl.jaas.config: {why}")
        })?],
        None => {
            let of_listener = file.get(&format!("{listener}.KafkaServer"));
            let section = of_listener.or_else(|| file.get("KafkaServer"));
            section.cloned().unwrap_or_default()
        }
    };
    jaas::require_known(&entries).map_err(|why| format!("listener {listener}: {why}"))?;
    Ok(entries)
}

fn properties(
    config: &Config,
    listener: &str,
    mechanism: Mechanism,
) -> impl Fn(&str) -> Option<String> {
    move |name| {
        let value = config.mechanism_property(listener, mechanism, name);
        value.map(str::to_owned)
    }
}
