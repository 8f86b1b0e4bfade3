//! One connection's use of the frame memory: what it requests, and what follows if it is slow.
//!
//! For example, a new connection sends requests of 1 MB:
//!
//! 1. Its first frame is on trial. It gets express memory in small steps, so hundreds of
//!    connections can be on trial at once.
//! 2. If [`TRIAL_BYTES`] arrive in time, the frame reserves its full length there. If the rest
//!    arrives in time too, later frames skip the trial.
//! 3. Otherwise it keeps only what it has received, and waits for the ordered part. Later frames
//!    go there directly, until one arrives quickly without a wait.
//!
//! Speed is measured in timer ticks during which the socket was read, so neither a wait for memory
//! nor a pause of this process makes a sender look slow.

use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use trialog_core::api::connection_quotas::is_from_replica_fetcher;
use trialog_wire::wire::ApiKey;

use super::ledger::{Demand, Grant, Part, Rank};
use super::pool::{Pool, Reservation};
use super::{FREE, FrameMemory, Traffic};

const TICK: Duration = Duration::from_millis(100);
/// How often a frame that lags checks whether others wait.
const RECHECK: Duration = Duration::from_millis(500);
/// More than the kernel buffers for a new connection, so a burst does not pass for speed.
const TRIAL_BYTES: usize = 128 << 10;
/// Enough for TCP's slow start at a round trip of 50 ms.
const TRIAL_TICKS: usize = 2;
/// A frame lags after this many ticks, and one more for each MiB.
const FRAME_TICKS: usize = 10;
/// After this many doubts, a slow sender gets another trial.
const DOUBTS_MAX: u8 = 16;
/// A longer Fetch request counts as a client's, because any client can use a follower's id.
const FOLLOWER_FRAME_MAX: usize = 16 << 20;
/// Covers the header of a follower's request.
const HEADER_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Account {
    memory: Arc<FrameMemory>,
    traffic: Traffic,
    /// The last frame whose header was examined was a follower's Fetch.
    is_follower: bool,
    speed: Speed,
    frame: Option<Frame>,
    /// The last complete frame, and its deadline. The driver keeps it while the connection is paused.
    undelivered: Option<(Weak<Reservation>, Instant)>,
}

/// The result of [`Account::changed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// More of the frame may be read.
    Granted,
    /// The frame now holds only what it has received, so its buffer must shrink.
    Reduced,
    /// The frame is incomplete at its deadline, and others wait.
    Overdue,
    /// The same for a complete frame that the core has not taken.
    Undelivered,
}

/// What the earlier frames have shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Speed {
    /// `doubts` counts the frames in a row that arrived quickly, but only after a wait.
    Slow {
        doubts: u8,
    },
    Unknown,
    Fast {
        up_to_bytes: usize,
    },
}

/// The large frame that is arriving.
#[derive(Debug)]
struct Frame {
    reservation: Reservation,
    len: usize,
    grant: Grant,
    granted_at: Instant,
    is_waiting: bool,
    /// Its bytes may have gathered in buffers meanwhile, so a quick arrival proves nothing.
    has_waited: bool,
    is_lagging: bool,
    ticks: usize,
    next_tick: Instant,
}

impl Account {
    pub fn new(memory: Arc<FrameMemory>, traffic: Traffic) -> Account {
        Account {
            memory,
            traffic,
            is_follower: false,
            speed: Speed::Unknown,
            frame: None,
            undelivered: None,
        }
    }

    /// The bytes of the current frame that have memory.
    pub fn reserved_bytes(&self) -> usize {
        self.frame.as_ref().map_or(0, |frame| frame.grant.bytes)
    }

    /// Reserves a frame of which only the length is known, if that is at no other frame's expense.
    pub fn reserve_ahead(&mut self, len: usize) {
        if self.frame.is_some() {
            return;
        }
        if !self.traffic.is_inbound() {
            self.request(len, &[]);
        } else if self.speed.is_proven_for(len) {
            let grant = Grant::new(Part::Express, len);
            let reservation = self.pool().reserve_if_plentiful(len);
            self.frame = reservation.map(|reservation| Frame::new(reservation, len, grant));
        }
    }

    /// Requests more memory for the frame that begins with `received`, unless it waits already.
    pub fn request(&mut self, len: usize, received: &[u8]) {
        let mut frame = (self.frame.take()).unwrap_or_else(|| self.open(len, received));
        if !frame.is_waiting && frame.grant.bytes < len {
            frame.is_waiting = true;
            frame.reservation.request(Demand {
                frame_bytes: len,
                is_produce: self.traffic.is_inbound() && is_request(ApiKey::Produce, received),
                express: frame.express_demand(self.speed),
            });
        }
        self.frame = Some(frame);
    }

    /// Gives up the current frame's memory, or its position in the queues.
    pub fn release(&mut self) {
        self.frame = None;
    }

    /// Ends the current frame. Its memory stays reserved until the result is dropped.
    pub fn complete(&mut self) -> Option<Arc<Reservation>> {
        let frame = self.frame.take()?;
        self.speed = self.speed.after(&frame);
        let reservation = Arc::new(frame.reservation);
        let deadline = Instant::now() + self.memory.limits.timeout;
        self.undelivered = Some((Arc::downgrade(&reservation), deadline));
        Some(reservation)
    }

    /// Waits until the reader has to act. `received` bytes of the frame have arrived. May be
    /// cancelled.
    pub async fn changed(&mut self, received: usize, is_paused: bool) -> Change {
        let timeout = self.memory.limits.timeout;
        let arriving = async {
            match &mut self.frame {
                Some(frame) if frame.is_waiting => frame.granted().await,
                Some(frame) if self.traffic.is_inbound() => {
                    frame.watch_request(received, timeout).await
                }
                Some(frame) => frame.watch_response().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            change = arriving => change,
            change = watch_undelivered(&mut self.undelivered), if is_paused => change,
        }
    }

    fn open(&mut self, len: usize, received: &[u8]) -> Frame {
        let header = &received[..received.len().min(HEADER_BYTES_MAX)];
        self.is_follower = len <= FOLLOWER_FRAME_MAX
            && is_request(ApiKey::Fetch, header)
            && is_from_replica_fetcher(&Bytes::copy_from_slice(header));
        let grant = if self.traffic == Traffic::Responses {
            Grant::new(Part::Overdraft, len)
        } else {
            Grant::NONE
        };
        Frame::new(self.pool().open(grant), len, grant)
    }

    fn pool(&self) -> &Pool {
        match self.traffic {
            Traffic::ClientsAndFollowers if self.is_follower => &self.memory.followers,
            Traffic::Clients | Traffic::ClientsAndFollowers => &self.memory.clients,
            Traffic::Controller => &self.memory.controller,
            Traffic::Replication | Traffic::Responses => &self.memory.outbound,
        }
    }
}

impl Speed {
    fn is_proven_for(self, len: usize) -> bool {
        matches!(self, Speed::Fast { up_to_bytes } if len <= up_to_bytes)
    }

    /// Moves one step at a time, because a fast sender may pause once.
    fn after(self, frame: &Frame) -> Speed {
        let similar = frame.len.saturating_mul(2);
        match self {
            Speed::Fast { .. } if frame.is_lagging => Speed::Unknown,
            Speed::Unknown | Speed::Slow { .. } if frame.is_lagging => Speed::Slow { doubts: 0 },
            Speed::Slow { doubts } if frame.has_waited && doubts < DOUBTS_MAX => {
                Speed::Slow { doubts: doubts + 1 }
            }
            Speed::Slow { .. } => Speed::Unknown,
            Speed::Unknown if frame.has_waited => Speed::Unknown,
            Speed::Unknown => Speed::Fast {
                up_to_bytes: similar,
            },
            Speed::Fast { up_to_bytes } => Speed::Fast {
                up_to_bytes: up_to_bytes.max(similar),
            },
        }
    }
}

impl Frame {
    fn new(reservation: Reservation, len: usize, grant: Grant) -> Frame {
        let now = Instant::now();
        Frame {
            reservation,
            len,
            grant,
            granted_at: now,
            is_waiting: false,
            has_waited: false,
            is_lagging: false,
            ticks: 0,
            next_tick: now + TICK,
        }
    }

    fn express_demand(&self, speed: Speed) -> Option<(Rank, usize)> {
        if self.is_lagging {
            None
        } else if speed.is_proven_for(self.len) {
            Some((Rank::Proven, self.len))
        } else if self.len <= TRIAL_BYTES {
            Some((Rank::Unknown, self.len))
        } else if matches!(speed, Speed::Slow { .. }) {
            None
        } else if self.grant.bytes < TRIAL_BYTES {
            Some((Rank::Unknown, self.grant.bytes.max(FREE) + FREE))
        } else {
            Some((Rank::Promising, self.len))
        }
    }

    async fn granted(&mut self) -> Change {
        self.grant = self.reservation.granted().await;
        self.is_waiting = false;
        self.granted_at = Instant::now();
        if self.next_tick < self.granted_at {
            self.has_waited = true;
            self.next_tick = self.granted_at + TICK;
        }
        Change::Granted
    }

    async fn watch_request(&mut self, received: usize, timeout: Duration) -> Change {
        loop {
            let deadline = self.granted_at + timeout;
            if Instant::now() < deadline {
                self.next_tick = self.next_tick.min(deadline);
            }
            self.tick().await;
            let pool = &self.reservation.pool;
            if self.granted_at.elapsed() >= timeout && pool.lock().is_short() {
                return Change::Overdue;
            }
            if self.is_lagging && self.must_yield(received) {
                self.replace(Grant::new(Part::Express, received));
                return Change::Reduced;
            }
        }
    }

    /// Whether a frame that lags must return the express memory that it has not filled.
    fn must_yield(&self, received: usize) -> bool {
        // A frame that is mostly there frees more memory by completing.
        let is_worthwhile = self.grant.part == Part::Express && received < self.len / 2;
        self.is_on_trial() || (is_worthwhile && self.reservation.pool.lock().is_express_short())
    }

    /// A response that lags stops delaying those of other peers. The core has its deadline.
    async fn watch_response(&mut self) -> Change {
        while self.grant.part != Part::Overdraft {
            self.tick().await;
            if self.is_lagging {
                self.replace(Grant::new(Part::Overdraft, self.len));
            }
        }
        pending().await
    }

    async fn tick(&mut self) {
        sleep_until(self.next_tick).await;
        self.ticks += 1;
        let ticks_max = if self.is_on_trial() {
            TRIAL_TICKS
        } else {
            FRAME_TICKS + (self.len >> 20)
        };
        self.is_lagging |= self.ticks >= ticks_max;
        self.next_tick = Instant::now() + if self.is_lagging { RECHECK } else { TICK };
    }

    fn is_on_trial(&self) -> bool {
        self.grant.bytes < self.len
    }

    fn replace(&mut self, grant: Grant) {
        self.grant = grant;
        self.reservation.replace(grant);
    }
}

/// A client can prolong its own pause, for example by reading no response.
async fn watch_undelivered(undelivered: &mut Option<(Weak<Reservation>, Instant)>) -> Change {
    while let Some((reservation, deadline)) = undelivered {
        sleep_until(*deadline).await;
        let Some(reservation) = reservation.upgrade() else {
            break;
        };
        if reservation.pool.lock().is_short() {
            return Change::Undelivered;
        }
        *deadline = Instant::now() + RECHECK;
    }
    pending().await
}

fn is_request(api: ApiKey, frame: &[u8]) -> bool {
    frame.starts_with(&api.code().to_be_bytes())
}
