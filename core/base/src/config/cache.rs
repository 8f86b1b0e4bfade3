//! `trialog.cache.bytes`: the memory for cached records. Its default depends on the machine, so it is not in the property table.

use std::collections::BTreeMap;

use super::table::ConfigError;

/// The property's name.
pub const NAME: &str = "trialog.cache.bytes";
/// Its largest default. The page cache holds older data, so a larger value rarely helps.
pub const DEFAULT_BYTES: u64 = 64 << 20;
/// Its lowest value.
pub const MIN_BYTES: u64 = 1 << 20;
const MAX_BYTES: u64 = 1 << 40;

pub(super) fn parse(properties: &BTreeMap<String, String>) -> Result<Option<u64>, ConfigError> {
    let Some(text) = properties.get(NAME) else {
        return Ok(None);
    };
    let bytes = text
        .trim()
        .parse()
        .ok()
        .filter(|bytes| (MIN_BYTES..=MAX_BYTES).contains(bytes));
    bytes.map(Some).ok_or_else(|| {
        ConfigError::invalid(
            NAME,
            text,
            "Expected a number of bytes from 1048576 (1 MiB) to 1099511627776 (1 TiB)",
        )
    })
}
