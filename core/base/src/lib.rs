//! What all packages of the core share: the boundary to the driver ([`io`]), events, configuration, jobs, and the client for other nodes.
//!
//! Every other package is rebuilt when this one changes, so code that only one of them uses does not belong here.
#![forbid(unsafe_code)]

pub mod acl;
pub mod chunk;
pub mod collect;
pub mod config;
pub mod decision;
pub mod escape;
pub mod event;
pub mod indexed_map;
mod instrumentation;
pub mod io;
pub mod keyring;
pub mod log_counts;
pub mod log_set;
pub mod mark;
pub mod metadata_log;
pub mod murmur;
pub mod mutant;
pub mod object;
pub mod peer;
pub mod pending;
pub mod reservations;
pub mod rng;
pub mod time;
pub mod trigger;
pub mod work;

pub use instrumentation::Mutant;
