//! The output of `trialog sim replay`, for simulations and recordings alike: filtered events, or the state at one time.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, BufWriter, Stdout, Write};
use std::time::Duration;

use trialog_base::escape;
use trialog_sim::trace::{Event, Filter, Rank, Snapshot};
use trialog_terminal::exit::{self, Failure};

/// The options that select what a replay prints.
#[derive(clap::Args, Default, PartialEq)]
#[command(next_help_heading = "Output")]
pub struct Selection {
    /// Only the events of these nodes.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    node: Vec<i32>,
    /// Only the events of these partitions, and faults and restarts. The quorum's is __cluster_metadata-0.
    #[arg(long, value_name = "TOPIC-INDEX", value_delimiter = ',')]
    partition: Vec<String>,
    /// Only the events of this group, and faults and restarts. Can be repeated.
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Only events from this time on, such as 12.5s or 800ms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<u64>,
    /// Only events up to this time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<u64>,
    /// Which events to print. The default with a filter or --json is `messages`.
    #[arg(long)]
    detail: Option<Detail>,
    /// Print the state of the nodes at this time instead of events.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with_all = ["from", "to", "detail"])]
    at: Option<u64>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Detail {
    /// Faults, restarts, and changes of leaders, ISRs and groups.
    Changes,
    /// Also requests, responses, appends and syncs.
    Messages,
    /// Also every raw input and effect of each node.
    Io,
}

/// Nanoseconds. A bare number is in seconds, as the event log prints it.
fn time(text: &str) -> Result<u64, String> {
    if text.starts_with('+') {
        return Err("a time counts from the start of the run, so it has no sign".to_owned());
    }
    let duration = humantime::parse_duration(text).ok().or_else(|| {
        Duration::try_from_secs_f64(
            text.strip_suffix('s')
                .unwrap_or(text)
                .trim_end()
                .parse()
                .ok()?,
        )
        .ok()
    });
    let nanos = duration.and_then(|duration| u64::try_from(duration.as_nanos()).ok());
    nanos.ok_or_else(|| "expected a time since the start, such as 12.5s, 800ms or 2m".to_owned())
}

impl Selection {
    /// Whether the user gave any of these options.
    pub fn is_given(&self) -> bool {
        *self != Selection::default()
    }

    /// The lowest rank to print.
    pub fn rank(&self) -> Rank {
        match self.detail {
            Some(Detail::Changes) => Rank::Change,
            Some(Detail::Messages) => Rank::Idle,
            None if self.is_given() => Rank::Idle,
            Some(Detail::Io) | None => Rank::Io,
        }
    }
}

/// Writes the selected events of one run or recording to stdout as they come.
pub struct Printer<'a> {
    selection: &'a Selection,
    filter: Filter,
    snapshot: Option<Snapshot>,
    out: BufWriter<Stdout>,
    /// The first write error ends the output.
    written: io::Result<()>,
    seen: Seen,
}

/// The values that occurred in the events, to point out an option that matches nothing.
#[derive(Default)]
struct Seen {
    nodes: BTreeSet<i32>,
    partitions: BTreeSet<String>,
    groups: BTreeSet<String>,
    end_ns: u64,
}

impl Printer<'_> {
    /// Fails if the selected time is empty.
    pub fn new(selection: &Selection) -> Result<Printer<'_>, Failure> {
        let time = selection.from.unwrap_or(0)..=selection.to.unwrap_or(u64::MAX);
        if time.is_empty() {
            return Err(Failure::usage("--from is later than --to"));
        }
        Ok(Printer {
            selection,
            filter: Filter {
                nodes: selection.node.clone(),
                partitions: selection.partition.clone(),
                groups: selection.group.clone(),
                time,
                detail: selection.rank(),
            },
            snapshot: selection.at.map(Snapshot::new),
            out: BufWriter::new(io::stdout()),
            written: Ok(()),
            seen: Seen::default(),
        })
    }

    /// Whether the event can affect the output.
    pub fn needs(&self, event: &Event) -> bool {
        self.snapshot.is_some() || self.filter.matches(event)
    }

    /// Prints the selected events, or applies them to the state.
    pub fn print(&mut self, events: Vec<Event>) {
        for event in events {
            match &mut self.snapshot {
                Some(snapshot) => snapshot.apply(&event),
                None if self.written.is_err() || !self.filter.matches(&event) => {}
                None if self.selection.json => self.line(event.json()),
                None => self.line(&event),
            }
            self.seen.end_ns = event.at_ns;
            self.seen.nodes.extend(event.node);
            self.seen.partitions.extend(event.partition);
            self.seen.groups.extend(event.group);
        }
    }

    /// Passes the buffered lines to stdout.
    pub fn flush(&mut self) {
        if self.written.is_ok() {
            self.written = self.out.flush();
        }
    }

    /// Prints the state if `--at` requested it, and then the last line in one of its two forms.
    pub fn finish(mut self, text: &str, json: &serde_json::Value) -> Result<(), Failure> {
        if let Some(mut snapshot) = self.snapshot.take() {
            snapshot.restrict(&self.filter);
            match self.selection.json {
                true => self.line(serde_json::to_string(&snapshot).map_err(Failure::failed)?),
                false => self.line(snapshot.lines().join("\n")),
            }
        }
        match self.selection.json {
            true => self.line(json),
            false => self.line(text),
        }
        self.flush();
        self.written.map_err(|error| exit::unwritten(&error))?;
        warn_of_unknown("node", &self.filter.nodes, &self.seen.nodes);
        warn_of_unknown("partition", &self.filter.partitions, &self.seen.partitions);
        warn_of_unknown("group", &self.filter.groups, &self.seen.groups);
        if self.selection.at.or(self.selection.from) > Some(self.seen.end_ns) {
            exit::say(format_args!(
                "the last event is at {:?}",
                Duration::from_nanos(self.seen.end_ns)
            ));
        }
        Ok(())
    }

    fn line(&mut self, line: impl Display) {
        if self.written.is_ok() {
            self.written = writeln!(self.out, "{}", escape::output(&line.to_string()));
        }
    }
}

fn warn_of_unknown<T: Ord + std::fmt::Debug>(what: &str, requested: &[T], seen: &BTreeSet<T>) {
    for unknown in requested.iter().filter(|name| !seen.contains(name)) {
        // Internal topics sort first.
        let examples: Vec<&T> = seen.iter().skip(seen.len().saturating_sub(12)).collect();
        exit::say(format_args!(
            "no event has the {what} {unknown:?}; some have {examples:?}"
        ));
    }
}
