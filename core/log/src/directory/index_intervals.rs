//! The topics of a log directory that override `index.interval.bytes`.
//!
//! Logs are recovered while the metadata is still being read, so recovery takes the interval from a file. Without it, rebuilt indexes are
//! denser or sparser, but still correct.

use std::collections::BTreeMap;

use trialog_base::io::Cx;

use crate::disk::{DirectoryPlan, Io, Task, files};
use crate::format::index_intervals::{FILE, decode, encode};
use crate::partition::Log;

#[derive(Clone, Debug, Default)]
pub struct IndexIntervals {
    /// The file at startup.
    loaded: BTreeMap<String, u32>,
    /// The overrides of the topics that have had a log here since startup.
    current: BTreeMap<String, u32>,
    is_dirty: bool,
    /// The file has a deleted topic, whose override must not apply to a new one of the same name.
    has_outdated_file: bool,
    pub(super) is_writing: bool,
}

impl IndexIntervals {
    pub(super) fn load(&mut self, file: &[u8]) {
        self.loaded = decode(file);
    }

    /// The override for a log that was found at startup.
    pub(super) fn adopt(&mut self, topic: &str) -> Option<u32> {
        let interval = *self.loaded.get(topic)?;
        self.current.insert(topic.to_owned(), interval);
        Some(interval)
    }

    /// Schedules a write if the log's interval has changed.
    pub fn update(&mut self, io: &mut Io, log: &Log) {
        let (topic, interval) = (&log.identity().topic, log.config().index_interval_bytes);
        let changed = if log.identity().is_metadata()
            || interval == io.config.default_config.index_interval_bytes
        {
            self.current.remove(topic).is_some()
        } else {
            self.current.insert(topic.clone(), interval) != Some(interval)
        };
        if std::mem::take(&mut self.has_outdated_file) || changed {
            self.is_dirty = true;
            io.schedule.resume(Task::WriteIndexIntervals(log.dir()));
        }
    }

    /// Drops the override of a deleted topic. The next write removes it from the file.
    pub fn forget(&mut self, topic: &str) {
        self.has_outdated_file |= self.current.remove(topic).is_some();
    }

    pub fn write(&mut self, cx: &mut Cx<'_>, io: &mut Io, dir: usize) {
        if self.is_dirty && !self.is_writing && io.is_running(dir) {
            (self.is_dirty, self.is_writing) = (false, true);
            let stages = files::replace(cx, io, io.volumes[dir].root, FILE, encode(&self.current));
            io.run_for_directory(cx, dir, stages, DirectoryPlan::IndexIntervalsWritten);
        }
    }

    pub fn on_write_ended(&mut self, cx: &mut Cx<'_>, io: &mut Io, dir: usize) {
        self.is_writing = false;
        self.write(cx, io, dir);
    }
}
