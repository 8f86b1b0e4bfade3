//! What the checkers share: the [`Model`] of a run's guarantees, the trait of a checker, and the
//! decoders of disks and messages.
#![forbid(unsafe_code)]

pub mod coverage;
pub mod describe;
pub mod image;
mod leadership;
pub mod ledger;
pub mod lookup;
mod model;
pub mod moves;
mod names;
pub mod observation;
mod offsets;
pub mod replicas;
pub mod stored;
pub mod traffic;
mod view;
pub mod voters;

pub use model::{Model, admin, exemptions, partition, producers, rollback, topics};
pub use names::Names;
pub use offsets::Offsets;
pub use view::{Log, NodeView};
