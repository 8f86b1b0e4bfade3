//! Generated cases of extreme numbers in everything that reaches a node from outside: requests,
//! the messages of peers, batches, files and properties. The release build checks for overflow, so
//! a case passes if the node does not panic. It may reject the value, or halt with a message.
//!
//! The cases come from the schemas, the property tables and the files that a node writes, so new
//! fields join by themselves. Each runs on a clone of a cluster that has run the [`workload`].
//!
//! | Variable | Effect |
//! |---|---|
//! | none | a sample of the cases, and those in `regressions.txt` |
//! | `TRIALOG_SEED=N` | another sample, and other combinations |
//! | `TRIALOG_EXTREMES=A,B` | all cases whose name contains one of the texts; all if it is empty |

pub mod batches;
mod cluster;
pub mod files;
mod message;
pub mod properties;
pub mod requests;
mod workload;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use crate::codec::random::Random;

/// The wall clock at the start of each cluster, in ms.
const CLOCK_MS: i64 = 1_700_000_000_000;

thread_local! {
    static IS_IN_CASE: Cell<bool> = const { Cell::new(false) };
    static LAST_PANIC: RefCell<(String, String)> = RefCell::default();
}

/// Selects and runs cases, and collects their failures.
pub struct Sweep {
    seed: u64,
    one_in: usize,
    filter: Option<String>,
    generated: usize,
    ran: usize,
    accepted: usize,
    /// The failed cases with their messages, by the location of the panic.
    failures: BTreeMap<String, Vec<String>>,
}

impl Sweep {
    /// Runs one in `one_in` of the cases of `generate`, or all at full size. Panics with those
    /// that have failed.
    pub fn run(one_in: usize, generate: impl FnOnce(&mut Sweep)) {
        capture_panics();
        let seed = std::env::var("TRIALOG_SEED").map(|seed| seed.parse().expect("a number"));
        let mut sweep = Sweep {
            seed: seed.unwrap_or(1),
            one_in: crate::broker::full_or_smoke(1, one_in),
            filter: std::env::var("TRIALOG_EXTREMES").ok(),
            generated: 0,
            ran: 0,
            accepted: 0,
            failures: BTreeMap::new(),
        };
        generate(&mut sweep);
        let (generated, ran, accepted) = (sweep.generated, sweep.ran, sweep.accepted);
        println!("ran {ran} of {generated} cases, and {accepted} were accepted");

        let mut report = String::new();
        for (location, cases) in &sweep.failures {
            writeln!(report, "{location}\n    {}", cases.join("\n    ")).expect("a string grows");
        }
        assert!(
            report.is_empty(),
            "repeat a case with TRIALOG_SEED={} TRIALOG_EXTREMES='its name'\n{report}",
            sweep.seed
        );
        let is_shallow = sweep.filter.is_none() && accepted <= ran / 20;
        assert!(!is_shallow, "nearly all cases are rejected at once");
    }

    /// Runs the case if it is selected. `run` returns whether the node has accepted the value.
    pub fn case(&mut self, name: &str, run: impl FnOnce() -> bool) {
        self.generated += 1;
        let is_selected = match &self.filter {
            Some(filter) => filter.split(',').any(|text| name.contains(text)),
            None => self.random(name).one_in(self.one_in) || is_regression(name),
        };
        if !is_selected {
            return;
        }
        self.ran += 1;
        if self.filter.is_some() {
            // The last line names a case that hangs or aborts.
            println!("{name}");
        }
        IS_IN_CASE.set(true);
        let result = panic::catch_unwind(AssertUnwindSafe(run));
        IS_IN_CASE.set(false);
        if let Ok(is_accepted) = result {
            self.accepted += usize::from(is_accepted);
        } else {
            let (location, message) = LAST_PANIC.take();
            let cases = self.failures.entry(location).or_default();
            cases.push(format!("{name}: {message}"));
        }
    }

    fn random(&self, subject: &str) -> Random {
        Random::for_subject(self.seed, subject, 0)
    }
}

fn is_regression(name: &str) -> bool {
    include_str!("regressions.txt")
        .lines()
        .any(|line| line == name)
}

/// Keeps the panics of cases for the report. Those of other tests are printed as before.
fn capture_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_IN_CASE.get() || std::env::var_os("TRIALOG_EXTREMES").is_some() {
                previous(info);
            }
            let location = info.location().map(ToString::to_string);
            let message = info.payload_as_str().unwrap_or_default();
            LAST_PANIC.set((location.unwrap_or_default(), message.to_owned()));
        }));
    });
}

/// The extreme values of an integer of `width` bytes. As bits, they are also those of an unsigned
/// one.
fn values(width: usize) -> Vec<i64> {
    let max = i64::MAX >> (64 - 8 * width);
    let mut values = vec![-max - 1, -max, -2, -1, 0, 1, max - 1, max];
    if width >= 4 {
        values.push(max - 100);
    }
    if width == 8 {
        values.extend([max - CLOCK_MS - 30_000, 1 << 32]);
    }
    values
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len())]
}
