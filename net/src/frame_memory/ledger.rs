//! The reservations of one pool, and the order in which waiting frames get memory.
//!
//! Every waiting frame queues for the *ordered* part. That serves them by age, reserves their full
//! length, and admits a frame of any length while it is empty. So every frame proceeds in the end,
//! whatever the others hold. A frame with a [`Rank`] also queues for the *express* part, which
//! prefers fast senders and short frames. It takes whichever comes first.

use std::collections::{BTreeMap, BTreeSet};
use std::task::{Poll, Waker};

use tokio::time::Instant;
use trialog_base::reservations::Reservations;

/// Identifies a frame. Older frames have lower ones.
pub(super) type Ticket = u64;

/// Where a reservation counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Express,
    Ordered,
    /// Reported as used, but no frame waits for it.
    Overdraft,
}

/// What is known of a sender's speed. Each rank leaves an eighth of the express part to the better
/// ones, so a crowd of new connections cannot stop a producer that is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rank {
    /// It has sent a similar frame quickly.
    Proven,
    /// It has sent the start of this frame quickly.
    Promising,
    /// Nothing.
    Unknown,
}

const RANKS: [Rank; 3] = [Rank::Proven, Rank::Promising, Rank::Unknown];

/// A frame's request for more memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub frame_bytes: usize,
    pub is_produce: bool,
    /// Its rank in the express part, and the total that it would then hold there.
    pub express: Option<(Rank, usize)>,
}

/// The memory of one frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub part: Part,
    pub bytes: usize,
}

impl Grant {
    pub const NONE: Grant = Grant::new(Part::Express, 0);

    pub const fn new(part: Part, bytes: usize) -> Grant {
        Grant { part, bytes }
    }
}

/// The frames of one queue.
pub(super) struct Waiters {
    pub count: usize,
    /// When the oldest frame began to wait.
    pub since: Instant,
    /// They wait for the core's budget of requests, not for this pool.
    pub await_core: bool,
}

#[derive(Debug)]
pub(super) struct Ledger {
    /// The sum of `grants`, by [`Part`].
    parts: [Reservations; 3],
    /// Has every open ticket. A waiting frame holds nothing of the ordered part.
    grants: BTreeMap<Ticket, Grant>,
    /// Other frames, then Produce requests.
    queues: [Queue; 2],
    accepts_produce: bool,
    last_ticket: Ticket,
}

#[derive(Debug, Default)]
struct Queue {
    by_age: BTreeMap<Ticket, Waiter>,
    /// Those with a rank, by rank. The keys are from [`express_key`].
    express: [BTreeSet<(u32, Ticket)>; RANKS.len()],
}

#[derive(Debug)]
struct Waiter {
    demand: Demand,
    since: Instant,
    waker: Waker,
}

impl Ledger {
    pub fn new(express_limit: usize, ordered_limit: usize) -> Ledger {
        #[cfg(madsim)]
        let ordered_limit = super::planted::unbounded(ordered_limit);
        Ledger {
            parts: [express_limit, ordered_limit, 0].map(|bytes| Reservations::new(bytes as u64)),
            grants: BTreeMap::new(),
            queues: Default::default(),
            accepts_produce: true,
            last_ticket: 0,
        }
    }

    /// Adds a frame that holds `grant`.
    pub fn open(&mut self, grant: Grant) -> Ticket {
        self.last_ticket += 1;
        self.assign(self.last_ticket, grant);
        self.last_ticket
    }

    /// Removes a frame, and passes its memory on.
    pub fn close(&mut self, ticket: Ticket) {
        self.dequeue(ticket);
        self.replace(ticket, Grant::NONE);
        self.grants.remove(&ticket);
    }

    /// Changes what a frame holds, regardless of the limits.
    pub fn replace(&mut self, ticket: Ticket, grant: Grant) {
        self.assign(ticket, grant);
        self.serve();
    }

    /// Queues a frame that does not wait yet.
    pub fn request(&mut self, ticket: Ticket, mut demand: Demand) {
        demand.express = (demand.express).filter(|(rank, bytes)| *bytes <= self.limit_of(*rank));
        let queue = &mut self.queues[usize::from(demand.is_produce)];
        if let Some((rank, _)) = demand.express {
            queue.express[rank as usize].insert(express_key(ticket, demand));
        }
        let waiter = Waiter {
            demand,
            since: Instant::now(),
            waker: Waker::noop().clone(),
        };
        queue.by_age.insert(ticket, waiter);
        self.serve();
    }

    /// What a frame holds, once it no longer waits.
    pub fn poll(&mut self, ticket: Ticket, waker: &Waker) -> Poll<Grant> {
        for queue in &mut self.queues {
            if let Some(waiter) = queue.by_age.get_mut(&ticket) {
                waiter.waker.clone_from(waker);
                return Poll::Pending;
            }
        }
        Poll::Ready(self.grants[&ticket])
    }

    pub fn set_accepts_produce(&mut self, accepts: bool) {
        self.accepts_produce = accepts;
        self.serve();
    }

    /// Whether a frame of any kind may take `bytes` of the express part, and leaves half of it.
    pub fn is_plentiful(&self, bytes: usize) -> bool {
        self.accepts_produce && self.used(Part::Express) + bytes <= self.limit(Part::Express) / 2
    }

    /// Whether a frame waits for this pool's memory.
    pub fn is_short(&self) -> bool {
        self.served_queues().any(|queue| !queue.by_age.is_empty())
    }

    /// Whether a frame waits for the express part.
    pub fn is_express_short(&self) -> bool {
        let mut ranks = self.served_queues().flat_map(|queue| &queue.express);
        ranks.any(|waiting| !waiting.is_empty())
    }

    pub fn used_bytes(&self) -> usize {
        self.parts.iter().map(Reservations::used_bytes).sum::<u64>() as usize
    }

    pub fn waiters(&self) -> impl Iterator<Item = Waiters> {
        self.queues.iter().filter_map(|queue| {
            let (_, oldest) = queue.by_age.first_key_value()?;
            Some(Waiters {
                count: queue.by_age.len(),
                since: oldest.since,
                await_core: oldest.demand.is_produce && !self.accepts_produce,
            })
        })
    }

    fn serve(&mut self) {
        while let Some((ticket, grant)) = self.next_express().or_else(|| self.next_ordered()) {
            self.assign(ticket, grant);
            let waiter = self.dequeue(ticket).expect("the frame was in a queue");
            waiter.waker.wake();
        }
    }

    fn next_express(&self) -> Option<(Ticket, Grant)> {
        RANKS.into_iter().find_map(|rank| {
            let (&(_, ticket), queue) = self
                .served_queues()
                .filter_map(|queue| Some((queue.express[rank as usize].first()?, queue)))
                .min_by_key(|(key, _)| **key)?;
            let (_, bytes) = queue.by_age[&ticket].demand.express?;
            let others = self.used(Part::Express) - self.grants[&ticket].bytes;
            let fits = others + bytes <= self.limit_of(rank);
            fits.then_some((ticket, Grant::new(Part::Express, bytes)))
        })
    }

    fn next_ordered(&self) -> Option<(Ticket, Grant)> {
        let (&ticket, waiter) = self
            .served_queues()
            .filter_map(|queue| queue.by_age.first_key_value())
            .min_by_key(|(ticket, _)| **ticket)?;
        let bytes = waiter.demand.frame_bytes;
        let used = self.used(Part::Ordered);
        let fits = used == 0 || used + bytes <= self.limit(Part::Ordered);
        fits.then_some((ticket, Grant::new(Part::Ordered, bytes)))
    }

    fn served_queues(&self) -> impl Iterator<Item = &Queue> {
        self.queues[..=usize::from(self.accepts_produce)].iter()
    }

    fn used(&self, part: Part) -> usize {
        self.parts[part as usize].used_bytes() as usize
    }

    fn limit(&self, part: Part) -> usize {
        self.parts[part as usize].limit_bytes() as usize
    }

    fn limit_of(&self, rank: Rank) -> usize {
        let limit = self.limit(Part::Express);
        limit - limit / 8 * rank as usize
    }

    fn assign(&mut self, ticket: Ticket, grant: Grant) {
        if let Some(previous) = self.grants.insert(ticket, grant) {
            self.parts[previous.part as usize].release(previous.bytes as u64);
        }
        self.parts[grant.part as usize].reserve(grant.bytes as u64);
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<Waiter> {
        self.queues.iter_mut().find_map(|queue| {
            let waiter = queue.by_age.remove(&ticket)?;
            if let Some((rank, _)) = waiter.demand.express {
                queue.express[rank as usize].remove(&express_key(ticket, waiter.demand));
            }
            Some(waiter)
        })
    }
}

/// Shorter frames come first, but those of a similar length keep their order.
fn express_key(ticket: Ticket, demand: Demand) -> (u32, Ticket) {
    (demand.frame_bytes.ilog2(), ticket)
}
