//! TLS for nodes and commands, configured by Kafka's `ssl.*` properties.
//!
//! A [`Context`] holds the settings and stores of one listener or client, and creates [`Session`]s. A session performs no I/O by itself:
//! `trialog-net` drives it on tokio, and [`Stream`] drives it on a blocking socket. No error or `Debug` output contains a secret.
#![forbid(unsafe_code)]

mod asn1;
mod certificate;
mod context;
mod distinguished_name;
mod failure;
mod path;
mod principal;
mod records;
mod session;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod verifier;

pub use context::{Context, Listener, Reload, config_without_trust};
pub use failure::{Failure, FailureKind};
pub use session::{Session, Stream};
pub use settings::{CLIENT_PROPERTIES, ConfigError, Lookup};
