//! The node's phases: registration and readiness, stepping aside for a full or stalled disk, and the stop.

use trialog_base::event::Event;
use trialog_base::io::{CloseWhy, Cx, Halt};
use trialog_base::mutate;
use trialog_base::trigger::Trigger;
use trialog_metadata::ChangeReporter;

use super::{Node, Phase};
use crate::api::connection::Serving;
use crate::broker::{self, Shutdown, ShutdownStep};
use crate::instrumentation::Mutant;

impl Node {
    /// Lets the broker register or send its heartbeat, and starts serving once the node is ready.
    pub(super) fn update_status(&mut self, cx: &mut Cx) {
        if self.phase == Phase::Starting
            && self.quorum.is_caught_up()
            && let Err(message) = broker::check_features(&self.image)
        {
            return self.halt(cx, Halt::Fatal(message));
        }
        // A broker that sees its registration has current metadata, and leads nothing yet.
        let is_current = |node: &Node| match node.is_broker() {
            true => node.broker.lifecycle.entry(&node.image).is_some(),
            false => node.has_current_metadata(),
        };
        if self.phase == Phase::Starting
            && is_current(self)
            && let Err(message) = broker::check_stored_security(&self.file, &self.image)
                .and_then(|()| broker::check_tiered_logs(&self.file, &self.image, &self.store))
        {
            return self.halt(cx, Halt::Fatal(message));
        }
        if self.is_broker() {
            let (settled, alone) = (self.replicas.is_settled(), self.is_only_node());
            if let Err(message) =
                self.broker
                    .report_status(cx, &mut logs!(self), &self.quorum, settled, alone)
            {
                return self.halt(cx, Halt::Fatal(message));
            }
        }
        let becomes_ready = self.phase == Phase::Starting
            && !self.broker.access_check.is_waiting()
            && match self.is_broker() {
                true => broker::can_serve(
                    &self.broker.lifecycle,
                    &self.replicas,
                    &self.image,
                    &self.controller,
                ),
                false => self.has_current_metadata(),
            };
        if becomes_ready {
            self.phase = Phase::Ready;
            cx.wake(Trigger::Phase);
            self.has_loaded_acls = true;
            self.conns.serving = Serving::AllListeners;
            let partitions = self.partitions.len() as u64;
            cx.out.event(Event::Ready { partitions });
            self.changes = ChangeReporter::start(cx, &self.image);
            broker::warn_of_stored_security(cx, &self.file, &self.image);
            self.warn_of_omissions(cx, &[]);
            if self.is_broker() {
                broker::warn_of_overridden_settings(cx, &self.file, &self.config, &self.image);
                broker::report_unsupported(cx, &self.config, &self.image);
            }
        }
    }

    pub(super) fn check_fatal_timeouts(&mut self, cx: &mut Cx) {
        let now = cx.now.mono;
        let is_starting = self.phase == Phase::Starting;
        let startup = self.broker.check_startup_time(now, is_starting);
        let directories = self.broker.check_failed_directories(now, &logs!(self));
        if let Err(message) = startup.and(directories) {
            self.halt(cx, Halt::Fatal(message));
        }
    }

    /// Lets the broker react to full and stalled disks.
    pub(super) fn watch_disks(&mut self, cx: &mut Cx) {
        self.review_healing_targets(cx);
        let was_withdrawn = self.broker.is_withdrawn();
        self.broker
            .watch_disk_space(cx, &logs!(self), &mut self.quorum);
        self.broker.watch_stall(cx, &logs!(self), &mut self.quorum);
        if self.broker.is_withdrawn() && !was_withdrawn {
            mutate!(cx.mutants, Mutant::ServeOnStalledDisk => return);
            self.conns
                .close_waiting_clients(&CloseWhy::DiskStalled, cx.out);
        }
    }

    pub(super) fn take_controller_replies(&mut self, cx: &mut Cx) {
        self.broker
            .client
            .locate(cx, &self.quorum, &self.controller);
        match self.broker.take_replies(cx, &mut self.partitions) {
            Ok(moved) => moved
                .into_iter()
                .for_each(|log| self.on_high_watermark(cx, log)),
            Err(message) => self.halt(cx, Halt::Fatal(message)),
        }
    }

    /// A second stop request skips the handover.
    pub(super) fn on_stop_request(&mut self, cx: &mut Cx) {
        if self.phase == Phase::Stopping {
            return;
        }
        if self.shutdown.is_some() {
            return self.close_logs(cx);
        }
        cx.out.event(Event::Stopping);
        cx.wake(Trigger::Phase);
        let can_hand_over = self.is_ready()
            && self.is_broker()
            && !self.is_only_node()
            && self.broker.client.active().is_some();
        self.shutdown = Shutdown::start(
            cx,
            &self.config,
            &mut self.broker.lifecycle,
            &self.quorum,
            can_hand_over,
        );
        if self.shutdown.is_none() {
            self.close_logs(cx);
        }
    }

    pub(super) fn resume_shutdown(&mut self, cx: &mut Cx) {
        let Some(shutdown) = &mut self.shutdown else {
            return;
        };
        match shutdown.resume(
            cx,
            &self.broker.lifecycle,
            &mut self.quorum,
            &self.controller,
            &self.image,
        ) {
            ShutdownStep::Wait | ShutdownStep::Resigned => {}
            ShutdownStep::CloseLogs => self.close_logs(cx),
        }
    }

    fn close_logs(&mut self, cx: &mut Cx) {
        self.shutdown = None;
        self.phase = Phase::Stopping;
        cx.wake(Trigger::Phase);
        self.conns.serving = Serving::Nothing;
        self.broker.report_stop(cx, &self.image);
        self.broker
            .client
            .poll(cx, &mut writer!(self), self.image.offset);
        self.quorum.stop(cx);
        self.coordinators.stop(cx, &mut logs!(self));
        // A broker that has not registered cannot vouch for the logs of its previous incarnation.
        let entry = self.broker.lifecycle.entry(&self.image);
        let epoch = entry.map_or(-1, |broker| broker.broker_epoch);
        self.store.shutdown(cx, epoch);
    }
}
