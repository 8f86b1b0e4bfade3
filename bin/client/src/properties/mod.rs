//! The sources of properties that clients and nodes share: files, providers and the command line.

pub mod providers;
pub mod text;

use std::fmt;

/// One `name=value` of the command line.
#[derive(Clone, Debug)]
pub struct Override {
    name: String,
    value: String,
}

impl Override {
    /// The override that a dedicated flag stands for.
    pub fn new(name: &str, value: String) -> Override {
        let name = name.into();
        Override { name, value }
    }

    /// The property.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The value.
    pub fn value(&self) -> &str {
        &self.value
    }
}

impl std::str::FromStr for Override {
    type Err = String;
    fn from_str(text: &str) -> Result<Override, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.trim().is_empty() => Ok(Override {
                name: name.trim().into(),
                value: value.trim_ascii().into(),
            }),
            _ => Err("expected name=value, as in log.dirs=/var/lib/trialog".into()),
        }
    }
}

impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_is_a_name_and_a_value() {
        assert!("=x".parse::<Override>().is_err());
        assert!("log.dirs".parse::<Override>().is_err());
        assert!("log.dirs=".parse::<Override>().is_ok());
    }
}
