//! Validates signed JSON Web Tokens (RFC 7519) against a key set (RFC 7517). Unsigned tokens and shared secrets are never accepted.

use std::ops::Deref;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// The public keys of a token issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that may use it.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl KeySet {
    /// Parses a JWKS document, and skips the keys that cannot verify a supported signature.
    ///
    /// # Errors
    /// If it is malformed. A set without keys is valid: the issuer has withdrawn them all.
    pub fn parse(json: &[u8]) -> Result<KeySet, String> {
        let document: Value = serde_json::from_slice(json).map_err(|_| "it is not JSON")?;
        let keys = document["keys"].as_array().ok_or("it has no `keys`")?;
        Ok(KeySet(keys.iter().filter_map(Key::parse).collect()))
    }

    /// True if no token can be valid.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if a key has this id.
    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Key> {
        let bytes = |name: &str| decode(key[name].as_str()?);
        let integer = |name| Some(bytes(name)?.into_iter().skip_while(|b| *b == 0).collect());
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        if key["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let material = match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => Material::Rsa {
                n: integer("n")?,
                e: integer("e")?,
            },
            ("EC", Some("P-256")) => Material::P256(point()?),
            ("EC", Some("P-384")) => Material::P384(point()?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x")?),
            _ => return None,
        };
        Some(Key {
            id: key["kid"].as_str().map(str::to_owned),
            algorithm: key["alg"].as_str().map(str::to_owned),
            material,
        })
    }

    fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        if self
            .algorithm
            .as_ref()
            .is_some_and(|key_algorithm| key_algorithm != algorithm)
        {
            return false;
        }
        let (scheme, key): (&dyn signature::VerificationAlgorithm, _) =
            match (&self.material, algorithm) {
                (Material::P256(key), "ES256") => (&signature::ECDSA_P256_SHA256_FIXED, key),
                (Material::P384(key), "ES384") => (&signature::ECDSA_P384_SHA384_FIXED, key),
                (Material::Ed25519(key), "EdDSA") => (&signature::ED25519, key),
                (Material::Rsa { n, e }, _) => {
                    let scheme = match algorithm {
                        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                        _ => return false,
                    };
                    let key = RsaPublicKeyComponents { n, e };
                    return key.verify(scheme, message, signed).is_ok();
                }
                _ => return false,
            };
        let key = UnparsedPublicKey::new(scheme, key);
        key.verify(message, signed).is_ok()
    }
}

/// The requirements for a token's claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Validator {
    /// `None` accepts any.
    pub issuer: Option<String>,
    /// The token must name one of these, unless there are none.
    pub audiences: Vec<String>,
    pub subject_claim: String,
    pub clock_skew_ms: i64,
}

pub(crate) struct Claims {
    pub subject: String,
    pub expires_ms: i64,
}

impl Validator {
    /// `keys` gets the token's key id. An error quotes nothing of the token.
    pub fn validate<K: Deref<Target = KeySet>>(
        &self,
        token: &str,
        now_ms: i64,
        keys: impl FnOnce(Option<&str>) -> K,
    ) -> Result<Claims, String> {
        const MALFORMED: &str = "the token is not a signed JWT";
        let (message, signed) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = message.split_once('.').ok_or(MALFORMED)?;
        let signed = decode(signed).filter(|signed| !signed.is_empty());
        let (header, signed) = json(header).zip(signed).ok_or(MALFORMED)?;
        let algorithm = header["alg"].as_str().ok_or(MALFORMED)?;
        if !header["crit"].is_null() {
            return Err("the token has a critical header that is not supported".to_owned());
        }
        let id = header["kid"].as_str();
        let keys = keys(id);
        let mut candidates = keys
            .0
            .iter()
            .filter(|key| id.is_none() || key.id.as_deref() == id);
        if !candidates.any(|key| key.verifies(algorithm, message.as_bytes(), &signed)) {
            return Err("no key of the JWKS endpoint has signed the token".to_owned());
        }
        Ok(self.check(&json(claims).ok_or(MALFORMED)?, now_ms)?)
    }

    fn check(&self, claims: &Value, now_ms: i64) -> Result<Claims, &'static str> {
        let expires_ms = time(&claims["exp"]).ok_or("the token has no expiry time")?;
        if now_ms.saturating_sub(self.clock_skew_ms) >= expires_ms {
            return Err("the token has expired");
        }
        time(&claims["iat"]).ok_or("the token has no issue time")?;
        let has_begun = |from_ms| now_ms.saturating_add(self.clock_skew_ms) >= from_ms;
        if !claims["nbf"].is_null() && !time(&claims["nbf"]).is_some_and(has_begun) {
            return Err("the token is not valid yet");
        }
        if self
            .issuer
            .as_ref()
            .is_some_and(|issuer| claims["iss"] != *issuer)
        {
            return Err("the token is from another issuer");
        }
        let audiences = match &claims["aud"] {
            Value::Array(several) => several,
            one => std::slice::from_ref(one),
        };
        let is_named = |expected: &String| audiences.iter().any(|audience| audience == expected);
        if !self.audiences.is_empty() && !self.audiences.iter().any(is_named) {
            return Err("the token is for another audience");
        }
        // Java's `trim` keeps U+00A0 and other Unicode spaces. Removing them would give two subjects one principal.
        let subject = claims[&self.subject_claim].as_str().map(str::trim_ascii);
        let subject = subject.filter(|subject| !subject.is_empty());
        Ok(Claims {
            subject: subject.ok_or("the token has no subject")?.to_owned(),
            expires_ms,
        })
    }
}

/// The expiry time that a token claims, in milliseconds since 1970. Nothing is verified: a client uses it to renew its own token.
#[must_use]
pub fn claimed_expiry_ms(token: &str) -> Option<i64> {
    time(&json(token.split('.').nth(1)?)?["exp"])
}

fn time(seconds: &Value) -> Option<i64> {
    Some((seconds.as_f64()? as i64).saturating_mul(1000))
}

fn json(part: &str) -> Option<Value> {
    serde_json::from_slice(&decode(part)?).ok()
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
