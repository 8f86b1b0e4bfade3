//! The value of `trialog.import.TOPIC`: the name of the source, a space, and a JSON object.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trialog_client::configs::{self, Changes, Operation};
use trialog_client::{Client, Error, Result};
use trialog_core::metadata::import;
use trialog_cursor::Stop;

use crate::topics::Properties;

/// The controller rejects a request whose records exceed one batch.
const PROPERTIES_PER_REQUEST: usize = 2000;
/// How the source name of a restore begins.
pub const RESTORE_PREFIX: &str = "backup:";

/// Imports by topic.
pub type Imports = BTreeMap<String, Import>;

/// What the cluster stores of an import. Times are in ms since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Import {
    #[serde(skip)]
    pub source: String,
    /// The retention properties that the topic gets when its import is complete.
    pub retention: Properties,
    /// Those among them that the operator has chosen, so they do not follow a mirror's source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub chosen: Vec<String>,
    /// A mirror continues if its source removes records before they are copied.
    pub accepts_gaps: bool,
    pub started_ms: i64,
    /// A mirror has all records from before this time.
    pub covers_ms: Option<i64>,
    /// A mirror's lag in offsets, and when it was measured.
    pub lag: i64,
    pub lag_ms: i64,
    /// The partition that has stopped a mirror, and why.
    pub stop: Option<(i32, Stop)>,
}

pub fn read(client: &mut Client) -> Result<Imports> {
    let mut imports = Imports::new();
    for (name, value) in configs::of_broker(client, None)?.unwrap_or_default() {
        let Some(topic) = import::topic_of(&name) else {
            continue;
        };
        let value = value.ok_or_else(unsupported)?;
        let source = import::source_of(&value).to_owned();
        // A value that was set by hand belongs to no mirror or restore.
        let parsed = serde_json::from_str(&value[source.len()..]);
        let import = parsed.map(|import| Import { source, ..import });
        imports.insert(topic.to_owned(), import.unwrap_or_default());
    }
    Ok(imports)
}

/// Starts imports, or updates them. The controller rejects that for any other topic that exists.
pub fn write(client: &mut Client, imports: &Imports) -> Result<()> {
    let changes = imports.iter().map(|(topic, import)| {
        let json = serde_json::to_string(import).expect("its keys are strings");
        (
            import::property(topic),
            Operation::Set(format!("{} {json}", import.source)),
        )
    });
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
            let response = client.call(&broker, &trialog_core::api::import_support::request(id))?;
            for result in &response.results {
                Error::check(
                    result.error_code,
                    result.error_message.as_ref(),
                    format_args!("describe broker {id}"),
                )?;
            }
            if response
                .results
                .iter()
                .all(|result| result.configs.is_empty())
            {
                return Err(unsupported().of(format_args!("{broker} cannot import:")));
            }
        }
        Ok(())
    })
}

pub fn unsupported() -> Error {
    Error::fatal("every broker of the target must run Trialog 0.6.0 or later")
}
