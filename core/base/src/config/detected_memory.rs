//! The default of `trialog.memory.bytes`, which only the driver can detect.
//!
//! It does not count as a property that is set, so DescribeConfigs lists the same as Kafka. A
//! recording has to carry it nevertheless, because a replay may run on another machine.

use std::collections::BTreeMap;

use super::broker_key::TRIALOG_MEMORY_BYTES;
use super::{Config, ConfigErrors, Value};

/// The key of the detected memory among the properties of a recording.
const RECORDED_NAME: &str = "trialog.memory.detected.bytes";
/// The lowest value of the property.
const MIN_BYTES: u64 = 64 << 20;

impl Config {
    /// Uses `bytes` as `trialog.memory.bytes`, unless that is set.
    #[must_use]
    pub fn with_detected_memory(mut self, bytes: u64) -> Config {
        if self.trialog_memory_bytes().is_none() {
            let bytes = i64::try_from(bytes.max(MIN_BYTES)).unwrap_or(i64::MAX);
            self.values[TRIALOG_MEMORY_BYTES.index] = Value::Int(bytes);
        }
        self
    }

    /// The properties from which [`Config::from_recorded`] builds the same configuration.
    #[must_use]
    pub fn to_recorded(&self) -> BTreeMap<String, String> {
        let mut properties = self.set.clone();
        if let Some(bytes) = self.trialog_memory_bytes() {
            properties.insert(RECORDED_NAME.to_owned(), bytes.to_string());
        }
        properties
    }

    /// The configuration of a recorded node.
    ///
    /// # Errors
    /// As [`Config::parse`].
    pub fn from_recorded(mut properties: BTreeMap<String, String>) -> Result<Config, ConfigErrors> {
        let detected = properties.remove(RECORDED_NAME);
        let config = Config::parse(&properties)?;
        Ok(match detected.and_then(|text| text.parse().ok()) {
            Some(bytes) => config.with_detected_memory(bytes),
            None => config,
        })
    }

    /// Whether `name` is one that [`Config::to_recorded`] adds.
    #[must_use]
    pub fn is_detected(name: &str) -> bool {
        name == RECORDED_NAME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_detected_memory_is_recorded_but_not_set() {
        let plain = Config::single(1, &["/data"], &[]).unwrap();
        let config = plain.clone().with_detected_memory(1 << 30);
        assert_eq!(config.memory_bytes(), 1 << 30);
        assert_eq!(config.set(), plain.set());
        assert_eq!(Config::from_recorded(config.to_recorded()), Ok(config));
    }

    #[test]
    fn the_property_overrides_the_detected_memory() {
        let properties = [(TRIALOG_MEMORY_BYTES.name, "100000000")];
        let config = Config::single(1, &["/data"], &properties).unwrap();
        let config = config.with_detected_memory(1 << 30);
        assert_eq!(config.memory_bytes(), 100_000_000);
        assert_eq!(Config::from_recorded(config.to_recorded()), Ok(config));
    }
}
