//! The effect of quotas on the deadline and the size of a response.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_metadata::Image;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::ledger::Obligation;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::Str;

use super::{InFlight, Responses};

/// The quotas of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas {
    /// A client sets quotas.
    are_used: bool,
    /// By node and client id, until when the node's metadata had a `consumer_byte_rate`; `u64::MAX` if it still has one.
    fetch_limits: BTreeMap<MachineId, BTreeMap<Str, u64>>,
    /// When the latest pause of each throttled connection ends.
    pub pauses: BTreeMap<ConnId, u64>,
}

impl Quotas {
    /// The node of `machine` has a new image.
    pub fn image_changed(&mut self, machine: MachineId, image: &Image, now: u64) {
        let limits = self.fetch_limits.entry(machine).or_default();
        limits
            .values_mut()
            .for_each(|until| *until = now.min(*until));
        let quotas = image
            .quotas
            .keys()
            .filter(|(_, key)| *key == "consumer_byte_rate");
        let parts = quotas.flat_map(|(entity, _)| entity);
        let clients = parts.filter(|(kind, _)| *kind == "client-id");
        limits.extend(clients.filter_map(|(_, name)| Some((name.clone()?, u64::MAX))));
    }

    /// Can a quota have limited this fetch? The simulated quota admin always names a client id.
    pub fn may_limit(&self, fetch: &InFlight) -> bool {
        let limits = self.fetch_limits.get(&fetch.machine);
        let until = limits.and_then(|limits| limits.get(fetch.client_id.as_ref()?));
        until.is_some_and(|until| *until >= fetch.arrived)
    }
}

impl Responses {
    /// The run has a client that sets quotas.
    pub fn expect_quotas(&mut self) {
        self.quotas.are_used = true;
    }

    /// A node pauses a connection for `delay` on its own clock, which may be slow.
    pub fn connection_throttled(&mut self, conn: ConnId, delay: Duration, model: &mut Model) {
        if !self.quotas.are_used {
            let message = format!(
                "connection {} is throttled, although no quota was ever set",
                conn.0
            );
            model.violate_of(Subject::Conn(conn), Invariant::Late, message);
        }
        let end = model.now + (delay + delay / 10).as_nanos() as u64;
        let pause = self.quotas.pauses.entry(conn).or_default();
        *pause = end.max(*pause);
    }

    /// No request of a connection is late before its pause ends.
    pub(super) fn after_throttling(&self, conn: ConnId, obligation: Obligation) -> Obligation {
        let end = self.quotas.pauses.get(&conn).copied().unwrap_or(0);
        obligation.excused_until(end, "a client quota")
    }
}
