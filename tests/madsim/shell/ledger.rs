//! The record of responses and faults, by which a client decides whether an interruption is a bug.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

pub const CLIENTS: u8 = 4;

/// The test's bookkeeping across all incarnations of the server.
#[derive(Default)]
pub struct Ledger {
    /// Grows when a server ends, however it ends.
    pub incarnation: u64,
    /// The current incarnation is stopping: it may reject connections that it has not accepted yet.
    pub stopping: bool,
    /// The number of responses passed to the driver, by session.
    pub responded: BTreeMap<u64, u32>,
    /// The number of received requests that need no response, by session.
    pub arrived: BTreeMap<u64, u32>,
    /// Sessions whose close the machine saw after such requests.
    pub left: BTreeSet<u64>,
    /// How often the connections of each client were reset.
    pub resets: BTreeMap<u8, u32>,
    /// How often the link from each client to the server was clogged.
    pub uplink_clogs: [u32; CLIENTS as usize],
    pub kills: u32,
    pub stops: u32,
    pub clogs: u32,
    pub pauses: u32,
}

pub type Shared = Arc<Mutex<Ledger>>;

impl Ledger {
    /// Counts the events so far that may interrupt a session of `client`: all of them, and only kills and resets.
    pub fn excuses(&self, client: u8) -> (u64, u32) {
        let resets = self.resets.get(&client).copied().unwrap_or_default();
        (self.incarnation + u64::from(resets), self.kills + resets)
    }
}

pub fn lock(shared: &Shared) -> MutexGuard<'_, Ledger> {
    shared.lock().expect("no panic while it is held")
}
