//! Reads the `meta.properties` of a log directory.

use std::fs;
use std::path::Path;

/// Makes a directory formatted.
pub const META_PROPERTIES: &str = "meta.properties";

/// The cluster that a directory was formatted for.
pub fn cluster_of(dir: &Path) -> Option<String> {
    meta_property(dir, "cluster.id")
}

/// A property in the `meta.properties` of a directory.
pub(crate) fn meta_property(dir: &Path, name: &str) -> Option<String> {
    let text = fs::read_to_string(dir.join(META_PROPERTIES)).ok()?;
    let value = trialog_base::config::properties::read(&text)
        .ok()?
        .remove(name);
    value.filter(|value| !value.is_empty())
}

/// Is a directory there and formatted?
pub fn is_formatted(dir: &Path) -> bool {
    dir.join(META_PROPERTIES).exists()
}
