//! Shows the progress of a plan on stderr: a bar on a terminal, and otherwise a line every few seconds.

use std::time::{Duration, Instant};

use indicatif::{DecimalBytes, ProgressBar, ProgressFinish, ProgressStyle};
use trialog_terminal::exit;
use trialog_terminal::output::plain;

use super::obstacles::{self, Obstacles};
use super::plan::{Move, Plan, named};

const TEMPLATE: &str = "{wide_bar} {decimal_bytes} of {decimal_total_bytes}, {msg}, {decimal_bytes_per_sec}, {eta} left";
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// A plan that makes no progress for this long gets a hint.
const STALL_TIME: Duration = Duration::from_secs(60);

/// The progress of one run.
pub struct Progress {
    bar: ProgressBar,
    total_moves: usize,
    total_bytes: u64,
    /// How many moves `total_bytes` omits.
    unknown_sizes: usize,
    /// The last description of the obstacles. Empty if there are none.
    obstacles: String,
    /// Finished moves and replicated bytes, and when they last changed.
    done: (usize, u64),
    changed_at: Instant,
    printed_at: Option<Instant>,
}

impl Progress {
    /// The bar disappears when this is dropped.
    pub fn new(plan: &Plan) -> Progress {
        let style = ProgressStyle::with_template(TEMPLATE).expect("a valid template");
        let bar = ProgressBar::new(plan.bytes()).with_style(style);
        Progress {
            bar: bar.with_finish(ProgressFinish::AndClear),
            total_moves: plan.moves.len(),
            total_bytes: plan.bytes(),
            unknown_sizes: plan.unknown_sizes(),
            obstacles: String::new(),
            done: (0, 0),
            changed_at: Instant::now(),
            printed_at: None,
        }
    }

    /// Reports the obstacles when they change. The command waits for `timeout` once only blocked moves are left.
    pub fn report_obstacles(&mut self, obstacles: &Obstacles, timeout: Duration) {
        let description = obstacles::describe(obstacles);
        if description == self.obstacles {
            return;
        }
        let timeout = humantime::format_duration(timeout);
        self.bar.suspend(|| match obstacles.is_empty() {
            true => exit::say("the blocked moves continue."),
            false => exit::say(format_args!(
                "{}. After the other moves, the command waits up to {timeout} (--timeout) for that to change.",
                plain(&description)
            )),
        });
        (self.obstacles, self.changed_at) = (description, Instant::now());
    }

    /// Reports the finished `moves`, the replicated `bytes`, and the moves that are still `running`.
    pub fn update(&mut self, moves: usize, bytes: u64, running: &[&Move]) {
        let mut message = format!("{moves} of {} moves done", self.total_moves);
        if self.unknown_sizes > 0 {
            message += &format!(" ({} of unknown size)", self.unknown_sizes);
        }
        let is_due = |at: Instant| at.elapsed() >= LINE_INTERVAL;
        if self.bar.is_hidden() && self.printed_at.is_none_or(is_due) {
            let (bytes, total) = (DecimalBytes(bytes), DecimalBytes(self.total_bytes));
            match self.total_bytes {
                0 => exit::say(format_args!("{message}.")),
                _ => exit::say(format_args!("{bytes} of {total}, {message}.")),
            }
            self.printed_at = Some(Instant::now());
        }
        self.bar.set_message(message);
        self.bar.set_position(bytes);
        if self.done != (moves, bytes) {
            (self.done, self.changed_at) = ((moves, bytes), Instant::now());
        } else if self.changed_at.elapsed() >= STALL_TIME
            && !running.is_empty()
            && self.obstacles.is_empty()
        {
            self.changed_at = Instant::now();
            let partitions = Vec::from_iter(running.iter().map(|step| &step.partition));
            self.bar.suspend(|| {
                exit::say(format_args!(
                    "still waiting for {}. Check `trialog status`, and that --throttle exceeds the rate at which producers write to them.",
                    plain(&named(&partitions))
                ));
            });
        }
    }
}
