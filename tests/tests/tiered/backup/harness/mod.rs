//! What the tests of backups share.

mod backup;
pub mod generated;
mod node;
pub mod proxy;
pub mod reader;
pub mod sample;
mod service;

pub use backup::{Backup, result};
pub use node::{AUTHORIZER, Topics, setup, start_node, start_node_with};
pub use service::{Metrics, Service};
pub use trialog_tests::client::now_ms;
