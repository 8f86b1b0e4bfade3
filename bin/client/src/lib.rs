//! A small blocking Kafka client for the commands. It uses only the public protocol, so it also works with Apache Kafka.
//!
//! Every socket to a broker is opened by [`Connection::open`].
#![forbid(unsafe_code)]

pub mod acls;
pub mod admin;
pub mod assignor;
mod awaited;
pub mod balance;
mod bootstrap;
mod cluster;
pub mod configs;
mod connection;
mod connector;
pub mod deletion;
mod denial;
pub mod elections;
mod endpoint;
mod error;
pub mod features;
pub mod fetcher;
pub mod groups;
mod librdkafka;
pub mod log_dirs;
pub mod member;
pub mod membership;
pub mod offsets;
pub mod producer;
pub mod properties;
pub mod quotas;
pub mod reassignments;
pub mod security;
pub mod share_groups;
pub mod share_member;
mod software;
pub mod streams_groups;
mod topic_partition;
pub mod transactions;
pub mod users;
pub mod view;

pub use awaited::AwaitedBroker;
pub use cluster::{Client, Routes, partitions_of};
pub use connection::{Connection, REQUIRES_TLS, address};
pub use connector::Connector;
pub use endpoint::Endpoint;
pub use error::{Backoff, Error, Result};
pub use software::Software;
pub use topic_partition::{Offsets, TopicPartition, by_topic};
