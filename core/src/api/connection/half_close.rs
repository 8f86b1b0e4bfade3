//! Connections whose client has closed its sending side.
//!
//! Kafka reads nothing from a connection while it serves a request. So every request before the
//! end of the input gets its response, and only then does the connection close.
//!
//! A client that has closed both sides looks the same until a response provokes a reset. One that
//! gives up on a slow request and reconnects leaves a connection behind each time, so only a few
//! may wait for long.

use std::time::Duration;

use trialog_base::io::{CloseWhy, Cx, Effects};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::ConnId;

use super::{Connections, IDLE_CHECKS_PER_STEP, PeerState, is_produce};
use crate::instrumentation::{Mark, Mutant};

/// This many half-closed connections may wait until `connections.max.idle.ms`.
const WAITING_MAX: usize = 64;
/// Beyond that number, the oldest is closed after this long without traffic.
const EXCESS_TIMEOUT: Duration = Duration::from_secs(5);

impl Connections {
    /// The client has sent its last request.
    pub fn half_closed(&mut self, cx: &mut Cx, conn: ConnId) {
        let connection = self.connections.get_mut(&conn);
        let Some(connection) = connection.filter(|connection| connection.is_open()) else {
            return;
        };
        // A node may wait for its quorum for hours while clients keep reconnecting.
        if !self.serving.includes(connection) && !connection.queued.is_empty() {
            return self.close(conn, CloseWhy::Abandoned, cx.out);
        }
        connection.peer_state = PeerState::HalfClosed(cx.now.mono);
        self.half_closed.insert((cx.now.mono, conn));
        if connection.owes_responses() {
            cx.out.mark(Mark::HalfClosedWithRequests);
            mutate!(cx.mutants, Mutant::DropResponsesAfterHalfClose
                => self.close(conn, CloseWhy::HalfClosed, cx.out));
        }
        self.close_if_served(conn, cx.out);
    }

    /// Closes a half-closed connection once the operating system has its last response.
    pub(super) fn close_if_served(&mut self, conn: ConnId, out: &mut Effects) {
        if self.connections.get(&conn).is_some_and(|connection| {
            matches!(connection.peer_state, PeerState::HalfClosed(_))
                && !connection.owes_responses()
        }) {
            self.close(conn, CloseWhy::HalfClosed, out);
        }
    }

    /// Call when either side ends a connection.
    pub(super) fn forget_half_close(&mut self, conn: ConnId) {
        let state = self.connections.get(&conn).map(|ended| ended.peer_state);
        if let Some(PeerState::HalfClosed(since)) = state {
            self.half_closed.remove(&(since, conn));
        }
    }

    /// When [`Connections::close_abandoned`] is due.
    pub(super) fn next_abandoned(&self) -> Option<Instant> {
        let (since, _) = self.half_closed.first()?;
        (self.half_closed.len() > WAITING_MAX).then(|| *since + EXCESS_TIMEOUT)
    }

    /// Closes the half-closed connections that have waited longest, while there are too many.
    pub(super) fn close_abandoned(&mut self, now: Instant, out: &mut Effects) {
        for _ in 0..IDLE_CHECKS_PER_STEP {
            if self.next_abandoned().is_none_or(|due| due > now) {
                return;
            }
            let (since, conn) = self.half_closed.pop_first().expect("one is due");
            let connection = self.connections.get_mut(&conn).expect("it has not ended");
            // A producer with `acks=0` has left for good, and its quota may still delay its records.
            let mut queued = connection.queued.iter();
            let has_records = queued.any(|(request, _)| is_produce(request));
            let active = if has_records { now } else { connection.active };
            if active > since {
                connection.peer_state = PeerState::HalfClosed(active);
                self.half_closed.insert((active, conn));
            } else {
                self.close(conn, CloseWhy::Abandoned, out);
            }
        }
    }
}
