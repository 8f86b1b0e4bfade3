//! Collects the rounds, and prints their medians and ranges as a Markdown table.

use super::meter::Sample;
use super::settings::{Row, Target};
use crate::generator::quantile;

#[derive(Default)]
pub struct Table(Vec<Figure>);

struct Figure {
    row: Row,
    name: &'static str,
    /// The value of each round, by target.
    values: [Vec<f64>; 3],
}

impl Table {
    /// Skips the figures that could not be measured. Also logs the rounds, so an interrupted run loses nothing.
    pub fn add(&mut self, row: Row, target: Target, samples: Vec<Sample>) {
        samples
            .iter()
            .for_each(|sample| eprintln!("        {target} {sample:.2?}"));
        for (name, value) in samples
            .into_iter()
            .flatten()
            .filter(|(_, value)| value.is_finite())
        {
            let known = self
                .0
                .iter()
                .position(|figure| (figure.row, figure.name) == (row, name));
            let index = known.unwrap_or_else(|| {
                self.0.push(Figure {
                    row,
                    name,
                    values: Default::default(),
                });
                self.0.len() - 1
            });
            self.0[index].values[target as usize].push(value);
        }
    }

    pub fn print(mut self) {
        println!(
            "| Row | Figure | uring | tokio | Kafka | uring / Kafka | tokio / Kafka |\n|---|---|---|---|---|---|---|"
        );
        self.0.sort_by_key(|figure| figure.row);
        for Figure { row, name, values } in &self.0 {
            let [uring, tokio, kafka] = values;
            let ratios = [uring, tokio].map(|ours| match ours.is_empty() || kafka.is_empty() {
                true => String::new(),
                false => format!("{:.2}", quantile(ours, 0.5) / quantile(kafka, 0.5)),
            });
            let cells = values.each_ref().map(|values| cell(values));
            println!(
                "| {row} | {name} | {} | {} |",
                cells.join(" | "),
                ratios.join(" | ")
            );
        }
    }
}

fn cell(values: &[f64]) -> String {
    if values.is_empty() {
        return String::new();
    }
    let [min, median, max] = [0.0, 0.5, 1.0].map(|share| quantile(values, share));
    let digits = usize::from(median < 100.0) + usize::from(median < 10.0);
    format!("{median:.digits$} ({min:.digits$}–{max:.digits$})")
}
