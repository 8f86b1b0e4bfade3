//! `trialog mirror verify`: compares the records of both clusters.

use serde::Serialize;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::counted;
use trialog_transfer::Pattern;
use trialog_transfer::mirror::{self, PartitionVerdict};

use crate::transfer::cluster::{Cluster, Source};
use crate::transfer::flags::{Common, selection};
use crate::transfer::metrics::Family;
use crate::transfer::session::{MetricsFlag, Session};
use crate::transfer::text::Text;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Compare the topics whose entire name matches this regular expression, also promoted ones.
    /// Repeatable. Default: all mirrored topics.
    #[arg(long, value_name = "PATTERN")]
    topics: Vec<Pattern>,
    #[command(flatten)]
    metrics: MetricsFlag,
}

#[derive(Serialize)]
struct Report {
    partitions: Vec<PartitionVerdict>,
}

pub fn run(args: &Args, target: &Cluster, common: &Common) -> Result<(), Failure> {
    let source = args.source.load()?;
    let session = Session::command(common);
    session.serve_metrics(&args.metrics, Family::Verify)?;
    let partitions = mirror::verify(
        source.connect(&session)?,
        target.connect(&session)?,
        &selection(&args.topics, &[]),
        &session.observer(),
    )?;
    let report = Report { partitions };
    session.print(&report, Report::text)?;
    match report.differences().count() {
        0 => Ok(()),
        count => Err(Failure::failed(format_args!(
            "the clusters differ in {}. If the source is right and the topic is not promoted yet, delete it here, and the mirror copies it again.",
            counted(count, "partition")
        ))),
    }
}

impl Report {
    fn differences(&self) -> impl Iterator<Item = String> {
        self.partitions.iter().filter_map(|verdict| {
            let difference = verdict.difference.as_ref()?;
            Some(format!(
                "{}-{}: {difference}.",
                verdict.topic, verdict.partition
            ))
        })
    }

    fn text(&self) -> Text {
        let mut text = Text::default();
        let topics = self.partitions.chunk_by(|a, b| a.topic == b.topic);
        text.table(
            ["topic", "partitions", "equal records", "lag"],
            topics.map(topic_row),
        );
        if self.differences().next().is_none() {
            text.paragraph(format_args!(
                "Found no difference in the copied records of {}.",
                counted(self.partitions.len(), "partition")
            ));
        }
        text.list(
            "The first difference in each partition:",
            self.differences(),
        );
        let uncompared = lag(&self.partitions);
        if uncompared > 0 {
            text.paragraph(format_args!(
                "Later offsets of the source that are not copied, and were not compared: {uncompared}."
            ));
        }
        text
    }
}

fn topic_row(partitions: &[PartitionVerdict]) -> [String; 4] {
    let records: u64 = partitions.iter().map(|verdict| verdict.records).sum();
    [
        partitions[0].topic.clone(),
        partitions.len().to_string(),
        records.to_string(),
        lag(partitions).to_string(),
    ]
}

fn lag(partitions: &[PartitionVerdict]) -> i64 {
    let lags = partitions.iter().map(|verdict| verdict.lag);
    lags.fold(0, i64::saturating_add)
}
