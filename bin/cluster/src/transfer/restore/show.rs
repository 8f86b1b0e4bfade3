//! The plan and the outcome of a restore, as text.
//!
//! A list is never shortened if the operator must confirm it, or act on each of its entries.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::DecimalBytes;
use trialog_terminal::output::{counted, quoted, some_of, table};
use trialog_transfer::backup::{Access, Quota, client_acl};
use trialog_transfer::restore::{Outcome, Plan};

use crate::acl_table;
use crate::transfer::point;
use crate::transfer::text::{Text, offset_count};

const OMITTED: &str = "These properties are left out, because they do not suit this cluster:";
const SKIPPED: &str = "The source has deleted this input, and the point may lack its output. An earlier --point may have both:";

/// The parts of a plan that the text of its outcome repeats.
#[derive(Default)]
pub struct Planned {
    access: Access,
    omitted: Vec<String>,
}

impl Planned {
    pub fn of(plan: &Plan) -> Planned {
        Planned {
            access: plan.access.clone(),
            omitted: omitted_properties(plan),
        }
    }
}

pub fn plan(plan: &Plan) -> Text {
    let mut text = Text::default();
    point::describe(&mut text, &plan.summary);
    if plan.options.is_offsets_only {
        text.paragraph(format_args!(
            "The plan is to replace the offsets of these groups: {}.",
            plan.groups.join(", ")
        ));
        return text;
    }
    text.paragraph(format_args!(
        "The plan is to restore {}.",
        counted(plan.topics.len(), "topic")
    ));
    if !plan.skipped.is_empty() {
        text.detail(format_args!(
            "It skips {}.",
            named(&plan.skipped, "existing topic")
        ));
    }
    if !plan.groups.is_empty() {
        text.detail(format_args!(
            "It sets the offsets of {}.",
            named(&plan.groups, "group")
        ));
    }
    let rows = plan.topics.iter().map(|(name, topic)| {
        let action = if topic.is_resumed { "resume" } else { "create" };
        [
            name.clone(),
            topic.from.clone(),
            topic.offsets.len().to_string(),
            offset_count(&topic.offsets),
            action.to_owned(),
        ]
    });
    text.table(["topic", "from", "partitions", "offsets", "action"], rows);
    text.full_list(SKIPPED, &plan.skipped_input);
    text.list(OMITTED, omitted_properties(plan).iter());
    add_access(&mut text, &plan.access);
    add_users(&mut text, &plan.access.users);
    text
}

/// `flags` connect a suggested command to the same cluster.
pub fn outcome(outcome: &Outcome, planned: &Planned, flags: &str) -> Text {
    let mut text = Text::default();
    text.paragraph(format_args!(
        "Restored {}.",
        named(&outcome.topics, "topic")
    ));
    text.detail(format_args!(
        "Read {} from point {}.",
        DecimalBytes(outcome.bytes),
        outcome.point
    ));
    text.detail(format_args!(
        "Set the offsets of {}.",
        named(&outcome.groups, "group")
    ));
    let Access {
        acls,
        quotas,
        users,
    } = &planned.access;
    if !acls.is_empty() || !quotas.is_empty() {
        text.detail(format_args!(
            "Created {} and {}.",
            counted(acls.len(), "ACL"),
            counted(quotas.len(), "quota")
        ));
    }
    if outcome.aborted > 0 {
        text.detail(format_args!(
            "Wrote {} for transactions that were open at the point.",
            counted(outcome.aborted, "abort marker")
        ));
    }
    text.list(OMITTED, planned.omitted.iter());
    if !outcome.active_groups.is_empty() {
        text.paragraph(format_args!(
            "These groups have members, so they got no offsets in the restored topic: {}.",
            outcome.active_groups.join(", ")
        ));
        text.detail("If a group is to read it, stop its consumers and run `trialog group reset`.");
    }
    add_retention(
        &mut text,
        &outcome.suspended_retention,
        ("time", "retention.ms"),
        flags,
    );
    add_retention(
        &mut text,
        &outcome.suspended_size_limits,
        ("size", "retention.bytes"),
        flags,
    );
    text.full_list(SKIPPED, &outcome.skipped_input);
    text.list("The topics have these gaps:", outcome.gaps.iter());
    add_users(&mut text, users);
    if !outcome.topics.is_empty() {
        text.paragraph("The restored topics accept writes. Their clients must restart, because leader epochs, topic ids and producer ids have changed.");
    }
    let damaged = BTreeSet::from_iter(outcome.damage.iter().map(|damage| damage.topic.as_str()));
    let heading = format!(
        "These topics are NOT restored, and reject writes: {}.",
        Vec::from_iter(damaged).join(", ")
    );
    text.list(&heading, outcome.damage.iter());
    text
}

fn add_access(text: &mut Text, access: &Access) {
    if !access.acls.is_empty() {
        let acls = Vec::from_iter(access.acls.iter().cloned().map(client_acl));
        text.paragraph(format_args!(
            "The restore adds {}, also any that were removed after the point. --no-access leaves out ACLs and quotas.",
            counted(acls.len(), "ACL")
        ));
        text.escaped_paragraph(&acl_table::table_of(&acls));
    }
    if !access.quotas.is_empty() {
        text.paragraph("The restore sets these quotas:");
        text.escaped_paragraph(&table(
            ["entity", "quotas"],
            access.quotas.iter().map(quota_row),
        ));
    }
}

fn quota_row(quota: &Quota) -> [String; 2] {
    let entity = quota.entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("default {kind}"),
    });
    let values = quota
        .values
        .iter()
        .map(|(key, value)| format!("{key}={value}"));
    [
        Vec::from_iter(entity).join(", "),
        Vec::from_iter(values).join(", "),
    ]
}

fn add_users(text: &mut Text, users: &BTreeSet<String>) {
    if !users.is_empty() {
        let names = Vec::from_iter(users.iter().map(String::as_str)).join(", ");
        text.paragraph(format_args!(
            "A backup has no passwords, so these SCRAM users are not restored: {names}."
        ));
        text.detail("Create each one that this cluster lacks with `trialog user set NAME`.");
    }
}

fn add_retention(
    text: &mut Text,
    suspended: &BTreeMap<String, i64>,
    (kind, property): (&str, &str),
    flags: &str,
) {
    if !suspended.is_empty() {
        text.paragraph(format_args!("These topics have no {kind} limit, because their {property} would delete restored records at once. When those may go, run:"));
    }
    for (topic, value) in suspended {
        let separator = if topic.starts_with('-') { "-- " } else { "" };
        text.detail(format_args!(
            "trialog topic alter{flags} -X {property}={value} {separator}{}",
            quoted(topic)
        ));
    }
}

/// A line for each property, with the topics that had it.
fn omitted_properties(plan: &Plan) -> Vec<String> {
    let mut topics: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, topic) in &plan.topics {
        for property in &topic.omitted_properties {
            topics.entry(property).or_default().push(name);
        }
    }
    let lines = topics
        .iter()
        .map(|(property, names)| format!("{property} of {}", some_of(names)));
    lines.collect()
}

/// `2 groups: audit, billing`.
fn named(names: &[String], noun: &str) -> String {
    match names.len() {
        0 => format!("no {noun}"),
        count => format!("{}: {}", counted(count, noun), some_of(names)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_has_every_step_that_remains() {
        let topics = Vec::from_iter((0..100).map(|index| format!("-t{index}")));
        let restored = Outcome {
            suspended_retention: topics.iter().map(|name| (name.clone(), 5)).collect(),
            active_groups: vec!["billing".to_owned()],
            topics,
            ..Outcome::default()
        };
        let mut planned = Planned::default();
        planned.access.users.insert("alice".to_owned());
        let text = outcome(&restored, &planned, " -b a:1").to_string();
        let command = "\n  trialog topic alter -b a:1 -X retention.ms=5 -- -t";
        assert_eq!(text.matches(command).count(), 100, "{text}");
        for part in ["-t4 and 95 more.", "billing", "alice", "must restart"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("NOT restored"), "{text}");
    }
}
