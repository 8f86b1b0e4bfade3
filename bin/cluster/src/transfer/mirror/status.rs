//! `trialog mirror status`: the lag of each mirrored topic, and the reason for each stop.

use std::cmp::Reverse;

use trialog_client::Error;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, or_dash, table};
use trialog_transfer::mirror::{self, Status, TopicStatus};
use trialog_transfer::{Pattern, hidden};

use crate::transfer::cluster::{Cluster, Source};
use crate::transfer::flags::{Common, selection};
use crate::transfer::session::Session;
use crate::transfer::text::Text;
use crate::transfer::time::{ago, rounded};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Show only the topics whose entire name matches this regular expression. Repeatable.
    #[arg(long, value_name = "PATTERN")]
    topics: Vec<Pattern>,
    /// Also show the offsets of every partition. The JSON always has them.
    #[arg(long)]
    partitions: bool,
}

pub fn run(args: &Args, target: &Cluster, common: &Common) -> Result<(), Failure> {
    let session = Session::command(common);
    let source = if args.source.is_given() {
        args.source.load()?.try_connect(&session)
    } else {
        Err(Error::fatal(
            "neither --from nor --from-config names the source",
        ))
    };
    let target = target.connect(&session)?;
    let status = mirror::status(source, target, &selection(&args.topics, &[]))?;
    session.print(&status, |status| text(status, args))?;
    let is_unreachable = args.source.is_given() && status.source_error.is_some();
    let is_stopped = status.topics.iter().any(|topic| topic.stopped.is_some());
    if is_unreachable || is_stopped {
        return Err(Failure::failed(""));
    }
    Ok(())
}

fn text(status: &Status, args: &Args) -> Text {
    let mut text = Text::default();
    match (status.topics.len(), args.topics.len()) {
        (0, 0) => text.paragraph("No topic is being mirrored. See `trialog mirror run --help`."),
        (0, _) => text.paragraph("No mirrored topic matches --topics."),
        (count, _) => text.paragraph(format_args!(
            "This cluster has {}.",
            counted(count, "mirrored topic")
        )),
    }
    // The table may be shortened, so the worst topics come first.
    let mut topics = Vec::from_iter(&status.topics);
    topics.sort_by_key(|topic| {
        Reverse((
            topic.stopped.is_some(),
            topic.lag.unwrap_or(topic.reported_lag),
        ))
    });
    text.table(
        [
            "topic",
            "state",
            "partitions",
            "lag",
            "time left",
            "reported lag",
        ],
        topics.into_iter().map(topic_row),
    );
    if args.partitions && !status.topics.is_empty() {
        text.escaped_paragraph(&table(
            [
                "topic",
                "partition",
                "source start",
                "source end",
                "end",
                "lag",
                "time left",
            ],
            status.topics.iter().flat_map(partition_rows),
        ));
    }
    if status
        .topics
        .iter()
        .any(|topic| time_left_ms(topic).is_some())
    {
        text.paragraph("When no time is left, retention.ms lets the source delete records that are not copied yet.");
    }
    if let Some(why) = &status.source_error {
        text.paragraph(format_args!("The present lag is unknown: {why}."));
        text.detail("A running mirror reports its lag at least every ten minutes.");
    }
    if !status.hidden.is_empty() {
        text.paragraph(format_args!(
            "`trialog mirror run` reports that {}.",
            hidden::explain_topics(&status.hidden)
        ));
    }
    if !status.hidden_groups.is_empty() {
        text.paragraph(format_args!(
            "`trialog mirror run` reports that {}.",
            hidden::explain_groups(&status.hidden_groups)
        ));
    }
    let stops = status.topics.iter().filter_map(|topic| {
        let why = topic.stopped.as_ref()?;
        Some(format!("{}: {why}.", topic.topic))
    });
    text.list("These topics are stopped:", stops);
    text.list(
        "Warnings:",
        status
            .topics
            .iter()
            .filter_map(|topic| topic.doubt.as_ref()),
    );
    text
}

fn topic_row(topic: &TopicStatus) -> [String; 6] {
    let state = match (&topic.stopped, topic.lag) {
        (Some(_), _) => "STOPPED",
        (None, Some(0)) => "caught up",
        (None, Some(_)) => "behind",
        (None, None) => "unknown",
    };
    [
        topic.topic.clone(),
        state.to_owned(),
        topic.partitions.len().to_string(),
        or_dash(topic.lag),
        or_dash(time_left_ms(topic).map(rounded)),
        reported_lag(topic.reported_lag, topic.reported_ms),
    ]
}

fn partition_rows(topic: &TopicStatus) -> impl Iterator<Item = [String; 7]> {
    topic.partitions.iter().map(move |partition| {
        [
            topic.topic.clone(),
            partition.partition.to_string(),
            or_dash(partition.source_start),
            or_dash(partition.source_end),
            or_dash(partition.end),
            or_dash(partition.lag),
            or_dash(partition.expires_in_ms.map(rounded)),
        ]
    })
}

fn time_left_ms(topic: &TopicStatus) -> Option<i64> {
    let partitions = topic.partitions.iter();
    partitions
        .filter_map(|partition| partition.expires_in_ms)
        .min()
}

/// The lag that a mirror has saved at `time_ms`, which is 0 if none has.
pub fn reported_lag(lag: i64, time_ms: i64) -> String {
    if time_ms == 0 {
        "unknown".to_owned()
    } else {
        format!("{lag} ({})", ago(time_ms))
    }
}
