//! Shares a ledger between the tasks of connections, and returns a frame's memory when it ends.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};

use super::ledger::{Demand, Grant, Ledger, Part, Ticket};

#[derive(Clone, Debug)]
pub(super) struct Pool(Arc<Mutex<Ledger>>);

/// The memory of one frame and its position in the queues, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    pub(super) pool: Pool,
    ticket: Ticket,
}

impl Pool {
    /// A pool in which slow senders get half of `bytes`.
    pub fn with_express_part(bytes: usize) -> Pool {
        Pool(Arc::new(Mutex::new(Ledger::new(bytes / 2, bytes / 2))))
    }

    /// A pool that serves all frames by age.
    pub fn in_order(bytes: usize) -> Pool {
        Pool(Arc::new(Mutex::new(Ledger::new(0, bytes))))
    }

    /// A reservation that holds `grant`, regardless of the limits.
    pub fn open(&self, grant: Grant) -> Reservation {
        let ticket = self.lock().open(grant);
        let pool = self.clone();
        Reservation { pool, ticket }
    }

    /// See [`Ledger::is_plentiful`].
    pub fn reserve_if_plentiful(&self, bytes: usize) -> Option<Reservation> {
        let mut ledger = self.lock();
        ledger.is_plentiful(bytes).then(|| Reservation {
            pool: self.clone(),
            ticket: ledger.open(Grant::new(Part::Express, bytes)),
        })
    }

    pub fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().expect("nothing panics while it is held")
    }
}

impl Reservation {
    pub(super) fn request(&self, demand: Demand) {
        self.pool.lock().request(self.ticket, demand);
    }

    /// Waits for the result of the request. Cancelling this keeps the request queued.
    pub(super) async fn granted(&self) -> Grant {
        poll_fn(|cx| self.pool.lock().poll(self.ticket, cx.waker())).await
    }

    pub(super) fn replace(&self, grant: Grant) {
        self.pool.lock().replace(self.ticket, grant);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.lock().close(self.ticket);
    }
}
