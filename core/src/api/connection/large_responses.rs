//! Bounds the memory of large responses, whichever handler has built them.
//!
//! A few bytes can request megabytes, and the size is known only once the response is built. So
//! a large response that finds the budget spent is dropped, and its connection closed. Small
//! responses always pass, which keeps other clients served. Meanwhile the connections that hold the
//! budget without reading are closed, so that a retry succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ApiKey;
use trialog_wire::ids::ConnId;

use super::RESPONSE_BYTES_MAX;
use crate::api::context::RequestContext;

/// A response up to this size is never dropped.
pub const SMALL_BYTES_MAX: u64 = 64 << 10;
/// The same for a fetch. It covers the one batch that a fetch returns when the budget is spent.
const SMALL_FETCH_BYTES_MAX: u64 = 2 << 20;
/// How long a connection may read nothing while the budget is spent.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How a response relates to the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It shrinks to what is free. Busy consumers fill the budget in normal operation, which must
    /// not cause other responses to be dropped.
    Fetch,
    Other,
}

impl Kind {
    pub fn of(api: ApiKey) -> Kind {
        if matches!(
            api,
            ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::FetchSnapshot
        ) {
            Kind::Fetch
        } else {
            Kind::Other
        }
    }
}

/// The large responses that have not reached the operating system completely.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LargeResponses {
    backlogs: BTreeMap<ConnId, Backlog>,
    /// The size of all responses, indexed by [`Kind`].
    bytes: [u64; 2],
    /// Set if the budget was spent at the last check, or since then.
    next_check: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Backlog {
    /// At least one.
    responses: Vec<Unsent>,
    /// When the backlog began, or the client last read.
    progress_at: Instant,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Unsent {
    kind: Kind,
    /// Its full size, because its last unsent byte keeps the entire buffer in memory.
    bytes: u64,
    /// The connection's unsent bytes up to the end of this response.
    remaining: u64,
}

impl LargeResponses {
    /// Whether a response may be sent. Replication and the controller's traffic always are.
    pub fn admits(&self, ctx: &RequestContext, bytes: u64) -> bool {
        if bytes <= SMALL_BYTES_MAX || ctx.from_replica || ctx.on_controller_listener {
            return true;
        }
        match Kind::of(ctx.api) {
            // Its records are acquired, so each drop would use up one of their delivery attempts.
            Kind::Fetch if ctx.api == ApiKey::ShareFetch => true,
            Kind::Fetch => bytes <= SMALL_FETCH_BYTES_MAX || self.total() < 2 * RESPONSE_BYTES_MAX,
            Kind::Other => self.bytes[Kind::Other as usize] < RESPONSE_BYTES_MAX,
        }
    }

    /// Charges a response of `bytes`, which is queued behind `earlier_bytes` of its connection.
    pub fn charge(
        &mut self,
        now: Instant,
        conn: ConnId,
        kind: Kind,
        bytes: u64,
        earlier_bytes: u64,
    ) {
        if bytes <= SMALL_BYTES_MAX {
            return;
        }
        let backlog = self.backlogs.entry(conn).or_insert(Backlog {
            responses: Vec::new(),
            progress_at: now,
        });
        backlog.responses.push(Unsent {
            kind,
            bytes,
            remaining: earlier_bytes + bytes,
        });
        self.bytes[kind as usize] += bytes;
        if self.total() >= RESPONSE_BYTES_MAX {
            self.next_check.get_or_insert(now + STALL_CHECK_INTERVAL);
        }
    }

    /// The next `bytes` of a connection were sent or discarded.
    pub fn release(&mut self, now: Instant, conn: ConnId, bytes: u64) {
        let Some(backlog) = self.backlogs.get_mut(&conn) else {
            return;
        };
        backlog.progress_at = now;
        backlog.responses.retain_mut(|response| {
            response.remaining = response.remaining.saturating_sub(bytes);
            if response.remaining == 0 {
                self.bytes[response.kind as usize] -= response.bytes;
            }
            response.remaining > 0
        });
        if backlog.responses.is_empty() {
            self.backlogs.remove(&conn);
        }
    }

    /// When to call [`LargeResponses::find_stalled`].
    pub fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// The connections to close because they hold a spent budget without reading.
    pub fn find_stalled(&mut self, now: Instant) -> Vec<ConnId> {
        if self.next_check.take_if(|due| *due <= now).is_none() || self.total() < RESPONSE_BYTES_MAX
        {
            return Vec::new();
        }
        self.next_check = Some(now + STALL_CHECK_INTERVAL);
        let stalled = self
            .backlogs
            .iter()
            .filter(|(_, backlog)| now.since(backlog.progress_at) >= STALL_TIMEOUT);
        stalled.map(|(conn, _)| *conn).collect()
    }

    /// Asserts that each charge is for bytes that `unsent` reports for its connection.
    pub fn check(&self, unsent: impl Fn(ConnId) -> u64) {
        let mut bytes = [0; 2];
        for (conn, backlog) in &self.backlogs {
            for response in &backlog.responses {
                assert!(
                    response.remaining <= unsent(*conn),
                    "a sent response is still charged"
                );
                bytes[response.kind as usize] += response.bytes;
            }
        }
        assert_eq!(bytes, self.bytes, "bytes of large responses");
    }

    /// The memory that the responses keep, including their sent parts.
    pub fn total(&self) -> u64 {
        self.bytes.iter().sum()
    }
}
