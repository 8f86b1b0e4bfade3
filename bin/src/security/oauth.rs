//! Fetches and caches the keys that sign bearer tokens, and the tokens with which this process logs in.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use trialog_core::sasl::jwt::{self, KeySet};
use trialog_core::sasl::url::shown;
use trialog_core::sasl::{KeySource, TokenSource};

use super::http::{self, FetchError, Form, Http};
use super::{invalid, now_ms};
use crate::exit::Failure;

/// How long a starting node tries to fetch a key set.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time between two fetches of a key set, however many clients name unknown keys.
const FETCH_PAUSE: Duration = Duration::from_secs(1);
/// How soon a file is read again, and a fetch that failed or returned no key is repeated.
const RETRY: Duration = Duration::from_secs(10);
/// A cached token must last this much longer.
const EXPIRY_MARGIN_MS: i64 = 2_000;
/// A fetch in the background has this long before another starts.
const BACKGROUND_FETCH_MS: i64 = 30_000;
/// After a failed fetch, logins without a token fail at once for this long.
const FAILURE_PAUSE_MS: i64 = 2_000;

/// A key set that a thread keeps current.
pub struct Keys {
    current: Arc<Mutex<Arc<KeySet>>>,
    refresh: SyncSender<()>,
}

impl Keys {
    /// Fails if it gets no key set, as Kafka's start does.
    pub fn load(http: Http, source: &KeySource) -> Result<Keys, Failure> {
        let url = source.url.clone();
        let mut interval = Duration::from_millis(source.refresh_ms);
        if http::file_path(&url).is_some() {
            interval = interval.min(RETRY);
        }
        let mut was_empty = false;
        let mut fetch = move || {
            let keys = fetch_keys(&http, &url)?;
            if keys.is_empty() && !was_empty {
                tracing::warn!(
                    event = "jwks_empty",
                    "Every token is rejected: {} has no RSA, P-256, P-384 or Ed25519 key for signatures.",
                    shown(&url)
                );
            }
            was_empty = keys.is_empty();
            Ok(keys)
        };
        let current = Arc::new(Mutex::new(Arc::new(first_keys(&mut fetch)?)));
        let (refresh, requests) = sync_channel(1);
        let shared = Arc::clone(&current);
        std::thread::Builder::new()
            .name("trialog-jwks".into())
            .spawn(move || keep_current(&shared, &requests, interval, fetch))
            .map_err(|error| Failure::failed(format_args!("cannot start a thread: {error}.")))?;
        Ok(Keys { current, refresh })
    }

    /// An unknown `key_id` starts a refresh in the background, so that a rotated key works at the client's next attempt.
    pub fn current(&self, key_id: Option<&str>) -> Arc<KeySet> {
        let keys = Arc::clone(&lock(&self.current));
        if key_id.is_some_and(|id| !keys.contains(id)) {
            // A full channel means that a refresh is pending.
            let _ = self.refresh.try_send(());
        }
        keys
    }
}

fn fetch_keys(http: &Http, url: &str) -> Result<KeySet, FetchError> {
    use FetchError::{Permanent, Transient};
    // A server may return a maintenance page.
    let malformed = if http::file_path(url).is_some() {
        Permanent
    } else {
        Transient
    };
    let describe = |why| format!("cannot load the keys of {}: {why}", shown(url));
    http.fetch(url, None)
        .and_then(|json| KeySet::parse(&json).map_err(malformed))
        .map_err(|error| match error {
            Transient(why) => Transient(describe(why)),
            Permanent(why) => Permanent(describe(why)),
        })
}

/// An outage is no configuration error, after which a service manager would not restart the node.
fn first_keys(mut fetch: impl FnMut() -> Result<KeySet, FetchError>) -> Result<KeySet, Failure> {
    let started = Instant::now();
    loop {
        match fetch() {
            Ok(keys) => return Ok(keys),
            Err(FetchError::Permanent(why)) => return Err(invalid(why)),
            Err(FetchError::Transient(why)) if started.elapsed() >= STARTUP_TIMEOUT => {
                return Err(Failure::failed(format_args!(
                    "{why}. Check the token issuer and its URL, and start the node again."
                )));
            }
            Err(FetchError::Transient(why)) => {
                tracing::warn!("Waiting for the token issuer: {why}.")
            }
        }
        std::thread::sleep(FETCH_PAUSE);
    }
}

fn keep_current(
    keys: &Mutex<Arc<KeySet>>,
    requests: &Receiver<()>,
    interval: Duration,
    mut fetch: impl FnMut() -> Result<KeySet, FetchError>,
) {
    let mut is_failing = false;
    loop {
        let wait = if is_failing || lock(keys).is_empty() {
            interval.min(RETRY)
        } else {
            interval
        };
        if requests.recv_timeout(wait) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
        match fetch() {
            Ok(fetched) => (*lock(keys), is_failing) = (Arc::new(fetched), false),
            Err(why) if !std::mem::replace(&mut is_failing, true) => {
                let why = String::from(why);
                tracing::warn!(
                    event = "jwks_failed",
                    "The previous keys stay in use: {why}."
                );
            }
            Err(_) => {}
        }
        std::thread::sleep(FETCH_PAUSE);
    }
}

/// This process's bearer token.
#[derive(Clone)]
pub struct Tokens {
    http: Arc<Http>,
    cache: Arc<Mutex<Cache>>,
}

/// The latest result from the token endpoint. Times are in milliseconds since 1970.
#[derive(Default)]
struct Cache {
    /// With its expiry time.
    token: Option<(String, i64)>,
    error: Option<String>,
    /// No request starts before this time.
    next_fetch: i64,
}

impl Tokens {
    pub fn new(http: Http) -> Tokens {
        let (http, cache) = (Arc::new(http), Arc::default());
        Tokens { http, cache }
    }

    /// A file is read each time. A token from an endpoint is replaced in the background after half its lifetime, so that an outage
    /// of the issuer delays no login while the token lasts.
    pub fn current(&self, source: &TokenSource) -> Result<String, String> {
        if let TokenSource::File(_) = source {
            return self.fetch(source).map_err(|why| describe(source, &why));
        }
        let (mut cache, now) = (lock(&self.cache), now_ms());
        let is_due = now >= cache.next_fetch;
        let valid = cache
            .token
            .clone()
            .filter(|(_, expiry)| now + EXPIRY_MARGIN_MS < *expiry);
        match (valid, &cache.error) {
            (Some((token, _)), _) => {
                if is_due {
                    cache.next_fetch = now + BACKGROUND_FETCH_MS;
                    let (tokens, source) = (self.clone(), source.clone());
                    // Without a thread, a later login tries again.
                    let _ = std::thread::Builder::new().spawn(move || tokens.refresh(&source));
                }
                Ok(token)
            }
            (None, Some(error)) if !is_due => Err(error.clone()),
            (None, _) => {
                drop(cache);
                self.refresh(source)
            }
        }
    }

    fn refresh(&self, source: &TokenSource) -> Result<String, String> {
        let result = self.fetch(source).map_err(|why| describe(source, &why));
        let (mut cache, now) = (lock(&self.cache), now_ms());
        (cache.error, cache.next_fetch) = (result.clone().err(), now + FAILURE_PAUSE_MS);
        if let Ok(token) = &result {
            let expiry = jwt::claimed_expiry_ms(token).unwrap_or(now);
            (cache.token, cache.next_fetch) = (Some((token.clone(), expiry)), now.midpoint(expiry));
        }
        result
    }

    fn fetch(&self, source: &TokenSource) -> Result<String, String> {
        let token = match source {
            TokenSource::File(url) => {
                String::from_utf8_lossy(&self.http.fetch(url, None)?).into_owned()
            }
            TokenSource::Endpoint {
                url,
                client_id,
                client_secret,
                scope,
            } => {
                let credentials = [client_id.as_bytes(), b":", &client_secret.0].concat();
                let scope = scope.iter().map(|scope| ("scope", scope.as_str()));
                let form = Form {
                    authorization: format!("Basic {}", BASE64.encode(credentials)),
                    fields: scope
                        .chain([("grant_type", "client_credentials")])
                        .collect(),
                };
                let response = self.http.fetch(url, Some(&form))?;
                let response: serde_json::Value =
                    serde_json::from_slice(&response).map_err(|_| "the response is not JSON")?;
                let token = response["access_token"].as_str();
                token.unwrap_or_default().to_owned()
            }
        };
        match token.trim_ascii() {
            "" => Err("there is no access token".to_owned()),
            token => Ok(token.to_owned()),
        }
    }
}

fn describe(source: &TokenSource, why: &str) -> String {
    let (TokenSource::File(url) | TokenSource::Endpoint { url, .. }) = source;
    format!("cannot get a token from {}: {why}", shown(url))
}

/// Ignores poisoning, because a panic ends the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
