//! Runs tiered storage, and routes its actions to the fetches, the followers and the controller.

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::io::Cx;
use trialog_remote::RemoteStorage;

use super::{Node, Phase};

impl Node {
    pub(super) fn with_remote(&mut self, call: impl FnOnce(&mut RemoteStorage)) {
        if let Some(remote) = &mut self.remote {
            call(remote);
        }
    }

    pub(super) fn run_tiered_storage(&mut self, cx: &mut Cx) {
        let Some(remote) = self.remote.as_mut().filter(|_| self.phase == Phase::Ready) else {
            return;
        };
        let is_connected = self.quorum.is_current(cx.now.mono);
        let actions = remote.run(cx, &mut logs!(self), &mut self.producer, is_connected);
        if actions.needs_topic {
            self.api.auto_creation.request(
                cx,
                &self.config,
                &self.image,
                vec![METADATA_TOPIC.into()],
            );
        }
        for (log, point) in actions.restores {
            if let Some(partition) = self.partitions.of_mut(log) {
                self.followers
                    .restore(cx, &mut self.store, partition, point);
            }
        }
        // To a waiting fetch, a new block is like newly committed records.
        for log in actions.loaded {
            self.on_high_watermark(cx, log);
        }
    }
}
