//! Evicts the state that a machine keeps for longer than Kafka would, if a request needs its space.
//! So that state never causes a rejection at a limit.

use trialog_base::io::Cx;
use trialog_partition::LocalLogs;
use trialog_wire::ids::PartitionIndex;

use super::{Cause, Coordinator, Footprint, Machine, Shard, Usage};

/// The most ids that one request evicts. It takes more only after a failover or a lowered limit.
const IDS_PER_REQUEST: usize = 1000;

/// How far the eviction for a request has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// The request fits, or nothing is left to evict.
    Complete,
    /// The client must retry.
    Unfinished,
}

impl<M: Machine> Coordinator<M> {
    /// Makes space for a request to the partition `index`, oldest state first.
    pub(super) fn evict_for(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        index: PartitionIndex,
        context: &M::RequestContext,
        request: &M::Request,
    ) -> Eviction {
        for _ in 0..IDS_PER_REQUEST {
            let Some(source) = self.next_to_evict(logs, index, context, request) else {
                return Eviction::Complete;
            };
            self.run_machine(cx, logs, source, Cause::Eviction, M::evict_oldest);
        }
        Eviction::Unfinished
    }

    /// Each partition has its own limit on ids, but all share the memory.
    fn next_to_evict(
        &self,
        logs: &LocalLogs,
        index: PartitionIndex,
        context: &M::RequestContext,
        request: &M::Request,
    ) -> Option<PartitionIndex> {
        let is_writable = |shard: &Shard<M>| shard.load.is_none() && !shard.is_read_only;
        let target = self.shards.get(&index).filter(|shard| is_writable(shard));
        let machine = &target.filter(|_| !M::is_read(request))?.machine;
        if machine.must_evict_for(logs.config, logs.image, context, request) {
            return Some(index);
        }
        let sources = self.shards.iter().filter(|(_, shard)| is_writable(shard));
        let (_, oldest) = sources
            .filter_map(|(index, shard)| Some((shard.machine.oldest_evictable_ms()?, *index)))
            .min()?;
        let Usage { used, capacity } = self.state_usage(logs.config);
        let grows = || {
            let growth = machine.growth(logs.image, context, request);
            growth.is_some_and(|(_, growth)| growth.added != Footprint::default())
        };
        (used >= capacity && grows()).then_some(oldest)
    }
}
