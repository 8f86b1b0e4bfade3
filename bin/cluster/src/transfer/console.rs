//! Shows notes, warnings and progress: as text on stderr, or as a service's JSON events on stdout.
//!
//! A terminal has one progress line that changes. A log gets an occasional line instead.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{DecimalBytes, ProgressBar, ProgressStyle};
use serde::Serialize;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, plain};
use trialog_transfer::{Observer, Progress};

use super::time::ago;

const COMMAND_LINE_INTERVAL: Duration = Duration::from_secs(5);
const SERVICE_LINE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
pub enum Mode {
    /// Text, for a command that ends.
    Command,
    /// Text, for a command that may run for months.
    Service,
    /// JSON, with the progress at this interval.
    Events(Duration),
}

pub struct Console {
    mode: Mode,
    /// Set at the first progress, so that it cannot disturb a prompt. `None` without a terminal.
    bar: OnceLock<Option<ProgressBar>>,
    /// Never locked during a write, so a full pipe does not block the metrics.
    state: Mutex<State>,
}

struct State {
    latest: Progress,
    /// The progress in the last line or event, and the time of that or of the start.
    printed: Option<Progress>,
    printed_at: Instant,
}

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Event<'a> {
    Note { message: &'a str },
    Warning { message: &'a str },
    Progress(&'a Progress),
}

impl Console {
    pub fn new(mode: Mode) -> Console {
        Console {
            mode,
            bar: OnceLock::new(),
            state: Mutex::new(State {
                latest: Progress::default(),
                printed: None,
                printed_at: Instant::now(),
            }),
        }
    }

    pub fn latest(&self) -> Progress {
        self.state().latest.clone()
    }

    /// Removes the progress line for good.
    pub fn clear(&self) {
        if let Some(Some(bar)) = self.bar.get()
            && !bar.is_finished()
        {
            bar.finish_and_clear();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn print(&self, event: &Event) {
        match (self.mode, self.bar.get()) {
            (Mode::Events(_), _) => event.print_json(),
            (_, Some(Some(bar))) => bar.suspend(|| exit::say(event.text())),
            _ => exit::say(event.text()),
        }
    }

    fn start_bar(&self) -> Option<ProgressBar> {
        if matches!(self.mode, Mode::Events(_)) {
            return None;
        }
        let style =
            ProgressStyle::with_template("[{elapsed}] {wide_msg}").expect("a valid template");
        let bar = ProgressBar::new_spinner().with_style(style);
        (!bar.is_hidden()).then_some(bar)
    }
}

impl Observer for Console {
    fn note(&self, message: &str) {
        self.print(&Event::Note { message });
    }

    fn warn(&self, message: &str) {
        self.print(&Event::Warning { message });
    }

    fn progress(&self, progress: Progress) {
        let mut state = self.state();
        state.latest.clone_from(&progress);
        let is_due = self.mode.is_due(
            &progress,
            state.printed.as_ref(),
            state.printed_at.elapsed(),
        );
        if is_due {
            state.printed = Some(progress.clone());
            state.printed_at = Instant::now();
        }
        drop(state);
        if let Some(bar) = self.bar.get_or_init(|| self.start_bar()) {
            bar.set_message(progress_line(&progress));
        } else if is_due {
            self.print(&Event::Progress(&progress));
        }
    }
}

impl Mode {
    fn is_due(self, progress: &Progress, printed: Option<&Progress>, elapsed: Duration) -> bool {
        match (self, printed) {
            (Mode::Command, _) => elapsed >= COMMAND_LINE_INTERVAL,
            (Mode::Service | Mode::Events(_), None) => true,
            (Mode::Events(interval), Some(printed)) => {
                elapsed >= interval || progress.point != printed.point
            }
            (Mode::Service, Some(printed)) => {
                let has_caught_up = progress.covers_ms.is_some() && printed.covers_ms.is_none();
                // The point and the times also advance while the source is idle.
                let has_changed = progress.bytes != printed.bytes
                    || progress.lag != printed.lag
                    || progress.stopped != printed.stopped;
                has_caught_up || (has_changed && elapsed >= SERVICE_LINE_INTERVAL)
            }
        }
    }
}

impl Event<'_> {
    fn text(&self) -> String {
        match self {
            Event::Note { message } => format!("{}.", plain(message)),
            Event::Warning { message } => format!("warning: {}.", plain(message)),
            Event::Progress(progress) => format!("{}.", progress_line(progress)),
        }
    }

    /// A failed write ends the process, as in any command. An observer cannot return the failure.
    fn print_json(&self) {
        let json = serde_json::to_string(self).expect("its keys are strings");
        if let Err(Failure { code, message }) = exit::print(json) {
            if !message.is_empty() {
                exit::say(message);
            }
            std::process::exit(code.into());
        }
    }
}

/// A narrow terminal truncates the line, so what needs an operator comes first.
fn progress_line(progress: &Progress) -> String {
    let mut parts = Vec::new();
    if !progress.stopped.is_empty() {
        parts.push(format!(
            "{} stopped",
            counted(progress.stopped.len(), "topic")
        ));
    }
    if progress.skipped_offsets > 0 {
        parts.push(format!("{} offsets skipped", progress.skipped_offsets));
    }
    parts.push(format!(
        "{} read, {} left in {}",
        DecimalBytes(progress.bytes),
        counted(
            progress
                .lag
                .values()
                .copied()
                .fold(0, i64::saturating_add)
                .max(0) as usize,
            "offset"
        ),
        counted(progress.lag.len(), "topic")
    ));
    parts.extend(progress.point.map(|number| format!("point {number}")));
    parts.extend(
        progress
            .covers_ms
            .map(|time_ms| format!("complete up to {}", ago(time_ms))),
    );
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at_point(number: u32) -> Progress {
        Progress {
            point: Some(number.into()),
            covers_ms: Some(number.into()),
            ..Progress::default()
        }
    }

    #[test]
    fn an_idle_service_logs_nothing_and_a_busy_one_rarely() {
        let printed = at_point(1);
        let mut progress = at_point(2);
        assert!(!Mode::Service.is_due(&progress, Some(&printed), HOUR));
        progress.bytes = 1;
        assert!(Mode::Service.is_due(&progress, Some(&printed), HOUR));
        assert!(!Mode::Service.is_due(&progress, Some(&printed), Duration::ZERO));
    }

    #[test]
    fn each_point_and_each_interval_has_an_event() {
        let is_due = |number, elapsed| {
            Mode::Events(HOUR).is_due(&at_point(number), Some(&at_point(1)), elapsed)
        };
        assert!(!is_due(1, Duration::ZERO));
        assert!(is_due(2, Duration::ZERO));
        assert!(is_due(1, HOUR));
        let json = serde_json::to_value(Event::Progress(&at_point(2))).expect("an object");
        assert_eq!(json["event"], "progress");
        assert_eq!(json["point"], 2);
    }
}
