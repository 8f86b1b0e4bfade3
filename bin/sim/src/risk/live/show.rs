//! The report as text for 80 columns. It names a few of each list, and `--json` has them all.

use std::collections::BTreeMap;

use trialog_terminal::layout::{self, wrap};
use trialog_terminal::output::{counted, plain, some_of, table};

use super::Report;
use super::classes::Simulation;
use super::impact::{Effect, Impact, Quorum, Target};
use super::inventory::{Inventory, Software};
use super::remedy::{self, Remedy};
use crate::risk::outcome::Status;

const COLUMNS: usize = 80;
/// The most topics in a command, or commands of one remedy.
const TOPICS_MAX: usize = 20;
const KAFKA_NOTE: &str = "For Apache Kafka, nothing here relies on Trialog's fsync, fast failover or self-healing. The simulated brokers still run Trialog's code, and their kernel writes no pages back by itself, so a real power failure may lose fewer records.";

pub fn text(report: &Report<'_>, cluster: &Inventory, flags: &str) -> String {
    let mut sections = vec![headline(cluster)];
    let gaps = report.gaps.iter();
    sections.extend(gaps.map(|gap| paragraph(&format!("INCOMPLETE: {gap}"), 0)));
    if !cluster.is_predictable() {
        return sections.join("\n\n");
    }
    sections.push(overview(&report.failures));
    sections.extend(
        report
            .failures
            .iter()
            .filter_map(|each| details(each, cluster)),
    );
    let remedies = remedy::combine(&report.failures, flags).into_iter();
    sections.extend(remedies.map(|(remedy, targets)| advice(&remedy, &targets, flags)));
    let warnings = report.warnings.iter();
    sections.extend(warnings.map(|warning| paragraph(&format!("Warning: {warning}"), 0)));
    if !report.simulations.is_empty() {
        let intro = "Each class of partitions was simulated on a small cluster of its own:";
        sections.push(intro.to_owned());
    }
    let classes = report.simulations.chunk_by(|a, b| a.class == b.class);
    sections.extend(classes.map(class));
    let mut brokers = cluster.brokers.values();
    if brokers.any(|broker| broker.software == Some(Software::Kafka)) {
        sections.push(wrap(KAFKA_NOTE, COLUMNS, "", "").join("\n"));
    }
    sections.join("\n\n")
}

fn headline(cluster: &Inventory) -> String {
    let count = |software| {
        let brokers = cluster.brokers.values();
        brokers
            .filter(|each| each.software == Some(software))
            .count()
    };
    let software = match (count(Software::Trialog), count(Software::Kafka)) {
        _ if !cluster.is_predictable() => "unknown software",
        (1.., 0) => "Trialog",
        (0, 1..) => "Apache Kafka",
        (0, 0) => "unknown software",
        _ => "Trialog and Apache Kafka",
    };
    let down = cluster.brokers.values().filter(|each| !each.is_up).count();
    let down = match down {
        0 => String::new(),
        count => format!(" ({count} down)"),
    };
    let voters = match cluster.voters.len() {
        0 => "unknown voters".to_owned(),
        count => counted(count, "voter"),
    };
    let partitions = cluster.topics.values().map(|topic| topic.partitions.len());
    let lines = [
        format!("Cluster {}, {software}", cluster.cluster_id),
        format!(
            "{}{down}, {}, {voters}",
            counted(cluster.brokers.len(), "broker"),
            counted(cluster.racks().len(), "rack"),
        ),
        format!(
            "{}, {}, {}, {}",
            counted(cluster.topics.len(), "topic"),
            counted(partitions.sum(), "partition"),
            counted(cluster.groups.len(), "group"),
            counted(cluster.transactional_ids.len(), "transactional id"),
        ),
    ];
    lines.map(|line| paragraph(&line, 0)).join("\n")
}

fn overview(failures: &[Impact]) -> String {
    let rows = failures.iter().map(|impact| {
        let topics = |matches: fn(Effect) -> bool| {
            let all = impact.topics.values();
            all.filter(|effects| effects.keys().any(|effect| matches(*effect)))
                .count()
        };
        // After a power failure, everything returns.
        let stopped = |count: usize| match impact.target {
            Target::Power => "-".to_owned(),
            _ => count.to_string(),
        };
        let quorum = match impact.quorum {
            Quorum::Survives => "-",
            Quorum::Stops => "STOPS",
            Quorum::Lost => "LOST",
        };
        [
            impact.target.to_string(),
            topics(Effect::is_loss).to_string(),
            stopped(impact.topics.len()),
            stopped(impact.groups.len()),
            stopped(impact.transactional_ids.len()),
            quorum.to_owned(),
        ]
    });
    let header = [
        "\nloss of",
        "topics that\nlose records",
        "topics\nthat stop",
        "groups\nthat stop",
        "transactions\nthat stop",
        "\nquorum",
    ];
    table(header, rows)
}

fn details(impact: &Impact, cluster: &Inventory) -> Option<String> {
    // A rack with one broker shares that broker's paragraph.
    if matches!(impact.target, Target::Rack(_)) && impact.nodes.len() == 1 {
        return None;
    }
    let mut lines = Vec::new();
    match impact.quorum {
        Quorum::Survives => {}
        Quorum::Stops => lines.push("The quorum has no majority: no leader or ISR changes.".into()),
        Quorum::Lost => lines.push("No voter is left: the cluster's metadata is lost.".into()),
    }
    for (effect, label) in [
        (Effect::LosesAll, "Lose every replica"),
        (Effect::LosesNewest, "Can lose their newest records"),
        (Effect::Offline, "Go offline"),
        (Effect::WritesStop, "Stop writes with acks=all"),
    ] {
        let topics = impact.topics.iter().filter_map(|(name, effects)| {
            let (count, all) = (
                effects.get(&effect)?.len(),
                &cluster.topics[name].partitions,
            );
            Some(if count == all.len() {
                name.clone()
            } else {
                format!("{name} ({count}/{})", all.len())
            })
        });
        lines.extend(list(label, topics));
    }
    let clients = |all: &BTreeMap<String, Effect>, is_loss: bool| {
        let matching = all.iter().filter(|(_, effect)| effect.is_loss() == is_loss);
        Vec::from_iter(matching.map(|(id, _)| id.clone())).into_iter()
    };
    let (groups, ids) = (&impact.groups, &impact.transactional_ids);
    let (title, also) = match &impact.target {
        Target::Power => ("If all nodes lose power at once:".to_owned(), "can"),
        target => {
            let mut racks = cluster.racks().into_iter();
            let own = racks.find(|(_, nodes)| nodes.len() == 1 && *nodes == impact.nodes);
            let rack = own.map_or(String::new(), |(name, _)| format!(" or rack {name}"));
            (format!("If {target}{rack} is destroyed:"), "stop, and can")
        }
    };
    lines.extend(list(
        &format!("Groups that {also} lose offsets"),
        clients(groups, true),
    ));
    lines.extend(list("Groups that stop", clients(groups, false)));
    lines.extend(list(
        &format!("Transactional ids that {also} lose their state"),
        clients(ids, true),
    ));
    lines.extend(list("Transactional ids that stop", clients(ids, false)));
    let lines = lines.iter().map(|line| paragraph(line, 2));
    let lines = Vec::from_iter(lines).join("\n");
    (!lines.is_empty()).then(|| format!("{}\n{lines}", paragraph(&title, 0)))
}

fn list(label: &str, names: impl Iterator<Item = String>) -> Option<String> {
    let names = Vec::from_iter(names);
    (!names.is_empty()).then(|| format!("{label}: {}", some_of(&names)))
}

fn advice(remedy: &Remedy, targets: &[&Target], flags: &str) -> String {
    let mut text = format!(
        "{}. That is for the loss of {}.",
        remedy.what,
        some_of(targets)
    );
    let commands = remedy.shortened(TOPICS_MAX, flags).commands;
    if commands != remedy.commands {
        let count = remedy.topics.len();
        text += &format!(" Below are {TOPICS_MAX} of the {count} topics; --json has them all.");
    } else if commands.is_empty() {
        text += &format!(" It concerns {}.", some_of(&remedy.topics));
    }
    let commands = commands.iter().map(|each| command(each, 4));
    Vec::from_iter([paragraph(&text, 0)].into_iter().chain(commands)).join("\n")
}

/// The simulations of one class.
fn class(simulations: &[Simulation]) -> String {
    let first = &simulations[0];
    let title = format!(
        "{}: {}",
        first.class,
        some_of(&Vec::from_iter(&first.topics))
    );
    let mut lines = vec![paragraph(&title, 0)];
    let mut harmless = Vec::new();
    for each in simulations {
        let reason = each.reason.as_deref().unwrap_or_default();
        let result = match each.status {
            Status::Tested if each.lost_records == 0 => {
                harmless.push(each.incident);
                continue;
            }
            Status::Tested => format!(
                "lost {} of {} acknowledged records",
                each.lost_records, each.acknowledged_records
            ),
            Status::NotTested => format!("not tested, because {reason}"),
            Status::Violated => format!("VIOLATED {reason}"),
        };
        lines.push(paragraph(&format!("{}: {result}", each.incident), 2));
        lines.push(command(&each.replay, 4));
    }
    if !harmless.is_empty() {
        lines.push(paragraph(
            &format!("No loss in {}.", harmless.join(", ")),
            2,
        ));
    }
    lines.join("\n")
}

/// Escapes and wraps `text`. The later lines are indented further.
fn paragraph(text: &str, indent: usize) -> String {
    let (first, later) = (" ".repeat(indent), " ".repeat(indent + 2));
    wrap(&plain(text), COLUMNS, &first, &later).join("\n")
}

fn command(text: &str, indent: usize) -> String {
    layout::command(text, COLUMNS, &" ".repeat(indent))
}
