//! Resolves `${PROVIDER:[PATH:]KEY}` in property values, with Kafka's file, directory and environment providers (KIP-421).
//!
//! Kafka leaves a reference that it cannot resolve in place, where it may become a guessable password. Here it is an error.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use trialog_base::config::properties;

use super::text;

const PROVIDERS: &str = "config.providers";

#[derive(Clone, Copy)]
enum Kind {
    File,
    Directory,
    Environment,
}

struct Provider {
    kind: Kind,
    /// `param.allowed.paths`, or `param.allowlist.pattern` for the environment.
    allowed: Option<String>,
}

/// Replaces all references. An error has the property's name and the reason.
pub fn resolve(values: &mut BTreeMap<String, String>) -> Result<(), (String, String)> {
    let names = values.get(PROVIDERS).map_or("", String::as_str).split(',');
    let mut providers = BTreeMap::new();
    for name in names.map(str::trim_ascii).filter(|name| !name.is_empty()) {
        providers.insert(name.to_owned(), Provider::new(name, values)?);
    }
    if providers.is_empty() {
        return Ok(());
    }
    for (name, value) in values {
        *value = replace(value, &providers).map_err(|why| (name.clone(), why))?;
    }
    Ok(())
}

fn replace(value: &str, providers: &BTreeMap<String, Provider>) -> Result<String, String> {
    let (mut resolved, mut rest) = (String::new(), value);
    while let Some((before, after)) = rest.split_once("${")
        && let Some((reference, after)) = after.split_once('}')
    {
        resolved += before;
        rest = after;
        let Some((name, target)) = reference.split_once(':') else {
            resolved += &format!("${{{reference}}}");
            continue;
        };
        let provider = providers.get(name).ok_or(format!(
            "a reference names a provider that is not in {PROVIDERS}"
        ))?;
        let (path, key) = target.split_once(':').unwrap_or(("", target));
        let found = provider.get(path, key);
        resolved += &found.map_err(|why| format!("cannot resolve ${{{reference}}}: {why}"))?;
    }
    Ok(resolved + rest)
}

impl Provider {
    fn new(name: &str, values: &BTreeMap<String, String>) -> Result<Provider, (String, String)> {
        let property = format!("{PROVIDERS}.{name}.class");
        let class = values.get(&property).map_or("", |class| class.trim_ascii());
        let (kind, limit) = match class.strip_prefix("org.apache.kafka.common.config.provider.") {
            Some("FileConfigProvider") => (Kind::File, "allowed.paths"),
            Some("DirectoryConfigProvider") => (Kind::Directory, "allowed.paths"),
            Some("EnvVarConfigProvider") => (Kind::Environment, "allowlist.pattern"),
            _ => {
                let why = format!(
                    "Trialog cannot run the class {class:?}; use FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of org.apache.kafka.common.config.provider"
                );
                return Err((property, why));
            }
        };
        let allowed = values.get(&format!("{PROVIDERS}.{name}.param.{limit}"));
        let allowed = allowed.filter(|text| !text.is_empty()).cloned();
        Ok(Provider { kind, allowed })
    }

    fn get(&self, path: &str, key: &str) -> Result<String, String> {
        match self.kind {
            Kind::File => {
                let values = properties::read(&self.read(Path::new(path))?);
                let mut values =
                    values.map_err(|error| format!("line {} is malformed", error.line))?;
                values.remove(key).ok_or("the file has no such key".into())
            }
            Kind::Directory if key.contains('/') => Err("the key must be a file name".into()),
            Kind::Directory => self.read(&Path::new(path).join(key)),
            Kind::Environment if !path.is_empty() => Err("this provider takes no path".into()),
            Kind::Environment => {
                let is_allowed = self.allowed.as_ref().map_or(Ok(true), |pattern| {
                    regex::Regex::new(&format!("^(?:{pattern})$"))
                        .map(|pattern| pattern.is_match(key))
                });
                match is_allowed {
                    Ok(true) => std::env::var(key).map_err(|_| "the variable is not set".into()),
                    Ok(false) => Err("allowlist.pattern does not match the variable".into()),
                    Err(_) => Err("allowlist.pattern is not a supported expression".into()),
                }
            }
        }
    }

    fn read(&self, path: &Path) -> Result<String, String> {
        let is_allowed = |list: &String| {
            !path.components().any(|part| part == Component::ParentDir)
                && list.split(',').any(|dir| {
                    Path::new(dir.trim_ascii()).is_absolute() && path.starts_with(dir.trim_ascii())
                })
        };
        if !self.allowed.as_ref().is_none_or(is_allowed) {
            return Err("the file is outside allowed.paths".to_owned());
        }
        let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
        text::decode(&bytes).map_err(|why| why.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(dir: &Path, value: &str) -> Result<String, String> {
        let package = "org.apache.kafka.common.config.provider";
        let text = format!(
            "config.providers=f, d, e\nconfig.providers.f.class={package}.FileConfigProvider\n\
             config.providers.d.class={package}.DirectoryConfigProvider\nconfig.providers.e.class={package}.EnvVarConfigProvider\n\
             config.providers.f.param.allowed.paths=DIR\nconfig.providers.e.param.allowlist.pattern=PATH|UNSET_.*\nx={value}"
        );
        let text = text.replace("DIR", &dir.display().to_string());
        let mut values = properties::read(&text).unwrap();
        resolve(&mut values).map_err(|(_, why)| why)?;
        Ok(values["x"].clone())
    }

    #[test]
    fn references_resolve_once_or_fail() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("all"), "a=1\r\nb=${f:DIR/all:a}").unwrap();
        std::fs::write(home.path().join("one"), "2").unwrap();
        let check = |value| resolved(home.path(), value);
        assert_eq!(check("<${f:DIR/all:a}${d:DIR:one}>").unwrap(), "<12>");
        assert_eq!(
            check("${f:DIR/all:b} ${x} ${").unwrap(),
            "${f:DIR/all:a} ${x} ${"
        );
        assert_eq!(check("${e:PATH}").ok(), std::env::var("PATH").ok());
        for (value, why) in [
            ("${f:DIR/all:c}", "no such key"),
            ("${f:DIR/../all:a}", "outside allowed.paths"),
            ("${d:DIR:../one}", "must be a file name"),
            ("${e:HOME}", "does not match"),
            ("${e:UNSET_1}", "is not set"),
            ("${vault:a:b}", "not in config.providers"),
        ] {
            assert!(check(value).unwrap_err().contains(why), "{value}");
        }
    }
}
