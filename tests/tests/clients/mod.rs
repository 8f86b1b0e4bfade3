//! Real clients: librdkafka, kcat, kafka-python and Java's.

mod compaction;
mod java;
mod kcat;
mod python;
#[cfg(feature = "librdkafka")]
pub mod rdkafka;
mod state_limits;
mod transactions;
