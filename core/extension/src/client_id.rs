//! The client ids by which a broker recognizes another broker's requests. They are hints, and never
//! replace authorization.

use std::fmt::Display;

const BROKER: &str = "broker-";
const FETCHER: &str = "-fetcher";
const TRANSACTIONS: &str = "-txn";

/// The id of the replica fetcher of `node`.
#[must_use]
pub fn fetcher(node: impl Display) -> String {
    format!("{BROKER}{node}{FETCHER}")
}

/// Whether `id` is a [`fetcher`]. It fetches as a consumer only to check a stray.
#[must_use]
pub fn is_trialog_fetcher(id: &str) -> bool {
    let node = id
        .strip_prefix(BROKER)
        .and_then(|rest| rest.strip_suffix(FETCHER));
    node.is_some_and(|node| node.parse::<i32>().is_ok())
}

/// Whether a follower with this `id` runs Trialog. The id of Kafka's fetcher ends with its number.
#[must_use]
pub fn is_trialog_follower(id: &str) -> bool {
    id.ends_with(FETCHER)
}

/// Whether `id` belongs to a replica fetcher, Trialog's or Kafka's.
#[must_use]
pub fn is_any_fetcher(id: &str) -> bool {
    id.starts_with(BROKER) && id.contains(FETCHER)
}

/// The id of the transaction coordinator of `node`.
#[must_use]
pub fn transaction_coordinator(node: i32) -> String {
    format!("{BROKER}{node}{TRANSACTIONS}")
}

/// Only the id distinguishes a coordinator's transaction marker from an administrator's. Kafka's
/// is `broker-1-txn-marker-sender`.
#[must_use]
pub fn is_transaction_coordinator(id: &str) -> bool {
    id.starts_with(BROKER) && id.contains(TRANSACTIONS)
}
