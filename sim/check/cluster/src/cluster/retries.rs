//! A leader repeats an AlterPartition until the controller has decided on it. Otherwise the ISR of that partition could never change again.

use std::collections::BTreeMap;

use trialog_sim_machine::machine_of;
use trialog_sim_model::traffic::Reply;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, BrokerHeartbeatRequest, ErrorCode};

use super::{Context, PartitionId, Suspicion, suspect_if_overdue};

/// Heartbeats and AlterPartition share a connection, so accepted heartbeats prove that a retry would have got through.
#[derive(Clone, Debug, Default)]
pub(super) struct RetryModel {
    /// The connection of a heartbeat that was accepted in this step, and when the heartbeat was sent.
    heartbeat: Option<(ConnId, u64)>,
    /// Since when each proposal has been undecided with no AlterPartition response, by connection, partition and partition epoch.
    undecided: BTreeMap<(ConnId, PartitionId, i32), u64>,
}

impl RetryModel {
    pub fn response_received(&mut self, reply: &Reply) {
        if reply.call.api == ApiKey::AlterPartition {
            self.undecided.clear();
        }
        let accepted = reply
            .decode::<BrokerHeartbeatRequest>()
            .filter(|response| response.error_code == ErrorCode::NONE);
        self.heartbeat = accepted.map(|_| (reply.call.conn, reply.call.at));
    }

    pub fn stepped(&mut self, cx: Context<'_>, suspicion: &mut Suspicion) {
        let leader = cx
            .node
            .quorum()
            .leader()
            .and_then(|leader| cx.machines.get(machine_of(leader.0)?)?.node());
        let heartbeat = self.heartbeat.take();
        let Some(controller) = leader
            .map(|node| node.controller())
            .filter(|controller| controller.is_active())
        else {
            self.undecided.clear();
            return;
        };
        let Some((conn, sent_at)) = heartbeat else {
            return;
        };
        let previous = std::mem::take(&mut self.undecided);
        for replica in cx
            .node
            .partitions()
            .iter()
            .filter(|replica| replica.proposed().is_some())
        {
            let (id, epoch) = (
                (replica.topic_id, replica.index.0),
                replica.assignment().partition_epoch,
            );
            if controller
                .image()
                .topics
                .partition(id.0, id.1)
                .is_some_and(|state| state.partition_epoch == epoch)
            {
                let since = previous.get(&(conn, id, epoch)).copied().unwrap_or(cx.now);
                self.undecided.insert((conn, id, epoch), since);
                let then = Context { now: sent_at, ..cx };
                suspect_if_overdue!(
                    suspicion,
                    then,
                    cx.timer(since),
                    Isr,
                    "leader {} has not retried its ISR change for {}-{}",
                    cx.id,
                    replica.topic,
                    replica.index
                );
            }
        }
    }
}
