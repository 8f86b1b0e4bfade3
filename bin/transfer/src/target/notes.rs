//! Notes in the cluster's properties, for `status` commands. Each is a [`ClusterEntry`].

use std::collections::BTreeSet;

use trialog_client::configs::{self, Operation};
use trialog_client::{Client, Result};
use trialog_extension::ClusterEntry;

use super::imports::PROPERTIES_PER_REQUEST;

/// The names of the cluster's properties.
pub fn read(client: &mut Client) -> Result<BTreeSet<String>> {
    Ok(configs::of_broker(client, None)?
        .unwrap_or_default()
        .into_keys()
        .collect())
}

/// Sets the notes `names`, and removes the others that are replaced.
pub fn replace(
    client: &mut Client,
    is_replaced: &dyn Fn(ClusterEntry) -> bool,
    names: BTreeSet<String>,
) -> Result<()> {
    let present = read(client)?;
    let removed = present
        .difference(&names)
        .filter(|name| ClusterEntry::parse(name).is_some_and(is_replaced));
    let mut changes = Vec::from_iter(removed.map(|name| (name.clone(), Operation::Delete)));
    let set = || Operation::Set(ClusterEntry::NOTE_VALUE.to_owned());
    changes.extend(names.difference(&present).map(|name| (name.clone(), set())));
    for chunk in changes.chunks(PROPERTIES_PER_REQUEST) {
        configs::alter_broker(client, None, &chunk.iter().cloned().collect())?;
    }
    Ok(())
}
