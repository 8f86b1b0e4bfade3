//! `trialog top`: the busiest clients, partitions and groups of a cluster.
//!
//! `sample` reads totals and offsets, `traffic` and `groups` compare two samples, `text` lays the
//! result out, and `terminal` shows it. The command changes nothing in the cluster.

mod arrivals;
mod groups;
mod sample;
mod terminal;
mod text;
mod traffic;

use std::io::{self, IsTerminal};
use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use serde::Serialize;
use trialog_client::{Client, Error};
use trialog_terminal::exit::Failure;
use trialog_terminal::output::some_of;

use crate::lag::{self, StuckAfter};
use crate::options::Options;
use groups::{GroupRow, GroupWatch};
use sample::Sample;
use terminal::Terminal;
use text::Size;
use traffic::{ClientRow, PartitionRow};

/// The rows of each table in a sample that is printed as text.
const TEXT_ROWS: usize = 20;
/// The screen reports a frame or a response that is this late.
const LATE: Duration = Duration::from_secs(1);

/// The arguments of `trialog top`.
#[derive(clap::Args)]
pub struct Args {
    /// The time between two refreshes, over which rates are measured.
    #[arg(short, long, value_name = "DURATION", default_value = "2s", value_parser = interval)]
    interval: Duration,
    /// The most rows of each table. Default: what fits the terminal, 20 without one, and all in JSON.
    #[arg(short = 'n', long, value_name = "N")]
    rows: Option<usize>,
    /// Print one sample, also on a terminal.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    stuck_after: StuckAfter,
    #[command(flatten)]
    options: Options,
}

/// What the cluster has done in one interval. Each table begins with its most notable row.
#[derive(Serialize)]
struct Frame {
    time: String,
    brokers: usize,
    /// `None` if no broker reports its clients.
    clients: Option<Vec<ClientRow>>,
    partitions: Vec<PartitionRow>,
    groups: Vec<GroupRow>,
    /// What is missing, and why.
    notes: Vec<String>,
}

/// The state between two frames.
struct Monitor {
    client: Client,
    interval: Duration,
    previous: Sample,
    groups: GroupWatch,
}

/// Runs `trialog top`.
pub fn run(args: &Args) -> Result<(), Failure> {
    let client = args.options.connect()?;
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    if args.options.json || args.once || is_dumb || !io::stdout().is_terminal() {
        print_once(client, args)
    } else {
        refresh(client, args)
    }
}

fn print_once(client: Client, args: &Args) -> Result<(), Failure> {
    let mut monitor = Monitor::start(client, args.interval, args.stuck_after.time)?;
    monitor.wait();
    let sample = monitor.client.retry(Sample::read)?;
    let mut frame = monitor.frame(sample);
    if let Some(rows) = args.rows.filter(|_| args.options.json) {
        frame.clients.iter_mut().for_each(|all| all.truncate(rows));
        frame.partitions.truncate(rows);
        frame.groups.truncate(rows);
    }
    let size = Size {
        columns: terminal::size().map_or(usize::MAX, |size| size.columns),
        lines: usize::MAX,
    };
    let rows = args.rows.unwrap_or(TEXT_ROWS);
    args.options
        .print(&frame, |frame| text::lines(frame, size, rows).join("\n"))
}

/// Runs until the user quits, also while the cluster is down. Another thread reads the cluster, so
/// that the screen can say what that thread waits for.
fn refresh(client: Client, args: &Args) -> Result<(), Failure> {
    let terminal = Terminal::open()?;
    let awaited = client.awaited_broker();
    let (interval, stuck_after) = (args.interval, args.stuck_after.time);
    let (sender, frames) = mpsc::sync_channel(0);
    let reader = thread::spawn(move || {
        Monitor::start(client, interval, stuck_after).map(|monitor| monitor.send_frames(&sender))
    });
    let (mut latest, mut received_at) = (None, Instant::now());
    loop {
        let age = received_at.elapsed();
        let delay = (age > interval + LATE).then(|| {
            let broker = awaited.slower_than(LATE);
            let broker = broker.as_deref().unwrap_or("the cluster");
            format!(
                "Waiting for {broker}. No refresh for {}s; press q to quit.",
                age.as_secs()
            )
        });
        terminal.draw(|size| screen(delay.as_deref(), latest.as_ref(), size, args.rows))?;
        match frames.recv_timeout(LATE) {
            Ok(frame) => (latest, received_at) = (Some(frame), Instant::now()),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                return Ok(reader.join().unwrap_or_else(|panic| resume_unwind(panic))?);
            }
        }
    }
}

/// The note about a `delay`, above the `latest` frame or the reason why there is none.
fn screen(
    delay: Option<&str>,
    latest: Option<&Result<Frame, Error>>,
    mut size: Size,
    rows: Option<usize>,
) -> Vec<String> {
    let mut lines = delay.map_or_else(Vec::new, |note| text::wrapped(note, size.columns));
    size.lines = size.lines.saturating_sub(lines.len());
    lines.extend(match latest {
        None => text::wrapped("Measuring. Press q to quit.", size.columns),
        Some(Ok(frame)) => text::lines(frame, size, rows.unwrap_or(usize::MAX)),
        Some(Err(error)) => {
            let note = format!("{}. Trying again; press q to quit.", error.message);
            text::wrapped(&note, size.columns)
        }
    });
    lines
}

impl Monitor {
    /// Reads the first sample.
    fn start(
        mut client: Client,
        interval: Duration,
        stuck_after: Duration,
    ) -> Result<Monitor, Error> {
        Ok(Monitor {
            previous: client.retry(Sample::read)?,
            client,
            interval,
            groups: GroupWatch::new(stuck_after),
        })
    }

    /// Returns once the receiver is gone.
    fn send_frames(mut self, sender: &SyncSender<Result<Frame, Error>>) {
        loop {
            self.wait();
            let frame = Sample::read(&mut self.client).map(|sample| self.frame(sample));
            if sender.send(frame).is_err() {
                return;
            }
        }
    }

    /// A slow cluster gets a pause as well.
    fn wait(&self) {
        let remaining = self.interval.saturating_sub(self.previous.time.elapsed());
        thread::sleep(remaining.max(self.interval / 2));
    }

    fn frame(&mut self, sample: Sample) -> Frame {
        let own_fetches = std::mem::take(&mut self.groups.lookahead.fetches);
        let mut frame = Frame {
            time: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
            brokers: sample.brokers,
            clients: traffic::clients(&self.previous, &sample),
            partitions: traffic::partitions(&self.previous, &sample, &own_fetches),
            groups: (self.client).once(|client| self.groups.rows(client, &self.previous, &sample)),
            notes: sample.notes.clone(),
        };
        let denied = Vec::from_iter(&self.groups.lookahead.denied);
        if !denied.is_empty() {
            frame.notes.push(format!(
                "Lag in seconds and stuck groups need Read on the topic: {}.",
                some_of(&denied)
            ));
        }
        if frame.groups.iter().any(|group| group.stuck_without_commit) {
            frame.notes.push(format!(
                "STUCK? has no commit in those partitions. {}",
                lag::NO_COMMIT_CAVEAT
            ));
        }
        self.previous = sample;
        frame
    }
}

/// A broker may forget a client after two idle minutes.
fn interval(text: &str) -> Result<Duration, &'static str> {
    let range = Duration::from_millis(100)..=Duration::from_secs(60);
    let interval = humantime::parse_duration(text).ok();
    interval
        .filter(|interval| range.contains(interval))
        .ok_or("expected a duration from 100ms to 1m, such as 5s")
}

/// `count` in `time`, to a hundredth.
fn per_second(count: u64, time: Duration) -> f64 {
    (100.0 * count as f64 / time.as_secs_f64().max(0.001)).round() / 100.0
}
