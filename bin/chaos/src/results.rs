//! Prints and saves the result of a run.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use trialog_chaos::Report;
use trialog_chaos::plan::Plan;
use trialog_chaos::verdict::{Cause, Finding};
use trialog_runs::record::{Batch, Record, RiskRecord};
use trialog_runs::saved_run::RunRecorder;
use trialog_runs::source::unwritable;
use trialog_seeds::ViolationRecord;
use trialog_sim::clock::MILLISECOND;
use trialog_sim::trace::printable;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, quoted};

use super::args::Args;
use super::outcome::Outcome;
use super::{junit, replay};

/// The result is printed even if it cannot be saved. `given` is the plan of `--plan`.
pub fn publish(
    report: &Report,
    given: &Plan,
    recorder: RunRecorder,
    elapsed: Duration,
    args: &Args,
) -> Result<(), Failure> {
    let (result, saved) = save(report, given, recorder, elapsed, args);
    let outcome = Outcome::of(&result);
    let mut lines = outcome.lines();
    lines.extend(outcome.replay_line(args));
    let exported = args
        .junit
        .as_ref()
        .map_or(Ok(()), |path| junit::write(path, &[outcome]));
    if args.json {
        exit::print(result)?;
    } else {
        if saved.is_ok() {
            lines.push(format!(
                "  Replay the cluster's side exactly with: {}",
                result["replay"].as_str().unwrap_or_default()
            ));
        }
        lines
            .into_iter()
            .try_for_each(|line| exit::print(printable(line)))?;
    }
    saved
        .and(exported)
        .and_then(|()| trialog_seeds::exit_with(report.verdict()))
}

/// Writes the files of the run. Returns the object of `--json`, even if that fails.
pub fn save(
    report: &Report,
    given: &Plan,
    recorder: RunRecorder,
    elapsed: Duration,
    args: &Args,
) -> (Value, Result<(), Failure>) {
    let directory = recorder.directory().to_owned();
    let replay = format!(
        "trialog sim replay {}",
        quoted(&directory.display().to_string())
    );
    let page = directory.join("report.html");
    let mut result = to_json(report, &replay, elapsed);
    result["report"] = page.display().to_string().into();
    let plan = (!report.faults.is_empty()).then(|| directory.join(replay::PLAN));
    result["plan"] = json!(plan.as_ref().map(|path| path.display().to_string()));
    let write = |path: &Path, text: String| {
        std::fs::write(path, text).map_err(|error| unwritable(path, &error))
    };
    let saved = recorder
        .finish(report, findings(report))
        .and_then(|()| write(&page, report.html(&replay)))
        .and_then(|()| {
            let text = replay::plan(report, given, args).to_json();
            plan.map_or(Ok(()), |path| write(&path, text))
        })
        .and_then(|()| write(&directory.join("results.jsonl"), format!("{result}\n")));
    if saved.is_err() {
        result["report"] = Value::Null;
        result["plan"] = Value::Null;
    }
    (result, saved)
}

fn findings(report: &Report) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in &report.findings {
        lines.push(format!(
            "{} {}: {}",
            if finding.allowed {
                "allowed"
            } else {
                "VIOLATED"
            },
            finding.kind,
            finding.message
        ));
        for (heading, details) in [
            ("Observed:", finding.observations()),
            ("Guessed:", finding.guesses()),
        ] {
            lines.extend((!details.is_empty()).then(|| format!("  {heading}")));
            let details = details.into_iter();
            lines.extend(details.map(|(label, text)| format!("    {label:<8} {text}")));
        }
    }
    lines
}

/// The verdict, its limits and the counts, in one line.
fn summary(report: &Report) -> String {
    let mut verdict = report.verdict().name().to_owned();
    if !report.has_rule {
        verdict += " without a rule";
    }
    for condition in &report.unmet_conditions {
        verdict += &format!(", but the condition \"{condition}\" never held");
    }
    let faults = counted(report.faults.len(), "fault");
    format!(
        "seed {}: {verdict}; {faults}, {}",
        report.seed, report.figures
    )
}

/// The object of `sim run --json`, with more fields.
fn to_json(report: &Report, replay: &str, elapsed: Duration) -> Value {
    let of_kind = |kind| {
        report
            .findings
            .iter()
            .filter(move |finding: &&Finding| finding.kind == kind)
    };
    let mut lost_records = BTreeMap::new();
    for finding in of_kind("lost") {
        let setting = match finding.cause {
            Cause::AcksZero => "acks=0",
            Cause::AcksOne => "acks=1",
            Cause::TopicSettings => "topic-settings",
            Cause::ReusedSequence => "reused-sequence",
            _ => "unexplained",
        };
        *lost_records.entry(setting.to_owned()).or_default() += finding.count;
    }
    let mut result = json!(Record {
        seed: report.seed,
        verdict: report.verdict().name().to_owned(),
        hash: format!("{:016x}", report.hash),
        events: report.events,
        operations: report.figures.acknowledged + report.figures.delivered,
        simulated_ms: report.duration / MILLISECOND,
        commit_percent: None,
        wall_ms: elapsed.as_millis() as u64,
        faults: report.fault_counts(),
        marks: BTreeMap::new(),
        exemptions: Default::default(),
        unexercised_apis: Vec::new(),
        unexercised_errors: Vec::new(),
        property_changes: Default::default(),
        lacking: report.lacking.clone(),
        violation: report.violation().map(|finding| ViolationRecord {
            invariant: finding.kind.to_owned(),
            grade: None,
            at_ms: finding.at_ms,
            message: finding.message.clone(),
            replay: replay.to_owned(),
        }),
        suspicion: None,
        trace: findings(report),
        risk: RiskRecord {
            acknowledged_records: report.figures.acknowledged,
            lost_records,
            duplicate_records: of_kind("duplicated").map(|finding| finding.count).sum(),
            redelivered_records: report.figures.redelivered,
            ..RiskRecord::default()
        },
        batch: Batch::default(),
    });
    result["summary"] = summary(report).into();
    result["coverage"] = json!(report.coverage);
    result["findings"] = json!(report.findings);
    for (index, finding) in report.findings.iter().enumerate() {
        result["findings"][index]["suspects"] = json!(report.suspects(finding.kind));
    }
    result["planned"] = json!(report.planned);
    result["late_faults"] = json!(report.late_faults);
    result["has_used_all_recovery"] = json!(report.has_used_all_recovery);
    let suspects = report
        .violation()
        .map(|finding| report.suspects(finding.kind));
    result["suspects"] = json!(suspects.unwrap_or_default());
    result["has_rule"] = json!(report.has_rule);
    result["unmet_conditions"] = json!(report.unmet_conditions);
    result["starved_ms"] = json!(report.starved_for.map(|time| time / MILLISECOND));
    result["records"] = json!(report.figures);
    result["replay"] = replay.into();
    result
}
