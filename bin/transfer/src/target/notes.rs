//! Notes in the cluster's properties, for `status` commands. A broker hides the value of a property
//! that it does not know, so each name says everything.

use std::collections::BTreeSet;

use trialog_client::configs::{self, Operation};
use trialog_client::{Client, Result};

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
    is_replaced: &dyn Fn(&str) -> bool,
    names: BTreeSet<String>,
) -> Result<()> {
    let present = read(client)?;
    let removed = present.difference(&names).filter(|name| is_replaced(name));
    let mut changes = Vec::from_iter(removed.map(|name| (name.clone(), Operation::Delete)));
    changes.extend(
        names
            .difference(&present)
            .map(|name| (name.clone(), Operation::Set("true".to_owned()))),
    );
    for chunk in changes.chunks(PROPERTIES_PER_REQUEST) {
        configs::alter_broker(client, None, &chunk.iter().cloned().collect())?;
    }
    Ok(())
}
