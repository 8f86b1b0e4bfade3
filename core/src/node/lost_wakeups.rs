//! The check for lost wake-ups: when no task is ready, running any task changes nothing. The simulator and the node's tests call it.

use std::fmt::{self, Write};
use std::hash::Hasher;

use siphasher::sip::SipHasher13;
use trialog_base::io::{Cx, Effects};
use trialog_base::time::Now;
use trialog_base::trigger::Triggers;

use super::tasks::{TASKS, Task};
use super::{Node, Phase};

/// How much [`Node::check_wakeups`] compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The effects, events, triggers and timers. It costs about as much as a step.
    Outputs,
    /// Also every byte of the node's state, which costs far more.
    State,
}

impl Node {
    /// Runs every task of an idle node whose timer is not due. `now` is the time of the last step. It changes nothing unless it fails.
    ///
    /// # Errors
    /// A task had work or another deadline, although no trigger has woken it. The node must not be stepped again.
    pub fn check_wakeups(&mut self, now: Now, comparison: Comparison) -> Result<(), String> {
        if !self.is_idle() {
            return Ok(());
        }
        let before = (comparison == Comparison::State).then(|| self.clone());
        for (index, task) in TASKS.iter().enumerate() {
            if self
                .scheduler
                .timer(index)
                .is_none_or(|(at, _)| at > now.mono)
            {
                self.check_task(now, index).map_err(|work| {
                    format!("the task \"{}\" was not woken, but {work}", task.name)
                })?;
            }
        }
        let Some(before) = before.filter(|before| hash_of(before) != hash_of(self)) else {
            return Ok(());
        };
        let (before, after) = (format!("{before:#?}"), format!("{self:#?}"));
        let mut lines = before.lines().zip(after.lines());
        let (before, after) = lines.find(|(a, b)| a != b).unwrap_or_default();
        let (before, after) = (before.trim(), after.trim());
        Err(format!(
            "a task was not woken, but changes `{before}` to `{after}`"
        ))
    }

    /// Whether the node runs, no batch is open, and no task is ready.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.phase != Phase::Halted
            && !self.batch.is_open()
            && self.scheduler.is_idle()
            && !self.store.has_events()
    }

    /// A number for the set of tasks that the last step ran, by which the simulator recognizes rare steps.
    #[must_use]
    pub fn tasks_of_last_step(&self) -> u64 {
        self.scheduler.tasks_of_last_step()
    }

    fn check_task(&mut self, now: Now, index: usize) -> Result<(), String> {
        let Task {
            run,
            timer,
            on_timer,
            ..
        } = TASKS[index];
        let (rng, mut mutants, mut out) = (self.rng.clone(), self.mutants, Effects::default());
        let (now, expiry) = self.times(now);
        let mut cx = Cx::new(now, &mut out, &rng, &mut mutants);
        cx.expiry = expiry;
        cx.chunks = self.chunks;
        on_timer(self, &mut cx);
        // A timeout handler may raise its trigger without checking that anything was due.
        cx.triggers = Triggers::default();
        let has_more = run.call(self, &mut cx);
        let has_woken_others = cx.triggers != Triggers::default() || self.store.has_events();
        let (expected, actual) = (self.scheduler.timer(index), timer(self));
        if let Some(effect) = out.effects.first() {
            Err(format!("has the effect {:.200}", format!("{effect:?}")))
        } else if let Some(event) = out.events.first() {
            Err(format!("reports {event:?}"))
        } else if actual != expected {
            Err(format!(
                "its timer has changed from {expected:?} to {actual:?}"
            ))
        } else if has_more || has_woken_others {
            Err("has work".to_owned())
        } else {
            Ok(())
        }
    }
}

/// Hashes the `Debug` text of a node, which covers all of its state.
fn hash_of(node: &Node) -> u64 {
    struct Sink(SipHasher13);
    impl Write for Sink {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.write(text.as_bytes());
            Ok(())
        }
    }
    let mut sink = Sink(SipHasher13::new());
    write!(sink, "{node:?}").expect("the sink accepts everything");
    sink.0.finish()
}
