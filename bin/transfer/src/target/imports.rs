//! Reads and writes the properties `trialog.import.TOPIC`.

use trialog_client::configs::{self, Changes, Operation};
use trialog_client::{Client, Error, Result};
use trialog_extension::report::import_support::ImportSupport;
use trialog_extension::{ClusterEntry, Report, import};
use trialog_transfer_core::import::{Import, Imports};

/// The controller rejects a request whose records exceed one batch.
pub(super) const PROPERTIES_PER_REQUEST: usize = 1000;

pub fn read(client: &mut Client) -> Result<Imports> {
    let mut imports = Imports::new();
    for (name, value) in configs::of_broker(client, None)?.unwrap_or_default() {
        let Some(ClusterEntry::Import(topic)) = ClusterEntry::parse(&name) else {
            continue;
        };
        imports.insert(
            topic.to_owned(),
            Import::parse(&value.ok_or_else(unsupported)?),
        );
    }
    Ok(imports)
}

/// Starts imports, or updates them. The controller rejects that for any other topic that exists.
pub fn write(client: &mut Client, imports: &Imports) -> Result<()> {
    let changes = imports
        .iter()
        .map(|(topic, import)| (import::property(topic), Operation::Set(import.value())));
    for chunk in Vec::from_iter(changes).chunks(PROPERTIES_PER_REQUEST) {
        let changes = Changes::from_iter(chunk.iter().cloned());
        // Another process may replace a value at once.
        configs::alter_broker_until(client, None, &changes, |stored| {
            changes.keys().all(|name| stored.contains_key(name))
        })?;
    }
    Ok(())
}

/// Makes the topics ordinary ones, and waits until the brokers know that.
pub fn remove(client: &mut Client, imports: &Imports) -> Result<()> {
    let changes = imports
        .keys()
        .map(|topic| (import::property(topic), Operation::Delete));
    for chunk in Vec::from_iter(changes).chunks(PROPERTIES_PER_REQUEST) {
        configs::alter_broker(client, None, &chunk.iter().cloned().collect())?;
    }
    Ok(())
}

/// Checks that every live broker can import, and changes nothing.
pub fn require_support(client: &mut Client) -> Result<()> {
    client.retry(|client| {
        for (id, broker) in client.brokers()? {
            let response = client.call(&broker, &ImportSupport::request(id))?;
            for result in &response.results {
                Error::check(
                    result.error_code,
                    result.error_message.as_ref(),
                    format_args!("describe broker {id}"),
                )?;
            }
            if ImportSupport::read(&response).is_none() {
                return Err(unsupported().of(format_args!("{broker} cannot import:")));
            }
        }
        Ok(())
    })
}

pub fn unsupported() -> Error {
    Error::fatal("every broker of the target must run Trialog")
}
