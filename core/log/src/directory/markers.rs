//! Creates and removes the [journal markers](crate::format::journal_marker) of a directory's logs.
//!
//! A log uses the journal only while its marker is durable, and writes through to its segment
//! until then. The marker is removed when the segments have all batches and the log is idle,
//! recovered, set aside or closed. So damage to a journal affects only the logs that needed it.

use std::collections::{BTreeMap, VecDeque};

use trialog_base::indexed_map::IndexedMap;
use trialog_base::io::{Cx, Name};
use trialog_base::{invariant, mutate};
use trialog_wire::ids::{DirId, LogId};

use crate::disk::{Io, LogPlan, Purpose, Stage};
use crate::format::journal_marker::{self, JournalId};
use crate::format::names::name;
use crate::instrumentation::Mutant;
use crate::partition::{Log, Logs};

/// The markers that change at a time. Their syncs share the disk with commits.
const CHANGES_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct Markers {
    dir: usize,
    /// The journal of this incarnation.
    pub(super) journal: JournalId,
    markers: IndexedMap<LogId, Marker>,
    /// The markers of earlier journals, for each log whose directory startup has listed.
    pub inherited: BTreeMap<LogId, Vec<JournalId>>,
    /// The logs that went offline during the startup after a crash, until their directories are being synced.
    pub offline: Vec<LogId>,
    /// The logs whose marker is to be created or removed.
    queue: VecDeque<LogId>,
    /// The plans in flight.
    changes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Marker {
    /// The directory that has it. A log that moves away and back has another one.
    folder: DirId,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It is in the queue to be created.
    Requested,
    Creating,
    /// Its creation has failed, and may have left the file.
    Failed,
    /// It is durable, and the log has had a batch since the last check for idle logs.
    Used,
    /// It is durable.
    Idle,
    Removing,
}

impl Markers {
    pub(super) fn new(dir: usize) -> Markers {
        Markers {
            dir,
            ..Markers::default()
        }
    }

    /// Whether any log may need the journal.
    pub(super) fn is_any_marked(&self) -> bool {
        !self.markers.is_empty()
    }

    /// Whether the journal may take the log's batches. If not, requests its marker.
    pub(super) fn admit(&mut self, cx: &mut Cx<'_>, log: &Log) -> bool {
        match self.state(log) {
            Some(State::Used) => return true,
            Some(State::Idle) => {
                self.set(log, Some(State::Used));
                return true;
            }
            None | Some(State::Failed) => {
                self.set(log, Some(State::Requested));
                self.queue.push_back(log.identity().id);
            }
            Some(State::Requested | State::Creating | State::Removing) => {}
        }
        mutate!(cx.mutants, Mutant::JournalWithoutMarker => return true);
        false
    }

    pub(super) fn is_durable(&self, log: &Log) -> bool {
        matches!(self.state(log), Some(State::Used | State::Idle))
    }

    /// Starts the queued changes. The directory must be locked, because Apache Kafka would leave a
    /// marker in place.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        while self.changes < cx.chunks.items(CHANGES_MAX)
            && let Some(id) = self.queue.pop_front()
        {
            let Some(log) = logs.get(id) else { continue };
            match self.state(log) {
                Some(State::Requested) if self.can_change(io, log) => self.create(cx, io, log),
                Some(State::Requested) => self.set(log, Some(State::Failed)),
                Some(State::Idle | State::Failed) => self.remove(cx, io, log),
                Some(State::Creating | State::Used | State::Removing) | None => {}
            }
        }
    }

    /// Queues the removal of the markers whose logs have had no batch since the previous call.
    pub fn expire(&mut self, logs: &Logs) {
        for id in Vec::from_iter(self.markers.keys().copied()) {
            let Some(marker) = self.markers.get_mut(&id) else {
                continue;
            };
            let folder = logs.get(id).map(|log| log.identity().folder.handle);
            if folder != Some(marker.folder) {
                self.markers.remove(&id);
            } else if marker.state == State::Used {
                marker.state = State::Idle;
            } else if matches!(marker.state, State::Idle | State::Failed) {
                self.queue.push_back(id);
            }
        }
    }

    /// Removes a log's marker, unless the log needs the journal or its marker is changing.
    pub fn remove(&mut self, cx: &mut Cx<'_>, io: &mut Io, log: &Log) {
        let is_settled = !matches!(
            self.state(log),
            None | Some(State::Creating | State::Removing)
        );
        if !is_settled || !self.can_change(io, log) {
            return;
        }
        let is_drained = log.offsets().is_drained();
        mutate!(cx.mutants, Mutant::UnmarkJournaledLog => let is_drained = true);
        if is_drained {
            mutate!(cx.mutants, Mutant::KeepMarkerAtStop if io.is_stopping() => return);
            self.unlink(cx, io, log);
        }
    }

    /// Removes the marker of a log that is set aside, so that an operator can put it back later.
    /// The log is not released before that is done.
    pub fn remove_from_stray(&mut self, cx: &mut Cx<'_>, io: &mut Io, log: &Log) {
        if !matches!(self.state(log), None | Some(State::Removing))
            && log.offsets().is_drained()
            && !io.ops.is_busy(log.identity().id)
            && !io.has_failed(self.dir)
        {
            self.unlink(cx, io, log);
        }
    }

    /// Removes the markers of earlier journals from the recovered logs. Returns true when only
    /// offline logs have any, so that the other journals can be retired.
    pub fn remove_inherited(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) -> bool {
        if io.has_failed(self.dir) {
            return true;
        }
        let is_serving = |id: &LogId, _: &mut _| logs.get(*id).is_some_and(Log::is_serving);
        let mut inherited = std::mem::take(&mut self.inherited);
        let mut recovered = inherited.extract_if(.., is_serving);
        while self.changes < cx.chunks.items(CHANGES_MAX)
            && let Some((id, journals)) = recovered.next()
        {
            let Some(log) = logs.get(id).filter(|_| !journals.is_empty()) else {
                continue;
            };
            invariant!(
                cx.mutants,
                log.offsets().is_drained(),
                "{}: removing the marker of an earlier journal before the log is synced",
                log.identity().name()
            );
            let folder = log.identity().folder;
            let unlink = folder.unlink_all(journals.into_iter().map(marker_name));
            let sync = folder.sync(cx.mutants);
            mutate!(cx.mutants, Mutant::RetireJournalBeforeMarker => let sync = Vec::new());
            self.run(cx, io, log, [unlink, sync], LogPlan::MarkerRemoved);
        }
        drop(recovered);
        self.inherited = inherited;
        self.sync_offline_logs(cx, io, logs);
        self.changes == 0
    }

    /// Makes the listed markers of offline logs durable, because those logs pass no barrier.
    ///
    /// For example, a process removes a marker and is killed before its sync. The next one lists no
    /// marker, fails to read the log, and retires the journal. A power loss would bring the marker
    /// back, and the intact log would stay offline for lack of that journal.
    fn sync_offline_logs(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs) {
        mutate!(cx.mutants, Mutant::RetireJournalBeforeMarker => return);
        while self.changes < cx.chunks.items(CHANGES_MAX)
            && let Some(id) = self.offline.pop()
        {
            let is_listed = self.inherited.contains_key(&id);
            let may_run = is_listed && !io.held.contains_key(&id);
            if let Some(log) = logs.get(id).filter(|log| may_run && !log.is_deleted()) {
                let sync = log.identity().folder.sync(cx.mutants);
                self.run(cx, io, log, [Vec::new(), sync], LogPlan::MarkerRemoved);
            }
        }
    }

    /// A plan with [`LogPlan::MarkerCreated`] or [`LogPlan::MarkerRemoved`] has ended.
    pub fn on_changed(&mut self, log: Option<&Log>, succeeded: bool) {
        self.changes -= 1;
        let Some(log) = log else { return };
        match (self.state(log), succeeded) {
            (Some(State::Creating), true) => self.set(log, Some(State::Used)),
            (Some(State::Creating), false) => self.set(log, Some(State::Failed)),
            // A removal fails only if the directory fails or gets no clean shutdown marker.
            (Some(State::Removing), _) => self.set(log, None),
            _ => {}
        }
    }

    fn create(&mut self, cx: &mut Cx<'_>, io: &mut Io, log: &Log) {
        self.set(log, Some(State::Creating));
        let folder = log.identity().folder;
        let create = folder.create(marker_name(self.journal), io.ops.new_file());
        let stages = [vec![create.if_exists().scoped()], folder.sync(cx.mutants)];
        self.run(cx, io, log, stages, LogPlan::MarkerCreated);
    }

    fn unlink(&mut self, cx: &mut Cx<'_>, io: &mut Io, log: &Log) {
        let offsets = log.offsets();
        invariant!(
            cx.mutants,
            offsets.journaled <= offsets.synced,
            "{}: removing the journal's marker at offset {}, but the log is synced to {}",
            log.identity().name(),
            offsets.journaled,
            offsets.synced
        );
        self.set(log, Some(State::Removing));
        let folder = log.identity().folder;
        let unlink = vec![folder.unlink(marker_name(self.journal))];
        // Closing the log syncs its directory.
        let sync = (!io.is_stopping() || log.is_deleted()).then(|| folder.sync(cx.mutants));
        let stages = [unlink, sync.unwrap_or_default()];
        self.run(cx, io, log, stages, LogPlan::MarkerRemoved);
    }

    fn run(&mut self, cx: &mut Cx<'_>, io: &mut Io, log: &Log, stages: [Stage; 2], plan: LogPlan) {
        self.changes += 1;
        io.run(cx, self.dir, stages, Purpose::Log(log.identity().id, plan));
    }

    /// The plan of a held log would run in the directory that the log moves to.
    fn can_change(&self, io: &Io, log: &Log) -> bool {
        log.is_serving()
            && log.dir() == self.dir
            && !io.held.contains_key(&log.identity().id)
            && !io.has_failed(self.dir)
    }

    fn state(&self, log: &Log) -> Option<State> {
        let identity = log.identity();
        let marker = self.markers.get(&identity.id)?;
        (marker.folder == identity.folder.handle).then_some(marker.state)
    }

    fn set(&mut self, log: &Log, state: Option<State>) {
        let (id, folder) = (log.identity().id, log.identity().folder.handle);
        match state {
            Some(state) => _ = self.markers.insert(id, Marker { folder, state }),
            None => _ = self.markers.remove(&id),
        }
    }
}

pub(super) fn marker_name(journal: JournalId) -> Name {
    name(journal_marker::name(journal))
}
