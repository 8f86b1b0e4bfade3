//! The endpoints of interactive queries: which `application.server` has the state of which partitions.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutate;
use trialog_metadata::Image;
use trialog_wire::StreamsGroupHeartbeatRequest;
use trialog_wire::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, TopicPartition,
};

use super::StreamsGroup;
use super::layout::partition_count;
use super::task::to_lists;
use super::topology::inputs;
use crate::CoordinatorContext;
use crate::instrumentation::Mutant;

impl StreamsGroup {
    pub(super) fn invalidate_endpoints(&mut self) {
        self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
    }

    /// The endpoints, unless the member of `request` has them already.
    pub(super) fn endpoints_for(
        &mut self,
        ctx: &mut CoordinatorContext,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Option<Vec<EndpointToPartitions>> {
        let member = self.members.get_mut(&request.member_id)?;
        // Another coordinator's epoch may equal this one's by chance. After a lost response, a member reports its tasks.
        let may_be_stale =
            !std::mem::replace(&mut member.has_endpoints, true) || request.active_tasks.is_some();
        let is_stale = request.endpoint_information_epoch != self.endpoint_epoch;
        let is_due = is_stale || may_be_stale;
        mutate!(ctx.mutants, Mutant::TrustEndpointEpoch => let is_due = is_stale);
        is_due.then(|| self.endpoints(ctx.image))
    }

    /// One entry for each endpoint, because older clients keep only the last of several.
    fn endpoints(&self, image: &Image) -> Vec<EndpointToPartitions> {
        let subtopologies = self
            .topology
            .as_ref()
            .map(|topology| topology.by_id())
            .unwrap_or_default();
        let mut by_endpoint = BTreeMap::<_, BTreeSet<_>>::new();
        for member in self.members.values() {
            if let Some(endpoint) = &member.metadata.user_endpoint {
                by_endpoint
                    .entry((&endpoint.host, endpoint.port))
                    .or_default()
                    .extend(member.current.assigned.keys());
            }
        }
        let entries = by_endpoint.into_iter().map(|((host, port), assigned)| {
            let [active, standby, warmup] = to_lists(assigned.iter().copied(), |id, tasks| {
                let topics = subtopologies.get(&id).copied().into_iter().flat_map(inputs);
                Vec::from_iter(topics.filter_map(|topic| {
                    // The inputs of one subtopology may have different partition counts.
                    let count = partition_count(image, topic)?;
                    let partitions =
                        Vec::from_iter(tasks.iter().copied().take_while(|task| *task < count));
                    (!partitions.is_empty()).then(|| TopicPartition {
                        topic: topic.clone(),
                        partitions,
                        ..Default::default()
                    })
                }))
            });
            EndpointToPartitions {
                user_endpoint: Endpoint {
                    host: host.clone(),
                    port,
                    ..Default::default()
                },
                active_partitions: active.into_iter().flatten().collect(),
                standby_partitions: standby.into_iter().chain(warmup).flatten().collect(),
                ..Default::default()
            }
        });
        entries.collect()
    }
}
