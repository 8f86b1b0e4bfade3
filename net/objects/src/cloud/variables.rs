//! Reads a service's environment variables and a command's settings, and rejects values with which
//! every request would fail.
//!
//! A message names the variable and never quotes its value, which may be a secret.

use std::collections::BTreeMap;
use std::env;

use object_store::{ClientConfigKey, Error};
use reqwest::Url;

use super::Service;
use super::connector::ERROR_TAG;

pub const NAME_RULE: &str = "must consist of letters, digits, `-`, `_` and `.`";

/// What a variable of one service sets.
pub trait Setting: Copy + PartialEq {
    const SERVICE: Service;
    /// The names of common settings, for a message.
    const EXAMPLES: &str;
    /// Where requests go without an endpoint.
    const DEFAULT_SERVER: &str;

    fn of_variable(name: &str) -> Option<Self>;
    /// A command's setting is named after its variable. `name` has `_` between its words.
    fn of_setting(name: &str) -> Option<Self>;
    /// Whether a command's setting also removes the environment's `other`.
    fn displaces(self, other: Self) -> bool;
    fn syntax(self) -> Syntax;
}

/// The values that a variable accepts.
#[derive(Clone, Copy, PartialEq)]
pub enum Syntax {
    /// The URL of the store.
    Endpoint,
    Url,
    /// Text that becomes a part of a header or a URL.
    Word,
    Line,
    Any,
}

impl Syntax {
    /// That of an option of the HTTP client.
    pub fn of_client(key: ClientConfigKey) -> Syntax {
        match key {
            ClientConfigKey::ProxyCaCertificate | ClientConfigKey::ProxyExcludes => Syntax::Any,
            _ => Syntax::Line,
        }
    }

    fn broken_rule(self, value: &str) -> Option<&'static str> {
        const URL_RULE: &str =
            "must be a URL with the scheme http or https, a host, and no port above 65535";
        match self {
            Syntax::Endpoint if value.contains(['?', '#']) => {
                Some("must have no query and no fragment")
            }
            Syntax::Endpoint | Syntax::Url => (!is_url(value)).then_some(URL_RULE),
            Syntax::Word => (!value.chars().all(|c| c.is_ascii_graphic()))
                .then_some("must be ASCII, without spaces or line breaks"),
            Syntax::Line => value
                .contains(char::is_control)
                .then_some("must have no line break or other control character"),
            Syntax::Any => None,
        }
    }
}

pub struct Variable<K> {
    /// How a message refers to it.
    pub name: String,
    pub key: K,
    pub value: String,
}

impl<K: Setting> Variable<K> {
    pub fn new(name: String, key: K, value: &str) -> Result<Variable<K>, String> {
        // A secret that was made from a file often ends with a newline.
        let value = value.trim().to_owned();
        if value.is_empty() {
            return Err(format!("{name} is empty"));
        }
        match key.syntax().broken_rule(&value) {
            Some(rule) => Err(format!("{name} {rule}")),
            None => Ok(Variable { name, key, value }),
        }
    }

    pub fn is_plaintext(&self) -> bool {
        Url::parse(&self.value).is_ok_and(|url| url.scheme() == "http")
    }
}

pub struct Variables<K>(pub Vec<Variable<K>>);

impl<K: Setting> Variables<K> {
    /// `settings` override the environment.
    pub fn read(settings: &BTreeMap<String, String>) -> Result<Variables<K>, String> {
        let mut variables = Variables::of_environment()?;
        let mut overrides = Vec::new();
        for (name, value) in settings {
            let key = K::of_setting(&name.replace(['.', '-'], "_")).ok_or_else(|| {
                let (service, examples) = (K::SERVICE, K::EXAMPLES);
                format!("`{name}` is not a setting of {service}. Common ones are {examples}")
            })?;
            overrides.push(Variable::new(format!("the setting `{name}`"), key, value)?);
            variables
                .0
                .retain(|variable| variable.key != key && !key.displaces(variable.key));
        }
        variables.0.extend(overrides);
        Ok(variables)
    }

    /// As in the library, the last of a key's spellings applies.
    pub fn find(&self, key: K) -> Option<&Variable<K>> {
        self.0.iter().rfind(|variable| variable.key == key)
    }

    /// Has the library `build` its client. The library's errors do not name the variable and may
    /// quote it, so this finds those on which an error depends, among the keys that `may_be_invalid`.
    pub fn build<T>(
        &self,
        may_be_invalid: impl Fn(K) -> bool,
        build: impl Fn(Vec<&Variable<K>>) -> object_store::Result<T>,
    ) -> Result<T, String> {
        let message = match build(self.0.iter().collect()) {
            Ok(client) => return Ok(client),
            Err(Error::Generic {
                store: ERROR_TAG,
                source,
            }) => return Err(source.to_string()),
            Err(error) => error.to_string(),
        };
        let fails_without = |omitted: K| {
            let kept = self.0.iter().filter(|variable| variable.key != omitted);
            build(kept.collect()).is_err_and(|error| error.to_string() == message)
        };
        let suspects: Vec<&str> = (self.0.iter())
            .filter(|variable| may_be_invalid(variable.key) && !fails_without(variable.key))
            .map(|variable| variable.name.as_str())
            .collect();
        if suspects.is_empty() {
            let prefix = K::SERVICE.variable_prefix();
            return Err(format!(
                "several {prefix}* variables have the same invalid value"
            ));
        }
        Err(format!("{} has an invalid value", suspects.join(" or ")))
    }

    fn of_environment() -> Result<Variables<K>, String> {
        let mut variables = Vec::new();
        for (name, value) in env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            let Some(key) = K::of_variable(&name) else {
                continue;
            };
            let value = value.to_str();
            let value = value.ok_or_else(|| format!("{name} is not valid UTF-8"))?;
            // Templates leave unused variables empty, and the library would take them for settings.
            if !value.trim().is_empty() {
                variables.push(Variable::new(name, key, value)?);
            } else if key.syntax() == Syntax::Endpoint {
                tracing::warn!(
                    "{name} is empty, and counts as unset. Without another endpoint, requests go to {}.",
                    K::DEFAULT_SERVER
                );
            }
        }
        Ok(Variables(variables))
    }
}

/// Whether `text` needs no escaping in a URL.
pub fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// The library uses both parsers, and panics if either fails.
fn is_url(text: &str) -> bool {
    text.parse::<hyper::Uri>()
        .is_ok_and(|url| url.scheme().is_some())
        && Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}
