//! The report of self-healing as text, with what to do about each obstacle.

use std::time::Duration;

use trialog_extension::balance::Obstacle;
use trialog_terminal::output::{counted, joined, or_dash, plain, table};

use super::rates::per_second;
use super::{Balance, RunningMove, WaitingMoves, name_brokers};

impl Balance {
    /// The output of `trialog cluster balance`.
    pub fn text(&self) -> String {
        [self.state_lines(), self.advice_lines()]
            .concat()
            .join("\n")
    }

    /// The paragraph of `trialog status`. It is usually empty while self-healing is off.
    pub fn status_text(&self) -> String {
        if self.enabled.is_empty() && self.running.is_empty() {
            self.advice_lines().join("\n")
        } else {
            self.text()
        }
    }

    fn state_lines(&self) -> Vec<String> {
        let mut lines = vec![self.headline()];
        if let Some(until_ms) = self.paused_until_ms {
            let remaining = duration(until_ms.saturating_sub(self.now_ms));
            lines.push(format!("It is paused for another {remaining}."));
        }
        for (label, ids) in [
            ("Dead", &self.dead),
            ("Out of space, or with a failed log directory", &self.full),
            ("Excluded by trialog.balance.exclude", &self.excluded),
        ] {
            lines.extend(name_brokers(ids).map(|brokers| format!("{label}: {brokers}.")));
        }
        if !self.running.is_empty() {
            let header = ["partition", "from", "to", "reason", "age", "rate of target"];
            lines.push(table(header, self.running.iter().map(row)));
        }
        lines.extend(self.waiting.iter().map(waiting_text));
        lines
    }

    fn headline(&self) -> String {
        if self.enabled.is_empty() {
            return "Self-healing is off.".to_owned();
        }
        let waiting: usize = self
            .waiting
            .iter()
            .map(|group| group.partitions)
            .fold(0, usize::saturating_add);
        format!(
            "Self-healing is on for {}: {} running, {waiting} waiting.",
            self.enabled.join(" and "),
            counted(self.running.len(), "move")
        )
    }

    fn advice_lines(&self) -> Vec<String> {
        let notes = self.notes.iter();
        let mut lines =
            Vec::from_iter(notes.map(|note| format!("{}\n  {}", note.what, note.to_do)));
        if !self.would_move.is_empty() {
            let count: usize = self.would_move.iter().map(|moves| moves.partitions).sum();
            let mut kinds = self.enabled.clone();
            kinds.extend(self.would_move.iter().map(|moves| moves.reason));
            lines.push(format!(
                "Self-healing would move {} with `trialog cluster config -X trialog.balance={}`.",
                counted(count, "partition"),
                kinds.join(",")
            ));
        }
        lines
    }
}

fn row(running: &RunningMove) -> [String; 6] {
    [
        format!("{}-{}", running.topic, running.partition),
        joined(&running.from),
        joined(&running.to),
        running.reason.to_owned(),
        duration(running.age_ms),
        or_dash(running.rate.map(per_second)),
    ]
}

fn waiting_text(group: &WaitingMoves) -> String {
    let example = group
        .example
        .as_deref()
        .map(|name| format!(", such as {}", plain(name)));
    format!(
        "{} ({}{}) {} because {}.\n  {}",
        counted(group.partitions, "move"),
        group.reason,
        example.unwrap_or_default(),
        if group.partitions == 1 {
            "waits"
        } else {
            "wait"
        },
        group.obstacle.explanation(),
        remedy(group.obstacle)
    )
}

fn remedy(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::Queued => "Wait, or raise trialog.balance.rate.",
        Obstacle::Paused => "To end the pause, run `trialog cluster balance resume`.",
        Obstacle::Outage => {
            "Check the network, and start the brokers. If they are lost for good, run `trialog cluster drain`."
        }
        Obstacle::NotDeadYet => {
            "Start the broker, or repair its log directory and restart it, or wait. For longer planned work, run `trialog cluster balance pause`."
        }
        Obstacle::BrokerDown => "Start that broker, drain it, or wait for its replacement.",
        Obstacle::Operator => {
            "Wait: the moves start at most trialog.balance.delay.ms after its end."
        }
        Obstacle::NoLeader => "Start a broker with an in-sync replica.",
        Obstacle::OutOfSync => "Wait for it to catch up.",
        Obstacle::NoTarget => {
            "Start the dead broker, repair the failed log directory, or add a broker. A full, cordoned or excluded broker takes no replica."
        }
        Obstacle::Racks => {
            "Start or add a broker in the missing rack. To accept fewer racks, run `trialog cluster drain`."
        }
    }
}

fn duration(ms: i64) -> String {
    humantime::format_duration(Duration::from_secs(ms.unsigned_abs() / 1000)).to_string()
}
