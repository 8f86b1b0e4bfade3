//! The messages of OAUTHBEARER (RFC 7628). Extensions are accepted and ignored, as by Kafka's own validator.

use std::collections::BTreeMap;

use crate::jwt::Claims;
use crate::scram::split_gs2_header;
use crate::{OTHER_AUTHORIZATION_ID, Outcome, Secret};

pub(crate) fn request(token: &str, extensions: &BTreeMap<String, String>) -> Secret {
    let extensions: String = extensions
        .iter()
        .map(|(key, value)| format!("{key}={value}\x01"))
        .collect();
    format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01").into()
}

/// `validate` checks the bearer token.
pub(crate) fn verify(
    message: &str,
    validate: impl FnOnce(&str) -> Result<Claims, String>,
) -> Outcome {
    let Some((authorization_id, token)) = parse(message) else {
        return Outcome::failed("the OAUTHBEARER message is malformed");
    };
    match validate(token) {
        Ok(claims) if authorization_id.is_some_and(|id| id != claims.subject) => {
            Outcome::failed(OTHER_AUTHORIZATION_ID)
        }
        Ok(claims) => Outcome::Done {
            token: Secret::default(),
            principal: claims.subject,
            expires_ms: Some(claims.expires_ms),
        },
        Err(reason) => Outcome::Failed {
            message: serde_json::json!({ "status": "invalid_token", "reason": reason }).to_string(),
            reason,
            is_challenge: true,
        },
    }
}

fn parse(message: &str) -> Option<(Option<String>, &str)> {
    let (authorization_id, rest) = split_gs2_header(message)?;
    let pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?;
    let mut pairs = pairs.split('\x01');
    let (scheme, token) = pairs
        .find_map(|pair| pair.strip_prefix("auth="))?
        .split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| (authorization_id, token.trim_ascii_start()))
}
