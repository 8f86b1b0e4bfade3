//! How plans and violations spell values. The modules are for `#[serde(with)]`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};
use serde_json::Value;
use trialog_base::decision::{self, ToValue};
use trialog_wire::wire::batch::Compression;

/// Reads a string, number or boolean as text.
pub fn scalar<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    scalar_text(Value::deserialize(input)?).map_err(Error::custom)
}

fn scalar_text(value: Value) -> Result<String, &'static str> {
    match value {
        Value::String(text) => Ok(text.trim().to_owned()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err("expected a string, a number, true or false"),
    }
}

/// Reads Kafka properties. Numbers and booleans need no quotes.
pub fn properties<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let entries = BTreeMap::<String, Value>::deserialize(input)?.into_iter();
    let entries = entries.map(|(name, value)| match scalar_text(value) {
        Ok(text) => Ok((name, text)),
        Err(why) => Err(Error::custom(format!("{name}: {why}"))),
    });
    entries.collect()
}

/// The value that `table` gives to `name`.
pub fn lookup<T: Copy>(table: &[(&str, T)], name: &str) -> Result<T, String> {
    let found = table.iter().find(|(known, _)| *known == name);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = table.iter().map(|(known, _)| *known).collect();
        format!(
            "unknown value {name:?}, expected one of {}",
            names.join(", ")
        )
    })
}

/// Implements serde's traits with `Display` and `FromStr`.
#[macro_export]
macro_rules! serde_as_text {
    ($($name:ty),+) => {$(
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
                output.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                $crate::text::scalar(input)?.parse().map_err(serde::de::Error::custom)
            }
        }
    )+};
}

/// A length of simulated time in nanoseconds, written with a unit: `500ms`, `1.5s`, `2m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Nanos(pub u64);

impl std::str::FromStr for Nanos {
    type Err = String;
    fn from_str(text: &str) -> Result<Nanos, String> {
        const MAX: u64 = 86_400 * 1_000_000_000;
        let nanos = humantime::parse_duration(text)
            .ok()
            .and_then(|span| u64::try_from(span.as_nanos()).ok());
        nanos.filter(|nanos| *nanos <= MAX).map(Nanos).ok_or_else(|| {
            format!("invalid value {text:?}, expected a time of up to 24h with a unit, such as \"500ms\" or \"10s\"")
        })
    }
}

impl std::fmt::Display for Nanos {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1000, "us")].into_iter();
        let (size, unit) = units
            .find(|(size, _)| self.0.is_multiple_of(*size))
            .unwrap_or((1, "ns"));
        write!(f, "{}{unit}", self.0 / size)
    }
}

serde_as_text!(Nanos);

/// A `u64` field as [`Nanos`].
pub mod nanos {
    use super::{Deserialize, Deserializer, Nanos, Serializer};

    /// Writes the time with its unit.
    pub fn serialize<S: Serializer>(nanos: &u64, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(&Nanos(*nanos))
    }

    /// Reads a time with a unit.
    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
        Ok(Nanos::deserialize(input)?.0)
    }
}

macro_rules! named_values {
    ($module:ident, $value:ty, $table:expr) => {
        #[doc = concat!("The names of the values of `", stringify!($module), "` in a plan.")]
        pub mod $module {
            use super::*;

            /// The value with this name.
            pub fn parse(name: &str) -> Result<$value, String> {
                lookup(&$table, name)
            }

            /// Writes the value's name.
            pub fn serialize<S: Serializer>(value: &$value, output: S) -> Result<S::Ok, S::Error> {
                let found = $table.into_iter().find(|(_, known)| known == value);
                output.serialize_str(found.map_or("", |(name, _)| name))
            }

            /// Reads a value by its name.
            pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<$value, D::Error> {
                parse(&scalar(input)?).map_err(Error::custom)
            }
        }
    };
}

named_values!(acks, i16, [("all", -1_i16), ("-1", -1), ("1", 1), ("0", 0)]);
named_values!(
    codec,
    Compression,
    [
        ("none", Compression::None),
        ("gzip", Compression::Gzip),
        ("snappy", Compression::Snappy),
        ("lz4", Compression::Lz4),
        ("zstd", Compression::Zstd),
    ]
);

/// Escapes control and invisible characters, so that a name can neither forge a line nor command a terminal.
#[must_use]
pub fn printable(text: String) -> String {
    trialog_base::escape::line(&text).into_owned()
}

/// A number, a name, an error code, or a list or `Option` of those, for the message of a violation.
///
/// It accepts no struct, enum, tuple or map: a message states their parts in words.
#[must_use]
pub fn plain(value: &(impl ToValue + ?Sized)) -> String {
    spell(&value.to_value())
}

/// A duration with its unit, such as `1.5ms`, for the message of a violation.
#[must_use]
pub fn span(duration: &Duration) -> String {
    format!("{duration:?}")
}

fn spell(value: &decision::Value) -> String {
    match value {
        decision::Value::Absent => "none".to_owned(),
        decision::Value::Flag(flag) => flag.to_string(),
        decision::Value::Number(number) => number.to_string(),
        decision::Value::Text(text) if text.is_empty() => "\"\"".to_owned(),
        decision::Value::Text(text) => printable(text.clone()),
        decision::Value::List(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(spell)).join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::Offset;

    use super::*;

    #[test]
    fn plain_values_have_no_debug_notation() {
        assert_eq!(plain(&vec![Some(Offset(5)), None]), "[5, none]");
        assert_eq!(plain(&["a\n", ""][..]), "[a\\n, \"\"]");
    }
}
