//! The integration tests. Each module is a group of `tests/run`. They share one executable, because
//! each further one would link all packages again.

mod clients;
mod clusters;
mod codec;
mod commands;
mod deployment;
mod external;
mod limits;
mod manual;
mod migrations;
mod nodes;
mod oracle;
mod readers;
mod repository;
mod searches;
mod simulation;
mod storage;
mod tiered;
