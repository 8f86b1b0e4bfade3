//! The drivers of Trialog: effects to system calls, and what came of them to inputs.
//!
//! Owns connections, files and clocks, on tokio and io_uring (under `--cfg madsim` the same code runs on a
//! simulated network). It holds no rule of Kafka: it never interprets a frame, never retries, and drops no effect. The
//! contract that it keeps is [`trialog_base::io`].

pub mod admission;
pub mod background_writer;
pub mod clock;
pub mod conn;
mod connect;
pub mod disk;
#[cfg(not(madsim))]
pub mod disk_usage;
pub mod driver;
pub mod events;
pub mod frame_memory;
mod id_map;
pub mod listen;
pub mod machine;
#[cfg(not(madsim))]
pub mod metrics;
#[cfg(madsim)]
mod objects;
mod peer_hosts;
mod pool;
pub mod recorder;
pub mod sasl;
pub mod socket;
pub mod spill;
#[cfg_attr(madsim, path = "tls/absent.rs")]
pub mod tls;
pub mod tuning;
pub mod work;

#[cfg(not(madsim))]
use trialog_objects as objects;
