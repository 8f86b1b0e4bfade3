//! Security properties: their values for a listener or a mechanism, the channels between nodes, and the settings that are rejected.
//!
//! The driver reads key stores and JAAS entries. The core never acts on the value of a secret, so a recording can omit it.

use trialog_sasl::{Mechanism, url};

use super::table::{self, Kind, Property};
use super::{BrokerKey, Config, Require, SecurityProtocol, broker_key};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const CLIENT_AUTH: &str = "ssl.client.auth";
const JAAS: &str = "sasl.jaas.config";
const PRINCIPAL_BUILDER: &str = "principal.builder.class";

/// A kind of connection to other nodes. It uses the security settings of the listener that it connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// To the inter-broker listener of a broker.
    InterBroker,
    /// To the first of `controller.listener.names`.
    Controller,
}

impl Channel {
    fn mechanism_key(self) -> BrokerKey<String> {
        match self {
            Channel::InterBroker => broker_key::SASL_MECHANISM_INTER_BROKER_PROTOCOL,
            Channel::Controller => broker_key::SASL_MECHANISM_CONTROLLER_PROTOCOL,
        }
    }
}

impl SecurityProtocol {
    /// True for SSL and SASL_SSL.
    #[must_use]
    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// True for SASL_PLAINTEXT and SASL_SSL.
    #[must_use]
    pub fn has_sasl(self) -> bool {
        matches!(
            self,
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl
        )
    }
}

/// A security property, split into its parts: `[listener.name.LISTENER.[MECHANISM.]]PROPERTY`.
pub(super) struct SecurityName<'a> {
    pub listener: Option<&'a str>,
    has_mechanism: bool,
    /// Only Kerberos reads it, and no listener can use Kerberos.
    pub is_kerberos: bool,
    pub row: &'static Property,
}

impl SecurityName<'_> {
    /// `None` for any other property.
    pub fn parse(name: &str) -> Option<SecurityName<'_>> {
        let (listener, rest) = match name.strip_prefix("listener.name.") {
            Some(rest) => rest
                .split_once('.')
                .map(|(listener, rest)| (Some(listener), rest))?,
            None => (None, name),
        };
        let is_mechanism = |prefix: &str| {
            let is_lower = !prefix.contains(|c: char| c.is_ascii_uppercase());
            prefix == "gssapi"
                || (is_lower && Mechanism::parse(&prefix.to_ascii_uppercase()).is_ok())
        };
        let of_mechanism = rest
            .split_once('.')
            .filter(|(prefix, _)| listener.is_some() && is_mechanism(prefix));
        let base = of_mechanism.map_or(rest, |(_, base)| base);
        let is_of_sasl = base.starts_with("sasl.") || base == "connections.max.reauth.ms";
        let is_of_listener = base.starts_with("ssl.") || base == PRINCIPAL_BUILDER;
        let index = table::position(&table::BROKER, base)?;
        (is_of_sasl || (is_of_listener && of_mechanism.is_none())).then(|| SecurityName {
            listener,
            has_mechanism: of_mechanism.is_some(),
            is_kerberos: base.starts_with("sasl.kerberos.") || rest.starts_with("gssapi."),
            row: &table::BROKER[index],
        })
    }
}

impl Config {
    /// The value of `listener.name.LISTENER.NAME`, or else of `NAME`. `None` if neither is set.
    #[must_use]
    pub fn listener_property(&self, listener: &str, name: &str) -> Option<&str> {
        let prefixed = self.prefixed_property(listener, name);
        prefixed.or_else(|| self.set.get(name).map(|value| value.trim_ascii()))
    }

    /// The value of `listener.name.LISTENER.NAME` alone.
    #[must_use]
    pub fn prefixed_property(&self, listener: &str, name: &str) -> Option<&str> {
        let name = format!("listener.name.{listener}.{name}").to_ascii_lowercase();
        self.set.get(&name).map(|value| value.trim_ascii())
    }

    /// As [`Config::listener_property`], but `listener.name.LISTENER.MECHANISM.NAME` comes first. As in Kafka, `sasl.jaas.config` counts
    /// only in that form.
    #[must_use]
    pub fn mechanism_property(
        &self,
        listener: &str,
        mechanism: Mechanism,
        name: &str,
    ) -> Option<&str> {
        let prefixed = self.prefixed_property(listener, &format!("{mechanism}.{name}"));
        prefixed.or_else(|| {
            self.listener_property(listener, name)
                .filter(|_| name != JAAS)
        })
    }

    /// The mechanisms of a SASL listener.
    #[must_use]
    pub fn mechanisms(&self, listener: &str) -> Vec<Mechanism> {
        self.parse_mechanisms(listener).unwrap_or_default()
    }

    /// The name and protocol of the listener that a channel connects to. `None` if this node has no such channel.
    #[must_use]
    pub fn channel_listener(&self, channel: Channel) -> Option<(String, SecurityProtocol)> {
        let name = match channel {
            Channel::InterBroker if !self.roles.broker => return None,
            Channel::InterBroker => self.inter_broker_listener(),
            Channel::Controller => self.controller_listeners.first()?.to_ascii_uppercase(),
        };
        let protocol = *self.protocols().ok()?.get(&name)?;
        Some((name, protocol))
    }

    /// The mechanism with which a channel logs in, if it uses SASL.
    #[must_use]
    pub fn channel_mechanism(&self, channel: Channel) -> Option<Mechanism> {
        let (_, protocol) = self.channel_listener(channel)?;
        let mechanism = Mechanism::parse(self.get(channel.mechanism_key())).ok();
        mechanism.filter(|_| protocol.has_sasl())
    }

    /// The security properties of this node's secured listeners that `dynamic` sets to another value than this file, and that therefore are not in effect. The value of a
    /// secret must not be compared, so each counts as changed if `with_secrets`, and as equal otherwise. Kerberos properties never count.
    #[must_use]
    pub fn security_changes<'a>(
        &self,
        dynamic: &'a super::dynamic::Properties,
        with_secrets: bool,
    ) -> Vec<&'a str> {
        if dynamic.is_empty() {
            return Vec::new();
        }
        let secured = self.secured_listeners();
        let differs = |name: &&str| {
            let Some(parsed) = SecurityName::parse(name).filter(|parsed| !parsed.is_kerberos)
            else {
                return false;
            };
            let in_file = match parsed.listener {
                Some(listener) if secured.iter().any(|it| it.eq_ignore_ascii_case(listener)) => {
                    self.set
                        .get(*name)
                        .map(|value| value.trim_ascii())
                        .or_else(|| self.listener_property(listener, parsed.row.name))
                }
                None if !secured.is_empty() => self.set.get(*name).map(|value| value.trim_ascii()),
                Some(_) | None => return false,
            };
            let mut texts = in_file.into_iter().chain([dynamic[*name].as_str()]);
            if parsed.row.kind == Kind::Password || texts.any(|text| url::is_secret(name, text)) {
                return with_secrets;
            }
            let in_file = match in_file {
                Some(text) => parsed.row.parse(text).ok(),
                None => parsed.row.default().cloned(),
            };
            parsed.row.parse(&dynamic[*name]).ok() != in_file
        };
        dynamic.keys().map(String::as_str).filter(differs).collect()
    }

    /// The property of `dynamic`, if any, that requires client certificates on a TLS listener where this file does not.
    #[must_use]
    pub fn unenforced_client_auth<'a>(
        &self,
        dynamic: &'a super::dynamic::Properties,
    ) -> Option<&'a str> {
        let is_required = |text: &str| text.trim_ascii() == "required";
        let mut listeners = self
            .listeners
            .iter()
            .filter(|listener| listener.protocol.has_tls());
        listeners.find_map(|listener| {
            let prefixed =
                format!("listener.name.{}.{CLIENT_AUTH}", listener.name).to_ascii_lowercase();
            // A SASL_SSL listener obeys only the property with its prefix.
            let general = (!listener.protocol.has_sasl()).then_some(CLIENT_AUTH);
            let names = || std::iter::once(prefixed.as_str()).chain(general);
            let in_file = names().find_map(|name| self.set.get(name));
            // In Kafka, a prefixed property of the file overrides a general dynamic one.
            let name =
                names().find(|name| dynamic.contains_key(*name) || self.set.contains_key(*name))?;
            let (name, stored) = dynamic.get_key_value(name)?;
            (is_required(stored) && !in_file.is_some_and(|text| is_required(text)))
                .then_some(name.as_str())
        })
    }

    /// The listeners with TLS or SASL that this node opens or connects to.
    fn secured_listeners(&self) -> Vec<String> {
        let listeners = self.listeners.iter();
        listeners
            .map(|listener| (listener.name.clone(), listener.protocol))
            .chain(self.channel_listener(Channel::Controller))
            .filter(|(_, protocol)| *protocol != SecurityProtocol::Plaintext)
            .map(|(name, _)| name)
            .collect()
    }

    fn parse_mechanisms(&self, listener: &str) -> Result<Vec<Mechanism>, String> {
        let list = self.listener_property(listener, MECHANISMS);
        let mut mechanisms = Vec::new();
        for name in list.unwrap_or("GSSAPI").split(',') {
            let mechanism = Mechanism::parse(name.trim_ascii())?;
            if !mechanisms.contains(&mechanism) {
                mechanisms.push(mechanism);
            }
        }
        Ok(mechanisms)
    }

    pub(super) fn require_security(&self, require: &mut Require) {
        let secured = self.secured_listeners();
        if secured.is_empty() {
            return;
        }
        for (name, text) in &self.set {
            if let Some(parsed) = SecurityName::parse(name)
                && let Err(error) = parsed.row.parse(text)
            {
                require(false, name, &|| error.message.clone());
            }
        }
        for listener in self.listeners.iter().filter(|it| it.protocol.has_sasl()) {
            if let Err(why) = self.parse_mechanisms(&listener.name) {
                let name = &listener.name;
                require(false, MECHANISMS, &|| {
                    format!("{MECHANISMS} of listener {name}: {why}")
                });
            }
        }
        for channel in [Channel::InterBroker, Channel::Controller] {
            if let Some(why) = self.unusable_mechanism(channel) {
                let name = channel.mechanism_key().name;
                require(false, name, &|| format!("{name}: {why}"));
            }
        }
        for listener in &secured {
            let class = self.listener_property(listener, PRINCIPAL_BUILDER);
            let is_default = class.is_none_or(|class| {
                class
                    == "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"
            });
            require(is_default, PRINCIPAL_BUILDER, &|| {
                format!(
                    "{PRINCIPAL_BUILDER}={} for listener {listener}: Trialog cannot run this Java class; use ssl.principal.mapping.rules",
                    class.unwrap_or_default()
                )
            });
        }
        for (key, feature) in [
            (broker_key::DELEGATION_TOKEN_SECRET_KEY, "delegation tokens"),
            (broker_key::SECURITY_PROVIDERS, "Java security providers"),
        ] {
            let is_unset = self.get(key).is_none_or(str::is_empty);
            require(is_unset, key.name, &|| {
                format!("{key}: {feature} are not supported; remove the property")
            });
        }
    }

    fn unusable_mechanism(&self, channel: Channel) -> Option<String> {
        let listener = self.channel_listener(channel);
        let (listener, _) = listener.filter(|(_, protocol)| protocol.has_sasl())?;
        let mechanism = match Mechanism::parse(self.get(channel.mechanism_key())) {
            Ok(mechanism) => mechanism,
            Err(why) => return Some(why),
        };
        let is_local = self.listeners.iter().any(|local| local.name == listener);
        let enabled = self.parse_mechanisms(&listener).ok()?;
        (is_local && !enabled.contains(&mechanism))
            .then(|| format!("{mechanism} must be in {MECHANISMS} of listener {listener}"))
    }

    /// Warnings about security properties that apply to nothing.
    pub(super) fn security_notes(&self) -> Vec<String> {
        let secured = self.secured_listeners();
        let note = |name: &String| {
            let parsed = SecurityName::parse(name)?;
            let why = match parsed.listener {
                Some(listener) if !secured.iter().any(|it| it.to_ascii_lowercase() == listener) => {
                    format!(
                        "this node has no listener with TLS or SASL whose name in lower case is {listener}"
                    )
                }
                None if secured.is_empty() => "no listener has TLS or SASL".to_owned(),
                _ if parsed.row.name == JAAS && !parsed.has_mechanism => {
                    format!("a node reads only listener.name.LISTENER.MECHANISM.{JAAS}")
                }
                _ => return None,
            };
            Some(format!("{name} has no effect: {why}"))
        };
        self.set.keys().filter_map(note).collect()
    }
}
