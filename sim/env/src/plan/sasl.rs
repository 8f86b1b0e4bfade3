//! SASL on the controller listener, where all nodes log in.

use serde::{Deserialize, Serialize};
use trialog_sasl::Mechanism;
use trialog_sasl::scram::Hash;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::users::{NODE_USER, OTHER_USER, PASSWORD};

use super::Properties;

/// The SASL settings of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sasl {
    /// SCRAM-SHA-256 instead of PLAIN.
    pub scram: bool,
    /// `connections.max.reauth.ms`; 0 for no limit.
    pub session_ms: u32,
}

impl Sasl {
    /// Draws the settings.
    pub fn draw(mut draws: Draws) -> Sasl {
        let scram = draws.one_in(3);
        // Each SCRAM login costs milliseconds of real time.
        let session_ms = draws.pick(if scram {
            &[0, 30_000]
        } else {
            &[3_000, 10_000]
        });
        Sasl { scram, session_ms }
    }

    /// The mechanism of the listener.
    #[must_use]
    pub fn mechanism(self) -> Mechanism {
        match self.scram {
            true => Mechanism::Scram(Hash::Sha256),
            false => Mechanism::Plain,
        }
    }

    /// The broker properties for these settings.
    pub fn properties(self) -> Properties {
        let mechanism = self.mechanism();
        let jaas = format!(
            "{} required username={NODE_USER} password={PASSWORD} user_{NODE_USER}={PASSWORD} user_{OTHER_USER}={PASSWORD};",
            mechanism.login_module()
        );
        let jaas_name = format!("listener.name.controller.{mechanism}.sasl.jaas.config");
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
        let all = [
            ("listener.security.protocol.map", protocols.to_owned()),
            ("sasl.enabled.mechanisms", mechanism.to_string()),
            ("sasl.mechanism.controller.protocol", mechanism.to_string()),
            ("connections.max.reauth.ms", self.session_ms.to_string()),
            (&jaas_name, jaas),
        ];
        let all = all.map(|(name, value)| (name.to_ascii_lowercase(), value));
        all.into_iter().collect()
    }
}
