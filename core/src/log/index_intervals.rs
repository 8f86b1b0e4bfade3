//! `trialog-index-intervals`: the topics of a log directory whose `index.interval.bytes` differs from that of `server.properties`.
//!
//! A node recovers its logs while it still reads the metadata, so recovery takes the interval from this file. The file is only a hint:
//! without it the rebuilt indexes are denser or sparser, and still right. A directory that never had such a topic has no file.
//!
//! It is text: a line with the version, then a line for each topic with its name and interval. Older releases and Kafka pass over it.

use std::collections::BTreeMap;

use crate::ids::LogId;
use crate::io::Cx;

use super::plan::Then;
use super::segment::name;
use super::start::METADATA_TOPIC;
use super::store::{Continue, LogStore};

/// The file's name.
pub(super) const INDEX_INTERVALS: &str = "trialog-index-intervals";
const VERSION_LINE: &str = "0\n";

/// The intervals of one log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexIntervals {
    /// What the file said at the start.
    found: BTreeMap<String, u32>,
    /// What it is to say. Topics that had no log at the start are left out.
    wanted: BTreeMap<String, u32>,
    /// `wanted` has changed since the last write began.
    changed: bool,
    pub(super) writing: bool,
}

impl IndexIntervals {
    /// Takes the lines of the file that can be read.
    pub(super) fn read(&mut self, file: &[u8]) {
        let text = String::from_utf8_lossy(file);
        let lines = text.strip_prefix(VERSION_LINE).unwrap_or_default().lines();
        self.found.extend(lines.filter_map(|line| {
            let (topic, interval) = line.split_once(' ')?;
            Some((topic.to_owned(), interval.parse().ok()?))
        }));
    }

    /// The start has found a log of `topic`. Returns the topic's interval, if it has its own.
    pub(super) fn recall(&mut self, topic: &str) -> Option<u32> {
        let interval = *self.found.get(topic)?;
        self.wanted.insert(topic.to_owned(), interval);
        Some(interval)
    }
}

impl LogStore {
    /// A log was given its topic's properties. The next wakeup writes the file if the interval has changed.
    pub(super) fn note_index_interval(&mut self, id: LogId) {
        let Some(log) = self.log(id).filter(|log| log.topic != METADATA_TOPIC) else {
            return;
        };
        let (dir, topic, interval) = (log.dir, log.topic.clone(), log.config.index_interval_bytes);
        let Some(intervals) = self.dirs.get_mut(dir).map(|dir| &mut dir.index_intervals) else {
            return;
        };
        let changed = if interval == self.config.default_config.index_interval_bytes {
            intervals.wanted.remove(&topic).is_some()
        } else {
            intervals.wanted.insert(topic, interval) != Some(interval)
        };
        if changed {
            intervals.changed = true;
            self.continues.insert(Continue::IndexIntervals(dir));
        }
    }

    pub(super) fn write_index_intervals(&mut self, cx: &mut Cx<'_>, dir: usize) {
        let directory = &mut self.dirs[dir];
        let intervals = &mut directory.index_intervals;
        let is_due = intervals.changed && !intervals.writing;
        if !is_due || directory.failed.is_some() || self.shutdown.is_some() {
            return;
        }
        (intervals.changed, intervals.writing) = (false, true);
        let mut text = VERSION_LINE.to_owned();
        let lines = intervals.wanted.iter();
        text.extend(lines.map(|(topic, interval)| format!("{topic} {interval}\n")));
        let root = directory.root;
        let stages = self.replacement(cx, dir, root, &name(INDEX_INTERVALS), text.into());
        self.begin_plan(cx, dir, stages, Then::IndexIntervalsWritten);
    }

    /// The file is replaced, or a stop has found no room for it.
    pub(super) fn on_index_intervals_written(&mut self, cx: &mut Cx<'_>, dir: usize) {
        self.dirs[dir].index_intervals.writing = false;
        self.write_index_intervals(cx, dir);
        self.go_on_shutdown(cx);
    }
}
