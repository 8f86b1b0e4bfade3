//! The core of Trialog: a Kafka-compatible broker and controller as one deterministic state machine.
//!
//! The core does no I/O. A driver passes it [`Input`](trialog_base::io::Input)s through [`node::Node::step`] and carries out the [`Effect`](trialog_base::io::Effect)s that it returns;
//! see [`trialog_base::io`] for the contract. It reads no clock, starts no thread, opens no file or socket, and derives all randomness from its seed.
//!
//! This package holds the node and its request handlers. The components are packages below it.
#![forbid(unsafe_code)]

pub mod api;
mod broker;
mod broker_monitor;
mod catalog;
mod clock;
mod controller_client;
mod coordinators;
mod instrumentation;
mod leader_offsets;
pub mod node;

pub use catalog::{mark, mutant};
