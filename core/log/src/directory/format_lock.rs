//! Keeps Apache Kafka and earlier releases out of a log directory whose journal may hold the only copy of a batch.
//!
//! They would ignore the journal, and lead with a short log. Both reject a `meta.properties` with `version=2`. The digit is overwritten in
//! place, because a new inode makes the directory look like a restored copy. The lock is taken at the first append to a partition, so a
//! node that rejects one of Kafka's directories at startup leaves it usable.

use trialog_base::io::Cx;

use crate::disk::{DirectoryPlan, Folder, Io, Stage, Step};
use crate::format::checkpoint::{JOURNAL_VERSION, META_PROPERTIES, VersionDigit};
use crate::format::names::name;

#[derive(Clone, Debug, Default)]
pub struct FormatLock {
    digit: VersionDigit,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// A lock that startup has found may be only in the page cache, so it is taken again.
    #[default]
    NotTaken,
    Writing,
    Held,
}

impl FormatLock {
    pub fn new(digit: VersionDigit) -> FormatLock {
        FormatLock {
            digit,
            state: State::NotTaken,
        }
    }

    pub(super) fn is_held(&self) -> bool {
        self.state == State::Held
    }

    pub(super) fn may_be_set(&self) -> bool {
        self.digit.has_journal
    }

    pub(super) fn is_writing(&self) -> bool {
        self.state == State::Writing
    }

    pub(super) fn acquire(&mut self, cx: &mut Cx<'_>, io: &mut Io, root: Folder) {
        if self.state == State::NotTaken && !io.is_stopping() {
            (self.state, self.digit.has_journal) = (State::Writing, true);
            let stages = self.write(io, root, JOURNAL_VERSION);
            io.run_for_directory(cx, root.dir, stages, DirectoryPlan::FormatLocked);
        }
    }

    pub fn on_write_ended(&mut self, succeeded: bool) {
        self.state = if succeeded {
            State::Held
        } else {
            State::NotTaken
        };
    }

    /// The stages that restore the version. The journal must be durably removed first.
    pub(super) fn release(&self, io: &mut Io, root: Folder) -> Vec<Stage> {
        match self.digit.has_journal {
            true => self.write(io, root, self.digit.original),
            false => Vec::new(),
        }
    }

    fn write(&self, io: &mut Io, root: Folder, digit: u8) -> Vec<Stage> {
        let file = io.ops.new_file();
        vec![
            vec![Step::new(root.open(name(META_PROPERTIES), file))],
            vec![Step::write(file, self.digit.position, vec![digit])],
            vec![root.sync_files(vec![file])],
            vec![Step::close(file)],
        ]
    }
}
