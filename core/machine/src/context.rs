//! The context of one call of a coordinator's state machine: its inputs, and the records, responses and actions that it produces.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use trialog_base::chunk::ChunkLimits;
use trialog_base::config::Config;
use trialog_base::event::{AdminChange, AuditEvent, Requester};
use trialog_base::io::Effects;
use trialog_base::mark::MarkId;
use trialog_base::mutant::Mutants;
use trialog_base::rng::{Purpose, Rng};
use trialog_base::time::{ExpiryTime, Now};
use trialog_metadata::Image;
use trialog_wire::Str;
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId, RequestId, Uuid};

use super::{LimitDecision, ReserveAccess};

/// Identifies the part of a client's request that waits for a response. Most requests have one part; a request for several groups has one for
/// each group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiter {
    /// The request.
    pub request: RequestId,
    /// The index of the part within the request.
    pub part: u32,
}

/// A record for the coordinator's partition; a tombstone has no value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    /// The encoded key.
    pub key: Bytes,
    /// The encoded value; `None` deletes the key.
    pub value: Option<Bytes>,
}

impl Record {
    /// The bytes of its key and value.
    #[must_use]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// The group id or transactional id. In all of Kafka's coordinator records, it is the first
    /// string of the key, after the record type. `None` if the key has another form.
    #[must_use]
    pub fn id(&self) -> Option<&[u8]> {
        let (&[_, _, high, low], rest) = self.key.split_first_chunk()?;
        rest.get(..usize::from(u16::from_be_bytes([high, low])))
    }
}

/// A log start offset that a partition's leader has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart {
    /// The epoch of that leader.
    pub leader_epoch: LeaderEpoch,
    /// The first offset of its log.
    pub offset: Offset,
}

/// The last reported log start of each partition, by topic id and index.
pub type LogStarts = BTreeMap<(Uuid, i32), LogStart>;

/// Borrowed for one call of a state machine. `R` is the machine's response type, and `A` its action type.
///
/// The machine changes its state at once. The runtime appends `records` as one batch, and releases a response when everything appended before
/// it is committed. If the append is lost, the runtime fails the responses and reloads the state.
#[derive(Debug)]
pub struct CoordinatorContext<'a, R, A = Infallible> {
    /// The monotonic and the wall clock.
    pub now: Now,
    /// The time by which things expire.
    pub expiry: ExpiryTime,
    /// The committed metadata.
    pub image: &'a Image,
    /// The broker's configuration, including dynamic changes.
    pub config: &'a Config,
    /// The mutant that is active in this node, if any.
    pub mutants: &'a mut Mutants,
    /// Lowers the sizes of chunks; only the simulator sets any.
    pub chunks: ChunkLimits,
    /// The log starts that earlier calls have requested.
    pub log_starts: &'a LogStarts,
    /// The partitions whose leaders the node must request a log start from, for a later call.
    pub requested_log_starts: Vec<(Uuid, i32)>,
    /// For marks and notes only.
    pub out: &'a mut Effects,
    /// The records to append, in order.
    pub records: Vec<Record>,
    /// The responses, in order.
    pub replies: Vec<(Waiter, R)>,
    /// Work for the node once everything up to here is committed. An action is dropped if the partition is unloaded before that, so
    /// [`Machine::resume`](super::Machine::resume) must repeat those that are still due.
    pub actions: Vec<A>,
    /// The administrative changes in `records`. The runtime reports them once they are committed.
    pub audit: Vec<AuditEvent>,
    /// The producer id and epoch, if `records` belong to a transaction.
    pub producer: Option<(ProducerId, i16)>,
    /// For each id that the call may have changed, the memory of its state that no record shows.
    pub unstored_bytes: Vec<(Str, usize)>,
    /// For [`CoordinatorContext::admit_id`].
    pub reserve: ReserveAccess,
    /// Set if the request has met a limit there.
    pub limit_decision: Option<LimitDecision>,
    pub(super) rng: &'a Rng,
    /// The number of ids that the coordinator has generated since the node started.
    pub(super) ids_generated: &'a mut u64,
}

impl<'a, R, A> CoordinatorContext<'a, R, A> {
    /// A context without records, responses or actions.
    pub fn new(
        now: Now,
        image: &'a Image,
        config: &'a Config,
        mutants: &'a mut Mutants,
        out: &'a mut Effects,
        rng: &'a Rng,
        ids_generated: &'a mut u64,
    ) -> CoordinatorContext<'a, R, A> {
        CoordinatorContext {
            now,
            expiry: ExpiryTime::trusting(now.wall),
            image,
            config,
            mutants,
            chunks: ChunkLimits::NONE,
            log_starts: const { &LogStarts::new() },
            requested_log_starts: Vec::new(),
            out,
            records: Vec::new(),
            replies: Vec::new(),
            actions: Vec::new(),
            audit: Vec::new(),
            producer: None,
            unstored_bytes: Vec::new(),
            reserve: ReserveAccess::Closed,
            limit_decision: None,
            rng,
            ids_generated,
        }
    }

    /// Responds to a part of a request, once everything up to here is committed.
    pub fn reply(&mut self, waiter: Waiter, response: impl Into<R>) {
        self.replies.push((waiter, response.into()));
    }

    /// Reports the administrative changes of a request, once everything up to here is committed.
    pub fn audit(
        &mut self,
        by: impl FnOnce() -> Requester,
        changes: impl IntoIterator<Item = AdminChange>,
    ) {
        self.audit.extend(AuditEvent::new(by, changes));
    }

    /// A new, unique random id, such as a member id.
    pub fn new_id(&mut self) -> Uuid {
        *self.ids_generated += 1;
        // The wall clock keeps the ids of two incarnations of a node distinct.
        let nth = (self.now.wall.0.unsigned_abs() << 20) ^ *self.ids_generated;
        Uuid::random_from(self.rng.bits(Purpose::MemberId, self.now.mono.0, nth))
    }

    /// Records that a rare branch was reached.
    pub fn mark(&mut self, mark: impl Into<MarkId>) {
        self.out.mark(mark);
    }
}
