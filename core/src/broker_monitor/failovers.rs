//! Reports the failover of a broker once its fencing is committed.

use trialog_base::event::{ClusterEvent, Event, FailoverReason, FailoverRole};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_wire::ids::NodeId;

/// The brokers that the controller is fencing, each with the reason and the start of its outage.
#[derive(Clone, Debug, Default)]
pub struct Failovers(Vec<(NodeId, FailoverReason, Instant)>);

impl Failovers {
    pub fn begin(&mut self, broker: NodeId, reason: FailoverReason, since: Instant) {
        self.0.push((broker, reason, since));
    }

    /// The controller has resigned, so its decisions may be lost.
    pub fn abort(&mut self) {
        self.0.clear();
    }

    pub fn on_committed(&mut self, cx: &mut Cx, image: &Image) {
        for (node, reason, since) in self.0.extract_if(.., |(id, ..)| !image.is_unfenced(id.0)) {
            cx.out.event(Event::Cluster(ClusterEvent::Failover {
                node,
                role: FailoverRole::Broker,
                reason,
                duration: cx.now.mono.since(since),
            }));
        }
    }
}
