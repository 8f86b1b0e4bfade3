//! The SASL login of the commands.

use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use trialog_sasl::{Client, Mechanism, Outcome, Properties, Step, jaas};

use super::http::Http;
use super::tokens::Tokens;
use super::{PASSWORD_FILE, read_password_file};

/// A client's mechanism and credential.
pub struct Login {
    client: Client,
    tokens: Tokens,
    /// The user name, or the subject of the first token.
    user: OnceLock<String>,
}

impl Login {
    /// Reads the `sasl.*` properties of a client. Without `sasl.jaas.config` it uses `KafkaClient` of the JAAS file.
    pub fn new(properties: Properties<'_>) -> Result<Login, String> {
        let name = properties("sasl.mechanism").unwrap_or_else(|| "GSSAPI".to_owned());
        let mechanism = Mechanism::parse(&name).map_err(|why| format!("sasl.mechanism: {why}"))?;
        let entries = match properties("sasl.jaas.config") {
            Some(line) => {
                vec![jaas::parse_line(&line).map_err(|why| format!("sasl.jaas.config: {why}"))?]
            }
            None => super::jaas_file()?
                .remove("KafkaClient")
                .unwrap_or_default(),
        };
        jaas::require_known(&entries)?;
        Login::with_entries(mechanism, properties, entries)
    }

    /// Logs in with the credential in these JAAS entries.
    pub fn with_entries(
        mechanism: Mechanism,
        properties: Properties<'_>,
        mut entries: Vec<jaas::Entry>,
    ) -> Result<Login, String> {
        for entry in &mut entries {
            // As in a node, `password` applies if the file is unusable. A pod may get a new configuration before it has the file's mount.
            let from_file = entry.option(PASSWORD_FILE).map(read_password_file);
            match from_file {
                Some(Ok(password)) => _ = entry.options.insert("password".to_owned(), password),
                Some(Err(why)) if entry.option("password").is_none() => return Err(why),
                Some(Err(_)) | None => {}
            }
        }
        let module = mechanism.login_module();
        let entry = entries.iter().find(|entry| entry.module == module);
        let user = entry
            .or(entries.first())
            .and_then(|entry| entry.option("username"));
        let user = user.filter(|_| mechanism != Mechanism::OAuthBearer);
        Ok(Login {
            user: user.map_or_else(OnceLock::new, |user| user.to_owned().into()),
            client: Client::new(mechanism, properties, &entries)?,
            tokens: Tokens::new(Http::new(properties, &entries)),
        })
    }

    /// The mechanism for the SaslHandshake request.
    pub fn mechanism(&self) -> Mechanism {
        self.client.mechanism()
    }

    /// Returns the next message, starting from `Step::default()`.
    pub fn step(&self, step: &Step) -> Outcome {
        let bearer = |source: &_| -> Result<String, String> {
            let token = self.tokens.current(source)?;
            if let Some(subject) = subject(&token) {
                self.user.get_or_init(|| subject);
            }
            Ok(token)
        };
        self.client.step(step, &rand::random(), bearer)
    }

    /// The user that logs in, for messages. Unknown for a token that has no readable subject.
    pub fn user(&self) -> Option<&str> {
        self.user.get().map(String::as_str)
    }
}

/// The unverified `sub` claim of a JWT.
fn subject(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims["sub"].as_str().map(str::to_owned)
}
