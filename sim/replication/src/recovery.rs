//! The phases without faults: the start, and the recoveries after which all replicas must agree.

use trialog_log::Read;
use trialog_metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::RecordId;
use trialog_sim_env::inject::repair;
use trialog_sim_env::newest;

use crate::client::Isolation;
use crate::world::{World, topic_partition};

const TIMEOUT: u64 = 60 * SECOND;

impl World {
    pub fn start(&mut self) -> Option<()> {
        self.require("not all nodes serve", World::all_serve)?;
        if self.is_importing() {
            self.configure_import(Some("source"))?;
        }
        self.prepare_old_logs()?;
        self.create_topic();
        self.recover()?;
        self.import_gaps()
    }

    /// Ends all faults but deaths. The live replicas must then catch up without a further write.
    pub fn recover(&mut self) -> Option<()> {
        repair(&mut self.env, false);
        self.require("not all nodes serve", World::all_serve)?;
        self.free_disks();
        for _ in 0..self.setup.partitions {
            self.partition = (self.partition + 1) % self.setup.partitions;
            self.require("the replicas are not in sync", |world| {
                world.is_in_sync() == Some(true) || world.awaited_dead_broker().is_some()
            })?;
            if let Some(broker) = self.awaited_dead_broker() {
                self.revive(broker);
                return self.recover();
            }
        }
        Some(())
    }

    /// Each partition must take a write, and each of its replicas serve all committed records.
    pub fn finish(&mut self) -> Option<()> {
        if self.is_importing() {
            self.promote()?;
        }
        if self.setup.heals {
            self.finish_healing()?;
        }
        self.recover()?;
        for index in 0..self.setup.partitions {
            self.partition = index;
            self.repeat("no write is acknowledged", World::commit_batch)?;
            self.repeat("a replica does not serve its records", |world| {
                world.recover()?;
                let mut replicas = world.followers().into_iter().chain([world.leader()?]);
                replicas.try_for_each(|broker| world.read_log(broker))
            })?;
        }
        Some(())
    }

    /// Writes a batch, and waits for its acknowledgement.
    pub fn commit_batch(&mut self) -> Option<()> {
        if self.is_importing() {
            return self.commit_import();
        }
        let record = self.produce_to(self.leader()?)?;
        self.await_acknowledgement(record)
    }

    /// The same with a batch that exceeds the smallest block of a disk read.
    pub fn commit_large_batch(&mut self) -> Option<()> {
        let record = self.produce_values(self.leader()?, Read::block_bytes(1) as usize)?;
        self.await_acknowledgement(record)
    }

    fn await_acknowledgement(&mut self, record: RecordId) -> Option<()> {
        self.run_until(2 * SECOND, |world| {
            world.env.host.records.is_acknowledged(record)
        })
    }

    /// Sets or deletes a property, and waits until the metadata has the change.
    pub fn commit_property(
        &mut self,
        resource: Resource,
        name: &str,
        value: Option<&str>,
    ) -> Option<()> {
        self.configure(resource.clone(), name, value)?;
        self.run_until(SECOND, |world| {
            newest(&world.env.machines)
                .is_some_and(|image| image.config(&resource).get(name).map(|set| &**set) == value)
        })
    }

    /// Repeats an attempt, which a late election may disturb, until it succeeds.
    pub fn repeat(
        &mut self,
        failure: &str,
        attempt: impl Fn(&mut World) -> Option<()>,
    ) -> Option<()> {
        let deadline = self.env.now + TIMEOUT;
        while attempt(self).is_none() {
            if self.env.now >= deadline || self.is_violated() {
                return self.time_out(failure);
            }
            self.run_for(SECOND / 2);
        }
        Some(())
    }

    fn require(&mut self, failure: &str, is_done: impl Fn(&World) -> bool) -> Option<()> {
        self.run_until(TIMEOUT, is_done)
            .or_else(|| self.time_out(failure))
    }

    fn time_out(&mut self, failure: &str) -> Option<()> {
        let (model, tp) = (&mut self.env.host.model, topic_partition(self.partition));
        let message = format!(
            "{}: {failure} after {} s without faults",
            model.label(tp),
            TIMEOUT / SECOND
        );
        model.violate_of(tp, Invariant::Progress, message);
        None
    }

    fn all_serve(&self) -> bool {
        let env = &self.env;
        env.machines
            .iter()
            .enumerate()
            .filter(|(index, _)| !self.lasting.dead.contains(index))
            .all(|(_, machine)| {
                machine.serves() && !machine.stopping && machine.paused_until < env.now
            })
            && env
                .active_controller()
                .is_some_and(|(_, node)| self.live_brokers().all(|id| node.image().is_active(id)))
    }

    fn is_in_sync(&self) -> Option<bool> {
        let state = self.state().filter(|state| {
            state
                .replicas
                .iter()
                .all(|id| state.isr.contains(id) != self.is_dead(*id))
        })?;
        let leader = self.leader()?;
        // Without its dead replicas, the ISR may be too small to move the high watermark.
        if state.isr.len() < state.replicas.len() {
            return Some(true);
        }
        let end = self.log(leader)?.end;
        let is_current = |broker| {
            self.replica(broker).is_some_and(|replica| {
                replica.is_open()
                    && replica.assignment().partition_epoch == state.partition_epoch
                    && replica.high_watermark() == end
            })
        };
        Some(is_current(leader) && self.followers().into_iter().all(is_current))
    }

    fn read_log(&mut self, broker: MachineId) -> Option<()> {
        let (start, end) = self.log(broker).map(|log| (log.log_start.0, log.end.0))?;
        let host = &mut self.env.host;
        host.records
            .check_bounds(self.partition, start, end, &mut host.model);
        let first = start.max(self.setup.old_logs.first_offset);
        let mut next = self.read_imported(broker, first, end)?;
        while next < end {
            self.fetch(broker, next, Isolation::ReadUncommitted)?;
            self.run_for(SECOND / 20);
            next = self.env.host.records.take_read_end()?;
        }
        Some(())
    }
}
