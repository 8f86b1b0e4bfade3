//! SASL for both ends of a connection: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628), configured as in Kafka.
//!
//! [`Server::step`] and [`Client::step`] are pure functions from one message to the next. The caller keeps the state between them, and
//! supplies the time, the randomness and the contents of files. No error and no `Debug` output contains a secret.
#![forbid(unsafe_code)]

mod client;
pub mod jaas;
pub mod jwt;
mod oauthbearer;
mod plain;
pub mod scram;
mod server;
#[cfg(test)]
mod tests;
pub mod url;

use std::fmt;

use bytes::Bytes;

pub use client::{Client, TokenSource};
pub use server::{KeySource, Server};

/// Returns the value of a property, if it is set.
pub type Properties<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Unpredictable bytes for a nonce or a salt.
pub type Entropy = [u8; 24];

/// A supported SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// A password, sent as it is.
    Plain,
    /// A proof that the client knows a password.
    Scram(scram::Hash),
    /// A signed token.
    OAuthBearer,
}

impl Mechanism {
    /// All of them.
    pub const ALL: [Mechanism; 4] = [
        Mechanism::Plain,
        Mechanism::Scram(scram::Hash::Sha256),
        Mechanism::Scram(scram::Hash::Sha512),
        Mechanism::OAuthBearer,
    ];

    /// The registered name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(scram::Hash::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(scram::Hash::Sha512) => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Parses a name, which must be in upper case.
    ///
    /// # Errors
    /// A sentence that lists the supported mechanisms.
    pub fn parse(name: &str) -> Result<Mechanism, String> {
        let known = Mechanism::ALL
            .into_iter()
            .find(|known| known.name() == name);
        known.ok_or_else(|| {
            let name = match name {
                "GSSAPI" => "Kerberos (GSSAPI, which is Kafka's default)".to_owned(),
                _ => format!("the mechanism {name:?}"),
            };
            format!(
                "{name} is not supported: use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
            )
        })
    }

    /// The JAAS login module that holds the mechanism's options.
    #[must_use]
    pub fn login_module(self) -> &'static str {
        match self {
            Mechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Mechanism::OAuthBearer => {
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
            }
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Bytes that must not be logged or recorded.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub Bytes);

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{} hidden bytes]", self.0.len())
    }
}

/// The input of one step of an exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The other side's latest message. Empty in a client's first step.
    pub token: Secret,
    /// From the previous [`Outcome::Continue`]. Empty in the first step.
    pub state: Secret,
    /// For a SCRAM server.
    pub lookup: Lookup,
}

/// The result of the lookup that [`Outcome::NeedCredential`] requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Lookup {
    /// There was no lookup yet.
    #[default]
    Pending,
    /// The credential in the metadata, if there is one.
    Stored(Option<scram::Credential>),
    /// The node is a controller without current metadata. It must vote before it can load any credential, so it accepts only the user of the
    /// listener's JAAS entry.
    Starting,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Send `token`, and run the next step with the reply and `state`.
    Continue {
        /// The next message.
        token: Secret,
        /// For [`Step::state`].
        state: Secret,
    },
    /// Repeat the step with this user's SCRAM credential.
    NeedCredential {
        /// The name that the client claims.
        user: String,
    },
    /// The client is authenticated.
    Done {
        /// A server's last message.
        token: Secret,
        /// The user's name. Empty on a client.
        principal: String,
        /// When the credential expires, in milliseconds since 1970.
        expires_ms: Option<i64>,
    },
    /// The exchange has failed.
    Failed {
        /// For the other side. It does not reveal whether a user exists.
        message: String,
        /// For the log.
        reason: String,
        /// Send `message` as a challenge first, and fail the reply (RFC 7628, section 3.2.3).
        is_challenge: bool,
    },
}

impl Outcome {
    /// A failure whose reason the other side may see.
    #[must_use]
    pub fn failed(reason: impl Into<String>) -> Outcome {
        let reason = reason.into();
        Outcome::rejected(format!("Authentication failed: {reason}"), reason)
    }

    fn rejected(message: impl Into<String>, reason: impl Into<String>) -> Outcome {
        Outcome::Failed {
            message: message.into(),
            reason: reason.into(),
            is_challenge: false,
        }
    }

    fn done(token: Secret, principal: &str) -> Outcome {
        Outcome::Done {
            token,
            principal: principal.to_owned(),
            expires_ms: None,
        }
    }
}

/// Kafka's reason for rejecting a client that wants to act as another user.
const OTHER_AUTHORIZATION_ID: &str =
    "Client requested an authorization id that is different from username";

/// Rejects a property that names a Java class other than those whose behaviour is built in. `known` omits Kafka's package prefix.
fn require_class(properties: Properties<'_>, name: &str, known: &[&str]) -> Result<(), String> {
    let Some(class) = properties(name).filter(|class| !class.is_empty()) else {
        return Ok(());
    };
    match class.strip_prefix("org.apache.kafka.common.security.") {
        Some(class) if known.contains(&class) => Ok(()),
        _ => Err(format!(
            "{name}={class}: Trialog cannot run this Java class; remove the property to use the built-in behaviour"
        )),
    }
}
