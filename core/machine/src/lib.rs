//! The interface between a coordinator's state machine and the runtime in `trialog-coordinator`.
//!
//! It knows nothing of logs or partitions, so a state machine compiles without them.
#![forbid(unsafe_code)]

mod context;
mod growth;
mod id_limits;
mod id_map;
mod timers;

use std::fmt::Debug;

use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_wire::ids::{Offset, ProducerId};
use trialog_wire::{ErrorCode, Str};

pub use context::{CoordinatorContext, LogStart, LogStarts, Record, Waiter};
pub use growth::{Footprint, Growth, GrowthKind};
pub use id_limits::{LimitDecision, ReserveAccess};
pub use id_map::IdMap;
pub use id_map::Usage;
pub use timers::Timers;

/// The context of one call of the machine `M`.
pub type ContextOf<'a, M> =
    CoordinatorContext<'a, <M as Machine>::Response, <M as Machine>::Action>;

/// A coordinator's state machine: holds the state of one partition, and handles the requests for it.
pub trait Machine: Clone + Debug + Default + PartialEq {
    /// The requests that the machine handles.
    type Request: Clone + Debug;
    /// Identifies the client and the request that a response belongs to.
    type RequestContext: Clone + Debug;
    /// The responses that the machine returns.
    type Response: Clone + Debug + PartialEq;
    /// Work that the node does for the machine after a commit. See [`CoordinatorContext::actions`].
    type Action: Clone + Debug + PartialEq;

    /// The budget of the state.
    const BUDGET: Budget;
    /// Whether the state first uses what the machine's ids leave of [`Budget::ClientIds`].
    const BORROWS_FROM_IDS: bool = false;

    /// Handles a request. The response may come in this call or a later one.
    fn handle(
        &mut self,
        ctx: &mut ContextOf<Self>,
        context: Self::RequestContext,
        request: Self::Request,
    );
    /// Whether [`Machine::read`] serves the request.
    fn is_read(request: &Self::Request) -> bool;
    /// Responds at once from `self`, the committed state. `latest` also has the uncommitted writes, and state that is never written.
    fn read(
        &self,
        latest: &Self,
        ctx: &mut ContextOf<Self>,
        context: Self::RequestContext,
        request: Self::Request,
    );
    /// The group id or transactional id whose state `request` would enlarge, and by how much. The
    /// runtime calls this only when the state has reached its limit.
    fn growth<'a>(
        &self,
        image: &Image,
        context: &Self::RequestContext,
        request: &'a Self::Request,
    ) -> Option<(&'a Str, Growth)>;
    /// The time since 1970 from which the oldest state is unused that Kafka would have expired.
    fn oldest_evictable_ms(&self) -> Option<i64> {
        None
    }
    /// Whether there is such state, and `request` would create an id that exceeds a limit on ids.
    fn must_evict_for(
        &self,
        _config: &Config,
        _image: &Image,
        _context: &Self::RequestContext,
        _request: &Self::Request,
    ) -> bool {
        false
    }
    /// Deletes the oldest such state, unless it has been used again.
    fn evict_oldest(&mut self, _ctx: &mut ContextOf<Self>) {}
    /// Estimates the memory of the ids and offsets that have limits on their number.
    fn id_bytes(&self) -> usize {
        0
    }
    /// Whether those count as state once they exceed [`Budget::ClientIds`].
    fn do_ids_overflow(_config: &Config) -> bool {
        false
    }
    /// Estimates the memory of the writes of open transactions.
    fn pending_bytes(&self) -> usize {
        0
    }
    /// The part of [`Machine::pending_bytes`] and of [`Machine::id_bytes`] that belongs to `id`.
    fn footprint(&self, _id: &str) -> Footprint {
        Footprint::default()
    }
    /// The part of a record's state that exists once for all records with the same part: bytes that
    /// identify it, and its memory. [`Machine::state_bytes`] leaves it out.
    fn shared_state(_record: &Record) -> Option<(Vec<u8>, usize)> {
        None
    }
    /// Estimates the memory that a record with a value takes until its key is written again.
    fn state_bytes(record: &Record) -> usize;
    /// Estimates the memory of the parts of a response that grow with the state.
    fn response_bytes(response: &Self::Response) -> usize;
    /// For the trace: responses that describe the state that `request` concerns, or all state.
    fn inspect(
        &self,
        ctx: &ContextOf<Self>,
        request: Option<&Self::Request>,
    ) -> Vec<Self::Response>;
    /// Panics if an invariant of the state is violated.
    fn check(&self);
    /// Replaces a response whose records were not committed in time.
    fn time_out(response: Self::Response) -> Self::Response;
    /// The response that rejects `request` with `error`.
    fn reject(request: &Self::Request, error: ErrorCode) -> Self::Response;
    /// Replaces a response whose records were lost, or may have been.
    fn fail(response: Self::Response, error: ErrorCode) -> Self::Response;
    /// Applies a record of the partition to the state. A transactional record takes effect when its transaction commits.
    ///
    /// # Errors
    /// A message that says why the record cannot be decoded.
    fn replay(&mut self, record: &Record, producer: Option<ProducerId>) -> Result<(), String>;
    /// Reports that the records which the machine replays or writes next are at `offset` or later.
    fn on_position(&mut self, _offset: Offset) {}
    /// How long a response waits for its records to be committed.
    fn write_timeout_ms(config: &Config) -> i64 {
        config.offsets_commit_timeout_ms()
    }
    /// The most bytes that a load may read at once.
    fn load_buffer_size(config: &Config) -> i64 {
        config.offsets_load_buffer_size()
    }
    /// Applies a transaction marker of the partition.
    fn end_transaction(&mut self, producer: ProducerId, commit: bool);
    /// Called when the load is complete, before the first request.
    fn resume(&mut self, ctx: &mut ContextOf<Self>);
    /// Called before the machine is unloaded. Fails every waiting request with `error`.
    fn release(&mut self, ctx: &mut ContextOf<Self>, error: ErrorCode);
    /// The deadline of the earliest timer.
    fn next_timer(&self) -> Option<Instant>;
    /// Handles one expired timer. Returns false if there is none.
    fn on_timer(&mut self, ctx: &mut ContextOf<Self>) -> bool;
    /// Called when committed metadata has created or changed the topics in `changed`, and deleted those in `removed`.
    fn on_topics(&mut self, ctx: &mut ContextOf<Self>, changed: &[Str], removed: &[Str]);
}
