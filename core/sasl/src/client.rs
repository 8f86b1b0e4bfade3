//! The client of one mechanism: a node that connects to another, or a command.

use std::collections::BTreeMap;

use crate::jaas::Entry;
use crate::scram::{self, Hash};
use crate::{
    Entropy, Mechanism, Outcome, Properties, Secret, Step, oauthbearer, plain, require_class,
};

/// Logs in to a server.
#[derive(Clone, Debug)]
pub struct Client(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Plain(String, Secret),
    Scram(Hash, String, Secret),
    /// With the SASL extensions.
    OAuthBearer(TokenSource, BTreeMap<String, String>),
}

/// Where a bearer token comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSource {
    /// A `file:` URL whose content is the token.
    File(String),
    /// The client credentials grant of RFC 6749.
    Endpoint {
        /// `sasl.oauthbearer.token.endpoint.url`
        url: String,
        /// The client's id at the issuer.
        client_id: String,
        /// Its secret.
        client_secret: Secret,
        /// The requested scope.
        scope: Option<String>,
    },
}

impl Client {
    /// Reads the settings of `mechanism`.
    ///
    /// # Errors
    /// The setting that is missing or cannot be honoured.
    pub fn new(
        mechanism: Mechanism,
        properties: Properties<'_>,
        jaas: &[Entry],
    ) -> Result<Client, String> {
        Client::check_classes(properties)?;
        let module = mechanism.login_module();
        // Java's PLAIN and SCRAM modules are interchangeable in a client.
        let matching = jaas.iter().find(|entry| entry.module == module);
        let entry = matching.or(jaas.first());
        let option = |name: &str| entry.and_then(|entry| entry.option(name));
        let user = || {
            if option("tokenauth").is_some_and(|flag| flag.eq_ignore_ascii_case("true")) {
                return Err("delegation tokens (tokenauth=true) are not supported".to_owned());
            }
            match option("username").zip(option("password")) {
                Some((user, password)) => Ok((user.to_owned(), Secret::from(password.to_owned()))),
                None => Err(format!(
                    "{mechanism} needs a JAAS entry such as `{module} required username=\"NAME\" password=\"PASSWORD\";`"
                )),
            }
        };
        Ok(Client(match mechanism {
            Mechanism::Plain => user().map(|(user, password)| Kind::Plain(user, password))?,
            Mechanism::Scram(hash) => {
                user().map(|(user, password)| Kind::Scram(hash, user, password))?
            }
            Mechanism::OAuthBearer => {
                let options = entry.into_iter().flat_map(|entry| &entry.options);
                let extensions = options.filter_map(|(name, value)| {
                    Some((name.strip_prefix("extension_")?.to_owned(), value.clone()))
                });
                Kind::OAuthBearer(token_source(properties, &option)?, extensions.collect())
            }
        }))
    }

    /// Rejects the Java classes that would change how a client logs in.
    ///
    /// # Errors
    /// The property and the class.
    pub fn check_classes(properties: Properties<'_>) -> Result<(), String> {
        let known: [(&str, &[&str]); 4] = [
            ("sasl.client.callback.handler.class", &[]),
            ("sasl.login.class", &[]),
            (
                "sasl.login.callback.handler.class",
                &[
                    "oauthbearer.OAuthBearerLoginCallbackHandler",
                    "oauthbearer.secured.OAuthBearerLoginCallbackHandler",
                ],
            ),
            (
                "sasl.oauthbearer.jwt.retriever.class",
                &[
                    "oauthbearer.DefaultJwtRetriever",
                    "oauthbearer.ClientCredentialsJwtRetriever",
                    "oauthbearer.FileJwtRetriever",
                ],
            ),
        ];
        known
            .into_iter()
            .try_for_each(|(name, classes)| require_class(properties, name, classes))
    }

    /// The mechanism for the SaslHandshake request.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        match self.0 {
            Kind::Plain(..) => Mechanism::Plain,
            Kind::Scram(hash, ..) => Mechanism::Scram(hash),
            Kind::OAuthBearer(..) => Mechanism::OAuthBearer,
        }
    }

    /// Returns the next message, starting from `Step::default()`. `bearer` fetches a token for OAUTHBEARER.
    pub fn step(
        &self,
        step: &Step,
        entropy: &Entropy,
        bearer: impl FnOnce(&TokenSource) -> Result<String, String>,
    ) -> Outcome {
        let send = |token| Outcome::Continue {
            token,
            state: "sent".to_owned().into(),
        };
        let is_first = step.state.0.is_empty();
        match &self.0 {
            Kind::Scram(hash, user, password) => {
                scram::log_in(*hash, step, user, password, entropy)
            }
            Kind::Plain(user, password) if is_first => send(plain::request(user, password)),
            Kind::OAuthBearer(source, extensions) if is_first => match bearer(source) {
                Ok(token) => send(oauthbearer::request(&token, extensions)),
                Err(reason) => Outcome::failed(reason),
            },
            _ if step.token.0.is_empty() => Outcome::done(Secret::default(), ""),
            // The server's challenge is an error. It fails the exchange with the same text after this acknowledgement.
            Kind::OAuthBearer(..) if step.state.0 == "sent" => Outcome::Continue {
                token: "\x01".to_owned().into(),
                state: "rejected".to_owned().into(),
            },
            _ => Outcome::failed("the server sent an unexpected challenge"),
        }
    }
}

fn token_source<'a>(
    properties: Properties<'_>,
    option: &dyn Fn(&str) -> Option<&'a str>,
) -> Result<TokenSource, String> {
    let get = |name: &str| {
        properties(&format!("sasl.oauthbearer.{name}")).filter(|value| !value.is_empty())
    };
    let url = get("token.endpoint.url").ok_or(
        "OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url: Trialog creates no unsigned tokens",
    )?;
    if url.starts_with("file:") {
        return Ok(TokenSource::File(url));
    }
    if get("assertion.file").is_some() || get("assertion.private.key.file").is_some() {
        return Err("sasl.oauthbearer.assertion.* is not supported: use a client secret, or a file: URL with a token".to_owned());
    }
    let either = |name, legacy| get(name).or_else(|| option(legacy).map(str::to_owned));
    let client_id = either("client.credentials.client.id", "clientId");
    let secret = either("client.credentials.client.secret", "clientSecret");
    let (client_id, secret) = client_id.zip(secret).ok_or(
        "the token endpoint needs sasl.oauthbearer.client.credentials.client.id and sasl.oauthbearer.client.credentials.client.secret",
    )?;
    Ok(TokenSource::Endpoint {
        url,
        client_id,
        client_secret: secret.into(),
        scope: either("scope", "scope"),
    })
}
