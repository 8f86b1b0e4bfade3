//! Shared by Trialog's tests: the tidy rules, checks of committed texts, brokers and clients as processes, and the crash file system.
//!
//! Nothing here is deployed. Under `--cfg madsim` only the pure modules exist.

#[cfg(not(madsim))]
pub mod authorization;
#[cfg(not(madsim))]
pub mod broker;
#[cfg(not(madsim))]
pub mod cli;
#[cfg(not(madsim))]
pub mod client;
#[cfg(not(madsim))]
pub mod cluster;
#[cfg(not(madsim))]
pub mod codec;
#[cfg(not(madsim))]
pub mod compaction;
#[cfg(not(madsim))]
pub mod crashfs;
#[cfg(not(madsim))]
pub mod differential;
#[cfg(feature = "librdkafka")]
pub mod fill;
pub mod fresh;
#[cfg(not(madsim))]
pub mod golden;
#[cfg(not(madsim))]
pub mod guide;
#[cfg(not(madsim))]
pub mod layout;
#[cfg(not(madsim))]
pub mod links;
#[cfg(not(madsim))]
pub mod load;
pub mod memory_disk;
#[cfg(not(madsim))]
pub mod metrics;
pub mod reference;
#[cfg(not(madsim))]
pub mod sasl;
#[cfg(not(madsim))]
pub mod share;
#[cfg(not(madsim))]
pub mod streams;
pub mod tidy;
#[cfg(not(madsim))]
pub mod tls;
#[cfg(not(madsim))]
pub mod tmpfs;
#[cfg(not(madsim))]
pub mod transactional;
