//! A cluster as text for people, and as JSON for programs.

use comfy_table::{CellAlignment, Table, presets};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, plain, rendered};

use super::cluster::{Cluster, Node, Problem, State, Topic};
use super::transactions::Blocking;

/// One object on one line.
pub fn json(cluster: &Cluster) -> Result<String, Failure> {
    serde_json::to_string(cluster).map_err(Failure::failed)
}

/// A headline, the nodes, the partitions in sum, and where something is wrong, what to do.
pub fn text(cluster: &Cluster) -> String {
    let notes = cluster.notes.iter();
    let warnings = notes.filter(|note| note.what.starts_with("Warning:"));
    let mut how = match (cluster.problems.len(), warnings.count()) {
        (0, 0) => "healthy".to_owned(),
        (0, count) => format!("healthy, with {}", counted(count, "warning")),
        (count, _) => counted(count, "problem"),
    };
    if !cluster.unchecked.is_empty() {
        how += &format!(
            "; {} could not run",
            counted(cluster.unchecked.len(), "check")
        );
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header([
        "node", "roles", "address", "state", "leaders", "in ISR", "metadata",
    ]);
    for node in &cluster.nodes {
        table.add_row(row(node, cluster.active_controller));
    }
    for number in [0, 4, 5] {
        if let Some(column) = table.column_mut(number) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let sum = |of: fn(&Topic) -> usize| cluster.topics.iter().map(of).sum::<usize>();
    let hidden = &cluster.hidden;
    let mut topics = counted(cluster.topics.len() + hidden.topics, "topic");
    if hidden.topics > 0 {
        topics += &format!(" ({} hidden)", hidden.topics);
    }
    let mut text = format!(
        "Cluster id: {}\nStatus: {how}\n\n{}\n\n{}, {}: {} offline, {} under min ISR, {} under-replicated.",
        plain(&cluster.cluster_id),
        rendered(table),
        topics,
        counted(
            sum(|topic| topic.partitions) + hidden.partitions,
            "partition"
        ),
        sum(|topic| topic.offline) + hidden.offline,
        sum(|topic| topic.under_min_isr) + hidden.under_min_isr,
        sum(|topic| topic.under_replicated) + hidden.under_replicated,
    );
    let long = cluster.blocking_transactions.iter();
    let long = long.filter(|open| open.transactional_id.is_some());
    let mut long: Vec<Problem> = long.map(Blocking::describe).collect();
    long.sort_by(|a, b| a.to_do.cmp(&b.to_do));
    long.extend(super::mixed::note(cluster));
    let lists = [&cluster.problems, &long, &cluster.notes, &cluster.unchecked].into_iter();
    for same in lists.flat_map(|list| list.chunk_by(|a, b| a.to_do == b.to_do)) {
        text.push('\n');
        for problem in same {
            text += &format!("\n{}", plain(&problem.what));
        }
        text += &format!("\n  {}", plain(&same[0].to_do));
    }
    let balance = cluster.balance.status_text();
    if !balance.is_empty() {
        text += &format!("\n\n{balance}");
    }
    text
}

fn row(node: &Node, active: Option<i32>) -> [String; 7] {
    let roles = match (node.is_broker, node.is_controller) {
        (true, true) => "broker, controller",
        (true, false) => "broker",
        (false, _) => "controller",
    };
    let state = match node.state {
        State::Up | State::Fenced if !node.stalled_log_dirs.is_empty() => "DISK STALLED",
        State::Up if !node.full_log_dirs.is_empty() => "DISK FULL",
        State::Up => "up",
        State::Fenced => "fenced",
        State::Unreachable => "UNREACHABLE",
        State::Down => "DOWN",
    };
    let metadata = match node.metadata_lag_ms {
        _ if active == Some(node.id) => "active controller".to_owned(),
        Some(ms) if ms < 1000 => "up to date".to_owned(),
        Some(ms) => format!("{} s behind", ms / 1000),
        None => "unknown".to_owned(),
    };
    [
        node.id.to_string(),
        roles.to_owned(),
        plain(node.address.as_deref().unwrap_or("-")),
        state.to_owned(),
        node.leads.to_string(),
        format!("{}/{}", node.replicas_in_sync, node.replicas),
        metadata,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_others_does_not_steer_the_terminal() {
        let hostile = "a\u{1b}]0;b\u{7}\u{9b}2J\u{202e}\r\n\u{7f}\"é\"";
        let cluster = Cluster {
            cluster_id: hostile.to_owned(),
            active_controller: None,
            nodes: vec![Node {
                address: Some(hostile.to_owned()),
                ..Default::default()
            }],
            topics: Vec::new(),
            hidden: Default::default(),
            notes: Vec::new(),
            unchecked: Vec::new(),
            imports: Vec::new(),
            blocking_transactions: Vec::new(),
            balance: Default::default(),
            kafka_brokers: Vec::new(),
            has_trialog_broker: true,
            problems: vec![Problem {
                what: hostile.to_owned(),
                to_do: hostile.to_owned(),
            }],
        };
        let shown = text(&cluster);
        let steers = |c: char| c != '\n' && (c.is_control() || c == '\u{202e}');
        assert!(!shown.contains(steers), "{shown:?}");
        let written = r#"a\u{1b}]0;b\u{7}\u{9b}2J\u{202e}\r\n\u{7f}"é""#;
        assert_eq!(shown.matches(written).count(), 4, "{shown}");
    }
}
