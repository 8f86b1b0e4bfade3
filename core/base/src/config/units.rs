//! Sizes, rates and times with units, as flags and Trialog's own properties accept them.
//!
//! A property is converted to a plain number as soon as it arrives. The metadata and DescribeConfigs
//! therefore have only numbers, which Kafka's clients and earlier releases can read.

use super::{cache, table};

const SIZES: [(&str, u64); 9] = [
    ("", 1),
    ("B", 1),
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
];
const TIMES_MS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];

/// Parses a positive number of bytes, with an optional unit: `16KiB`.
#[must_use]
pub fn bytes(text: &str) -> Option<u64> {
    scaled(text, &SIZES).filter(|bytes| *bytes > 0)
}

/// Parses a positive number of bytes a second, with an optional unit: `500kB`, `1GiB/s`.
#[must_use]
pub fn bytes_per_second(text: &str) -> Option<u64> {
    bytes(text.trim_end_matches("/s"))
}

/// The value of the broker property `name` without its unit. Any other text is returned as it is,
/// so that the property's own check reports it.
#[must_use]
pub fn without_unit(name: &str, text: &str) -> String {
    let trimmed = text.trim_ascii();
    let last_word = name
        .strip_prefix("trialog.")
        .filter(|_| name == cache::NAME || table::BROKER.iter().any(|row| row.name == name))
        .and_then(|rest| rest.rsplit('.').next());
    let number = match last_word {
        Some("bytes") => scaled(trimmed, &SIZES),
        Some("rate") => bytes_per_second(trimmed),
        Some("ms") => scaled(trimmed, &TIMES_MS),
        _ => None,
    };
    number.map_or_else(|| text.to_owned(), |number| number.to_string())
}

fn scaled(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let unit = text.trim_start_matches(|digit: char| digit.is_ascii_digit());
    let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
    let number = text[..text.len() - unit.len()].parse::<u64>().ok()?;
    let product = number.checked_mul(*factor)?;
    i64::try_from(product).is_ok().then_some(product)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_sizes_rates_and_times_lose_their_unit() {
        for (name, text, expected) in [
            ("trialog.memory.bytes", " 2GiB", "2147483648"),
            ("trialog.cache.bytes", "1MiB", "1048576"),
            ("trialog.balance.rate", "50MB/s", "50000000"),
            ("trialog.balance.delay.ms", "15m", "900000"),
            ("trialog.scrub.period.ms", "0", "0"),
            ("trialog.memory.bytes", "2s", "2s"),
            ("trialog.memory.bytes", "9999999999GiB", "9999999999GiB"),
            ("trialog.max.groups", "1kB", "1kB"),
            ("trialog.import.click.rate", "5MB", "5MB"),
            ("log.segment.bytes", "1GiB", "1GiB"),
        ] {
            assert_eq!(without_unit(name, text), expected, "{name}");
        }
    }
}
