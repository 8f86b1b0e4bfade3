//! What quotas change about the deadline and the size of a response.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_core::ids::ConnId;

use super::{Checker, Sight};
use crate::check::Invariant;

/// The quotas of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas {
    /// A client sets quotas, so a consumer's fetch may return less than it requests.
    pub are_used: bool,
    /// When the latest pause of each throttled connection ends.
    pub pauses: BTreeMap<ConnId, u64>,
}

impl Checker {
    /// The run has a client that sets quotas.
    pub fn expect_quotas(&mut self) {
        self.door.quotas.are_used = true;
    }

    /// A node pauses a connection for `delay` on its own clock, which may be slow.
    pub fn connection_throttled(&mut self, conn: ConnId, delay: Duration) {
        if !self.door.quotas.are_used {
            let message = format!("{conn:?} is throttled, although no quota was ever set");
            self.violate(Invariant::Late, message);
        }
        let end = self.now + (delay + delay / 10).as_nanos() as u64;
        let pause = self.door.quotas.pauses.entry(conn).or_default();
        *pause = end.max(*pause);
    }

    /// No request of a connection is late before its pause ends.
    pub(super) fn after_throttling<'a>(&self, conn: ConnId, sight: &Sight<'a>) -> Sight<'a> {
        let end = self.door.quotas.pauses.get(&conn).copied().unwrap_or(0);
        Sight {
            local_calm_since: sight.local_calm_since.max(end),
            ..*sight
        }
    }
}
