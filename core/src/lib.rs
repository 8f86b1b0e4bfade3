//! The core of Trialog: a Kafka-compatible broker and controller as one deterministic state machine.
//!
//! The core does no I/O. A driver passes it [`io::Input`]s through [`node::Node::step`] and carries out the [`io::Effect`]s that it returns;
//! see [`io`] for the contract. It reads no clock, starts no thread, opens no file or socket, and derives all randomness from its seed.
#![forbid(unsafe_code)]

pub mod acl;
pub mod api;
mod broker;
pub mod config;
pub mod controller;
mod controller_client;
pub mod coordinator;
pub mod escape;
pub mod event;
pub mod fetch;
pub mod format;
pub mod group;
pub mod io;
pub mod keyring;
pub mod log;
pub mod mark;
pub mod metadata;
pub mod mutant;
pub mod node;
pub mod partition;
pub mod peer;
pub mod pending;
pub mod quorum;
pub mod quota;
pub mod rng;
pub mod situation;
pub mod time;
pub mod txn;
pub mod work;

pub use trialog_sasl as sasl;
pub use trialog_wire::{for_each_message, ids, wire};
