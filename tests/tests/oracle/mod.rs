//! Apache Kafka as the oracle: its classes read our bytes, its tools our files, and its broker responds to the same requests.

mod authorization;
mod codec_java;
mod compaction_java;
mod differential;
mod features;
mod golden;
mod groups;
mod released;
mod share;
mod status;
mod streams;
mod transaction_coordinator;
mod transactions;
mod voters;
