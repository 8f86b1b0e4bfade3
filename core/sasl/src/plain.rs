//! PLAIN (RFC 4616).

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use crate::{OTHER_AUTHORIZATION_ID, Outcome, Secret};

pub(crate) fn request(user: &str, password: &Secret) -> Secret {
    Secret([b"\0", user.as_bytes(), b"\0", &password.0].concat().into())
}

pub(crate) fn verify(token: &[u8], passwords: &BTreeMap<String, Secret>) -> Outcome {
    // As in Kafka, invalid bytes are replaced.
    let text = String::from_utf8_lossy(token);
    let [authorization_id, user, password] = text.splitn(4, '\0').collect::<Vec<_>>()[..] else {
        return Outcome::failed("a PLAIN message must have three parts");
    };
    if user.is_empty() {
        return Outcome::failed("username not specified");
    }
    if password.is_empty() {
        return Outcome::failed("password not specified");
    }
    // Digests have one length, so the comparison does not reveal the password's.
    let known = passwords.get(user);
    let expected = digest(&SHA256, known.map_or(&[], |known| &known.0));
    let given = digest(&SHA256, password.as_bytes());
    if !bool::from(given.as_ref().ct_eq(expected.as_ref())) {
        // An unknown name stays out of the log: it may be a password in the wrong field.
        let reason = match known {
            Some(_) => format!("wrong password for user {user}"),
            None => "unknown user".to_owned(),
        };
        return Outcome::rejected(
            "Authentication failed: Invalid username or password",
            reason,
        );
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Outcome::failed(OTHER_AUTHORIZATION_ID);
    }
    Outcome::done(Secret::default(), user)
}
