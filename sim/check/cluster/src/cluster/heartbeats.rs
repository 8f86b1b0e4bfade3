//! The broker's side of its session: heartbeats are on time and truthful (KIP-631).

use trialog_base::config::broker_key;
use trialog_sim_base::text::plain;
use trialog_sim_model::traffic::{Call, Reply, Traffic};
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{BrokerHeartbeatRequest, ErrorCode};

use super::{Checked, Context, Suspicion, ensure, suspect_if_overdue};

#[derive(Clone, Debug, Default)]
pub(super) struct HeartbeatModel {
    /// Set while the broker has an idle connection on which the controller accepted its last heartbeat.
    next: Option<NextHeartbeat>,
}

#[derive(Clone, Debug)]
struct NextHeartbeat {
    conn: ConnId,
    controller: NodeId,
    broker_epoch: Option<i64>,
    due: u64,
}

impl HeartbeatModel {
    pub fn request_sent(&mut self, cx: Context<'_>, call: &Call) -> Checked {
        let Some(request) = call.decode::<BrokerHeartbeatRequest>() else {
            return Ok(());
        };
        self.next = None;
        let (id, reported, replayed) = (
            cx.id,
            request.current_metadata_offset,
            cx.node.image().offset.0,
        );
        ensure!(
            reported <= replayed,
            BrokerSession,
            "broker {id} reported metadata offset {reported} but has replayed only {replayed}"
        );
        // A heartbeat that had to wait for its connection describes an older image.
        let is_serving =
            reported == replayed && cx.node.is_ready() && cx.node.image().is_unfenced(id);
        if is_serving {
            super::cordons::check_report(cx, &request)?;
        }
        let gives_up = request.want_shut_down
            || (request.want_fence && is_serving)
            || !request.offline_log_dirs.is_empty();
        ensure!(
            !gives_up || cx.may_step_down(),
            BrokerSession,
            "the healthy broker {id} gave up its partitions: its heartbeat {}",
            if request.want_shut_down {
                "requests a shutdown".to_owned()
            } else if request.offline_log_dirs.is_empty() {
                "requests to be fenced".to_owned()
            } else {
                format!(
                    "reports the offline directories {}",
                    plain(&request.offline_log_dirs)
                )
            }
        );
        Ok(())
    }

    pub fn response_received(&mut self, cx: Context<'_>, reply: &Reply) {
        if reply
            .decode::<BrokerHeartbeatRequest>()
            .is_some_and(|response| response.error_code == ErrorCode::NONE)
        {
            self.next = cx
                .node
                .quorum()
                .leader()
                .filter(|leader| leader.0 != cx.id)
                .map(|controller| NextHeartbeat {
                    conn: reply.call.conn,
                    broker_epoch: reply
                        .call
                        .decode::<BrokerHeartbeatRequest>()
                        .map(|request| request.broker_epoch),
                    controller,
                    due: cx.now + cx.duration(broker_key::BROKER_HEARTBEAT_INTERVAL_MS),
                });
        }
    }

    pub fn connection_closed(&mut self, conn: ConnId) {
        self.next.take_if(|next| next.conn == conn);
    }

    pub fn stepped(&mut self, cx: Context<'_>, suspicion: &mut Suspicion, traffic: &Traffic) {
        self.next.take_if(|next| {
            !cx.node.is_ready()
                || cx.disk_was_full
                || cx.node.quorum().leader() != Some(next.controller)
                || !traffic.is_idle(next.conn)
                || cx
                    .node
                    .image()
                    .brokers
                    .get(&cx.id)
                    .map(|broker| broker.broker_epoch)
                    != next.broker_epoch
        });
        if let Some(next) = &self.next {
            suspect_if_overdue!(
                suspicion,
                cx,
                cx.timer(next.due),
                BrokerSession,
                "the heartbeat of broker {} is late",
                cx.id
            );
        }
    }
}
