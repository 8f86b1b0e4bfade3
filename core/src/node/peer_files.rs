//! Applies what the files of the other brokers mean for this node: it adopts their values, checks
//! its access controls at its start, and warns of both.

use trialog_base::event::{Event, Level};
use trialog_base::io::{Cx, Halt, Wake};
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_metadata::{Delta, Resource};

use super::scheduler::Timer;
use super::{Node, Phase};
use crate::broker::AccessCheck;
use crate::instrumentation::Mutant;

impl Node {
    /// Follows the registrations in `delta`. A new adopted value then counts in `delta` as a change
    /// of this broker's properties.
    pub(super) fn review_peer_files(&mut self, cx: &mut Cx, delta: &mut Delta) {
        if !delta.cluster {
            return;
        }
        let files = &mut self.broker.peer_files;
        files.review(cx.now.mono, &self.file, &self.image);
        let omissions = files.omissions();
        mutate!(cx.mutants, Mutant::IgnoreFilesOfPeers if !omissions.is_empty() => return);
        if self.file.roles().broker && self.file.adopt(omissions) {
            delta.configs.insert(Resource::broker(self.id.0));
        }
    }

    /// Logs the omissions of this node's file, unless they are the ones in `previous`.
    pub(super) fn warn_of_omissions(&self, cx: &mut Cx, previous: &[String]) {
        for message in self.broker.peer_files.warnings(&self.config) {
            if !previous.contains(&message) {
                let level = Level::Warn;
                cx.out.event(Event::Note { level, message });
            }
        }
    }

    pub(super) fn check_access_controls(&mut self, cx: &mut Cx) {
        let before = self.broker.access_check;
        let epoch = self.has_current_metadata().then(|| self.quorum.epoch());
        let (check, files) = (&mut self.broker.access_check, &self.broker.peer_files);
        if self.phase != Phase::Starting {
            *check = AccessCheck::Clear;
        } else if let Err(message) = check.advance(cx.now.mono, &self.file, files, epoch) {
            return self.halt(cx, Halt::Misconfigured(message));
        }
        if *check == before {
            return;
        }
        cx.wake(Trigger::Broker);
        if let (AccessCheck::AwaitingSessions { .. }, Some(omission)) = (*check, files.suspicion())
        {
            let (name, node) = (&omission.name, omission.node);
            let message = format!(
                "this node's properties omit {name}, which broker {node} has set. It waits for broker.session.timeout.ms, and exits if such a broker is alive"
            );
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
        }
    }

    pub(super) fn peer_files_timer(&self) -> Timer {
        let check = self.broker.access_check.next_deadline(self.now);
        let deadlines = check
            .into_iter()
            .chain(self.broker.peer_files.next_minute());
        Some((deadlines.min()?, Wake::Broker))
    }

    pub(super) fn count_absences(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        let follows_metadata = self.quorum.is_current(now);
        if self.broker.peer_files.count_absences(now, follows_metadata) {
            let delta = Delta {
                cluster: true,
                ..Delta::default()
            };
            self.on_changed(cx, delta);
        }
    }
}
