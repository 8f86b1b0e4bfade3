//! `crash-after-election`: all nodes are killed just after a preferred election.
//!
//! Producers then retry batches that the old leader, the new one or neither has appended. The
//! leader after the restart must recognize the duplicates by the state that it has recovered.

use trialog_metadata::Image;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault::{CleanRestart, ProcessCrash};
use trialog_sim_base::net::MachineId;
use trialog_sim_client::admin::{Admin, Topics};
use trialog_sim_env::inject::{inject, inject_after};
use trialog_sim_env::{Signal, newest};
use trialog_wire::ids::Uuid;

use super::{Active, Done, Targeted};
use crate::plan::ADMIN;
use crate::world::host::{Env, clients};

/// The pause between two searches of all partitions.
const SEARCH_INTERVAL: u64 = 100 * MILLISECOND;

#[derive(Clone, Copy, Debug)]
enum CrashAfterElection {
    /// Waits for a preferred replica that is in sync but does not lead.
    AwaitingImbalance { search_at: u64 },
    /// The admin has been asked for an election, which moves this partition among others.
    AwaitingElection { topic: Uuid, index: i32 },
}

pub fn arm(env: &mut Env, mut fault: Active) {
    if newest(&env.machines).and_then(imbalanced).is_none() {
        // A broker that restarts gives up its leaderships.
        let broker = fault.draws.index(env.brokers);
        inject(env, &fault.step(CleanRestart, broker));
    }
    let search_at = env.now;
    super::arm(
        env,
        fault,
        CrashAfterElection::AwaitingImbalance { search_at },
    );
}

impl Targeted for CrashAfterElection {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        _: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        matches!(signal, Signal::Stepped).then_some(())?;
        match *self {
            Self::AwaitingImbalance { search_at } if env.now < search_at => None,
            Self::AwaitingImbalance { .. } => {
                let search_at = env.now + SEARCH_INTERVAL;
                *self = Self::AwaitingImbalance { search_at };
                let (topic, index) = imbalanced(newest(&env.machines)?)?;
                let admin = env.host.clients[ADMIN].downcast_mut::<Admin<Topics>>()?;
                admin.elect_preferred(env.now);
                clients::wake(env, ADMIN, 0);
                *self = Self::AwaitingElection { topic, index };
                None
            }
            Self::AwaitingElection { topic, index } => {
                let partitions = &newest(&env.machines)?.topics.by_id(topic)?.partitions;
                let state = partitions.get(&index)?;
                (state.replicas.first() == Some(&state.leader.0)).then_some(())?;
                // The short delays end before all brokers know the new leaders.
                let delay_ms_max = fault.draws.pick(&[5, 50, 600]);
                let delay = fault.draws.millis(0, delay_ms_max);
                for victim in 0..env.machines.len() {
                    inject_after(env, delay, fault.step(ProcessCrash, victim));
                }
                env.count(fault.name());
                Some(Done)
            }
        }
    }
}

/// A partition whose leader a preferred election would change.
fn imbalanced(image: &Image) -> Option<(Uuid, i32)> {
    let mut partitions = image.topics.partitions_after(None);
    partitions.find_map(|(topic, index, state)| {
        let preferred = state.replicas.first()?;
        (*preferred != state.leader.0 && state.isr.contains(preferred)).then_some((topic, index))
    })
}
