//! The users of a simulated cluster, and their credentials.

use trialog_base::config::{Channel, Config};
use trialog_metadata::scram_record;
use trialog_sasl::Mechanism;
use trialog_sasl::scram::ITERATIONS;
use trialog_wire::wire::UserScramCredentialRecord;

/// The user of all nodes.
pub const NODE_USER: &str = "node";
/// Another user with a valid credential.
pub const OTHER_USER: &str = "other";
/// The password of both.
pub const PASSWORD: &str = "simulated";
/// The user of the workload's clients. Nodes and API probes are anonymous super users.
pub const WORKLOAD_USER: &str = "app";

/// The credentials that `trialog format --add-scram` would store for a node with this configuration.
#[must_use]
pub fn scram_credentials(config: &Config) -> Vec<UserScramCredentialRecord> {
    let Some(Mechanism::Scram(hash)) = config.channel_mechanism(Channel::Controller) else {
        return Vec::new();
    };
    let (salt, iterations) = (b"salt", *ITERATIONS.start());
    let salted = hash.salted_password(PASSWORD.as_bytes(), salt, iterations);
    let credential = hash.credential(&salted.0, salt, iterations);
    let record = |user: &'static str| scram_record(user.into(), hash, credential.clone());
    vec![record(NODE_USER), record(OTHER_USER)]
}
