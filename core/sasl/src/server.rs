//! The server of one mechanism on one listener.

use std::collections::BTreeMap;
use std::ops::Deref;

use crate::jaas::Entry;
use crate::jwt::{KeySet, Validator};
use crate::scram::{self, Credential, Hash};
use crate::{
    Entropy, Mechanism, Outcome, Properties, Secret, Step, oauthbearer, plain, require_class,
};

/// Authenticates clients.
#[derive(Clone, Debug)]
pub struct Server(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Plain(BTreeMap<String, Secret>),
    /// With the user of the listener's own JAAS entry.
    Scram(Hash, Option<(String, Credential)>),
    OAuthBearer(Validator, KeySource),
}

/// Where the keys that sign tokens come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySource {
    /// `sasl.oauthbearer.jwks.endpoint.url`
    pub url: String,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`
    pub refresh_ms: u64,
}

impl Server {
    /// Reads the settings of `mechanism`. `jaas` has the listener's entries.
    ///
    /// # Errors
    /// The setting that is missing or cannot be honoured.
    pub fn new(
        mechanism: Mechanism,
        properties: Properties<'_>,
        jaas: &[Entry],
        entropy: &Entropy,
    ) -> Result<Server, String> {
        let handlers = &[
            "plain.internals.PlainServerCallbackHandler",
            "scram.internals.ScramServerCallbackHandler",
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
        ];
        require_class(properties, "sasl.server.callback.handler.class", handlers)?;
        let module = mechanism.login_module();
        let mut entries = jaas.iter().filter(|entry| entry.module == module);
        Ok(Server(match mechanism {
            Mechanism::Plain => {
                let options = entries.rev().flat_map(|entry| &entry.options);
                let users = options.filter_map(|(option, password)| {
                    let user = option.strip_prefix("user_")?;
                    Some((user.to_owned(), Secret::from(password.clone())))
                });
                let users: BTreeMap<_, _> = users.collect();
                if users.is_empty() {
                    return Err(format!(
                        "PLAIN has no users: add a JAAS entry such as `{module} required user_alice=\"PASSWORD\";`"
                    ));
                }
                Kind::Plain(users)
            }
            Mechanism::Scram(hash) => {
                let jaas_user = entries.find_map(|entry| {
                    let (user, password) =
                        entry.option("username").zip(entry.option("password"))?;
                    let iterations = *scram::ITERATIONS.start();
                    let salted = hash.salted_password(password.as_bytes(), entropy, iterations);
                    let credential = hash.credential(&salted.0, entropy, iterations);
                    Some((user.to_owned(), credential))
                });
                Kind::Scram(hash, jaas_user)
            }
            Mechanism::OAuthBearer => oauth(properties)?,
        }))
    }

    /// The endpoint whose keys [`Server::step`] needs, for OAUTHBEARER.
    #[must_use]
    pub fn key_source(&self) -> Option<&KeySource> {
        match &self.0 {
            Kind::OAuthBearer(_, source) => Some(source),
            Kind::Plain(_) | Kind::Scram(..) => None,
        }
    }

    /// Processes one message of a client. `keys` gets the key id of a bearer token.
    pub fn step<K: Deref<Target = KeySet>>(
        &self,
        step: &Step,
        now_ms: i64,
        entropy: &Entropy,
        keys: impl FnOnce(Option<&str>) -> K,
    ) -> Outcome {
        match &self.0 {
            Kind::Plain(passwords) => plain::verify(&step.token.0, passwords),
            Kind::Scram(hash, jaas_user) => scram::serve(*hash, step, jaas_user.as_ref(), entropy),
            Kind::OAuthBearer(validator, _) => {
                let validate = |token: &str| validator.validate(token, now_ms, keys);
                oauthbearer::verify(scram::text(&step.token), validate)
            }
        }
    }
}

fn oauth(properties: Properties<'_>) -> Result<Kind, String> {
    let validators = [
        "oauthbearer.DefaultJwtValidator",
        "oauthbearer.BrokerJwtValidator",
    ];
    require_class(
        properties,
        "sasl.oauthbearer.jwt.validator.class",
        &validators,
    )?;
    let get = |name: &str| {
        properties(&format!("sasl.oauthbearer.{name}")).filter(|value| !value.is_empty())
    };
    let number = |name: &str, default: u32| match get(name) {
        Some(text) => text
            .parse::<u64>()
            .map_err(|_| format!("sasl.oauthbearer.{name} must be 0 or more")),
        None => Ok(default.into()),
    };
    let expected = |claim: &str| {
        let value = get(&format!("expected.{claim}"))
            .filter(|value| value.contains(|c: char| c != ',' && !c.is_ascii_whitespace()));
        let is_optional = get(&format!("allow.unverified.{claim}"))
            .is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        match value.is_some() || is_optional {
            true => Ok(value),
            false => Err(format!(
                "set sasl.oauthbearer.expected.{claim}, or accept tokens with any {claim} by sasl.oauthbearer.allow.unverified.{claim}=true"
            )),
        }
    };
    let source = KeySource {
        url: get("jwks.endpoint.url").ok_or(
            "OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url: Trialog accepts only signed tokens",
        )?,
        refresh_ms: number("jwks.endpoint.refresh.ms", 3_600_000)?,
    };
    let audiences = expected("audience")?.unwrap_or_default();
    let audiences = audiences.split(',').map(str::trim_ascii);
    let skew_ms = number("clock.skew.seconds", 30)?.saturating_mul(1000);
    let validator = Validator {
        issuer: expected("issuer")?,
        audiences: audiences
            .filter(|audience| !audience.is_empty())
            .map(str::to_owned)
            .collect(),
        subject_claim: get("sub.claim.name").unwrap_or_else(|| "sub".to_owned()),
        clock_skew_ms: i64::try_from(skew_ms).unwrap_or(i64::MAX),
    };
    Ok(Kind::OAuthBearer(validator, source))
}
