//! The metrics of self-healing.

use std::fmt;

use trialog_extension::balance::{Obstacle, Reason, State};

use super::{Encoder, Snapshot, Text};
use crate::clock;

impl Snapshot {
    pub(super) fn balance(&self, out: &mut Encoder) -> fmt::Result {
        let State {
            running, waiting, ..
        } = &self.gauges.balance;
        let mut series = Vec::new();
        for reason in Reason::ALL {
            let labels =
                |state: &'static str| [("reason", Text(reason.name())), ("state", Text(state))];
            let moves = running.iter().filter(|each| each.step.reason == reason);
            series.push((labels("running"), moves.count()));
            for obstacle in Obstacle::ALL {
                let mut groups = waiting.iter();
                let group = groups.find(|each| each.reason == reason && each.obstacle == obstacle);
                series.push((
                    labels(obstacle.name()),
                    group.map_or(0, |group| group.partitions),
                ));
            }
        }
        out.gauges(
            "trialog_balance_moves",
            "Moves of self-healing. The state is running, or the obstacle for which they wait.",
            series,
        )?;
        let oldest = running.iter().map(|each| each.since_ms).min();
        let age_ms = oldest.map_or(0, |since| clock::wall().0.saturating_sub(since).max(0));
        out.gauge(
            "trialog_balance_oldest_move_seconds",
            "The age of the oldest running move of self-healing, or 0.",
            age_ms as f64 / 1000.0,
        )
    }
}
