//! Builds the library's HTTP clients, for the store and for the sources of credentials.
//!
//! The library's own client follows redirects, and has no option against that. After a 303 it
//! repeats a PUT as a GET, and takes the page for proof that the object is stored. This one follows
//! none, and applies the same options.

use std::fmt::Display;
use std::{env, fs};

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions, Error, Result};
use rand::seq::SliceRandom;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::HeaderValue;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, NoProxy, Proxy};

use super::responses::Inspector;
use super::routing::Router;
use super::{Service, root_cause};

/// The `store` of an [`Error::Generic`] whose source is a message for the operator.
pub const ERROR_TAG: &str = "connector";

#[derive(Debug)]
pub struct Connector {
    service: Service,
    /// Trusted in addition to the system's.
    roots: Vec<Certificate>,
    /// The store's endpoint has no TLS.
    is_plaintext: bool,
}

impl Connector {
    pub fn new(service: Service, is_plaintext: bool) -> Result<Connector, String> {
        Ok(Connector {
            service,
            roots: ca_bundle(&format!("{}CA_BUNDLE", service.variable_prefix()))?,
            is_plaintext,
        })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        let service = self.service;
        let options = Options { options, service };
        let client = Router {
            remote: self.client(&options, |builder| builder)?,
            local: self.client(&options, ClientBuilder::no_proxy)?,
        };
        Ok(HttpClient::new(Inspector { client, service }))
    }
}

impl Connector {
    fn client(
        &self,
        options: &Options,
        adapt: fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client> {
        let builder = || options.builder().map(adapt);
        let roots = || self.roots.iter().cloned();
        let mut client = if options.is_on(Key::NoSystemCertificates)? {
            builder()?.tls_certs_only(roots()).build()
        } else {
            builder()?.tls_certs_merge(roots()).build()
        };
        // The system may have no roots. If it has some, a proxy or a source of credentials may need
        // them.
        if client.is_err() && self.is_plaintext && options.is_on(Key::AllowHttp)? {
            client = builder()?.tls_certs_only(roots()).build();
        }
        client.map_err(|cause| {
            error(format_args!(
                "cannot set up TLS: {}. Install the system's CA certificates, or name valid ones in {}CA_BUNDLE",
                root_cause(&cause),
                self.service.variable_prefix()
            ))
        })
    }
}

/// A boolean in any of the library's spellings.
pub fn parse_flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

struct Options<'a> {
    options: &'a ClientOptions,
    service: Service,
}

impl Options<'_> {
    fn builder(&self) -> Result<ClientBuilder> {
        let frame_size = |text: &str| {
            text.parse::<u32>()
                .ok()
                .filter(|size| (1 << 14..1 << 24).contains(size))
        };
        let mut builder = ClientBuilder::new()
            .redirect(Policy::none())
            .user_agent(concat!("trialog/", env!("CARGO_PKG_VERSION")))
            .https_only(!self.is_on(Key::AllowHttp)?)
            .tls_danger_accept_invalid_certs(self.is_on(Key::AllowInvalidCertificates)?)
            .http2_keep_alive_while_idle(self.is_on(Key::Http2KeepAliveWhileIdle)?)
            .http2_max_frame_size(self.parse(Key::Http2MaxFrameSize, frame_size)?);
        let durations: [(Key, fn(_, _) -> _); _] = [
            (Key::Timeout, ClientBuilder::timeout),
            (Key::ConnectTimeout, ClientBuilder::connect_timeout),
            (Key::ReadTimeout, ClientBuilder::read_timeout),
            (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
            (
                Key::Http2KeepAliveInterval,
                ClientBuilder::http2_keep_alive_interval,
            ),
            (
                Key::Http2KeepAliveTimeout,
                ClientBuilder::http2_keep_alive_timeout,
            ),
        ];
        for (key, set) in durations {
            if let Some(duration) = self.parse(key, |text| humantime::parse_duration(text).ok())? {
                builder = set(builder, duration);
            }
        }
        let flags: [(Key, fn(ClientBuilder) -> ClientBuilder); _] = [
            (Key::Http1Only, ClientBuilder::http1_only),
            (Key::Http2Only, ClientBuilder::http2_prior_knowledge),
            (Key::RandomizeAddresses, |builder| {
                builder.dns_resolver(RandomOrder)
            }),
        ];
        for (key, set) in flags {
            if self.is_on(key)? {
                builder = set(builder);
            }
        }
        if let Some(agent) = self.parse(Key::UserAgent, |text| HeaderValue::from_str(text).ok())? {
            builder = builder.user_agent(agent);
        }
        if let Some(count) = self.parse(Key::PoolMaxIdlePerHost, |text| text.parse().ok())? {
            builder = builder.pool_max_idle_per_host(count);
        }
        if let Some(proxy) = self.parse(Key::ProxyUrl, |url| Proxy::all(url).ok())? {
            let excludes = self.options.get_config_value(&Key::ProxyExcludes);
            let root = self.parse(Key::ProxyCaCertificate, |pem| {
                Certificate::from_pem(pem.as_bytes()).ok()
            })?;
            builder = builder
                .proxy(proxy.no_proxy(excludes.as_deref().and_then(NoProxy::from_string)))
                .tls_certs_merge(root);
        }
        Ok(builder)
    }

    fn is_on(&self, key: Key) -> Result<bool> {
        Ok(self.parse(key, parse_flag)? == Some(true))
    }

    fn parse<T>(&self, key: Key, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let name = key.as_ref().to_ascii_uppercase();
        let prefix = self.service.variable_prefix();
        let invalid = || error(format_args!("{prefix}{name} has an invalid value"));
        let text = self.options.get_config_value(&key);
        text.map(|text| parse(&text).ok_or_else(invalid))
            .transpose()
    }
}

fn ca_bundle(variable: &str) -> Result<Vec<Certificate>, String> {
    let path = env::var_os(variable).unwrap_or_default();
    let path = path
        .to_str()
        .map_or(path.as_os_str(), |path| path.trim().as_ref());
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let pem = fs::read(path).map_err(|error| format!("cannot read {variable}: {error}"))?;
    let roots = Certificate::from_pem_bundle(&pem).ok();
    roots
        .filter(|roots| !roots.is_empty())
        .ok_or_else(|| format!("{variable} must name a file of PEM certificates"))
}

fn error(message: impl Display) -> Error {
    Error::Generic {
        store: ERROR_TAG,
        source: message.to_string().into(),
    }
}

/// Spreads the connections over all addresses of a name.
struct RandomOrder;

impl Resolve for RandomOrder {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<_> =
                tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            addresses.shuffle(&mut rand::rng());
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
