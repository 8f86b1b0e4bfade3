//! Reads the SCRAM credentials of the image. KIP-554.

use trialog_sasl::scram::Credential;
use trialog_sasl::{Mechanism, Secret};
use trialog_wire::{Str, UserScramCredentialRecord};

use super::Image;

impl Image {
    /// Whether `user` has a credential for any SCRAM mechanism.
    #[must_use]
    pub fn has_scram_user(&self, user: &Str) -> bool {
        let mut credentials = self
            .scram
            .range((user.clone(), i8::MIN)..=(user.clone(), i8::MAX));
        credentials.next().is_some()
    }

    /// The credential of `user`, if `mechanism` is a SCRAM mechanism.
    #[must_use]
    pub fn scram_credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential> {
        let Mechanism::Scram(hash) = mechanism else {
            return None;
        };
        let record = self.scram.get(&(Str::from(user.to_owned()), hash.code()))?;
        Some(Credential {
            salt: Secret(record.salt.clone()),
            stored_key: Secret(record.stored_key.clone()),
            server_key: Secret(record.server_key.clone()),
            iterations: record.iterations,
        })
    }
}

/// The record that stores a credential.
#[must_use]
pub fn scram_record(
    name: Str,
    hash: trialog_sasl::scram::Hash,
    credential: Credential,
) -> UserScramCredentialRecord {
    UserScramCredentialRecord {
        name,
        mechanism: hash.code(),
        salt: credential.salt.0,
        stored_key: credential.stored_key.0,
        server_key: credential.server_key.0,
        iterations: credential.iterations,
        ..Default::default()
    }
}
