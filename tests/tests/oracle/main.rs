//! Apache Kafka as the judge: its classes read our bytes, its tools our files, and its broker answers the same requests.
#![cfg(not(madsim))]

mod authorization;
mod cluster_check;
mod codec_java;
mod compaction_java;
mod differential;
mod features;
mod golden;
mod groups;
mod status;
mod transaction_coordinator;
mod transactions;
mod voters;
