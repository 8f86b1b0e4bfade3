//! How a node reports settings of its own `server.properties` to the cluster.
//!
//! It lists each one among the features of its registration (KIP-584, KIP-919). So the settings are
//! in the metadata as soon as the node is, and its next registration replaces them. Controllers of
//! Kafka and of earlier releases store any feature whose range includes 0, and nothing finalizes
//! these.
//!
//! | Setting | Feature | Range |
//! |---|---|---|
//! | `min.insync.replicas=2` | `trialog.file.min.insync.replicas` | 0 to 2 |
//! | `log.retention.hours=-1`, or another value that fits no range | `trialog.file.log.retention.hours=-1` | 0 to 0 |

use trialog_wire::Str;

use super::dynamic::Properties;

const PREFIX: &str = "trialog.file.";

/// The name, the minimum and the maximum of the feature that reports a setting.
#[must_use]
pub fn encode(name: &str, value: &str) -> (Str, i16, i16) {
    match value.parse() {
        Ok(max @ 0..) => (format!("{PREFIX}{name}").into(), 0, max),
        _ => (format!("{PREFIX}{name}={value}").into(), 0, 0),
    }
}

/// The settings among `features`, each of which is a name and the maximum of its range.
pub fn decode<'a>(features: impl Iterator<Item = (&'a str, i16)>) -> Properties {
    let settings = features.filter_map(|(feature, max)| {
        let setting = feature.strip_prefix(PREFIX)?;
        Some(match setting.split_once('=') {
            Some((name, value)) => (name.to_owned(), value.to_owned()),
            None => (setting.to_owned(), max.to_string()),
        })
    });
    settings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_survives_in_a_range_that_includes_zero() {
        for value in ["", "-1", "0", "32767", "32768", "a=b"] {
            let (feature, min, max) = encode("name", value);
            assert!((min..=max).contains(&0));
            let features = [("metadata.version", 30), (feature.as_str(), max)];
            let expected = Properties::from([("name".to_owned(), value.to_owned())]);
            assert_eq!(decode(features.into_iter()), expected);
        }
    }

    #[test]
    fn a_small_number_has_the_form_that_release_0_8_reads() {
        let feature = encode("min.insync.replicas", "2");
        assert_eq!(feature, ("trialog.file.min.insync.replicas".into(), 0, 2));
    }
}
