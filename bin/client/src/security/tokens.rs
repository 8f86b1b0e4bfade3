//! Fetches and caches the bearer tokens with which this process logs in.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use trialog_sasl::url::shown;
use trialog_sasl::{TokenSource, jwt};

use super::http::{Form, Http};
use super::{lock, now_ms};

/// A cached token must last this much longer.
const EXPIRY_MARGIN_MS: i64 = 2_000;
/// A fetch in the background has this long before another starts.
const BACKGROUND_FETCH_MS: i64 = 30_000;
/// After a failed fetch, logins without a token fail at once for this long.
const FAILURE_PAUSE_MS: i64 = 2_000;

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
    /// Fetches nothing before the first login.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_is_read_for_each_login() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = TokenSource::File(format!("file:{}", file.path().display()));
        let tokens = Tokens::new(Http::new(&|_| None, &[]));
        for token in ["first", "second"] {
            std::fs::write(file.path(), token).unwrap();
            assert_eq!(tokens.current(&source).unwrap(), token);
        }
    }
}
