//! Describes the recovery of partitions to the operator: what is damaged, what is lost, and what to do next.

use std::ops::Range;

use trialog_terminal::output::{counted, joined, plain};
use trialog_wire::ids::Offset;

use super::replace::{REPORT, kept_tag};
use super::{Damaged, Replicas};

/// The damage and the losses of a partition that is recovered.
pub fn partition(log: &Damaged) -> String {
    let salvage = &log.salvage;
    let mut lines = Vec::from_iter(salvage.lost.iter().map(lost));
    if salvage.is_end_unknown {
        lines.push(format!(
            "Lost: an unknown number of records from offset {} on. New records reuse those offsets.",
            salvage.end
        ));
    }
    let has_losses = !lines.is_empty();
    if !has_losses {
        lines.push("Lost: nothing.".to_owned());
    }
    lines.push(format!(
        "Kept: {}, {} of them from the journal. The next offset is {}.",
        counted(salvage.records as usize, "record"),
        salvage.journal_records,
        salvage.end
    ));
    if let Some(remote) = &salvage.remote {
        lines.push(format!(
            "Also kept: offsets {} to {}, which are read from the object store.",
            remote.start,
            remote.end.0 - 1
        ));
    }
    if salvage.corrected > 0 {
        let headers = counted(salvage.corrected, "batch header");
        lines.push(format!(
            "Corrected: the offset or leader epoch in {headers}."
        ));
    }
    if has_losses && let Some(name) = &log.missing_listing {
        lines.push(format!(
            "Warning: {} They can no longer be read afterwards.",
            unlisted(name)
        ));
    }
    if (has_losses || salvage.remote.is_some()) && salvage.has_transactions {
        lines.push("Warning: a transaction may be incomplete. One that has lost its marker stays open, or ends like the producer's next one.".to_owned());
    }
    if has_losses && let Some(others) = others(&log.replicas) {
        lines.push(format!(
            "Warning: {others} Move its directory away on the other brokers before you start them."
        ));
    }
    with_cause(log, &lines)
}

fn lost(range: &Range<Offset>) -> String {
    match (range.start, range.end.0 - 1) {
        (first, last) if first.0 == last => format!("Lost: offset {first}."),
        (first, last) => format!("Lost: offsets {first} to {last}."),
    }
}

fn with_cause(log: &Damaged, lines: &[String]) -> String {
    let cause = plain(log.cause.trim_end_matches('.'));
    format!("{}: {cause}.\n  {}", plain(&log.name), lines.join("\n  "))
}

fn unlisted(name: &str) -> String {
    format!(
        "the object store may have the lost records, but this node has no replica of {name}, which lists them."
    )
}

fn others(replicas: &Replicas) -> Option<String> {
    match replicas {
        Replicas::None => None,
        Replicas::Others { all, in_sync } => Some(format!(
            "other replicas may have the records (brokers: {}; last known in sync: {}).",
            joined(all),
            joined(in_sync)
        )),
        Replicas::Unknown => Some(
            "other replicas may have the records: this node's metadata is damaged, or does not list the partition."
                .to_owned(),
        ),
    }
}

/// The partitions that are recovered, and those that are left to replication.
pub fn plan(accepted: &[&Damaged], left: &[&Damaged], is_single_node: bool) -> String {
    let mut parts = Vec::from_iter(accepted.iter().map(|log| partition(log)));
    parts.extend(left.iter().map(|log| {
        let unlisted = log.missing_listing.as_deref().map(|name| {
            format!("{} Copy that directory and meta.properties from a cleanly stopped broker into a new directory, and pass it with --from.", unlisted(name))
        });
        let reasons = others(&log.replicas).into_iter().chain(unlisted);
        with_cause(log, &Vec::from_iter(reasons.map(|reason| format!("Not changed: {reason}"))))
    }));
    parts.push(format!(
        "\n{} to recover. The files that are replaced are kept.",
        counted(accepted.len(), "partition")
    ));
    if !accepted.is_empty() {
        parts.push("If this is a restored backup, everything that was written after it is lost too, in every partition.".to_owned());
    }
    if !accepted.is_empty() && !is_single_node {
        parts.push("The broker then counts as uncleanly stopped, and leaves the eligible leader replicas of all its partitions, also of the intact ones. They keep their records. One that has no leader waits for another eligible replica, or else for its last leader, so start those brokers too.".to_owned());
    }
    let is_replicated = |log: &&&Damaged| !matches!(log.replicas, Replicas::None);
    let replicated = left.iter().filter(is_replicated).count();
    if replicated > 0 {
        parts.push(format!(
            "{} left to replication: start the node, and it fetches the records again once another in-sync replica leads.\n\
             If the other replicas are lost for good, name the partition or its topic with --last-replica.",
            counted(replicated, "partition")
        ));
    }
    parts.join("\n")
}

/// The damage of the metadata log. Only that of a single node `is_rebuilt`.
pub fn metadata(cause: &str, is_rebuilt: bool) -> String {
    let outcome = match is_rebuilt {
        true => {
            "Lost: the changes of topics, configs, ACLs, users and quotas from there on. The log is rebuilt from the earlier ones. No file or property names another node, but the lost changes may have added one: continue only if this node is the whole cluster."
        }
        false => {
            "Not changed: other nodes may have the metadata. Run `trialog recover --join` to fetch it from a working quorum, or `trialog recover` if there is none."
        }
    };
    let cause = plain(cause.trim_end_matches('.'));
    format!("The metadata log: {cause}.\n  {outcome}")
}

/// The operator's steps after a recovery at this time.
pub fn next_steps(accepted: &[&Damaged], now_ms: i64) -> String {
    let mut text = format!(
        "\nRecovered. The replaced files are in the directories *.{}-stray, each partition's with its {REPORT}. Next:\n\
         - Start the node, and run `trialog status`.",
        kept_tag(now_ms)
    );
    if accepted.iter().any(|log| log.salvage.is_end_unknown) {
        text += "\n- A group that has committed an offset beyond the next one would skip new records. Check with `trialog group describe`, and correct it with `trialog group reset`.";
    }
    if (accepted.iter()).any(|log| !matches!(log.replicas, Replicas::None)) {
        text +=
            "\n- If a replicated partition gets no leader, run `trialog cluster elect --unclean`.";
    }
    text
}
