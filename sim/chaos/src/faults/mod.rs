//! The faults of a chaos run: their kinds, when each is injected, and its effect.

mod coverage;
mod effects;
mod inject;
mod kind;
mod readiness;
mod schedule;
mod target;

pub(crate) use coverage::Hits;
pub use coverage::{Coverage, PropertyResult, Status};
pub(crate) use effects::{Effect, Effects};
pub use inject::Injected;
pub(crate) use inject::{Injector, Trigger};
pub use kind::{Disruption, Kind};
pub(crate) use readiness::Readiness;
pub(crate) use schedule::{Aim, Planned, Schedule};
pub use schedule::{Selection, TimedFault};
pub use target::Target;
