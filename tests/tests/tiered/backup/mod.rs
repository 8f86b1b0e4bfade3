//! `trialog backup` and `trialog restore` as processes. librdkafka reads the restored records.

mod access;
mod apache_kafka;
mod damage;
mod disaster;
mod expiry;
mod groups;
mod harness;
mod histories;
mod outage;
mod points;
mod stored_format;
mod topics;
