//! The drivers of Trialog: effects to system calls, and what came of them to inputs.
//!
//! Owns connections, files and clocks, on tokio and io_uring (under `--cfg madsim` the same code runs on a
//! simulated network). It holds no rule of Kafka: it never interprets a frame, never retries, and drops no effect. The
//! contract that it keeps is [`trialog_base::io`].

pub mod admission;
pub mod allocator;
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
#[cfg(not(madsim))]
pub mod http;
mod id_map;
pub mod listen;
pub mod machine;
#[cfg(not(madsim))]
pub mod metrics;
#[cfg_attr(madsim, path = "objects/absent.rs")]
pub mod objects;
mod peer_hosts;
pub mod platform;
mod pool;
pub mod recorder;
pub mod sasl;
pub mod socket;
pub mod spill;
#[cfg_attr(madsim, path = "tls/absent.rs")]
pub mod tls;
pub mod tuning;
pub mod work;
