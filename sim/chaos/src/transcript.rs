//! The lines that the application has printed, from which the report shows those around a fault.

use std::collections::BTreeSet;

use trialog_sim_base::clock::SECOND;

use crate::report::seconds;

const LINES_MAX: usize = 200_000;
/// Keeps a flood from using up [`LINES_MAX`] before the faults.
const LINES_PER_SECOND_MAX: usize = 1000;
const LINES_BEFORE: usize = 20;
const LINES_AFTER: usize = 40;

/// The application's stdout and stderr, in the order of time.
#[derive(Debug, Default)]
pub struct Transcript {
    lines: Vec<Line>,
    /// Includes the lines that were dropped.
    count: u64,
}

#[derive(Debug)]
struct Line {
    number: u64,
    at: u64,
    instance: usize,
    text: String,
}

impl Transcript {
    /// An instance has printed a line at this time of the cluster.
    pub fn add(&mut self, at: u64, instance: usize, text: String) {
        self.count += 1;
        let oldest = self.lines.iter().nth_back(LINES_PER_SECOND_MAX - 1);
        if self.lines.len() < LINES_MAX && oldest.is_none_or(|line| line.at + SECOND <= at) {
            self.lines.push(Line {
                number: self.count,
                at,
                instance,
                text,
            });
        }
    }

    /// The lines around each of these times, with a mark for each gap.
    pub(crate) fn around(&self, times: impl IntoIterator<Item = u64>) -> Vec<String> {
        let indexes = BTreeSet::from_iter(times.into_iter().flat_map(|at| {
            let index = self.lines.partition_point(|line| line.at < at);
            index.saturating_sub(LINES_BEFORE)..self.lines.len().min(index + LINES_AFTER)
        }));
        let mut shown = Vec::new();
        let mut previous = 0;
        for line in indexes.into_iter().map(|index| &self.lines[index]) {
            shown.extend((line.number > previous + 1).then(|| "…".to_owned()));
            shown.push(format!(
                "{} [{}] {}",
                seconds(line.at),
                line.instance,
                line.text
            ));
            previous = line.number;
        }
        shown.extend((previous < self.count).then(|| "…".to_owned()));
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_does_not_hide_the_lines_at_a_later_fault() {
        let mut transcript = Transcript::default();
        (0..LINES_MAX).for_each(|_| transcript.add(0, 1, String::new()));
        transcript.add(5 * SECOND, 2, "timed out".to_owned());
        let lines = transcript.around([4 * SECOND]);
        assert_eq!(lines[LINES_BEFORE + 1..], ["…", "5.0 s [2] timed out"]);
    }
}
