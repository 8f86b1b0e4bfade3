//! The action in which a throttled replica catches up while the ISR commits more records.
//!
//! The checker of throttles finds a replica that is held although the high watermark waits for it.

use trialog_metadata::Resource;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::network::block;
use trialog_sim_env::inject::repair;
use trialog_sim_model::traffic::Call;
use trialog_sim_trace::Direction;
use trialog_wire::ids::Offset;
use trialog_wire::wire::FetchRequest;

use crate::actions::FAULT_MAX;
use crate::world::World;

const RATE: &str = "follower.replication.throttled.rate";
const REPLICAS: &str = "follower.replication.throttled.replicas";
/// The ISR commits a few batches in this time. It is below `replica.lag.time.max.ms`.
const DELAY: u64 = SECOND / 5;

impl World {
    /// A follower's replica is removed, and added again at less than one batch a second.
    pub fn add_throttled_replica(&mut self, _: MachineId) -> Option<()> {
        // Self-healing manages the throttles itself.
        (!self.setup.heals && !self.is_importing()).then_some(())?;
        let (_, follower) = self.restore_isr()?;
        self.recover()?;
        let others = Vec::from_iter((self.followers().into_iter()).filter(|at| *at != follower));
        let kept = [vec![self.leader()?], others].concat();
        self.reassign(Some(kept.clone()))?;
        self.run_until(SECOND, |world| world.replica(follower).is_none())?;
        let throttled = (self.set_follower_throttle(Some("20")))
            .and_then(|()| self.outrun_new_replica(kept, follower));
        repair(&mut self.env, false);
        self.repeat("the throttle cannot be removed", |world| {
            world.set_follower_throttle(None)
        })?;
        self.recover().and(throttled)
    }

    /// The new replica fetches the only batch, and the ISR commits more while the response is late.
    /// Or the response is lost, and the batch is deleted before the next attempt.
    fn outrun_new_replica(&mut self, kept: Vec<MachineId>, follower: MachineId) -> Option<()> {
        let leader = self.leader()?;
        let start = self.delete_all_records(leader)?;
        self.commit_batch()?;
        self.reassign(Some([kept, vec![follower]].concat()))?;
        let call = self.await_fetch(follower, |offset| offset == start)?;
        let is_lost = self.draws.one_in(2);
        if is_lost {
            self.lose_response(follower, &call, DELAY);
        } else {
            block(&mut self.env, leader, follower, Direction::Outgoing, DELAY);
        }
        self.await_position(leader, follower)?;
        if is_lost {
            self.delete_all_records(leader)?;
        }
        for _ in 0..3 {
            self.commit_batch()?;
        }
        self.run_for(SECOND);
        Some(())
    }

    /// Returns the new log start.
    fn delete_all_records(&mut self, leader: MachineId) -> Option<Offset> {
        let end = self.replica(leader)?.high_watermark();
        self.delete_records(end.0)?;
        self.run_to(SECOND, |world| {
            Some(world.log(leader)?.log_start).filter(|start| *start == end)
        })
    }

    /// Runs until `follower` sends a fetch for the partition at an offset that `is_meant`.
    pub fn await_fetch(
        &mut self,
        follower: MachineId,
        is_meant: impl Fn(Offset) -> bool,
    ) -> Option<Call> {
        self.run_to(FAULT_MAX, |world| {
            let topic_id = world.replica(follower)?.topic_id;
            let is_awaited = |request: FetchRequest| {
                let topics = request
                    .topics
                    .iter()
                    .filter(|topic| topic.topic_id == topic_id);
                (topics.flat_map(|topic| &topic.partitions)).any(|each| {
                    each.partition == world.partition && is_meant(Offset(each.fetch_offset))
                })
            };
            let sent = world.env.host.sent.iter();
            let mut calls = sent.filter(|(sender, _)| *sender == follower);
            let found = calls.find(|(_, call)| call.decode().is_some_and(is_awaited));
            found.map(|(_, call)| call.clone())
        })
    }

    /// Throttles all followers, or none.
    fn set_follower_throttle(&mut self, rate: Option<&str>) -> Option<()> {
        let topic = Resource::topic(self.topic.clone());
        self.commit_property(topic, REPLICAS, rate.map(|_| "*"))?;
        self.commit_property(Resource::all_brokers(), RATE, rate)
    }
}
