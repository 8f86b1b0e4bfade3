//! Reads the `AWS_*` environment variables, and rejects values with which every request would fail.
//!
//! A message names the variable and never quotes its value, which may be a secret.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{env, fs};

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::{ClientConfigKey, Error, RetryConfig};
use reqwest::{Certificate, Url};

use super::connector::{Connector, ERROR_TAG, parse_flag};

const NAME_RULE: &str = "must consist of letters, digits, `-`, `_` and `.`";

/// The library's client for `bucket`. It sends no request. The environment overrides `checksum`,
/// and `settings` override the environment.
pub fn client(
    bucket: &str,
    settings: &BTreeMap<String, String>,
    timeout: Duration,
    checksum: Option<Checksum>,
) -> Result<AmazonS3, String> {
    if !is_name(bucket) || bucket.trim_matches('.').is_empty() {
        return Err(format!("the bucket's name {NAME_RULE}"));
    }
    let mut variables = Variables::read()?;
    variables.override_with(settings)?;
    variables.check_combination()?;
    let mut base = AmazonS3Builder::new()
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        })
        .with_http_connector(Connector {
            roots: ca_bundle()?,
            is_plaintext: variables.endpoint().is_some_and(Variable::is_plaintext),
        });
    if let Some(checksum) = checksum {
        base = base.with_checksum_algorithm(checksum);
    }
    let timeout = format!("{}ms", timeout.as_millis());
    let build_without = |omitted: Option<Key>| {
        let kept = variables
            .0
            .iter()
            .filter(|variable| Some(variable.key) != omitted);
        kept.fold(base.clone(), |builder, variable| {
            builder.with_config(variable.key, &variable.value)
        })
        .with_bucket_name(bucket)
        .with_config(Key::Client(ClientConfigKey::Timeout), &timeout)
        .with_disable_bulk_delete(true)
        .build()
    };
    let message = match build_without(None) {
        Ok(client) => return Ok(client),
        Err(Error::Generic {
            store: ERROR_TAG,
            source,
        }) => return Err(source.to_string()),
        Err(error) => error.to_string(),
    };
    // The library does not name the variable, so find those on which its error depends.
    let suspects: Vec<&str> = (variables.0.iter())
        .filter(|variable| {
            !matches!(
                variable.key,
                Key::AccessKeyId | Key::SecretAccessKey | Key::Client(_)
            )
        })
        .filter(|variable| {
            !build_without(Some(variable.key)).is_err_and(|error| error.to_string() == message)
        })
        .map(|variable| variable.name.as_str())
        .collect();
    if suspects.is_empty() {
        return Err("several AWS_* variables have the same invalid value".to_owned());
    }
    Err(format!("{} has an invalid value", suspects.join(" or ")))
}

/// Whether `text` needs no escaping in a URL.
pub fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// The variables that the library knows.
struct Variables(Vec<Variable>);

impl Variables {
    fn read() -> Result<Variables, String> {
        let mut variables = Vec::new();
        for (name, value) in env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            let key = name.to_ascii_lowercase().parse::<Key>().ok();
            let Some(key) = key.filter(|_| name.starts_with("AWS_")) else {
                continue;
            };
            // A secret that was made from a file often ends with a newline.
            let value = value.to_str().map(|value| value.trim().to_owned());
            let value = value.ok_or_else(|| format!("{name} is not valid UTF-8"))?;
            // Templates leave unused variables empty, and the library would take them for settings.
            if value.is_empty() {
                if matches!(key, Key::Endpoint | Key::S3Endpoint) {
                    tracing::warn!(
                        "{name} is empty, and counts as unset. Without another endpoint, requests go to Amazon S3."
                    );
                }
                continue;
            }
            let variable = Variable { name, key, value };
            if let Some(rule) = variable.broken_rule() {
                return Err(format!("{} {rule}", variable.name));
            }
            variables.push(variable);
        }
        Ok(Variables(variables))
    }

    fn override_with(&mut self, settings: &BTreeMap<String, String>) -> Result<(), String> {
        let mut overrides = Vec::new();
        for (name, value) in settings {
            let setting = Variable::from_setting(name, value)?;
            let dependent = match setting.key {
                // It would take precedence.
                Key::Endpoint => Some(Key::S3Endpoint),
                // It belongs to the environment's access key.
                Key::AccessKeyId => Some(Key::Token),
                _ => None,
            };
            self.0
                .retain(|variable| variable.key != setting.key && Some(variable.key) != dependent);
            overrides.push(setting);
        }
        self.0.extend(overrides);
        Ok(())
    }

    fn check_combination(&self) -> Result<(), String> {
        if self.find(Key::AccessKeyId).is_some() != self.find(Key::SecretAccessKey).is_some() {
            return Err(
                "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".to_owned(),
            );
        }
        let allow_http = self.find(Key::Client(ClientConfigKey::AllowHttp));
        let allows_http = allow_http.and_then(|flag| parse_flag(&flag.value)) == Some(true);
        let region = self.find(Key::Region).or(self.find(Key::DefaultRegion));
        match (self.endpoint(), region) {
            (Some(endpoint), _) if endpoint.is_plaintext() && !allows_http => Err(format!(
                "{} has no TLS, which needs AWS_ALLOW_HTTP=true",
                endpoint.name
            )),
            // The region becomes a part of the host's name.
            (None, Some(region)) if !is_name(&region.value) => {
                Err(format!("{} {NAME_RULE}", region.name))
            }
            _ => Ok(()),
        }
    }

    fn endpoint(&self) -> Option<&Variable> {
        self.find(Key::S3Endpoint).or(self.find(Key::Endpoint))
    }

    /// As in the library, the last of a key's spellings applies.
    fn find(&self, key: Key) -> Option<&Variable> {
        self.0.iter().rfind(|variable| variable.key == key)
    }
}

struct Variable {
    name: String,
    key: Key,
    value: String,
}

impl Variable {
    /// A setting is named after its variable: `allow.http` after `AWS_ALLOW_HTTP`.
    fn from_setting(name: &str, value: &str) -> Result<Variable, String> {
        let key = format!("aws_{}", name.replace(['.', '-'], "_")).parse::<Key>();
        let key = match key {
            // `client` sets these keys itself.
            Ok(Key::Bucket | Key::DisableBulkDelete | Key::Client(ClientConfigKey::Timeout))
            | Err(_) => {
                return Err(format!(
                    "`{name}` is not a setting of S3. Common ones are `endpoint`, `region` and `allow.http`"
                ));
            }
            Ok(key) => key,
        };
        let setting = Variable {
            name: format!("the setting `{name}`"),
            key,
            value: value.trim().to_owned(),
        };
        if setting.value.is_empty() {
            return Err(format!("{} is empty", setting.name));
        }
        match setting.broken_rule() {
            Some(rule) => Err(format!("{} {rule}", setting.name)),
            None => Ok(setting),
        }
    }

    fn broken_rule(&self) -> Option<&'static str> {
        const URL_RULE: &str =
            "must be a URL with the scheme http or https, a host, and no port above 65535";
        let value = self.value.as_str();
        match self.key {
            Key::Endpoint | Key::S3Endpoint if value.contains(['?', '#']) => {
                Some("must have no query and no fragment")
            }
            Key::Endpoint
            | Key::S3Endpoint
            | Key::StsEndpoint
            | Key::MetadataEndpoint
            | Key::ContainerCredentialsFullUri => (!is_url(value)).then_some(URL_RULE),
            Key::AccessKeyId
            | Key::Token
            | Key::Region
            | Key::DefaultRegion
            | Key::ContainerCredentialsRelativeUri => {
                (!value.chars().all(|c| c.is_ascii_graphic()))
                    .then_some("must be ASCII, without spaces or line breaks")
            }
            Key::Client(ClientConfigKey::ProxyCaCertificate | ClientConfigKey::ProxyExcludes) => {
                None
            }
            _ => value
                .contains(char::is_control)
                .then_some("must have no line break or other control character"),
        }
    }

    fn is_plaintext(&self) -> bool {
        Url::parse(&self.value).is_ok_and(|url| url.scheme() == "http")
    }
}

/// The library uses both parsers, and panics if either fails.
fn is_url(text: &str) -> bool {
    text.parse::<hyper::Uri>()
        .is_ok_and(|url| url.scheme().is_some())
        && Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}

fn ca_bundle() -> Result<Vec<Certificate>, String> {
    let path = env::var_os("AWS_CA_BUNDLE").unwrap_or_default();
    let path = path
        .to_str()
        .map_or(path.as_os_str(), |path| path.trim().as_ref());
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let pem = fs::read(path).map_err(|error| format!("cannot read AWS_CA_BUNDLE: {error}"))?;
    let roots = Certificate::from_pem_bundle(&pem).ok();
    roots
        .filter(|roots| !roots.is_empty())
        .ok_or_else(|| "AWS_CA_BUNDLE must name a file of PEM certificates".to_owned())
}
