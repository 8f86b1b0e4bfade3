//! The core of Trialog: a Kafka-compatible broker and controller as one deterministic state machine.
//!
//! The core does no I/O. A driver passes it [`io::Input`]s through [`node::Node::step`] and carries out the [`io::Effect`]s that it returns;
//! see [`io`] for the contract. It reads no clock, starts no thread, opens no file or socket, and derives all randomness from its seed.
//!
//! This package holds the node and its request handlers, and re-exports the packages below it as modules.
#![forbid(unsafe_code)]

pub mod api;
mod broker;
mod broker_monitor;
mod catalog;
mod clock;
mod controller_client;
mod coordinators;
pub mod format;
mod instrumentation;
mod leader_offsets;
pub mod node;

pub use catalog::{mark, mutant};
pub use trialog_base::{
    acl, balance, chunk, collect, config, decision, escape, event, io, keyring, murmur, object,
    peer, pending, reservations, rng, time, work,
};
pub use trialog_controller as controller;
pub use trialog_coordinator as coordinator;
pub use trialog_group as group;
pub use trialog_log as log;
pub use trialog_metadata as metadata;
pub use trialog_partition as partition;
pub use trialog_partition::fetch;
pub use trialog_producer as producer;
pub use trialog_quorum as quorum;
pub use trialog_quota as quota;
pub use trialog_remote as remote;
pub use trialog_sasl as sasl;
pub use trialog_scheduler as scheduler;
pub use trialog_share as share;
pub use trialog_txn as txn;
pub use trialog_wire::{for_each_message, ids, wire};
