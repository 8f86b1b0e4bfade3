//! Log lines that name a busy or throttled client.

use tokio::time::Instant;
use trialog_base::event::{ClientEvent, ClientLoad, Level};

use super::limiter::{Limiter, Quota};
use super::shorten;

/// The node repeats no client for a minute, so this only bounds a crowd of them.
const CLIENTS: Quota = Quota {
    per_subject: 10,
    total: 30,
};

pub(super) fn log(limiter: &mut Limiter, event: &ClientEvent) {
    let client = &event.client;
    let (user, client_id) = (shorten(&client.user), shorten(&client.client_id));
    let address = client.address.as_str();
    let many_ids = event.has_many_ids.then_some(true);
    match event.load {
        ClientLoad::Busy {
            requests,
            bytes_in,
            bytes_out,
            duration,
        } => {
            // Logged by the broker that a client [loads heavily](top.md#clients-in-the-log).
            log!(limiter, CLIENTS, (user, address); Level::Info, "client_busy", user, address,
                client_id, many_ids, requests, bytes_in, bytes_out,
                duration_ms = duration.as_millis() as u64,
                "A client causes heavy load. `trialog top` shows it, and `trialog quota set` limits it.");
        }
        ClientLoad::Throttled { quota, delay } => {
            // Logged by the node that delays a client for a [quota](quotas.md), once a minute.
            log!(limiter, CLIENTS, (user, address); Level::Info, "client_throttled", user, address,
                client_id, many_ids, quota = quota.key(), delay_ms = delay.as_millis() as u64,
                "A client exceeds its quota, and is delayed. See `trialog quota list`.");
        }
    }
}
