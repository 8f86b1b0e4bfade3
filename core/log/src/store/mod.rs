//! The top layer: the public interface, the routing of completions, and the schedulers of work that spans logs.

mod cleaner;
mod commands;
mod completeness;
mod copier;
mod idle_check;
mod integrity;
mod move_state;
mod moves;
mod opener;
mod plans;
mod producer_check;
mod queries;
mod remote_cache;
mod repairs;
mod retention_check;
mod routing;
mod scrubber;
mod set_aside;
mod shutdown;
mod stall_state;
mod stalls;
mod state;
mod stray_state;
mod strays;
mod tiering;
mod truncations;
mod vanished;

pub use move_state::{IdleFuture, MoveView};
pub use remote_cache::{RemoteBlock, RemoteCache, RemoteRequest};
pub use state::LogStore;
pub use stray_state::{Excerpt, Stray, StrayEvent, StrayId, StraySize};
