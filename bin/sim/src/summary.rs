//! Totals over many seeds: what the configuration risks, coverage, suspicions, and failures grouped by invariant.

use std::collections::{BTreeMap, BTreeSet};

use comfy_table::{ContentArrangement, Table, presets};
use trialog_core::mark;
use trialog_net::machine::peak_memory;
use trialog_runs::record::{OutageRecord, Record};
use trialog_seeds::{Suspicions, ViolationRecord};
use trialog_sim::Verdict;
use trialog_terminal::exit::Failure;

/// How many seeds are listed for one invariant.
const LISTED_MAX: usize = 10;
const MEASURES: [&str; 6] = [
    "operations",
    "events",
    "simulated seconds",
    "fault types",
    "longest write outage (ms)",
    "fault phase with commits (%)",
];

/// The flags that add sections to a summary.
#[derive(Clone, Copy, clap::Args)]
pub struct Sections {
    /// Also print tables of the seeds' activity, faults and exemptions.
    #[arg(long)]
    pub tables: bool,
    /// Also list the rare branches, APIs and error codes that the seeds reached or missed.
    #[arg(long)]
    coverage: bool,
}

#[derive(Default)]
pub struct Summary {
    pub seeds: u64,
    pub violated: u64,
    pub inconclusive: u64,
    wall_ms: f64,
    /// The value of each of the [`MEASURES`] in each seed.
    measures: [Vec<u64>; MEASURES.len()],
    faults: BTreeMap<String, Tally>,
    marks: BTreeMap<String, u64>,
    /// The uses of each exemption, and the records that it has covered.
    exemptions: BTreeMap<String, (Tally, Tally)>,
    /// The APIs and the error codes that no seed has exercised.
    unexercised: [Vec<String>; 2],
    /// The dynamic properties that got another value in some seed.
    changed: BTreeSet<String>,
    risks: Risks,
    suspicions: Suspicions,
    failures: BTreeMap<String, Vec<(u64, ViolationRecord)>>,
}

#[derive(Default)]
struct Risks {
    acknowledged: Tally,
    lost: BTreeMap<String, Tally>,
    /// The permitted causes of loss that no seed has tested; `None` until a seed has counted its losses.
    untested: Option<Vec<String>>,
    duplicates: Tally,
    redeliveries: Tally,
    longest_outage: Option<(u64, OutageRecord)>,
    /// The most records that a run without a violation lost, with its seed and options.
    largest_loss: Option<(u64, u64, String)>,
}

/// A count over seeds.
#[derive(Default)]
struct Tally {
    total: u64,
    /// The seeds in which it was above 0.
    seeds: u64,
    /// The largest count, and its seed.
    worst: (u64, u64),
}

impl Tally {
    fn add(&mut self, seed: u64, count: u64) {
        self.total = self.total.saturating_add(count);
        self.seeds += u64::from(count > 0);
        self.worst = self.worst.max((count, seed));
    }

    fn row(&self, name: &str) -> [String; 4] {
        let worst = if self.total == 0 {
            String::new()
        } else {
            self.worst.1.to_string()
        };
        [
            name.to_owned(),
            self.total.to_string(),
            self.seeds.to_string(),
            worst,
        ]
    }
}

impl Risks {
    fn add(&mut self, record: &Record) {
        // Other violations end a run before it counts its losses.
        if record.violation.is_none() || !record.risk.lost_records.is_empty() {
            let causes = &record.risk.untested_causes;
            let untested = self.untested.get_or_insert_with(|| causes.clone());
            untested.retain(|cause| causes.contains(cause));
        }
        let Record { seed, risk, .. } = record;
        let lost = risk
            .lost_records
            .values()
            .fold(0, |sum, count| count.saturating_add(sum));
        if lost > 0 && record.violation.is_none() {
            let loss = (lost, *seed, record.batch.options.clone());
            self.largest_loss = self.largest_loss.take().max(Some(loss));
        }
        self.acknowledged.add(*seed, risk.acknowledged_records);
        self.duplicates.add(*seed, risk.duplicate_records);
        self.redeliveries.add(*seed, risk.redelivered_records);
        for (cause, count) in &risk.lost_records {
            self.lost
                .entry(cause.clone())
                .or_default()
                .add(*seed, *count);
        }
        let outage = risk
            .longest_write_outage
            .clone()
            .map(|outage| (*seed, outage));
        self.longest_outage = self
            .longest_outage
            .take()
            .into_iter()
            .chain(outage)
            .max_by_key(|(seed, outage)| (outage.duration_ms, *seed));
    }

    fn text(&self) -> String {
        let mut table = table(&[
            "permitted by the configuration",
            "records",
            "seeds",
            "worst seed",
        ]);
        table.add_rows(
            self.lost
                .iter()
                .map(|(cause, tally)| tally.row(&format!("lost: {cause}"))),
        );
        for cause in self.untested.iter().flatten() {
            table.add_row([&format!("lost: {cause}"), "not tested"]);
        }
        if self.acknowledged.total == 0 {
            table.add_row(["lost", "not tested"]);
        } else if self.lost.is_empty() {
            let name = if self.untested.as_ref().is_none_or(Vec::is_empty) {
                "lost"
            } else {
                "lost: other causes"
            };
            table.add_row(Tally::default().row(name));
        }
        table.add_row(self.duplicates.row("duplicated by retries"));
        table.add_row(self.redeliveries.row("redelivered to a group"));
        let outage = self
            .longest_outage
            .as_ref()
            .map_or("none".to_owned(), |(seed, outage)| {
                format!(
                    "{} ms, on {} from {} ms in seed {seed}",
                    outage.duration_ms, outage.partition, outage.at_ms
                )
            });
        let hint = self
            .largest_loss
            .as_ref()
            .map_or_else(String::new, |(_, seed, options)| {
                let arguments = format!("{seed} {options}");
                format!(
                    "\nexplain the largest loss with: trialog sim replay {} --expect no-loss",
                    arguments.trim_end()
                )
            });
        format!(
            "{}\n\nacknowledged records: {}\nlongest write outage: {outage}{hint}",
            table.trim_fmt(),
            self.acknowledged.total
        )
    }
}

impl Summary {
    pub fn add(&mut self, record: &Record) {
        self.seeds += 1;
        self.inconclusive +=
            u64::from(record.violation.is_none() && record.verdict != Verdict::Passed.name());
        self.wall_ms += record.wall_ms as f64;
        let outage_ms = record
            .risk
            .longest_write_outage
            .as_ref()
            .map_or(0, |outage| outage.duration_ms);
        let values = [
            record.operations,
            record.events,
            record.simulated_ms / 1000,
            record.faults.len() as u64,
            outage_ms,
        ];
        self.measures
            .iter_mut()
            .zip(values)
            .for_each(|(all, value)| all.push(value));
        let [.., commit_percents] = &mut self.measures;
        commit_percents.extend(record.commit_percent);
        for (kind, count) in &record.faults {
            self.faults
                .entry(kind.clone())
                .or_default()
                .add(record.seed, *count);
        }
        for (name, usage) in &record.exemptions {
            let (uses, records) = self.exemptions.entry(name.clone()).or_default();
            uses.add(record.seed, usage.uses);
            records.add(record.seed, usage.records);
        }
        for mark in record.marks.keys() {
            *self.marks.entry(mark.clone()).or_default() += 1;
        }
        self.changed.extend(record.property_changes.keys().cloned());
        let [apis, errors] = &mut self.unexercised;
        for (never, unexercised) in [
            (apis, &record.unexercised_apis),
            (errors, &record.unexercised_errors),
        ] {
            match self.seeds {
                1 => never.clone_from(unexercised),
                _ => never.retain(|name| unexercised.contains(name)),
            }
        }
        self.risks.add(record);
        if let Some(suspicion) = &record.suspicion {
            self.suspicions.add(suspicion);
        }
        if let Some(violation) = &record.violation {
            self.violated += 1;
            self.failures
                .entry(violation.invariant.clone())
                .or_default()
                .push((record.seed, violation.clone()));
        }
    }

    /// The highest count of a kind of fault in one seed.
    pub fn most_injected(&self, kind: &str) -> u64 {
        self.faults.get(kind).map_or(0, |tally| tally.worst.0)
    }

    /// The report before its [verdict](Summary::counts). It depends only on the seeds' results.
    pub fn text(&self, wanted: Sections) -> String {
        let seeds = self.seeds;
        let mut sections = vec![self.risks.text()];
        if wanted.tables {
            sections.extend(self.tables());
        }
        sections.extend(wanted.coverage.then(|| self.coverage()));
        sections.extend(self.suspicions.paragraphs());
        sections.extend(self.failures.iter().filter_map(|(invariant, failures)| {
            let (seed, ViolationRecord { at_ms, message, replay, .. }) = failures.iter().min_by_key(|(_, violation)| violation.at_ms)?;
            let listed = list(failures.iter().take(LISTED_MAX).map(|(seed, _)| seed.to_string()));
            let (count, more) = (failures.len(), if failures.len() > LISTED_MAX { ", ..." } else { "" });
            Some(format!("invariant {invariant} failed in {count} of {seeds} seeds: {listed}{more}\n  earliest in seed {seed}, at {at_ms} ms: {message}\n  replay with: {replay}"))
        }));
        sections.join("\n\n")
    }

    /// The verdict in words.
    pub fn counts(&self) -> String {
        let Summary {
            seeds,
            violated,
            inconclusive,
            ..
        } = self;
        let passed = seeds - violated - inconclusive;
        let remark = self.suspicions.remark();
        format!(
            "{seeds} seeds: {passed} passed, {violated} violated, {inconclusive} inconclusive{remark}"
        )
    }

    fn tables(&self) -> Vec<String> {
        let mut spreads = table(&["per seed", "min", "p10", "median", "p90", "max"]);
        for (name, values) in MEASURES.into_iter().zip(&self.measures) {
            spreads.add_row(
                [name.to_owned()]
                    .into_iter()
                    .chain(spread(values.clone()).map(|value| value.to_string())),
            );
        }
        let mut faults = table(&["fault", "seeds", "injected"]);
        faults.add_rows(self.faults.iter().map(|(kind, tally)| {
            [
                kind.clone(),
                tally.seeds.to_string(),
                tally.total.to_string(),
            ]
        }));
        let mut tables = vec![spreads.trim_fmt(), faults.trim_fmt()];
        tables.extend((!self.exemptions.is_empty()).then(|| self.exemptions()));
        tables
    }

    fn exemptions(&self) -> String {
        let mut table = table(&["exemption", "seeds", "uses", "records"]);
        for (name, (uses, records)) in &self.exemptions {
            let counts = [uses.seeds, uses.total, records.total].map(|count| count.to_string());
            table.add_row([name.clone()].into_iter().chain(counts));
        }
        table.trim_fmt()
    }

    fn coverage(&self) -> String {
        let marks = mark::ALL.iter().map(|mark| format!("{mark:?}"));
        let [apis, errors] = self.unexercised.clone().map(list);
        let mut unchanged = trialog_sim::changeable_properties();
        unchanged.retain(|name| !self.changed.contains(name));
        let unchanged = list(unchanged);
        format!(
            "rare branches reached (seeds): {}\nrare branches never reached: {}\nAPIs never exercised: {apis}\nerror codes never returned: {errors}\nproperties never changed: {unchanged}",
            list(
                self.marks
                    .iter()
                    .map(|(mark, seeds)| format!("{mark} {seeds}"))
            ),
            list(marks.filter(|mark| !self.marks.contains_key(mark))),
        )
    }

    /// The throughput of a run that took `elapsed` seconds.
    pub fn speed(&self, elapsed: f64) -> String {
        let [operations, events, simulated, ..] = self
            .measures
            .each_ref()
            .map(|values| values.iter().sum::<u64>() as f64 * 1000.0 / self.wall_ms.max(1.0));
        format!(
            "{:.1} seeds/s over {elapsed:.1} s; per thread and second: {simulated:.0} simulated seconds, {operations:.0} operations, {events:.0} events{}",
            self.seeds as f64 / elapsed.max(f64::MIN_POSITIVE),
            peak_memory().map_or_else(String::new, |mib| format!("; peak memory {mib} MiB"))
        )
    }

    /// Exit code 1 after a violation, else 2 after an inconclusive run.
    pub fn verdict(&self) -> Result<(), Failure> {
        let code = match (self.violated, self.inconclusive) {
            (0, 0) => return Ok(()),
            (0, _) => 2,
            (_, _) => 1,
        };
        Err(Failure {
            code,
            message: String::new(),
        })
    }
}

/// A table without borders.
pub fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header.to_vec());
    table
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    items
        .into_iter()
        .reduce(|list, item| list + ", " + &item)
        .unwrap_or_else(|| "none".to_owned())
}

/// The minimum, 10th percentile, median, 90th percentile and maximum.
fn spread(mut values: Vec<u64>) -> [u64; 5] {
    values.sort_unstable();
    [0, 10, 50, 90, 100].map(|percent| {
        values
            .get(values.len().saturating_sub(1) * percent / 100)
            .copied()
            .unwrap_or(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_verdict_decides_the_exit_code() {
        let code = |violated, inconclusive| {
            Summary {
                violated,
                inconclusive,
                ..Summary::default()
            }
            .verdict()
            .err()
            .map(|failure| failure.code)
        };
        assert_eq!(
            [code(0, 0), code(0, 1), code(1, 1)],
            [None, Some(2), Some(1)]
        );
    }

    #[test]
    fn a_spread_has_its_ends_and_its_middle() {
        assert_eq!(spread((0..=100).rev().collect()), [0, 10, 50, 90, 100]);
        assert_eq!(spread(vec![7]), [7; 5]);
        assert_eq!(spread(Vec::new()), [0; 5]);
    }
}
