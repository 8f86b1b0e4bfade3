//! The flags that choose a point of a backup, and the text that describes one.

use trialog_terminal::output::counted;
use trialog_transfer::backup::{Choice, Summary};

use super::text::Text;
use super::time::{self, ago, utc};

pub const INCOMPLETE: &str = "The backup was behind, so the partitions end at different times, and compacted topics may lack keys.";

#[derive(clap::Args)]
pub struct When {
    /// The point with this number. Default: the newest usable one.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    point: Option<u64>,
    /// The newest usable point that was written by this time: 2026-01-01T12:00:00Z, milliseconds
    /// since the epoch, or -15m. A time without a zone is in UTC.
    #[arg(long, value_name = "TIME", conflicts_with = "point", allow_hyphen_values = true, value_parser = typed_time)]
    at: Option<(i64, String)>,
}

impl When {
    pub fn choice(&self) -> Choice {
        match (self.point, &self.at) {
            (Some(number), _) => Choice::Number(number),
            (None, Some((time_ms, _))) => Choice::At(*time_ms),
            (None, None) => Choice::Newest,
        }
    }

    /// The value of `--at`, as it was typed.
    pub fn typed(&self) -> Option<String> {
        self.at.as_ref().map(|(_, text)| text.clone())
    }
}

fn typed_time(text: &str) -> Result<(i64, String), String> {
    Ok((time::parse(text)?, text.to_owned()))
}

/// Adds what a point has, and what it lacks.
pub fn describe(text: &mut Text, point: &Summary) {
    text.paragraph(format_args!(
        "Point {} of cluster {} was written at {}, {}.",
        point.point,
        point.cluster_id,
        utc(point.written_ms),
        ago(point.written_ms)
    ));
    text.detail(format_args!(
        "It has {}, {}, {}, {} and {}.",
        counted(point.topics.len(), "topic"),
        counted(point.topics.values().map(Vec::len).sum(), "partition"),
        counted(point.groups, "group"),
        counted(point.acls, "ACL"),
        counted(point.quotas, "quota")
    ));
    if point.cut_ms.is_none() {
        text.detail(format_args!("It is incomplete. {INCOMPLETE}"));
    }
    if let Some(time_ms) = point.cut_ms {
        text.detail(format_args!(
            "It has the records from before {}.",
            utc(time_ms)
        ));
    }
    if point.has_unknown_splits {
        text.detail("Release 0.6.0 has copied its records. Their partitions end at different times, so any transaction near the end may be split.");
    }
    if let Some(time_ms) = point.groups_ms {
        text.detail(format_args!("Its group offsets are from {}.", utc(time_ms)));
    }
    if let Some(omission) = &point.omission {
        text.detail(format_args!(
            "Its group offsets or ACLs are those of an earlier point: {omission}."
        ));
    }
    text.list(
        "It lacks any topic that matches these patterns, because the backup's user could not describe it:",
        point.hidden.iter(),
    );
    text.list(
        "It lacks any group that matches these patterns, because the backup's user could not describe it:",
        point.hidden_groups.iter(),
    );
    let lags = point.lagging.iter().map(|(name, lag)| match lag.covers_ms {
        Some(time_ms) => format!(
            "{name} has the records from before {}: {}.",
            utc(time_ms),
            lag.cause
        ),
        None => format!("{name} is missing: {}.", lag.cause),
    });
    text.list(
        "These topics lag, so they may lack their parts of transactions:",
        lags,
    );
    let splits = point.splits.iter().map(|split| {
        format!(
            "producer {} in {}",
            split.producer_id,
            split.partitions.join(", ")
        )
    });
    text.list(
        "These transactions may be committed in some partitions, and aborted in others. Their markers do not identify them, so prefer a point without any:",
        splits,
    );
    let holes = point.holes.iter().map(|(partition, offsets)| {
        format!(
            "{partition}: offsets {} to {}",
            offsets.start,
            offsets.end.saturating_sub(1)
        )
    });
    text.list(
        "The backup has holes, where the source deleted records before they were copied:",
        holes,
    );
}
