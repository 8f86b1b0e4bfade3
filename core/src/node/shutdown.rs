//! The steps of a clean stop: hand over the partitions (KIP-631), hand over the quorum leadership (KIP-595), close the logs.
//!
//! The node serves clients and votes until the last step. Each wait has a timeout, and a second stop request skips the waits.

use std::time::Duration;

use super::{Node, Phase, note};
use crate::event::{Event, Level};
use crate::io::{Cx, Wake};
use crate::mutant::Mutant;
use crate::time::Instant;

/// A broker gives up its controlled shutdown after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the progress is measured. Each measurement scans the partitions.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What a stopping node waits for before it closes its logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handover {
    /// The controller's permission to stop.
    Partitions {
        /// The last result of [`Node::isrs_to_leave`].
        remaining: Option<usize>,
        check_at: Instant,
        deadline: Instant,
    },
    /// The commit of this quorum leader's last records. It could not vote for a successor that lacks them.
    Commit { deadline: Instant },
    /// The election of the next quorum leader.
    Election { deadline: Instant },
}

impl Handover {
    pub(super) fn next_wakeup(self) -> (Instant, Wake) {
        match self {
            Handover::Partitions {
                check_at, deadline, ..
            } => (check_at.min(deadline), Wake::Broker),
            Handover::Commit { deadline } | Handover::Election { deadline } => {
                (deadline, Wake::Quorum)
            }
        }
    }
}

impl Node {
    /// Has the broker requested a controlled shutdown that the controller has not granted?
    #[must_use]
    pub fn awaits_controlled_shutdown(&self) -> bool {
        self.life.is_leaving()
    }

    pub(super) fn on_stop_request(&mut self, cx: &mut Cx) {
        if self.phase == Phase::Stopping {
            return;
        }
        if self.handover.is_some() {
            return self.shut_down(cx);
        }
        cx.out.event(Event::Stopping);
        let is_controlled = self.phase == Phase::Ready
            && self.is_broker()
            && !self.is_only_node()
            && self.knows_controller()
            && self.rooms.config.flag("controlled.shutdown.enable")
            && !cx.mutants.has(Mutant::StopWithoutHandover);
        if !is_controlled {
            return self.hand_over_quorum(cx);
        }
        let now = cx.now.mono;
        self.handover = Some(Handover::Partitions {
            remaining: None,
            check_at: now + CHECK_INTERVAL,
            deadline: now + STALL_TIMEOUT,
        });
        self.life.leave(now);
    }

    /// Takes the next step of the stop once the current wait is over.
    pub(super) fn resume_handover(&mut self, cx: &mut Cx) {
        let (now, quorum) = (cx.now.mono, &self.rooms.quorum);
        match self.handover.filter(|_| self.phase != Phase::Halted) {
            None => {}
            Some(Handover::Partitions { .. }) if !self.life.is_leaving() => {
                self.hand_over_quorum(cx);
            }
            Some(Handover::Partitions {
                remaining,
                check_at,
                deadline,
            }) => {
                let is_due = check_at.min(deadline) <= now;
                if is_due {
                    self.check_progress(cx, remaining, deadline);
                }
            }
            Some(Handover::Commit { deadline }) => {
                let is_committed = self.rooms.controller.is_settled()
                    && quorum.high_watermark() >= quorum.next_offset();
                if is_committed || !quorum.is_leading() || deadline <= now {
                    self.rooms.quorum.resign(cx);
                    let deadline = now + self.election_timeout();
                    self.handover = Some(Handover::Election { deadline });
                    // The next step deactivates the controller and answers the waiting fetches.
                    self.more = true;
                }
            }
            Some(Handover::Election { deadline }) => {
                let has_successor = quorum.leader().is_some();
                if has_successor || deadline <= now {
                    self.shut_down(cx);
                }
            }
        }
    }

    fn check_progress(&mut self, cx: &mut Cx, before: Option<usize>, mut deadline: Instant) {
        let (now, remaining) = (cx.now.mono, self.isrs_to_leave());
        if remaining != before && !cx.mutants.has(Mutant::GiveUpShutdownEarly) {
            deadline = now + STALL_TIMEOUT;
        }
        if deadline <= now {
            let message = format!(
                "Controlled shutdown made no progress for {} s, so this broker stops without it. Partitions that it still leads are unavailable until the controller fences it. Run `trialog status` to check the other nodes.",
                STALL_TIMEOUT.as_secs()
            );
            note(cx, Level::Warn, message);
            return self.shut_down(cx);
        }
        self.handover = Some(Handover::Partitions {
            remaining,
            check_at: now + CHECK_INTERVAL,
            deadline,
        });
    }

    /// The number of ISRs that contain this broker; `None` until the metadata shows its controlled shutdown. From then on it joins no
    /// ISR, so the number only falls and the wait ends.
    fn isrs_to_leave(&self) -> Option<usize> {
        let (image, id) = (&self.rooms.image, self.rooms.node.0);
        let partitions = image.topics.partitions_after(None);
        let in_sync = partitions.filter(|(.., partition)| partition.isr.contains(&id));
        let has_begun = self.life.entry(image)?.in_controlled_shutdown;
        has_begun.then(|| in_sync.count())
    }

    /// A leader that exited right after resigning could be gone before it has connected to the voters, which would then wait for their
    /// fetch timeout. Kafka also stays until it knows its successor (`KafkaRaftClient.maybeCompleteShutdown`).
    fn hand_over_quorum(&mut self, cx: &mut Cx) {
        let quorum = &self.rooms.quorum;
        if !quorum.is_leading() || quorum.is_alone() || cx.mutants.has(Mutant::StopBeforeSuccessor)
        {
            return self.shut_down(cx);
        }
        let deadline = cx.now.mono + self.election_timeout();
        self.handover = Some(Handover::Commit { deadline });
        self.resume_handover(cx);
    }

    fn election_timeout(&self) -> Duration {
        let ms = self.rooms.file.int("controller.quorum.election.timeout.ms");
        Duration::from_millis(ms.unsigned_abs()).min(STALL_TIMEOUT)
    }

    fn shut_down(&mut self, cx: &mut Cx) {
        self.handover = None;
        self.phase = Phase::Stopping;
        self.api.pause();
        let controller = self.rooms.quorum.leader();
        if let Some(other) = controller.filter(|leader| *leader != self.rooms.node) {
            self.life.say_farewell(cx, other, &self.rooms.image);
        }
        self.rooms.quorum.stop(cx);
        let (groups, mut world) = self.rooms.coordinate();
        groups.stop(cx, &mut world);
        // A broker that has not registered cannot vouch for the logs of its previous incarnation.
        let entry = self.life.entry(&self.rooms.image);
        let epoch = entry.map_or(-1, |broker| broker.broker_epoch);
        self.rooms.store.shutdown(cx, epoch);
    }
}
