//! The faults of a chaos run: their kinds, when each is injected, and its effect.

mod anchor;
mod call_draw;
mod coverage;
mod effects;
mod inject;
mod kind;
mod readiness;
mod schedule;
mod script;
mod target;

pub use anchor::{Anchor, TimedFault};
pub(crate) use anchor::{Batch, Call, Condition, Moment, Recipient, Request};
pub(crate) use call_draw::CallDraw;
pub(crate) use coverage::Hits;
pub use coverage::{Coverage, PropertyResult, Status};
pub(crate) use effects::{Effect, Effects};
pub use inject::Injected;
pub(crate) use inject::{Injector, Trigger};
pub use kind::{CallFault, Disruption, Kind};
pub(crate) use readiness::Readiness;
pub use schedule::Selection;
pub(crate) use schedule::{Aim, Planned, Schedule};
pub(crate) use script::{CONDITION_TIMEOUT, COUNT_TIMEOUT, Due, Fit, Script};
pub use script::{FaultId, FaultState};
pub use target::Target;
