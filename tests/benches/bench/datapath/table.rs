//! Repeats the runs of a row, and prints it as Markdown at once, so that an interrupted benchmark loses nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use trialog_tests::broker::Kind;

use super::settings::Settings;
use crate::generator::quantile;

const HEADER: &str =
    "| Nodes, disk | Load | Figure | Trialog | Kafka | Kafka with syncs | Trialog without |";
/// Follows a figure of a JVM that was still compiling.
pub const COLD: &str = "†";

/// The first two have their default durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    Trialog,
    Kafka,
    KafkaWithSyncs,
    TrialogWithoutSyncs,
}

/// The result of one run.
#[derive(Debug, Default)]
pub struct Sample {
    /// Each with the text of its line. NaN if it does not apply to this broker.
    pub figures: Vec<(String, f64)>,
    pub is_cold: bool,
}

pub struct Table<'a> {
    settings: &'a Settings,
    is_complete: bool,
}

impl Column {
    const ALL: [Column; 4] = [
        Column::Trialog,
        Column::Kafka,
        Column::KafkaWithSyncs,
        Column::TrialogWithoutSyncs,
    ];

    pub fn kind(self) -> Kind {
        match self {
            Column::Trialog | Column::TrialogWithoutSyncs => Kind::Trialog,
            Column::Kafka | Column::KafkaWithSyncs => Kind::Kafka,
        }
    }
}

impl Sample {
    pub fn of<'a>(figures: impl IntoIterator<Item = (&'a str, f64)>) -> Sample {
        let figures = figures.into_iter();
        Sample {
            figures: figures.map(|(name, it)| (name.to_owned(), it)).collect(),
            is_cold: false,
        }
    }
}

impl Table<'_> {
    pub fn begin(settings: &Settings) -> Table<'_> {
        println!("{HEADER}\n|{}", "---|".repeat(3 + Column::ALL.len()));
        Table {
            settings,
            is_complete: true,
        }
    }

    /// Whether no row has failed.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Measures a row, whose `label` has its first two cells, and prints a line for each figure.
    /// The columns take turns, because a virtual machine's speed drifts. A panic fails only this row.
    pub fn add(&mut self, label: &str, columns: &[Column], mut run: impl FnMut(Column) -> Sample) {
        let settings = self.settings;
        let mut samples = Column::ALL.map(|_| Vec::new());
        let result = catch_unwind(AssertUnwindSafe(|| {
            for _ in 0..settings.runs() {
                for &column in columns.iter().filter(|it| settings.has_column(**it)) {
                    eprintln!("{:4} s: {label}: {column:?}", settings.elapsed().as_secs());
                    let sample = run(column);
                    eprintln!("        {sample:.2?}");
                    samples[column as usize].push(sample);
                }
            }
        }));
        if result.is_err() {
            self.is_complete = false;
            return println!("| {label} | failed |");
        }
        let mut label = label;
        for (name, _) in &samples[Column::Trialog as usize][0].figures {
            let ours = median(&samples[Column::Trialog as usize], name);
            let cells = samples.each_ref().map(|samples| cell(samples, name, ours));
            println!("| {label} | {name} | {} |", cells.join(" | "));
            label = "|";
        }
    }
}

fn figures(samples: &[Sample], name: &str) -> Vec<f64> {
    let figures = samples.iter().flat_map(|sample| &sample.figures);
    let figures = figures.filter(|(other, figure)| other == name && !figure.is_nan());
    figures.map(|(_, figure)| *figure).collect()
}

fn median(samples: &[Sample], name: &str) -> f64 {
    let figures = figures(samples, name);
    if figures.is_empty() {
        return f64::NAN;
    }
    quantile(&figures, 0.5)
}

/// The median of a figure, and its range. A cold Kafka may do better when it is warm, so its figure
/// is shown only if that already beats `ours`.
fn cell(samples: &[Sample], name: &str, ours: f64) -> String {
    let figures = figures(samples, name);
    if figures.is_empty() {
        return String::new();
    }
    let [min, median, max] = [0.0, 0.5, 1.0].map(|part| quantile(&figures, part));
    let digits = usize::from(median < 10.0) + usize::from(median < 2.0);
    let is_cold = samples.iter().any(|sample| sample.is_cold);
    let wins = if name.ends_with("/s") {
        median > ours
    } else {
        median < ours
    };
    if is_cold && !wins {
        return COLD.to_owned();
    }
    let cold = if is_cold { COLD } else { "" };
    format!("{median:.digits$}{cold} ({min:.digits$}–{max:.digits$})")
}
