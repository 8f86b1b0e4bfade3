//! Fetches and caches the keys that sign bearer tokens.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use trialog_client::security::http::{self, FetchError, Http};
use trialog_client::security::lock;
use trialog_sasl::KeySource;
use trialog_sasl::jwt::KeySet;
use trialog_sasl::url::shown;
use trialog_terminal::exit::Failure;

use super::invalid;

/// A starting node tries to fetch a key set for at least this long.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum number of attempts, as in Kafka. One slow response can use up `STARTUP_TIMEOUT`.
const STARTUP_ATTEMPTS: u32 = 4;
/// The least time between two fetches of a key set, however many clients name unknown keys.
const FETCH_PAUSE: Duration = Duration::from_secs(1);
/// How soon a file is read again, and a fetch that failed or returned no key is repeated.
const RETRY: Duration = Duration::from_secs(10);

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
                // Logged by the node, when none of the keys for tokens is usable.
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
    let mut attempts = 0;
    loop {
        attempts += 1;
        match fetch() {
            Ok(keys) => return Ok(keys),
            Err(FetchError::Permanent(why)) => return Err(invalid(why)),
            Err(FetchError::Transient(why))
                if attempts >= STARTUP_ATTEMPTS && started.elapsed() >= STARTUP_TIMEOUT =>
            {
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
                // Logged by the node, when it cannot refresh the keys for tokens.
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
