//! The writes of a mirror that take effect after the promotion of their topic.
//!
//! A forced promotion does not wait for the mirror, which may have requests in flight, or may have
//! been paused. None of them may change the topic that now belongs to its clients.

use bytes::Bytes;
use trialog_extension::import::{self, ACKS};
use trialog_metadata::Resource;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::MachineId;

use super::intruder::{SHIFTED_ID, batch};
use crate::world::World;

/// The typical time for which a worker holds an import. A promotion takes far less.
const SLOW_JOB: u64 = 300 * MILLISECOND;

impl World {
    /// Sends the leader an import of the next offset, whose scan the promotion can overtake.
    pub(super) fn send_slow_import(&mut self) -> Option<()> {
        let leader = self.leader()?;
        let imports = self.env.host.imports.as_mut()?;
        imports.slow_import_at = Some(leader);
        let block = batch(SHIFTED_ID, imports.source.end);
        let usual = std::mem::replace(&mut self.env.machines[leader].pace.work, SLOW_JOB);
        let sent = self.send_records(leader, ACKS, block);
        self.env.machines[leader].pace.work = usual;
        sent
    }

    /// In half of the seeds, the slow import finds the log end at which it was sent.
    pub(super) fn delay_first_write(&mut self) {
        if self.draws.one_in(2) {
            self.run_for(SECOND / 2);
        }
    }

    /// Sends a request of the mirror amid the clients' writes.
    pub fn send_late_write(&mut self) -> Option<()> {
        let last_import = self.imports().and(self.last_import.clone())?;
        let broker = self.draws.index(self.env.brokers);
        match self.draws.below(8) {
            0 => self.send_records(broker, ACKS, last_import),
            1 => self.send_records(broker, ACKS, Bytes::new()),
            2 => self.import_at_log_end(),
            3 => self.save_progress(),
            _ => None,
        }
    }

    /// Sends a valid import at the log end, if the leader has seen the promotion.
    pub(super) fn import_at_log_end(&mut self) -> Option<()> {
        let leader = self.promoted_leader()?;
        let end = self.log(leader)?.end.0;
        self.send_records(leader, ACKS, batch(SHIFTED_ID, end))
    }

    /// A mirror keeps its progress in the property that marks the topic, after the name of its source.
    pub(super) fn save_progress(&mut self) -> Option<()> {
        let name = import::property(&self.topic);
        self.configure(Resource::all_brokers(), &name, Some("source copied"))
    }

    /// The leader, if its metadata lacks the import's property.
    pub(super) fn promoted_leader(&self) -> Option<MachineId> {
        let leader = self.leader()?;
        let image = self.env.machines[leader].node()?.image();
        (!image.is_importing(&self.topic)).then_some(leader)
    }
}
