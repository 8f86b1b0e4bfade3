//! The result of one seed, as `sim run --json` prints it and `sim merge` reads it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trialog_base::escape;
use trialog_seeds::ViolationRecord;
use trialog_seeds::pool::Timed;
use trialog_sim::Report;
use trialog_sim::clock::MILLISECOND;
use trialog_sim::exemptions::Usage;
use trialog_sim::names::topic_name;

/// Scripts rely on the field names.
#[derive(Serialize, Deserialize)]
pub struct Record {
    pub seed: u64,
    pub verdict: String,
    pub hash: String,
    pub events: u64,
    pub operations: u64,
    pub simulated_ms: u64,
    /// Chaos runs do not measure it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_percent: Option<u64>,
    pub wall_ms: u64,
    pub faults: BTreeMap<String, u64>,
    pub marks: BTreeMap<String, u64>,
    pub unexercised_apis: Vec<String>,
    pub unexercised_errors: Vec<String>,
    pub property_changes: BTreeMap<String, u64>,
    pub lacking: Vec<String>,
    pub violation: Option<ViolationRecord>,
    /// The first suspicion of a run without `--strict`.
    pub suspicion: Option<ViolationRecord>,
    /// The failure trace. The results of release 0.7.0 have the other name.
    #[serde(alias = "story")]
    pub trace: Vec<String>,
    pub risk: RiskRecord,
    pub exemptions: BTreeMap<String, ExemptionRecord>,
    pub batch: Batch,
}

#[derive(Default, Serialize, Deserialize)]
pub struct RiskRecord {
    pub acknowledged_records: u64,
    /// By the setting that permits the loss.
    pub lost_records: BTreeMap<String, u64>,
    /// The causes of loss that the configuration permits, but that never occurred.
    pub untested_causes: Vec<String>,
    pub duplicate_records: u64,
    pub redelivered_records: u64,
    pub longest_write_outage: Option<OutageRecord>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct OutageRecord {
    pub duration_ms: u64,
    pub at_ms: u64,
    pub partition: String,
}

#[derive(Serialize, Deserialize)]
pub struct ExemptionRecord {
    pub uses: u64,
    pub records: u64,
    /// The first and the last offset of each covered range, by partition.
    pub offsets: BTreeMap<String, Vec<[i64; 2]>>,
}

/// The command that ran a seed, so that a merge can detect missing results.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Batch {
    /// The options that describe the run.
    pub options: String,
    /// The first and last seed of all shards; `None` under a time limit.
    pub seeds: Option<[u64; 2]>,
    /// The number of shards.
    pub shards: u64,
}

impl ExemptionRecord {
    fn new(usage: &Usage) -> ExemptionRecord {
        let offsets = usage.offsets.iter().map(|(log, offsets)| {
            let ranges = offsets
                .ranges()
                .iter()
                .map(|range| [range.start, range.end - 1]);
            (log.clone(), ranges.collect())
        });
        ExemptionRecord {
            uses: usage.uses,
            records: usage.records(),
            offsets: offsets.collect(),
        }
    }
}

impl Record {
    pub fn new(timed: &Timed<Report>, replay: String, trace: Vec<String>, batch: Batch) -> Record {
        let (report, risk) = (&timed.report, &timed.report.risk);
        let owned = |names: Vec<&str>| names.into_iter().map(String::from).collect();
        Record {
            seed: report.seed,
            verdict: report.verdict.name().to_owned(),
            hash: format!("{:016x}", report.hash),
            events: report.events,
            operations: report.operations,
            simulated_ms: report.simulated_ms,
            commit_percent: Some(report.commit_percent),
            wall_ms: timed.wall_ms.round() as u64,
            faults: report
                .faults
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect(),
            marks: report
                .marks
                .iter()
                .map(|(mark, count)| (format!("{mark:?}"), *count))
                .collect(),
            unexercised_apis: owned(report.coverage.unexercised_apis()),
            unexercised_errors: owned(report.coverage.unexercised_errors()),
            property_changes: report.property_changes.clone(),
            lacking: report.lacking(),
            exemptions: report
                .exemptions
                .iter()
                .map(|(exemption, usage)| {
                    (exemption.name().to_owned(), ExemptionRecord::new(usage))
                })
                .collect(),
            suspicion: (report.suspicion.as_ref())
                .map(|suspicion| ViolationRecord::new(suspicion, replay.clone())),
            violation: report
                .violation
                .as_ref()
                .map(|violation| ViolationRecord::new(violation, replay)),
            trace,
            risk: RiskRecord {
                acknowledged_records: risk.acknowledged,
                lost_records: risk
                    .lost
                    .iter()
                    .map(|(cause, count)| (cause.name().to_owned(), *count))
                    .collect(),
                untested_causes: owned(risk.untested.iter().map(|cause| cause.name()).collect()),
                duplicate_records: risk.duplicates,
                redelivered_records: risk.redeliveries,
                longest_write_outage: risk.outage.map(|outage| OutageRecord {
                    duration_ms: outage.duration / MILLISECOND,
                    at_ms: outage.since / MILLISECOND,
                    partition: format!(
                        "{}-{}",
                        topic_name(outage.partition.topic),
                        outage.partition.index
                    ),
                }),
            },
            batch,
        }
    }

    /// One line of JSON.
    pub fn json(&self) -> String {
        escape::output(&serde_json::json!(self).to_string()).into_owned()
    }
}
