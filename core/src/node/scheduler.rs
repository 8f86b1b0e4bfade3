//! The scheduler: which tasks are ready, when each one's timer is due, and the loop that runs them within the budget of a step.
//!
//! A task runs only after one of its triggers was raised, its timer fired, or it asked to run again. Its timer is read after each run, and
//! at no other time. `tasks` has the table.
//!
//! A round runs the ready tasks in the order of the table. A step has at most eight rounds, and one
//! chunk of long work in them. A task that is still ready then runs in the next step.

use trialog_base::io::{Cx, Wake};
use trialog_base::time::Instant;
use trialog_base::trigger::Triggers;

use super::tasks::{Class, TASKS};
use super::{Node, Phase};

/// The most passes over the ready tasks in one step. Tasks that are still ready then run in the next step.
const ROUNDS: usize = 8;

/// When and why a task needs to run.
pub(super) type Timer = Option<(Instant, Wake)>;

/// A set of tasks, with one bit for each row of [`TASKS`].
type TaskSet = u64;

/// The tasks that each trigger wakes.
const WOKEN: [TaskSet; Triggers::CAPACITY] = {
    let mut woken = [0; Triggers::CAPACITY];
    let mut task = 0;
    while task < TASKS.len() {
        let mut triggers = TASKS[task].triggers;
        while let [trigger, others @ ..] = triggers {
            woken[*trigger as usize] |= 1 << task;
            triggers = others;
        }
        task += 1;
    }
    woken
};

const CHUNKED: TaskSet = of_class(Class::Chunked);
const FINAL: TaskSet = of_class(Class::Final);

const fn of_class(class: Class) -> TaskSet {
    let (mut tasks, mut task) = (0, 0);
    while task < TASKS.len() {
        tasks |= ((TASKS[task].class as u8 == class as u8) as TaskSet) << task;
        task += 1;
    }
    tasks
}

#[derive(Clone, Debug)]
pub(super) struct Scheduler {
    ready: TaskSet,
    /// The timer of each task as of its last run.
    timers: [Timer; TASKS.len()],
    /// The earliest of `timers`.
    first: Timer,
    /// The tasks that the last step ran.
    has_run: TaskSet,
}

impl Scheduler {
    /// Every task runs in the first step, which sets its timer.
    pub fn new() -> Scheduler {
        Scheduler {
            ready: TaskSet::MAX >> (TaskSet::BITS as usize - TASKS.len()),
            timers: [None; TASKS.len()],
            first: None,
            has_run: 0,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.ready == 0
    }

    pub fn timer(&self, task: usize) -> Timer {
        self.timers[task]
    }

    pub fn first_timer(&self) -> Timer {
        self.first
    }

    pub fn tasks_of_last_step(&self) -> u64 {
        self.has_run
    }

    pub fn wake(&mut self, triggers: &mut Triggers) {
        while let Some(trigger) = triggers.pop() {
            self.ready |= WOKEN[trigger];
        }
    }

    /// Takes the first ready task among `allowed`.
    fn pop(&mut self, allowed: TaskSet) -> Option<usize> {
        let candidates = self.ready & allowed;
        let task = (candidates != 0).then(|| candidates.trailing_zeros() as usize)?;
        self.ready &= !(1 << task);
        self.has_run |= 1 << task;
        Some(task)
    }

    fn set_timer(&mut self, task: usize, timer: Timer) {
        let previous = std::mem::replace(&mut self.timers[task], timer);
        if previous == timer {
            return;
        }
        if previous.is_some() && previous == self.first {
            self.first = self.timers.iter().flatten().min().copied();
        } else {
            self.first = self.first.into_iter().chain(timer).min();
        }
    }
}

impl Node {
    /// Fires the timers that are due, and wakes their tasks.
    pub(super) fn fire_timers(&mut self, cx: &mut Cx) {
        for (index, task) in TASKS.iter().enumerate() {
            if self
                .scheduler
                .timer(index)
                .is_some_and(|(at, _)| at <= cx.now.mono)
            {
                (task.on_timer)(self, cx);
                self.scheduler.ready |= 1 << index;
            }
        }
    }

    /// Routes the events of the logs and runs the ready tasks, until nothing is left or the budget is spent.
    pub(super) fn run_tasks(&mut self, cx: &mut Cx) {
        self.scheduler.has_run = 0;
        self.run_rounds(cx, !FINAL);
    }

    /// As [`Node::run_tasks`], for a step that may have had its chunk of long work.
    pub(super) fn run_short_tasks(&mut self, cx: &mut Cx) {
        self.run_rounds(cx, !FINAL & !CHUNKED);
    }

    fn run_rounds(&mut self, cx: &mut Cx, mut allowed: TaskSet) {
        for _ in 0..ROUNDS {
            self.route_log_events(cx);
            self.run_round(cx, &mut allowed);
            if self.scheduler.ready & allowed == 0 && !self.store.has_events() {
                break;
            }
        }
        self.run_round(cx, &mut { FINAL });
    }

    /// Runs each ready task among `allowed` once, in the order of the table.
    fn run_round(&mut self, cx: &mut Cx, allowed: &mut TaskSet) {
        let mut remaining = TaskSet::MAX;
        self.scheduler.wake(&mut cx.triggers);
        while self.phase != Phase::Halted
            && let Some(index) = self.scheduler.pop(*allowed & remaining)
        {
            let task = &TASKS[index];
            remaining = TaskSet::MAX << index << 1;
            if task.run.call(self, cx) {
                self.scheduler.ready |= 1 << index;
                if task.class == Class::Chunked {
                    *allowed &= !CHUNKED;
                }
            }
            let timer = (task.timer)(self);
            self.scheduler.set_timer(index, timer);
            self.scheduler.wake(&mut cx.triggers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_timer_follows_every_change() {
        let at = |nanos| Some((Instant(nanos), Wake::Peers));
        let mut scheduler = Scheduler::new();
        for (task, timer, first) in [
            (0, at(5), at(5)),
            (1, at(7), at(5)),
            (2, at(3), at(3)),
            (2, at(9), at(5)),
            (1, at(5), at(5)),
            (0, None, at(5)),
            (1, None, at(9)),
            (2, None, None),
        ] {
            scheduler.set_timer(task, timer);
            assert_eq!(scheduler.first_timer(), first);
        }
    }
}
