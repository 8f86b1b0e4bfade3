//! The SASL login of the commands.

use trialog_core::sasl::{Client, Mechanism, Outcome, Properties, Step, jaas};

use super::http::Http;
use super::oauth::Tokens;

/// A client's mechanism and credential.
pub struct Login {
    client: Client,
    tokens: Tokens,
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
        Ok(Login {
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
        let bearer = |source: &_| self.tokens.current(source);
        self.client.step(step, &rand::random(), bearer)
    }
}
