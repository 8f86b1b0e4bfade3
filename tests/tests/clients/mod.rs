//! Real clients: librdkafka, kcat, kafka-python and Java's.

mod compaction;
mod java;
mod kcat;
mod python;
pub mod rdkafka;
mod state_limits;
mod transactions;
