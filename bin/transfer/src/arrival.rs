//! Whether a cluster counts the retention of records from their arrival, if their timestamps are older.

use trialog_base::config::broker_key::TRIALOG_RETENTION_FROM_ARRIVAL;
use trialog_client::{Client, configs};

/// False if the cluster does not show its properties, so that a caller assumes the earlier expiry.
pub fn is_counted(client: &mut Client) -> bool {
    let properties = configs::of_broker(client, None).ok().flatten();
    let value = properties.and_then(|mut all| all.remove(TRIALOG_RETENTION_FROM_ARRIVAL.name)?);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
