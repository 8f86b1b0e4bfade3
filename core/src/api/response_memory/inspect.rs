//! Lists what each connection holds or awaits, so that the simulator can compare it with the
//! traffic.

use trialog_base::config::memory::Budget;
use trialog_wire::ids::ConnId;

use super::{Claim, ResponseMemory};

/// One use of a budget for responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// A request waits its turn.
    Waiting,
    /// A request has reserved this many bytes.
    Reserved(u64),
    /// A response is not entirely sent.
    Unsent {
        /// Its memory if it shared nothing.
        bytes: u64,
        /// The connection's unsent bytes up to the end of this response.
        remaining_bytes: u64,
    },
}

impl ResponseMemory {
    pub fn uses(&self) -> Vec<(ConnId, Budget, MemoryUse)> {
        let mut uses = Vec::new();
        for (&conn, account) in &self.accounts {
            uses.extend(match account.claim {
                Claim::None => None,
                Claim::Waiting(budget, _) => Some((conn, budget, MemoryUse::Waiting)),
                Claim::Reserved(budget, bytes) => Some((conn, budget, MemoryUse::Reserved(bytes))),
            });
            for response in &account.unsent {
                let unsent = MemoryUse::Unsent {
                    bytes: response.charge.bytes(),
                    remaining_bytes: response.remaining_bytes,
                };
                uses.push((conn, response.charge.budget, unsent));
            }
        }
        uses
    }
}
