//! Creates a log in a directory, once nothing there describes an earlier log of the same name.

use trialog_base::io::{Cx, Name};
use trialog_base::mutate;
use trialog_wire::ids::LogId;

use super::log_directory::Directory;
use crate::disk::Io;
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mutant;
use crate::partition::{Identity, Log, Logs};
use crate::types::NewLog;

impl Directory {
    pub fn create_log(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        new: NewLog,
    ) -> LogId {
        let (id, topic_id) = (logs.next_id(), new.topic_id);
        let key = (new.topic.clone(), new.partition);
        let log_name = format!("{}-{}", new.topic, new.partition);
        let invalid = Name::new(&log_name)
            .is_none()
            .then(|| format!("'{log_name}' is not a valid directory name"));
        let obstacle = io.failure(self.root.dir).map(str::to_owned).or(invalid);
        let truncations = if obstacle.is_none() {
            logs.take_initial_truncations((topic_id, new.partition))
        } else {
            0
        };
        mutate!(cx.mutants, Mutant::ReplayIntoReturnedLog => let truncations = 0);
        let mut log = self.empty_log(cx, io, logs, new, truncations);
        let mut stale = Vec::new();
        if let Some(message) = obstacle {
            log.take_offline(cx, io, message);
        } else {
            self.index_intervals.update(io, &log);
            self.reject_older_start_offsets();
            // A deleted topic of the same name may still be in the checkpoint files. Recovery would miss records that this log never had,
            // and a replica would adopt the old high watermark.
            stale.extend(CheckpointKind::ALL);
            stale.retain(|kind| self.checkpoints.has_stale_entry(*kind, &key));
            mutate!(cx.mutants, Mutant::MakeBeforeNamesakeIsForgotten if !stale.is_empty()
                => stale.clear());
            let mut obstacles = stale.len();
            if let Some(waiting) = self.deferred_renames.get_mut(&log_name) {
                waiting.push(id);
                obstacles += 1;
            }
            log.create_after(cx, io, obstacles);
        }
        logs.insert(log);
        logs.claim(id, topic_id);
        for kind in stale {
            self.write_checkpoint(cx, io, logs, kind, Some(id));
        }
        id
    }

    /// A log without files, with the next id.
    pub fn empty_log(
        &self,
        cx: &Cx<'_>,
        io: &mut Io,
        logs: &Logs,
        new: NewLog,
        truncations: u32,
    ) -> Log {
        let identity = Identity {
            id: logs.next_id(),
            topic: new.topic,
            topic_id: new.topic_id,
            partition: new.partition,
            folder: io.new_folder(self.root.dir),
        };
        Log::empty(cx, io, identity, new.config, truncations)
    }
}
