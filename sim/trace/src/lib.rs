//! Typed events of a simulated run or a recording, and the views built from them.
//!
//! The views ([`Filter`], [`Snapshot`], the text explanation and the HTML report) read events only.
//! `trialog-sim-tracer` derives the events from nodes, so this package needs none.
#![forbid(unsafe_code)]

mod activity;
mod cleaning;
mod clues;
#[expect(missing_docs, reason = "most fields have the names of Kafka's terms")]
mod decision;
mod digest;
#[expect(missing_docs, reason = "most fields have the names of Kafka's terms")]
mod event;
mod explain;
mod filter;
mod focus;
mod html;
mod injection;
mod notes;
mod phrases;
mod prose;
mod recovery;
mod snapshot;
mod suspects;
mod text;
#[expect(missing_docs, reason = "most fields have the names of Kafka's terms")]
mod transaction_event;
mod waits;

pub use trialog_sim_base::text::printable;

pub use cleaning::Cleaning;
pub use decision::Decision;
pub use event::{
    Body, Change, Event, Group, Kind, METADATA_LOG, Member, Message, Partition, Rank, Replica,
    Role, Status, topic_of,
};
pub use explain::Trace;
pub use filter::Filter;
pub use html::{application_html, simulation_html};
pub use injection::{Direction, Injection, Phase};
pub use notes::{Note, Subjects};
pub use prose::prose;
pub use recovery::Recovery;
pub use snapshot::Snapshot;
pub use text::SLOW;
pub use transaction_event::{Batch, Step, Transaction};
