//! Takes a damaged log, or a failed log directory with all its logs, out of service.

use crate::event::Event;
use crate::ids::LogId;
use crate::io::{Cx, DiskError};
use crate::mark::Mark;
use crate::mutant::Mutant;

use super::notice::{Notice, ReadError};
use super::partition_log::State;
use super::start::METADATA_TOPIC;
use super::store::{Continue, LogStore};

impl LogStore {
    /// Has any log directory failed since the node started?
    #[must_use]
    pub fn has_failed_directory(&self) -> bool {
        self.dirs.iter().any(|directory| directory.failed.is_some())
    }

    /// Takes one log out of service.
    pub(super) fn take_offline(&mut self, cx: &mut Cx<'_>, id: LogId, message: String) {
        let Some(log) = self.log_mut(id) else {
            return;
        };
        if matches!(log.state, State::Offline(_) | State::Deleting) {
            return;
        }
        let opening = log.opening_live();
        log.cuts.clear();
        let name = log.name();
        let is_metadata = log.topic == METADATA_TOPIC;
        log.state = State::Offline(message.clone());
        let dir = log.dir;
        if let Some(start) = self.dirs.get_mut(dir).and_then(|dir| dir.start.as_mut()) {
            start.broken = true;
        }
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.keep(dir);
        }
        self.forget_unsynced(id);
        self.fail_reads(id, &ReadError::Offline(message.clone()));
        cx.out.event(Event::PartitionOffline {
            log: name,
            message: message.clone(),
        });
        self.notices.push_back(Notice::Offline(id, message));
        if is_metadata {
            let message = "the metadata log is offline, so the node must stop".to_owned();
            self.notices.push_back(Notice::Fatal(message));
        } else if let Some(live) = opening {
            self.read_through(live);
        }
    }

    /// A directory that failed is never written again: a failed sync may have dropped what it should have kept.
    pub(super) fn fence(&mut self, cx: &mut Cx<'_>, dir: usize, why: String) {
        self.fence_until(cx, dir, why, DiskError::Failed.remedy());
    }

    pub(super) fn fence_until(&mut self, cx: &mut Cx<'_>, dir: usize, why: String, remedy: &str) {
        let directory = &mut self.dirs[dir];
        if directory.failed.is_some() {
            return;
        }
        let message = format!(
            "log directory {} failed ({why}): its partitions are offline. {remedy} and restart the node",
            directory.path
        );
        directory.failed = Some(message.clone());
        directory.round = None;
        directory.touched.clear();
        let waiting = directory.reserve.take_steps();
        cx.out.mark(Mark::DirectoryFenced);
        cx.out.event(Event::DirectoryFailed {
            path: directory.path.clone(),
            message: message.clone(),
        });
        self.fence_more(cx, dir, LogId(0));
        if !waiting.is_empty() && !cx.mutants.has(Mutant::WaitForRoomInFailedDirectory) {
            for plan in waiting {
                self.give_up_plan(cx, plan);
            }
        }
        self.directory_gone(cx, dir);
    }

    /// Takes the next logs of a failed directory out of service. What comes for those behind them meanwhile is refused, and what their
    /// operations bring is not believed.
    pub(super) fn fence_more(&mut self, cx: &mut Cx<'_>, dir: usize, from: LogId) {
        let directory = &self.dirs[dir];
        let Some(message) = directory.failed.clone() else {
            return;
        };
        let mut logs = directory.logs.range(from..).copied();
        let piece: Vec<LogId> = logs.by_ref().take(self.config.fenced_logs).collect();
        let next = logs.next();
        for log in piece {
            self.take_offline(cx, log, message.clone());
        }
        match next {
            Some(next) => {
                self.continues.insert(Continue::Fence(dir, next));
            }
            None => self.notices.push_back(Notice::DirectoryFailed(dir)),
        }
    }

    /// Why a log's directory is out of service, if it is.
    pub(super) fn directory_failure(&self, id: LogId) -> Option<&str> {
        let log = self.log(id)?;
        self.dirs[log.dir].failed.as_deref()
    }

    /// No round syncs a log any more, and its batches leave memory.
    pub(super) fn forget_unsynced(&mut self, id: LogId) {
        let Some(log) = self.logs[id.0 as usize].as_deref_mut() else {
            return;
        };
        let directory = &mut self.dirs[log.dir];
        directory.touched.remove(&id);
        if let Some(oldest) = log.hot.front() {
            self.hot_order.remove(&(oldest.nth, id));
        }
        for batch in log.hot.drain(..) {
            self.hot_bytes -= batch.parts.len() as u64;
        }
    }
}
