//! The problems of tiered storage in the operator's words, for the log and for `trialog status`.

use std::ops::Range;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_extension::report::store::{BindingReport, StoreProblem, StoreReport};
use trialog_wire::ids::LogId;

use crate::audits::{Audits, Finding};
use crate::context::Context;

/// The encoded report must fit in a string of the protocol.
const PARTITIONS_MAX: usize = 20;

/// Collects the problems, and logs those that are new and have no warning of their own.
pub fn update(
    report: &mut StoreReport,
    ctx: &mut Context,
    binding: BindingReport,
    of_binding: Vec<StoreProblem>,
    audits: &Audits,
) {
    let obstacle = binding.problem(ctx.logs.config.node_id(), "See `trialog status`.");
    let missing = audits.missing(ctx).take(PARTITIONS_MAX);
    let missing = missing.filter_map(|(log, found)| of_missing(ctx, log, found));
    let mut problems = Vec::from_iter(obstacle.into_iter().chain(of_binding).chain(missing));
    for problem in problems.iter().filter(|new| !report.problems.contains(new)) {
        ctx.cx.out.event(Event::Note {
            level: Level::Warn,
            message: format!("Tiered storage: {} {}", problem.what, problem.to_do),
        });
    }
    let node = ctx.logs.config.node_id();
    let more = audits.missing(ctx).skip(PARTITIONS_MAX).count();
    problems.extend((more > 0).then(|| StoreProblem {
        what: format!("Node {node} leads {more} more partitions with unreadable remote offsets."),
        to_do: "They are listed as the others are resolved.".to_owned(),
    }));
    problems.extend(ctx.io.health.damage().map(|damage| StoreProblem {
        what: format!("Node {node} has found damage in tiered storage: {damage}."),
        to_do: "The node's log has any further cases. Readers stop at damaged remote records, and a damaged local segment is not uploaded.".to_owned(),
    }));
    if ctx.io.health.has_failures() {
        problems.push(StoreProblem::failing(node, Some(&binding.url)));
    }
    report.problems = problems;
    report.binding = binding;
}

pub fn held_deletions(config: &Config) -> StoreProblem {
    let (node, url) = (
        config.node_id(),
        config.trialog_remote_url().unwrap_or_default(),
    );
    StoreProblem {
        what: format!(
            "Node {node} holds all deletions in the object store {url}: the cluster seems to run on copied log directories, and its original may need the objects."
        ),
        to_do: format!(
            "If brokers with their original directories are down, start one. In a rehearsal, change nothing. If no other cluster needs this store, run `trialog cluster rebind-store --broker {node}`. Meanwhile expired objects stay in the store."
        ),
    }
}

fn of_missing(ctx: &Context, log: LogId, finding: Finding) -> Option<StoreProblem> {
    let view = ctx.view(log)?;
    let (topic, index, Range { start, end }) = (view.topic, view.partition, finding.offsets);
    let last = end.0 - 1;
    if finding.has_inaccessible {
        return Some(StoreProblem {
            what: format!(
                "The offsets {start} to {last} of {topic}-{index} cannot be read: their objects are denied, compressed or encrypted."
            ),
            to_do: "The records may be intact. Check the permissions, storage class and encryption key of the objects; the node's log has the store's error. S3 also denies a missing object without s3:ListBucket.".to_owned(),
        });
    }
    let what = format!(
        "The offsets {start} to {last} of {topic}-{index} cannot be read: their objects are missing or truncated."
    );
    let mut to_do = format!(
        "Remove any lifecycle rule that expires objects, and restore them if you can. A replica that still has the records uploads them before it deletes them. To skip them, run `trialog topic delete-records {topic} --partition {index} --before {end}`."
    );
    if view.log_start < start {
        to_do += &format!(" That also deletes the offsets from {} on.", view.log_start);
    }
    Some(StoreProblem { what, to_do })
}
