//! Typed events of a simulated run or a recording, and the views built from them.
//!
//! A [`Tracer`] observes nodes from outside, so it never changes a run. An untraced run has no tracer and builds no event. The views
//! ([`Filter`], [`Snapshot`], the text explanation and the HTML report) read events only.
#![forbid(unsafe_code)]

mod cleaning;
mod clues;
mod decision;
mod digest;
mod disk;
mod event;
mod explain;
mod files;
mod filter;
mod focus;
mod groups;
mod html;
mod injection;
mod io;
mod messages;
mod metadata;
mod notes;
mod phrases;
mod prose;
mod recovery;
mod replicas;
mod snapshot;
mod suspects;
mod text;
mod tracer;
mod transaction_event;
mod transactions;
mod waits;
mod wire;

pub use trialog_sim_base::text::printable;

pub use event::{Event, Kind, Rank, Status};
pub use explain::Trace;
pub use filter::Filter;
pub use html::{application_html, simulation_html};
pub use injection::{Direction, Injection, Phase};
pub use notes::{Note, Subjects};
pub use prose::prose;
pub use snapshot::Snapshot;
pub use tracer::Tracer;
