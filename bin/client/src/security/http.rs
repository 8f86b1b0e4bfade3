//! Reads a `file:`, `http:` or `https:` URL of an OAuth issuer, within a deadline. It blocks, and
//! never retries.

mod proxy;

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, LOCATION, TRANSFER_ENCODING,
};
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, RequestBuilder, Response, Url};
use tokio::sync::Notify;
use tower::util::MapResponseLayer;
use trialog_sasl::Mechanism;
use trialog_sasl::Properties;
use trialog_sasl::jaas::Entry;
use trialog_tls::{Context, Failure, FailureKind};

use super::java_options::JavaOptions;
use FetchError::{Permanent, Transient};

/// A longer body or file is truncated.
const BYTES_MAX: usize = 1 << 20;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MALFORMED: &str = "the HTTP response is malformed";
const READ_TIMED_OUT: &str = "the server sent nothing within sasl.login.read.timeout.ms";
const DEADLINE_PASSED: &str = "the response was not complete within twice sasl.login.connect.timeout.ms plus sasl.login.read.timeout.ms";
/// Java's default of `http.maxRedirects`.
const REDIRECTS_MAX: usize = 20;

/// Why a URL could not be read. The text never quotes the URL.
#[derive(Debug, PartialEq, Eq)]
pub enum FetchError {
    /// The issuer or the network may recover.
    Transient(String),
    /// A setting has to change.
    Permanent(String),
}

impl From<FetchError> for String {
    fn from((Transient(why) | Permanent(why)): FetchError) -> String {
        why
    }
}

/// The settings for requests to one issuer.
pub struct Http {
    connect_timeout: Duration,
    read_timeout: Duration,
    /// The `ssl.*` options for `https:`.
    tls: BTreeMap<String, String>,
    /// They select the proxy.
    java_options: JavaOptions,
}

/// The content of a POST request.
pub struct Form<'a> {
    /// The value of the Authorization header.
    pub authorization: String,
    /// Names and values, not yet encoded.
    pub fields: Vec<(&'a str, &'a str)>,
}

impl Http {
    /// As in Kafka, the `ssl.*` options of the JAAS entry apply to `https:`.
    pub fn new(properties: Properties<'_>, jaas: &[Entry]) -> Http {
        let timeout = |name| {
            let ms = properties(name).and_then(|text| text.parse().ok());
            ms.filter(|ms| *ms > 0)
                .map_or(DEFAULT_TIMEOUT, Duration::from_millis)
        };
        let module = Mechanism::OAuthBearer.login_module();
        let entry = jaas.iter().find(|entry| entry.module == module);
        let mut tls = entry.map(|entry| entry.options.clone()).unwrap_or_default();
        tls.retain(|name, _| name.starts_with("ssl."));
        Http {
            tls,
            java_options: JavaOptions::from_environment(),
            connect_timeout: timeout("sasl.login.connect.timeout.ms"),
            read_timeout: timeout("sasl.login.read.timeout.ms"),
        }
    }

    /// Returns the body of a successful response, or the content of the file.
    pub fn fetch(&self, url: &str, form: Option<&Form>) -> Result<Vec<u8>, FetchError> {
        if let Some(path) = file_path(url) {
            let mut content = Vec::new();
            return std::fs::File::open(path)
                .and_then(|file| file.take(BYTES_MAX as u64).read_to_end(&mut content))
                .map(|_| content)
                .map_err(|error| Permanent(error.to_string()));
        }
        let url = parse_url(url).map_err(|why| Permanent(why.into()))?;
        // It leaves time for a second address if the first is silent.
        let deadline = self
            .connect_timeout
            .saturating_mul(2)
            .saturating_add(self.read_timeout);
        let run = || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder
                .enable_all()
                .build()
                .map_err(|error| Transient(error.to_string()))?;
            let result = runtime
                .block_on(async { tokio::time::timeout(deadline, self.follow(url, form)).await });
            // Dropping the runtime would wait for a name lookup.
            runtime.shutdown_background();
            result.unwrap_or_else(|_| Err(Transient(DEADLINE_PASSED.into())))
        };
        // A node loads its first keys inside its own runtime, where no other runtime can start.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new()
                .spawn_scoped(scope, run)
                .map_err(|error| Transient(format!("cannot start a thread: {error}")))?;
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Follows the redirects of a GET. A form has credentials, and goes only to the configured URL.
    async fn follow(&self, mut url: Url, form: Option<&Form<'_>>) -> Result<Vec<u8>, FetchError> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.send(url.clone(), form).await?;
            match (response.status().as_u16(), form) {
                (200, _) | (201, Some(_)) => return self.read_body(response).await,
                (301..=303 | 307 | 308, None) => url = redirect_target(&url, &response)?,
                (status, _) => return Err(status_error(status)),
            }
        }
        Err(Permanent("the server redirects in a loop".into()))
    }

    /// Each request has a client of its own, so that it uses the current content of the stores.
    async fn send(&self, url: Url, form: Option<&Form<'_>>) -> Result<Response, FetchError> {
        let tls = if url.scheme() == "https" {
            let context = Context::client(&|name| self.tls.get(name).cloned())
                .map_err(|error| Permanent(error.to_string()))?;
            context.client_config().expect("a client opens connections")
        } else {
            trialog_tls::config_without_trust()
        };
        // As in Java, the connect timeout applies to each address, and not to the name lookup.
        // reqwest divides its timeout among the addresses.
        let proxy = proxy::select(&self.java_options, &url).map_err(Permanent)?;
        let server = proxy.as_ref().unwrap_or(&url);
        let host = server.host_str().unwrap_or_default();
        let port = server.port_or_known_default().unwrap_or_default();
        let addresses = tokio::net::lookup_host(format!("{host}:{port}")).await;
        let addresses = Vec::from_iter(addresses.map_err(|error| Transient(error.to_string()))?);
        let connect_timeout = self.connect_timeout.saturating_mul(addresses.len() as u32);
        let connected = Arc::new(Notify::new());
        // The read timeout of reqwest would also limit the time to connect.
        let read_timeout = async {
            connected.notified().await;
            tokio::time::sleep(self.read_timeout).await;
        };
        let notify = Arc::clone(&connected);
        let builder = match &proxy {
            Some(proxy) => {
                Client::builder().proxy(Proxy::all(proxy.clone()).map_err(|error| explain(&error))?)
            }
            None => Client::builder().no_proxy(),
        };
        let client = builder
            .tls_backend_preconfigured(tls)
            .redirect(Policy::none())
            .http1_only()
            .http1_title_case_headers()
            .http1_max_headers(128)
            .user_agent("trialog")
            .resolve_to_addrs(host, &addresses)
            .connect_timeout(connect_timeout)
            .connector_layer(MapResponseLayer::new(move |connection| {
                notify.notify_one();
                connection
            }))
            .build()
            .map_err(|error| explain(&error))?;
        tokio::select! {
            response = request(&client, url, form).send() => response.map_err(|error| explain(&error)),
            () = read_timeout => Err(Transient(READ_TIMED_OUT.into())),
        }
    }

    async fn read_body(&self, mut response: Response) -> Result<Vec<u8>, FetchError> {
        let ends_at_close = response.content_length().is_none()
            && !response.headers().contains_key(TRANSFER_ENCODING);
        let mut body = Vec::new();
        while body.len() < BYTES_MAX {
            match tokio::time::timeout(self.read_timeout, response.chunk()).await {
                Ok(Ok(Some(chunk))) => body.extend_from_slice(&chunk),
                Ok(Ok(None)) => break,
                // Many servers close without TLS's own end marker. A truncated body is not valid JSON.
                Ok(Err(_)) | Err(_) if ends_at_close => break,
                Ok(Err(_)) => return Err(Transient(MALFORMED.into())),
                Err(_) => return Err(Transient(READ_TIMED_OUT.into())),
            }
        }
        body.truncate(BYTES_MAX);
        Ok(body)
    }
}

/// The path of a `file:` URL.
pub fn file_path(url: &str) -> Option<String> {
    let path = url.strip_prefix("file:")?;
    let path = path.strip_prefix("//").unwrap_or(path);
    Some(percent_decode_str(path).decode_utf8_lossy().into_owned())
}

fn parse_url(text: &str) -> Result<Url, &'static str> {
    let mut url = Url::parse(text).map_err(|_| "the URL is malformed")?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err("the URL must be of the scheme https, http or file");
    }
    // reqwest would send these in an Authorization header of its own.
    url.set_username("")
        .and(url.set_password(None))
        .expect("an HTTP URL has a host");
    Ok(url)
}

fn redirect_target(url: &Url, response: &Response) -> Result<Url, FetchError> {
    let location = response.headers().get(LOCATION);
    location
        .and_then(|location| url.join(location.to_str().ok()?).ok())
        .and_then(|target| parse_url(target.as_str()).ok())
        .filter(|target| target.scheme() == url.scheme() && target.host() == url.host())
        .ok_or_else(|| {
            Permanent("the server redirects to another host or scheme: set the final URL".into())
        })
}

fn status_error(status: u16) -> FetchError {
    let why = format!("the server returned HTTP status {status}");
    match status {
        // A gateway without its backend may return 404.
        404 | 408 | 425 | 429 | 500.. => Transient(why),
        _ => Permanent(why),
    }
}

fn request(client: &Client, url: Url, form: Option<&Form>) -> RequestBuilder {
    let request = match form {
        None => client.get(url),
        Some(form) => {
            let fields = form.fields.iter();
            let fields = fields.map(|(name, value)| format!("{name}={}", encode(value)));
            client
                .post(url)
                .header(AUTHORIZATION, &form.authorization)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(fields.collect::<Vec<_>>().join("&"))
        }
    };
    request
        .header(ACCEPT, "application/json")
        .header(CONNECTION, "close")
}

fn encode(value: &str) -> impl std::fmt::Display {
    const RESERVED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'_');
    utf8_percent_encode(value, RESERVED)
}

/// Names the root cause. The text of `error` itself has the URL, which may hold a secret.
fn explain(error: &reqwest::Error) -> FetchError {
    if error.is_timeout() {
        return Transient("connection timed out".into());
    }
    let root = std::iter::successors(error.source(), |error| cause(*error)).last();
    match root {
        Some(root) if let Some(failure) = Failure::of_rustls(root) => match failure.kind {
            // The issuer may renew its certificate, or this machine may set its clock.
            FailureKind::Expired => Transient(failure.to_string()),
            _ => Permanent(failure.to_string()),
        },
        Some(root) if error.is_builder() => Permanent(root.to_string()),
        Some(root) if root.is::<io::Error>() || error.is_connect() => Transient(root.to_string()),
        Some(_) | None => Transient(MALFORMED.into()),
    }
}

/// The `source` of an I/O error skips the error that it wraps.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

#[cfg(test)]
mod tests;
