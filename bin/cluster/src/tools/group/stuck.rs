//! The verdict of `group list` and `group describe` on whether a group is stuck, from a single look at it.

use std::time::Duration;

use serde::Serialize;
use trialog_client::{Client, Offsets, TopicPartition};
use trialog_terminal::output::{plain, some_of};
use trialog_wire::wire::Str;

use crate::lag::{self, Backlog, Lookahead, Progress, Readable};

#[derive(Serialize)]
pub struct Verdict {
    /// Whether the group is stuck; `None` if that is unknown.
    stuck: Option<bool>,
    stuck_partitions: Vec<String>,
    /// The group has no commit in any of the stuck partitions, so it may be healthy.
    stuck_without_commit: bool,
    /// The least time for which these partitions have been stuck.
    #[serde(skip)]
    time: Duration,
    /// Why `stuck` is unknown although the group commits nothing; otherwise empty.
    #[serde(skip)]
    obstacle: &'static str,
}

/// `ends` are the high watermarks of the group's partitions.
pub fn find(
    client: &mut Client,
    id: &Str,
    group: &Progress,
    ends: &Offsets,
    stuck_after: Duration,
) -> Verdict {
    let mut verdict = Verdict {
        // An unknown end may be that of a stuck partition.
        stuck: group
            .assigned
            .iter()
            .all(|key| ends.contains_key(key))
            .then_some(false),
        stuck_partitions: Vec::new(),
        stuck_without_commit: false,
        time: Duration::MAX,
        obstacle: "",
    };
    let is_behind = |key: &&TopicPartition| {
        let committed = group.committed.get(key).unwrap_or(&0);
        ends.get(key).is_some_and(|end| end > committed)
    };
    let mut suspects = lag::distinct(group.assigned.iter().filter(is_behind));
    if suspects.is_empty() || group.share_lags.is_some() {
        return verdict;
    }
    let Some(stalled) = lag::stalled(client, id, group) else {
        verdict.stuck = None;
        return verdict;
    };
    suspects.retain(|key| stalled[key] >= stuck_after);
    if suspects.is_empty() {
        return verdict;
    }
    let readable = Readable::read(client, &suspects);
    let unread = suspects
        .iter()
        .filter_map(|key| readable.unread(group, key));
    let positions = Vec::from_iter(unread.map(|(position, _)| position));
    let mut lookahead = Lookahead::default();
    lookahead.scan(client, &readable, &positions);
    let mut stuck = Vec::new();
    for position in &positions {
        match lookahead.backlog(&readable, position) {
            Some(backlog) if backlog.is_older_than(stuck_after) => {
                stuck.push(&position.0);
                let age = backlog.age().unwrap_or_default();
                verdict.time = verdict.time.min(age).min(stalled[&position.0]);
            }
            Some(Backlog::Unexamined(_)) => {
                verdict.stuck = None;
                verdict.obstacle = if lookahead.denied.is_empty() {
                    "the next records could not be fetched"
                } else {
                    "it takes Read on the topic to tell records from transaction markers"
                };
            }
            Some(Backlog::Empty | Backlog::Records { .. }) | None => {}
        }
    }
    if !stuck.is_empty() {
        verdict.stuck = Some(true);
        verdict.stuck_partitions = stuck.iter().map(ToString::to_string).collect();
        verdict.stuck_without_commit = lag::is_without_commit(group, &stuck);
    }
    verdict
}

impl Verdict {
    /// The verdict for a group whose assignment is hidden.
    pub fn without_assignment(self) -> Verdict {
        Verdict {
            stuck: None,
            ..self
        }
    }

    /// For the column of a table.
    pub fn word(&self) -> &'static str {
        match self.stuck {
            Some(true) if self.stuck_without_commit => "maybe",
            Some(true) => "yes",
            Some(false) => "no",
            None => "unknown",
        }
    }

    /// `None` unless the group is stuck, or commits nothing and may be.
    pub fn text(&self) -> Option<String> {
        if self.stuck == Some(true) {
            let time = humantime::format_duration(Duration::from_secs(self.time.as_secs()));
            let partitions = plain(&some_of(&self.stuck_partitions));
            Some(if self.stuck_without_commit {
                let caveat = lag::NO_COMMIT_CAVEAT;
                format!("records have waited {time} for a first commit in {partitions}\n{caveat}")
            } else {
                format!("records have waited {time} for a commit in {partitions}")
            })
        } else if self.obstacle.is_empty() {
            None
        } else {
            Some(format!(
                "unknown. It commits nothing, but {}.",
                self.obstacle
            ))
        }
    }
}
