//! What one incident did to one configuration. Every figure comes from the report of a run.

use serde::Serialize;
use trialog_base::config::broker_key;
use trialog_runs::source::Loaded;
use trialog_seeds::{ViolationRecord, again, replay_of};
use trialog_sim::Cause;
use trialog_sim::clock::MILLISECOND;
use trialog_sim::committer::Kind;
use trialog_sim::plan::{Incident, PlannedFault};
use trialog_sim::{Plan, Report};

use super::commits::Commits;

/// Whether an outcome has figures. The worst status of its seeds counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    Tested,
    NotTested,
    Violated,
}

/// One cell of the table. Scripts rely on the field names.
#[derive(Serialize)]
pub struct Outcome {
    pub incident: &'static str,
    pub file: String,
    pub status: Status,
    /// Why there are no figures.
    pub reason: Option<String>,
    figures: Option<Figures>,
    /// The setting that would let the cluster heal during the incident.
    advice: Option<&'static str>,
    /// The command that replays the violation, the untested run, or the largest loss.
    pub replay: String,
    /// The first suspicion of its seeds, which leaves the figures valid.
    pub suspicion: Option<ViolationRecord>,
}

#[derive(Serialize)]
struct Figures {
    /// In the seed with the largest loss.
    acknowledged_records: u64,
    lost_records: u64,
    losses: Vec<Loss>,
    longest_write_outage_ms: u64,
    duplicate_records: u64,
    /// One for each kind, unless the incident had only producers.
    commits: Vec<Commits>,
}

#[derive(Serialize)]
struct Loss {
    cause: &'static str,
    /// The setting that permits it.
    setting: String,
    records: u64,
}

impl Outcome {
    /// The outcome of one seed.
    pub fn new(incident: Incident, file: &str, loaded: &Loaded, report: &Report) -> Outcome {
        let (status, reason) = match (&report.violation, why_untested(&loaded.plan, report)) {
            (Some(violation), _) => {
                let reason = format!("{}: {}", violation.invariant.name(), violation.message);
                (Status::Violated, Some(reason))
            }
            (None, Some(reason)) => (Status::NotTested, Some(reason)),
            (None, None) => (Status::Tested, None),
        };
        let figures = (status == Status::Tested).then(|| Figures::new(&loaded.plan, report));
        let has_loss = figures.as_ref().is_some_and(Figures::has_loss);
        Outcome {
            incident: incident.name(),
            file: file.to_owned(),
            status,
            reason,
            figures,
            advice: incident.advice(&loaded.plan),
            suspicion: (report.suspicion.as_ref())
                .map(|suspicion| ViolationRecord::new(suspicion, loaded.replay.clone())),
            replay: replay_of(&loaded.replay, report.violation.as_ref())
                + if has_loss { " --expect no-loss" } else { "" },
        }
    }

    /// Keeps the worst of each figure.
    pub fn merge(&mut self, mut other: Outcome) {
        let rank = |outcome: &Outcome| {
            (
                outcome.status,
                (outcome.figures.as_ref()).map(|each| (each.lost_records, each.has_loss())),
            )
        };
        let suspicion = self.suspicion.take().or(other.suspicion.take());
        if rank(&other) > rank(self) {
            std::mem::swap(self, &mut other);
        }
        self.suspicion = suspicion;
        if let Some((worst, other)) = self.figures.as_mut().zip(other.figures) {
            worst.longest_write_outage_ms = worst
                .longest_write_outage_ms
                .max(other.longest_write_outage_ms);
            worst.duplicate_records = worst.duplicate_records.max(other.duplicate_records);
            for (worst, other) in worst.commits.iter_mut().zip(other.commits) {
                worst.merge(other);
            }
        }
    }

    /// The acknowledged and the lost records, in the seed with the largest loss.
    pub fn records(&self) -> (u64, u64) {
        let figures = self.figures.as_ref();
        figures.map_or((0, 0), |each| {
            (each.acknowledged_records, each.lost_records)
        })
    }

    /// Empty unless the incident was tested.
    pub fn commits(&self) -> &[Commits] {
        self.figures
            .as_ref()
            .map_or(&[], |figures| &figures.commits)
    }

    /// Its text in the table.
    pub fn cell(&self) -> String {
        match (&self.figures, self.status) {
            (Some(figures), _) => format!(
                "{:>3} lost, {:>4.1} s without writes, {:>3} duplicated",
                figures.lost_records,
                figures.longest_write_outage_ms as f64 / 1000.0,
                figures.duplicate_records
            ),
            (None, Status::Violated) => "VIOLATED".to_owned(),
            (None, _) => "not tested".to_owned(),
        }
    }

    /// Its line of advice below the table.
    pub fn advice(&self) -> Option<String> {
        Some(format!(
            "{} with {}: {}",
            self.incident, self.file, self.advice?
        ))
    }

    /// The paragraph below the table, unless the incident was tested and lost nothing.
    pub fn explanation(&self) -> Option<String> {
        let what = match &self.figures {
            Some(figures) if !figures.has_loss() => return None,
            Some(figures) => {
                let losses = figures
                    .losses
                    .iter()
                    .map(|loss| format!("{} lost, as {} permits", loss.records, loss.setting));
                let records = (figures.lost_records > 0).then(|| {
                    format!(
                        "of {} acknowledged records, {}",
                        figures.acknowledged_records,
                        Vec::from_iter(losses).join("; ")
                    )
                });
                let states = figures.commits.iter().filter_map(Commits::loss);
                Vec::from_iter(records.into_iter().chain(states)).join(";\n  ")
            }
            None => format!("{}: {}", self.cell(), self.reason.as_ref()?),
        };
        Some(format!(
            "{} with {}: {what}\n{}",
            self.incident,
            self.file,
            again(&self.replay)
        ))
    }
}

impl Figures {
    fn new(plan: &Plan, report: &Report) -> Figures {
        let risk = &report.risk;
        let losses = risk.lost.iter().map(|(&cause, &records)| Loss {
            cause: cause.name(),
            setting: setting(cause, plan),
            records,
        });
        Figures {
            acknowledged_records: risk.acknowledged,
            lost_records: risk.lost.values().sum(),
            losses: losses.collect(),
            longest_write_outage_ms: risk
                .outage
                .map_or(0, |outage| outage.duration / MILLISECOND),
            duplicate_records: risk.duplicates,
            commits: (Kind::ALL.into_iter())
                .filter(|_| !report.commits.is_empty())
                .map(|kind| Commits::new(kind, plan, report))
                .collect(),
        }
    }

    fn has_loss(&self) -> bool {
        self.lost_records > 0 || self.commits.iter().any(|commits| commits.lost_state)
    }
}

fn why_untested(plan: &Plan, report: &Report) -> Option<String> {
    let start = plan.faults.iter().filter_map(PlannedFault::time).min();
    if report.risk.first_ack.is_none_or(|at| Some(at) > start) {
        return Some("no record was acknowledged before the incident".to_owned());
    }
    let skipped = plan.faults.iter().find_map(|fault| {
        let planned = plan
            .faults
            .iter()
            .filter(|other| other.kind == fault.kind)
            .count() as u64;
        let injected = report.faults.get(fault.kind.name()).copied().unwrap_or(0);
        (injected < planned)
            .then(|| format!("{injected} of {planned} {} faults took effect", fault.kind))
    });
    skipped.or(report.lacking().pop())
}

/// The settings behind a cause, as the user would write them.
pub fn setting(cause: Cause, plan: &Plan) -> String {
    let written = |name: &str| Some(format!("{name}={}", plan.properties.get(name)?));
    let count = |name: &str| written(name).unwrap_or_else(|| format!("{name}=1 (the default)"));
    match cause {
        Cause::AcksOne => "acks=1".to_owned(),
        Cause::Flush => {
            let keys = [
                broker_key::LOG_FLUSH_INTERVAL_MS.name,
                broker_key::LOG_FLUSH_INTERVAL_MESSAGES.name,
                broker_key::LOG_FLUSH_SCHEDULER_INTERVAL_MS.name,
            ];
            Vec::from_iter(keys.into_iter().filter_map(written)).join(" with ")
        }
        Cause::UncleanElection => "unclean.leader.election.enable=true".to_owned(),
        Cause::OneReplica => count(broker_key::DEFAULT_REPLICATION_FACTOR.name),
        Cause::OneInSyncReplica => count(broker_key::MIN_INSYNC_REPLICAS.name),
    }
}
