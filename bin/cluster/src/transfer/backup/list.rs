//! `trialog backup list`: the points of a backup, and the details of one.

use serde::Serialize;
use trialog_objects::bucket::Access;
use trialog_terminal::exit::Failure;
use trialog_terminal::output::{counted, table};
use trialog_transfer::backup::{self, Choice, Ended, Summary};

use crate::transfer::failure;
use crate::transfer::flags::Common;
use crate::transfer::location::{Location, NO_BACKUP};
use crate::transfer::point::{self, When};
use crate::transfer::session::Session;
use crate::transfer::text::{Text, offset_count};
use crate::transfer::time::{ago, utc};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    when: When,
    /// How many points to show.
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

#[derive(Default, Serialize)]
struct Report {
    /// These three describe the entire backup.
    count: usize,
    first: Option<u64>,
    last: Option<u64>,
    /// Oldest first.
    points: Vec<Summary>,
    errors: Vec<String>,
}

pub fn run(args: &Args, common: &Common) -> Result<(), Failure> {
    let session = Session::command(common);
    let mut store = args.location.open(Access::Read, &session)?;
    let choice = args.when.choice();
    let (numbers, results) =
        backup::list(&mut store, choice, args.limit as usize).map_err(failure)?;
    let mut report = Report {
        count: numbers.len(),
        first: numbers.first().copied(),
        last: numbers.last().copied(),
        ..Report::default()
    };
    for result in results {
        match result {
            Ok(summary) => report.points.push(summary),
            Err(error) => report.errors.push(error.message),
        }
    }
    if let Choice::Number(number) = choice
        && !numbers.contains(&number)
    {
        report
            .errors
            .push(format!("the backup has no point {number}"));
    }
    session.print(&report, |report| report.text(choice))?;
    if numbers.is_empty() {
        Err(Failure::failed(NO_BACKUP))
    } else if !report.errors.is_empty() {
        Err(Failure::failed(format_args!(
            "{} cannot be read. Check another one with `trialog backup verify --point NUMBER`.",
            counted(report.errors.len(), "point")
        )))
    } else if report.points.is_empty() {
        Err(Failure::failed(
            "the backup has no point from before that time. Pass a later one to --at.",
        ))
    } else {
        Ok(())
    }
}

impl Report {
    fn text(&self, choice: Choice) -> Text {
        let mut text = Text::default();
        let count = counted(self.count, "point");
        match self.first.zip(self.last).filter(|_| self.count > 1) {
            Some((first, last)) => {
                text.paragraph(format_args!("Found {count}, from {first} to {last}."))
            }
            None => text.paragraph(format_args!("Found {count}.")),
        }
        if !self.points.is_empty() {
            let header = [
                "point", "time", "written", "state", "topics", "groups", "holes",
            ];
            text.escaped_paragraph(&table(header, self.points.iter().map(row)));
        }
        if self.points.iter().any(|point| point.cut_ms.is_none()) {
            text.paragraph("A backup that is behind writes incomplete points. A restore uses one only with --point and --allow-incomplete.");
        }
        if let Some(chosen) = self.chosen(choice) {
            point::describe(&mut text, chosen);
            if choice != Choice::Newest {
                let rows = chosen.topics.iter().map(|(name, partitions)| {
                    [
                        name.clone(),
                        partitions.len().to_string(),
                        offset_count(partitions),
                    ]
                });
                text.table(["topic", "partitions", "offsets"], rows);
            }
        }
        if let Some(newest) = self.points.last() {
            let lines = newest
                .ended
                .iter()
                .rev()
                .map(|ended| self.ended_line(ended));
            text.list("These topics have lost records at the source:", lines);
        }
        text.list("Errors:", self.errors.iter());
        text
    }

    /// The point that a restore would use. If that is older than the list: the last one listed.
    fn chosen(&self, choice: Choice) -> Option<&Summary> {
        let mut points = self.points.iter();
        match choice {
            Choice::Number(number) => points.find(|point| point.point == number),
            Choice::Newest | Choice::At(_) => points
                .rfind(|point| point.cut_ms.is_some())
                .or(self.points.last()),
        }
    }

    fn ended_line(&self, ended: &Ended) -> String {
        let number = ended.last_point;
        let advice = if Some(number) < self.first {
            format!("Its last point, {number}, has expired")
        } else {
            format!("For its earlier records, restore with --point {number}")
        };
        format!(
            "{} was {} {}. {advice}.",
            ended.topic,
            ended.cause,
            ago(ended.time_ms)
        )
    }
}

fn row(point: &Summary) -> [String; 7] {
    let state = if point.is_complete {
        "complete"
    } else if point.cut_ms.is_some() {
        "partial"
    } else {
        "incomplete"
    };
    [
        point.point.to_string(),
        utc(point.written_ms),
        ago(point.written_ms),
        state.to_owned(),
        point.topics.len().to_string(),
        point.groups.to_string(),
        point.holes.len().to_string(),
    ]
}
