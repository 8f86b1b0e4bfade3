//! The logs that a manifest lists, but whose directories startup has not found. The store's caller
//! knows whether they are still needed, and whether another replica has their records.

use trialog_base::io::Cx;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

use super::state::LogStore;
use crate::format::journal_check::REMEDY;
use crate::types::NewLog;

impl LogStore {
    /// The log directory that lists a partition whose log startup has not found anywhere.
    #[must_use]
    pub fn vanished_from(&self, topic_id: Uuid, partition: PartitionIndex) -> Option<usize> {
        let mut dirs = self.dirs.iter();
        dirs.position(|dir| dir.manifest.vanished().contains(&(topic_id, partition)))
    }

    /// Adds an offline log without files in the place of one that has vanished from `new.dir`.
    pub fn add_vanished(&mut self, cx: &mut Cx<'_>, new: NewLog) -> LogId {
        let dir = new.dir.unwrap_or(0);
        let message = format!(
            "{}/{}-{} is missing: it was deleted or moved away. If you have the directory, put it back and restart the node. {REMEDY}",
            self.io.path(dir),
            new.topic,
            new.partition
        );
        let key = (new.topic.clone(), new.partition);
        let mut log = self.dirs[dir].empty_log(cx, &mut self.io, &self.logs, new, 0);
        log.inherit_checkpoints(self.dirs[dir].checkpoints.adopt_vanished(&key));
        let (id, topic_id) = (log.identity().id, log.identity().topic_id);
        log.on_corruption(cx, &mut self.io, message);
        self.logs.insert(log);
        self.logs.claim(id, topic_id);
        self.dispatch_signals(cx);
        id
    }

    /// Forgets the vanished logs that `is_assigned` rejects.
    pub fn retain_vanished(&mut self, is_assigned: impl Fn(Uuid, PartitionIndex) -> bool) {
        for directory in &mut self.dirs {
            for key in directory.manifest.vanished().clone() {
                if !is_assigned(key.0, key.1) {
                    if let Some(name) = directory.manifest.checkpoint_key(key) {
                        directory.checkpoints.forget_vanished(&name);
                    }
                    directory.manifest.remove_log(key);
                }
            }
        }
    }
}
