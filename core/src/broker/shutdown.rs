//! The steps of a clean stop: hand over the partitions (KIP-631), hand over the quorum leadership (KIP-595), close the logs.
//!
//! The node serves clients and votes until the last step. Each wait has a timeout, and a second stop request skips the waits.

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::{Cx, Wake};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_controller::Controller;
use trialog_metadata::Image;
use trialog_quorum::Quorum;

use super::lifecycle::Lifecycle;
use crate::instrumentation::Mutant;

/// A broker gives up its controlled shutdown after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the progress is measured. Each measurement scans the partitions.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A clean stop in progress.
#[derive(Clone, Copy, Debug)]
pub struct Shutdown {
    handover: Handover,
    election_timeout: Duration,
}

/// The node's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownStep {
    Wait,
    /// Run another step at once, to deactivate the controller and complete the waiting fetches.
    Resigned,
    CloseLogs,
}

/// The condition that a stopping node waits for before it closes its logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handover {
    /// The controller's permission to stop.
    Partitions {
        /// The last result of [`isrs_to_leave`].
        remaining: Option<usize>,
        check_at: Instant,
        deadline: Instant,
    },
    /// The commit of this quorum leader's last records. It could not vote for a successor that lacks them.
    Commit { deadline: Instant },
    /// The election of the next quorum leader.
    Election { deadline: Instant },
}

impl Shutdown {
    /// Starts a stop. `None` if there is nothing to hand over. `can_hand_over`: this is a serving broker of a cluster with a controller.
    pub fn start(
        cx: &mut Cx,
        config: &Config,
        lifecycle: &mut Lifecycle,
        quorum: &Quorum,
        can_hand_over: bool,
    ) -> Option<Shutdown> {
        let (now, ms) = (cx.now.mono, config.controller_quorum_election_timeout_ms());
        let election_timeout = Duration::from_millis(ms.unsigned_abs()).min(STALL_TIMEOUT);
        let is_controlled = can_hand_over && config.controlled_shutdown_enable();
        mutate!(cx.mutants, Mutant::StopWithoutHandover => let is_controlled = false);
        let handover = if is_controlled {
            lifecycle.request_shutdown(now);
            Handover::Partitions {
                remaining: None,
                check_at: now + CHECK_INTERVAL,
                deadline: now + STALL_TIMEOUT,
            }
        } else {
            hand_over_quorum(cx, quorum, election_timeout)?
        };
        Some(Shutdown {
            handover,
            election_timeout,
        })
    }

    /// Takes the next step of the stop once the current wait is over.
    pub fn resume(
        &mut self,
        cx: &mut Cx,
        lifecycle: &Lifecycle,
        quorum: &mut Quorum,
        controller: &Controller,
        image: &Image,
    ) -> ShutdownStep {
        let now = cx.now.mono;
        if matches!(self.handover, Handover::Partitions { .. }) && !lifecycle.awaits_shutdown() {
            match hand_over_quorum(cx, quorum, self.election_timeout) {
                Some(next) => self.handover = next,
                None => return ShutdownStep::CloseLogs,
            }
        }
        let is_due = self.next_wakeup().0 <= now;
        let is_committed =
            controller.is_settled() && quorum.high_watermark() >= quorum.next_offset();
        match self.handover {
            Handover::Partitions {
                remaining,
                deadline,
                ..
            } if is_due => {
                self.check_progress(cx, remaining, isrs_to_leave(lifecycle, image), deadline)
            }
            Handover::Commit { .. } if is_due || is_committed || !quorum.is_leading() => {
                quorum.resign(cx);
                let deadline = now + self.election_timeout;
                self.handover = Handover::Election { deadline };
                ShutdownStep::Resigned
            }
            Handover::Election { .. } if is_due || quorum.leader().is_some() => {
                ShutdownStep::CloseLogs
            }
            _ => ShutdownStep::Wait,
        }
    }

    fn check_progress(
        &mut self,
        cx: &mut Cx,
        before: Option<usize>,
        remaining: Option<usize>,
        mut deadline: Instant,
    ) -> ShutdownStep {
        let now = cx.now.mono;
        let has_progressed = remaining != before;
        mutate!(cx.mutants, Mutant::GiveUpShutdownEarly => let has_progressed = false);
        if has_progressed {
            deadline = now + STALL_TIMEOUT;
        }
        if deadline <= now {
            let message = format!(
                "Controlled shutdown made no progress for {} s, so this broker stops without it. Partitions that it still leads are unavailable until the controller fences it. Run `trialog status` to check the other nodes.",
                STALL_TIMEOUT.as_secs()
            );
            cx.out.event(Event::Note {
                level: Level::Warn,
                message,
            });
            return ShutdownStep::CloseLogs;
        }
        self.handover = Handover::Partitions {
            remaining,
            check_at: now + CHECK_INTERVAL,
            deadline,
        };
        ShutdownStep::Wait
    }

    pub fn next_wakeup(self) -> (Instant, Wake) {
        match self.handover {
            Handover::Partitions {
                check_at, deadline, ..
            } => (check_at.min(deadline), Wake::Broker),
            Handover::Commit { deadline } | Handover::Election { deadline } => {
                (deadline, Wake::Quorum)
            }
        }
    }
}

/// The number of ISRs that contain this broker; `None` until the metadata shows its controlled shutdown. From then on it joins no
/// ISR, so the number only falls and the wait ends.
fn isrs_to_leave(lifecycle: &Lifecycle, image: &Image) -> Option<usize> {
    let entry = lifecycle.entry(image)?;
    let partitions = image.topics.partitions_after(None);
    let in_sync = partitions.filter(|(.., partition)| partition.isr.contains(&entry.broker_id));
    entry.in_controlled_shutdown.then(|| in_sync.count())
}

/// A leader that exited right after resigning could be gone before it has connected to the voters, which would then wait for their
/// fetch timeout. Kafka also stays until it knows its successor (`KafkaRaftClient.maybeCompleteShutdown`).
fn hand_over_quorum(cx: &mut Cx, quorum: &Quorum, timeout: Duration) -> Option<Handover> {
    let needs_successor = quorum.is_leading() && !quorum.is_alone();
    mutate!(cx.mutants, Mutant::StopBeforeSuccessor => let needs_successor = false);
    let deadline = cx.now.mono + timeout;
    needs_successor.then_some(Handover::Commit { deadline })
}
