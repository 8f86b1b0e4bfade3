//! Whether the directory with a log's name is that log's own. A log renames no other.
//!
//! For example, a file system that ignores case holds `orders-0`. The creation of `Orders-0` fails,
//! because the name exists. If the deletion of that log renamed "its" directory all the same,
//! `orders-0` would lose its records. So a log that is deleted while it requests its name waits for
//! the result, and a new log of the same name waits for that rename.

use trialog_base::io::{Cx, Name};
use trialog_base::mutate;

use super::state::{Log, Naming, State};
use crate::disk::{Io, LogPlan};
use crate::instrumentation::Mutant;

impl Log {
    /// Whether the log is deleted, and does not know yet whether it has a directory to rename.
    pub fn defers_rename(&self) -> bool {
        self.naming == Naming::Requested && self.is_deleted()
    }

    pub fn on_named(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.end_name_request(cx, io, Naming::Named);
    }

    /// The plan that requests the name has ended, with or without [`Log::on_named`].
    pub fn on_naming_ended(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.end_name_request(cx, io, Naming::Unnamed);
    }

    fn end_name_request(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: Naming) {
        if self.naming == Naming::Requested {
            self.naming = result;
            self.rename_if_deleted(cx, io);
        }
    }

    /// [`LogPlan::Renamed`] follows, also if the log has no directory.
    pub(super) fn rename_if_deleted(&self, cx: &mut Cx<'_>, io: &mut Io) {
        let State::Deleting { disposal, .. } = self.state else {
            return;
        };
        if self.naming == Naming::Requested || io.has_failed(self.dir()) {
            return;
        }
        let Some(from) = Name::new(self.data.identity.name()) else {
            return;
        };
        let is_own = self.naming == Naming::Named;
        mutate!(cx.mutants, Mutant::RenameForeignDirectory => let is_own = true);
        let root = self.data.folder().parent();
        let rename = root.rename(from, self.retired_name(cx, disposal));
        let rename = Vec::from_iter(is_own.then(|| rename.if_exists()));
        let stages = [rename, root.sync(cx.mutants)];
        mutate!(cx.mutants, Mutant::TrustRenameOfDeletedLog if is_own
            => return self.data.run(cx, io, [stages[0].clone()], LogPlan::Renamed));
        self.data.run(cx, io, stages, LogPlan::Renamed);
    }
}
