//! Routes the events of the log store to the quorum, the replicas, the coordinators and the delayed operations.

use trialog_base::event::{Event, Level};
use trialog_base::io::{Component, Cx, Halt};
use trialog_base::mutate;
use trialog_base::trigger::Trigger;

use trialog_log::{LogEvent, ReadId};
use trialog_partition::{Partition, Replicas};

use trialog_wire::ids::{LogId, Offset};

use super::{Node, Phase};
use crate::api::connection::Serving;
use crate::api::delayed::{Key, Progress};

use crate::api::records::{produce, sync_wait};
use crate::instrumentation::Mutant;

impl Node {
    pub(super) fn route_log_events(&mut self, cx: &mut Cx) {
        while self.phase != Phase::Halted
            && let Some(event) = self.store.next_event()
        {
            self.on_log_event(cx, event);
            if !matches!(self.store.peek_event(), Some(LogEvent::Acknowledged(..))) {
                self.complete_commits(cx);
            }
        }
    }

    fn on_log_event(&mut self, cx: &mut Cx, event: LogEvent) {
        // A stop does not wait for free space. The metadata records or the vote that did not fit were never acknowledged.
        let too_late = self.phase == Phase::Stopping
            && matches!(
                event,
                LogEvent::AppendsLost(..) | LogEvent::FileReplaced(_, Err(_))
            );
        mutate!(cx.mutants, Mutant::StopFailsWithoutRoom => let too_late = false);
        if !too_late && self.quorum.on_log_event(cx, &mut self.store, &event) {
            return;
        }
        if let Some(remote) = &mut self.remote
            && remote.on_log_event(cx, &event)
        {
            return;
        }
        if self.followers.on_log_event(cx, &mut self.store, &event) {
            return;
        }
        if changes_storage(&event) {
            cx.wake(Trigger::Storage);
        }
        match event {
            LogEvent::MetadataLogOpened(log) => {
                self.quorum.start(cx, &mut self.store, log);
                // A node without static voters learns from its log whether it is alone.
                if !self.quorum.is_alone() && !self.file.voters().is_empty() {
                    self.conns.serving = Serving::ControllerListeners;
                }
            }
            LogEvent::Opened(log) => {
                let partitions = &mut self.partitions;
                self.replicas.open(cx, &mut self.store, partitions, log);
                self.on_replicas_changed(cx);
                self.delayed
                    .fire(cx, &mut handler_env!(self), Key::LogOpened(log));
                self.broker.directories.review(log);
            }
            LogEvent::AllOpened => {
                self.broker.incarnation.logs_recovered = true;
                self.compare_logs(cx);
            }
            LogEvent::Offline(log, _) => self.on_log_offline(cx, log),
            LogEvent::Journaled(log, end) => {
                self.on_replicable(cx, log, end);
                mutate!(cx.mutants, Mutant::CommitBeforeLeaderFlush
                    => self.on_acknowledged(cx, log, end));
            }
            LogEvent::Written(log, end) => self.on_written(cx, log, end),
            LogEvent::Acknowledged(log, end) => {
                self.on_acknowledged(cx, log, end);
                self.followers.on_acknowledged(cx, &self.store, log);
            }
            LogEvent::AppendsLost(log, from, message) => {
                self.followers.on_lost(cx, log);
                self.on_appends_lost(cx, log, from, &message);
                cx.out.event(Event::Note {
                    level: Level::Error,
                    message,
                });
            }
            LogEvent::WritesBlocked => {
                produce::on_writes_blocked(cx, &mut handler_env!(self), &mut self.delayed);
                sync_wait::on_writes_blocked(cx, &mut handler_env!(self), &mut self.delayed);
            }
            LogEvent::ReadDone(read, outcome) => match read.component {
                Component::Share => self.api.share.leaders.on_read(cx, read, outcome),
                Component::Group | Component::Transaction | Component::ShareState => {
                    self.coordinators.on_read(cx, read, outcome)
                }
                Component::Api => self.on_read(cx, read, Progress::Read(read, outcome)),
                Component::LeaderOffsets => {
                    (self.leader_offsets.searches()).on_read(cx, &logs!(self), outcome)
                }
                // The quorum, tiered storage and the followers have taken their reads above, and the log completes its own without an event.
                Component::Quorum
                | Component::Remote
                | Component::Monitor
                | Component::Clock
                | Component::Controller
                | Component::Log
                | Component::Broker
                | Component::Forward
                | Component::Producer
                | Component::Follow => {}
            },
            LogEvent::LookupDone(read, outcome) if self.api.share.leaders.awaits_lookup(read) => {
                self.api.share.leaders.on_lookup(cx, read, outcome)
            }
            LogEvent::LookupDone(read, outcome) => {
                self.on_read(cx, read, Progress::Lookup(read, outcome))
            }
            LogEvent::StartMoved(log, start) => {
                self.on_start_moved(cx, log, start);
                self.followers.on_start_moved(cx, log);
            }
            LogEvent::FileRead(read, content) => self.on_read(cx, read, Progress::File(content)),
            LogEvent::Truncated(log, end) => {
                let (store, partitions) = (&mut self.store, &mut self.partitions);
                Replicas::truncated(cx, store, partitions, log, end);
                self.on_replicas_changed(cx);
                self.followers.on_truncated(cx, log);
            }
            LogEvent::Cleanable(log) => {
                // A follower's high watermark may come from a smaller ISR than its outdated metadata shows.
                let is_current = self.quorum.is_current(cx.now.mono) && !self.replicas.has_work();
                let replica = self.partitions.of(log);
                let replica = replica.filter(|replica| replica.leads() || is_current);
                let replicated = replica.map_or(Offset(0), Partition::fully_replicated);
                self.store.limit_key_maps(self.key_map_bytes());
                self.store.clean(cx, log, replicated);
            }
            LogEvent::Deleted(log) => {
                if let Some(released) = self.replicas.on_log_deleted(&mut self.partitions, log) {
                    cx.wake(Trigger::Partitions);
                    self.on_partition_changed(cx, log, released);
                }
            }
            LogEvent::StorageChanged(log) => self.broker.directories.review(log),
            LogEvent::FileReplaced(..) => {}
            LogEvent::DirectoryFailed(..) => {
                // A single node sends no heartbeats, so its controller is notified directly.
                let online = self.broker.incarnation.online_directories(&self.store);
                self.controller.lose_directories(self.id, online);
                cx.wake(Trigger::Controller);
                self.broker.lifecycle.expedite(cx.now.mono);
            }
            LogEvent::Fatal(message) => self.halt(cx, Halt::Fatal(message)),
            LogEvent::Stopped => {
                self.conns.close_all(cx.out);
                self.halt(cx, Halt::Clean);
            }
        }
    }

    fn on_log_offline(&mut self, cx: &mut Cx, log: LogId) {
        self.replicas
            .open(cx, &mut self.store, &mut self.partitions, log);
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let released = partition.release_all();
        self.broker.directories.review(log);
        self.on_replicas_changed(cx);
        self.on_partition_changed(cx, log, released);
    }

    fn on_read(&mut self, cx: &mut Cx, read: ReadId, result: Progress) {
        self.delayed
            .on_read(cx, &mut handler_env!(self), read, result);
    }
}

/// False for the events of the data path, which wake only the waiters of their log.
fn changes_storage(event: &LogEvent) -> bool {
    !matches!(
        event,
        LogEvent::Journaled(..)
            | LogEvent::Written(..)
            | LogEvent::Acknowledged(..)
            | LogEvent::ReadDone(..)
            | LogEvent::LookupDone(..)
    )
}
