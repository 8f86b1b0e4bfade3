//! `trialog backup` and `trialog restore` as processes. librdkafka reads the restored records.

mod access;
mod apache_kafka;
mod azure;
mod cuts;
mod damage;
mod disaster;
mod expiry;
mod groups;
pub mod harness;
mod histories;
mod outage;
mod points;
mod repair;
mod simulation;
mod sources;
mod stored_format;
mod topics;
