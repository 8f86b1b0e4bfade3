//! SCRAM (RFC 5802, RFC 7677). As in Kafka, there is no channel binding, and passwords are not normalized.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use crate::{Entropy, Lookup, Mechanism, OTHER_AUTHORIZATION_ID, Outcome, Secret, Step};

/// The iteration counts that Kafka accepts.
pub const ITERATIONS: RangeInclusive<i32> = 4096..=16384;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hash {
    /// SCRAM-SHA-256
    Sha256,
    /// SCRAM-SHA-512
    Sha512,
}

/// The values that a server stores for a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    /// The salt of the password.
    pub salt: Secret,
    /// Verifies the client's proof.
    pub stored_key: Secret,
    /// Signs the server's last message.
    pub server_key: Secret,
    /// The iteration count of PBKDF2.
    pub iterations: i32,
}

impl Hash {
    /// The mechanism's number in Kafka's requests and records.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Hash::Sha256 => 1,
            Hash::Sha512 => 2,
        }
    }

    /// The inverse of [`Hash::code`].
    #[must_use]
    pub fn from_code(code: i8) -> Option<Hash> {
        let mut all = [Hash::Sha256, Hash::Sha512].into_iter();
        all.find(|hash| hash.code() == code)
    }

    /// Runs PBKDF2, which takes milliseconds.
    #[must_use]
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: i32) -> Secret {
        let algorithm = match self {
            Hash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Hash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.algorithm().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        Secret(salted.into())
    }

    /// Derives the keys from the result of [`Hash::salted_password`].
    #[must_use]
    pub fn credential(self, salted_password: &[u8], salt: &[u8], iterations: i32) -> Credential {
        Credential {
            salt: Secret(Bytes::copy_from_slice(salt)),
            stored_key: self.digest(&self.client_key(salted_password)),
            server_key: Secret(self.hmac(salted_password, b"Server Key").into()),
            iterations,
        }
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Hash::Sha256 => hmac::HMAC_SHA256,
            Hash::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let key = hmac::Key::new(self.algorithm(), key);
        hmac::sign(&key, message).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Secret {
        let digest = digest::digest(self.algorithm().digest_algorithm(), bytes);
        Secret(Bytes::copy_from_slice(digest.as_ref()))
    }

    /// The server's last message.
    fn verifier(self, credential: &Credential, signed: &str) -> Secret {
        let signature = self.hmac(&credential.server_key.0, signed.as_bytes());
        format!("v={}", BASE64.encode(signature)).into()
    }

    /// Turns the client key into the proof, and back.
    fn mask(self, credential: &Credential, signed: &str, bytes: &[u8]) -> Option<Vec<u8>> {
        let signature = self.hmac(&credential.stored_key.0, signed.as_bytes());
        let masked = signature.iter().zip(bytes).map(|(a, b)| a ^ b);
        (signature.len() == bytes.len()).then(|| masked.collect())
    }
}

/// The client's first message without its GS2 header.
struct ClientFirst<'a> {
    user: String,
    nonce: &'a str,
    is_delegation_token: bool,
}

impl ClientFirst<'_> {
    fn parse(bare: &str) -> Option<ClientFirst<'_>> {
        let mut attributes = bare.split(',');
        let user = unescape(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        let is_valid = !nonce.is_empty() && nonce.bytes().all(|b| b.is_ascii_graphic());
        (is_valid && !bare.contains('\0')).then(|| ClientFirst {
            user,
            nonce,
            is_delegation_token: attributes.any(|more| more.eq_ignore_ascii_case("tokenauth=true")),
        })
    }
}

/// One step of the server. Its state is the first message of each side, with a NUL between them. `jaas_user` is the user of the listener's JAAS
/// entry.
pub(crate) fn serve(
    hash: Hash,
    step: &Step,
    jaas_user: Option<&(String, Credential)>,
    entropy: &Entropy,
) -> Outcome {
    let reject = |reason: &str| {
        let message = format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
            Mechanism::Scram(hash)
        );
        Outcome::rejected(message, reason)
    };
    let token = text(&step.token);
    let (authorization_id, bare, server_first) = match text(&step.state).split_once('\0') {
        Some((bare, server_first)) => (None, bare, Some(server_first)),
        None => match split_gs2_header(token) {
            Some((authorization_id, bare)) => (authorization_id, bare, None),
            None => {
                return reject("the first SCRAM message is malformed, or needs channel binding");
            }
        },
    };
    let Some(first) = ClientFirst::parse(bare) else {
        return reject("the first SCRAM message is malformed");
    };
    let user = &first.user;
    if first.is_delegation_token {
        return Outcome::failed("delegation tokens are not supported");
    }
    if authorization_id.is_some_and(|id| id != *user) {
        return Outcome::failed(OTHER_AUTHORIZATION_ID);
    }
    let credential = match (&step.lookup, jaas_user) {
        (Lookup::Pending, _) => return Outcome::NeedCredential { user: first.user },
        (Lookup::Starting, Some((name, configured))) if name == user => configured,
        (Lookup::Starting, _) => {
            return reject("the controller has not loaded the credentials yet");
        }
        (Lookup::Stored(Some(stored)), _) => stored,
        (Lookup::Stored(None), _) => {
            return reject("the user has no credential for this mechanism");
        }
    };
    if credential.iterations < *ITERATIONS.start() {
        return reject("the stored credential has too few iterations");
    }
    let Some(server_first) = server_first else {
        let server_first = format!(
            "r={}{},s={},i={}",
            first.nonce,
            nonce(entropy),
            BASE64.encode(&credential.salt.0),
            credential.iterations
        );
        return Outcome::Continue {
            state: format!("{bare}\0{server_first}").into(),
            token: server_first.into(),
        };
    };
    let Some((without_proof, proof)) = token.rsplit_once(",p=") else {
        return reject("the final SCRAM message has no proof");
    };
    // CVE-2024-56128. librdkafka before 2.6.1 repeats its own nonce in front; the fresh part is compared in both forms.
    let is_fresh = attribute(without_proof, "r=")
        .zip(attribute(server_first, "r="))
        .is_some_and(|(given, ours)| {
            given == ours || given.strip_prefix(first.nonce) == Some(ours)
        });
    if !is_fresh {
        return reject("the final SCRAM message has another nonce");
    }
    let signed = format!("{bare},{server_first},{without_proof}");
    let proof = BASE64.decode(proof).unwrap_or_default();
    let is_proven = hash
        .mask(credential, &signed, &proof)
        .is_some_and(|key| hash.digest(&key).0.ct_eq(&credential.stored_key.0).into());
    match is_proven {
        true => Outcome::done(hash.verifier(credential, &signed), user),
        false => reject(&format!("wrong password for user {user}")),
    }
}

/// One step of the client. Its state is its first message, and then the expected last message of the server.
pub(crate) fn log_in(
    hash: Hash,
    step: &Step,
    user: &str,
    password: &Secret,
    entropy: &Entropy,
) -> Outcome {
    let (token, state) = (text(&step.token), text(&step.state));
    if state.is_empty() {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={user},r={}", nonce(entropy));
        return Outcome::Continue {
            token: format!("n,,{bare}").into(),
            state: bare.into(),
        };
    }
    if state.starts_with("v=") {
        let verifier = token.split(',').next().unwrap_or_default();
        return match verifier.as_bytes().ct_eq(state.as_bytes()).into() {
            true => Outcome::done(Secret::default(), ""),
            false => Outcome::failed("the server did not prove that it knows the credential"),
        };
    }
    prove(hash, state, token, password).unwrap_or_else(|| {
        Outcome::failed("the server's nonce, salt or iteration count is invalid")
    })
}

fn prove(hash: Hash, bare: &str, server_first: &str, password: &Secret) -> Option<Outcome> {
    let client_nonce = attribute(bare, "r=")?;
    let nonce = attribute(server_first, "r=")
        .filter(|nonce| nonce.starts_with(client_nonce) && nonce.len() > client_nonce.len())?;
    let salt = BASE64.decode(attribute(server_first, "s=")?).ok()?;
    let iterations = attribute(server_first, "i=")?.parse().ok();
    let iterations = iterations.filter(|count| ITERATIONS.contains(count))?;
    let salted = hash.salted_password(&password.0, &salt, iterations);
    let credential = hash.credential(&salted.0, &salt, iterations);
    let without_proof = format!("c=biws,r={nonce}");
    let signed = format!("{bare},{server_first},{without_proof}");
    let proof = hash.mask(&credential, &signed, &hash.client_key(&salted.0))?;
    Some(Outcome::Continue {
        token: format!("{without_proof},p={}", BASE64.encode(proof)).into(),
        state: hash.verifier(&credential, &signed),
    })
}

/// Splits `n,[a=NAME],REST` into the authorization id and the rest.
pub(crate) fn split_gs2_header(message: &str) -> Option<(Option<String>, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (id, rest) => Some((Some(unescape(id.strip_prefix("a=")?)?), rest)),
    }
}

fn unescape(name: &str) -> Option<String> {
    let mut escapes = name.split('=').skip(1);
    let is_valid = escapes.all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    (is_valid && !name.is_empty()).then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn attribute<'a>(message: &'a str, prefix: &str) -> Option<&'a str> {
    let mut attributes = message.split(',');
    attributes.find_map(|attribute| attribute.strip_prefix(prefix))
}

fn nonce(entropy: &Entropy) -> String {
    entropy.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Empty unless it is UTF-8.
pub(crate) fn text(secret: &Secret) -> &str {
    std::str::from_utf8(&secret.0).unwrap_or_default()
}

/// Parses `MECHANISM=[name=…,password=…]`, the argument of `--add-scram`. Optional keys are `iterations`, `salt` and, instead of
/// `password`, `saltedpassword`. Returns the user's name and credential.
///
/// # Errors
/// The part that is missing or invalid.
pub fn parse_argument(
    argument: &str,
    entropy: &Entropy,
) -> Result<(String, Hash, Credential), String> {
    const FORM: &str = "expected SCRAM-SHA-256=[name=NAME,password=PASSWORD] or SCRAM-SHA-512=[…]";
    let (mechanism, list) = argument.trim_ascii().split_once("=[").ok_or(FORM)?;
    let (Ok(Mechanism::Scram(hash)), Some(list)) =
        (Mechanism::parse(mechanism), list.strip_suffix(']'))
    else {
        return Err(FORM.to_owned());
    };
    let mut values = std::collections::BTreeMap::new();
    for item in list.split(',') {
        let (key, value) = item.split_once('=').ok_or(FORM)?;
        let unquoted = value.strip_prefix('"').and_then(|v| v.strip_suffix('"'));
        values.insert(key, unquoted.unwrap_or(value));
    }
    let mut take = |key| values.remove(key).filter(|value| !value.is_empty());
    let name = take("name").ok_or("the name is missing")?;
    let iterations = take("iterations").map_or(Ok(*ITERATIONS.start()), str::parse);
    let iterations = iterations
        .ok()
        .filter(|count| ITERATIONS.contains(count))
        .ok_or("iterations must be between 4096 and 16384")?;
    let decode = |text| {
        let decoded = BASE64.decode(text);
        decoded.map_err(|_| "salt and saltedpassword must be in Base64")
    };
    let given_salt = take("salt").map(decode).transpose()?;
    let salt = given_salt.as_deref().unwrap_or(entropy);
    let salted = match (take("password"), take("saltedpassword"), &given_salt) {
        (Some(password), _, _) => hash.salted_password(password.as_bytes(), salt, iterations),
        (None, Some(salted), Some(_)) => Secret(decode(salted)?.into()),
        (None, ..) => return Err("give a password, or a saltedpassword and its salt".to_owned()),
    };
    if !values.is_empty() {
        return Err("the keys are name, password, iterations, salt and saltedpassword, and no value may contain a comma".to_owned());
    }
    let credential = hash.credential(&salted.0, salt, iterations);
    Ok((name.to_owned(), hash, credential))
}
