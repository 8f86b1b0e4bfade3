//! Nodes as processes, with the tests' own client.

mod access_control;
mod authorization;
mod compose;
mod disk_usage;
mod fetch_sessions;
mod identity;
mod image_variables;
mod initial_controllers;
mod joining;
mod kill;
mod logs;
mod lost_quorum_files;
mod metrics;
mod moving_data;
mod offsets_timeout;
mod reassigned_logs;
mod replica_waits;
mod retention;
mod runtime;
mod sasl;
mod state_limits;
mod symlinks;
mod tls;
mod transactions;
mod typed_properties;
mod versions;
