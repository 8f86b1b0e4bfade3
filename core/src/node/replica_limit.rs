//! This node's usage of `trialog.max.replicas`, and its warning before the controller enforces that.

use trialog_base::config::limits::Limit;
use trialog_base::config::replica_limit::{is_near, usage};
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;

use super::Node;

impl Node {
    /// The usage that counts towards the limit, and the value of the limit.
    pub(crate) fn replica_usage(&self) -> (usize, usize) {
        let used = usage(self.partitions.len(), self.image.topics.len());
        (used, self.config.limit(Limit::Replicas))
    }

    /// Warns once each time that the node comes near its limit.
    pub(super) fn warn_of_replica_limit(&mut self, cx: &mut Cx) {
        let (used, capacity) = self.replica_usage();
        if self.has_warned_of_replicas {
            // A usage that hovers around the threshold must not fill the log.
            self.has_warned_of_replicas = is_near(used + used / 8, capacity);
        } else if is_near(used, capacity) {
            self.has_warned_of_replicas = true;
            let message = format!(
                "This node's replicas and the cluster's topics count {used} towards {}, which is {capacity}. At that limit, new topics and partitions are rejected. Stop the client that keeps creating topics, or raise the property or the memory",
                Limit::Replicas.property()
            );
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
        }
    }
}
