//! Prints a Markdown table row by row, so that an interrupted run loses nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::settings::Settings;
use super::target::Target;

/// No row starts with less time left.
const ROW_TIME_MIN: Duration = Duration::from_secs(8);

/// The tables of a run.
pub struct Tables<'a> {
    settings: &'a Settings,
    is_complete: bool,
}

impl Tables<'_> {
    pub fn new(settings: &Settings) -> Tables<'_> {
        Tables {
            settings,
            is_complete: true,
        }
    }

    /// Whether no row has failed or was skipped.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Starts a table whose `columns` are separated by `|`.
    pub fn begin(&self, title: &str, columns: &str) {
        let rule = "---|".repeat(columns.split('|').count());
        println!("\n## {title}\n\n| {columns} |\n|{rule}");
    }

    /// Measures and prints one row. A panic fails only this row.
    pub fn row(&mut self, label: &str, measure: impl FnOnce() -> Vec<f64>) -> Option<Vec<f64>> {
        eprintln!("{:4} s: {label}", self.settings.elapsed().as_secs());
        let figures = match self.settings.remaining() < ROW_TIME_MIN {
            true => Err("skipped at the time limit"),
            false => catch_unwind(AssertUnwindSafe(measure)).map_err(|_| "failed"),
        };
        match &figures {
            Ok(figures) => print_row(label, figures.iter().copied()),
            Err(cause) => println!("| {label} | {cause} |"),
        }
        self.is_complete &= figures.is_ok();
        figures.ok()
    }

    /// Prints the quotients of two rows, if both were measured.
    pub fn ratio(&self, label: &str, rows: &[Option<Vec<f64>>]) {
        if let [Some(dividends), Some(divisors)] = rows {
            print_row(label, dividends.iter().zip(divisors).map(|(a, b)| a / b));
        }
    }

    /// A row for each broker, and their ratio. One follows the other at once, because a virtual machine's speed drifts.
    pub fn compare(
        &mut self,
        label: &str,
        targets: &mut [Target],
        measure: impl Fn(&mut Target) -> Vec<f64>,
    ) {
        let mut rows = Vec::new();
        for index in 0..targets.len() {
            let pids = Vec::from_iter(targets.iter().flat_map(Target::pids));
            let target = &mut targets[index];
            rows.push(self.row(&format!("{label} | {:?}", target.kind()), || {
                target.prepare(pids);
                measure(target)
            }));
        }
        self.ratio(&format!("{label} | ratio"), &rows);
    }
}

fn print_row(label: &str, figures: impl Iterator<Item = f64>) {
    let cells = Vec::from_iter(figures.map(|figure| {
        let digits = usize::from(figure < 100.0) + usize::from(figure < 10.0);
        match figure.is_finite() {
            true => format!("{figure:.digits$}"),
            false => "-".to_owned(),
        }
    }));
    println!("| {label} | {} |", cells.join(" | "));
}
