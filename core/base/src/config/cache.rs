//! `trialog.cache.bytes`: the memory for cached records. Its default depends on the machine, so it is not in the property table.

use std::collections::BTreeMap;

use super::table::ConfigError;

/// The property's name.
pub const NAME: &str = "trialog.cache.bytes";
/// Its largest default. It lets 1,000 busy partitions write their segments in blocks of 112 KiB.
pub const DEFAULT_BYTES: u64 = 160 << 20;
/// The most of a default cache that holds blocks from disk. The page cache has them too.
pub(super) const DEFAULT_BLOCK_BYTES: u64 = 32 << 20;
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
