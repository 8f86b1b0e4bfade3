//! The commands that resolve the [holes](crate::LogHealth::hole) of a log, and the queries about
//! what a power loss may have taken.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_wire::ids::{LogId, Offset, Uuid};

use super::state::LogStore;

impl LogStore {
    /// No other replica has the records of the log's holes that end at or below `end`.
    pub fn accept_holes(&mut self, cx: &mut Cx<'_>, id: LogId, end: Offset) {
        self.with_log(cx, id, |log, cx, io| log.accept_holes(cx, io, end));
    }

    /// Another replica starts at `other_start`. A log that [lacks](crate::LogHealth::lacks_head) some
    /// of its records goes offline as corrupt.
    pub fn compare_start(&mut self, cx: &mut Cx<'_>, id: LogId, other_start: Offset) {
        self.with_log(cx, id, |log, cx, io| log.compare_start(cx, io, other_start));
    }

    /// The bytes that the scrubber has verified since the start.
    #[must_use]
    pub fn scrubbed_bytes(&self) -> u64 {
        self.io.scrubbed_bytes
    }

    /// The topics whose logs may have lost acknowledged records in a power loss before this start,
    /// because their flushing was relaxed.
    #[must_use]
    pub fn topics_with_unsynced_loss(&self) -> BTreeSet<Uuid> {
        let lists = self.dirs.iter().map(|dir| dir.incarnations.lossy_topics());
        lists.flatten().copied().collect()
    }
}
