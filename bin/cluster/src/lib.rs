//! The commands that work on a running cluster, as its clients.
//!
//! `trialog dev` uses [`dev_control`], and `trialog sim risk` uses [`options`] and [`state_topics`].
//! Each other public module is a command or a family of commands. Nothing here depends on the node.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod health;
pub mod perf;
pub mod status;
pub mod tools;
pub mod top;
pub mod transfer;

pub mod dev_control;
pub mod options;
pub mod state_topics;

mod acl_table;
mod imports;
mod lag;
mod stopped_brokers;
