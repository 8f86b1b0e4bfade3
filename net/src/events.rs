//! What the core tells, as lines for the operator.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, error, info, trace, warn};
use trialog_core::event::{Event, Level};
use trialog_core::ids::ConnId;
use trialog_core::io::CloseWhy;

/// Lines about one kind of [`Nuisance`] come no closer together.
const NUISANCE_PAUSE: Duration = Duration::from_secs(1);

/// Stands for the address of a peer that has already disconnected.
pub(crate) const UNKNOWN_PEER: &str = "a disconnected peer";

/// What anybody who reaches a listener can cause as often as they like: whoever floods a listener does not flood the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Nuisance {
    /// A connection is one too many.
    Refused,
    /// A connection could not be accepted.
    NotAccepted,
    /// Another node cannot be resolved or reached.
    Unreachable,
    /// A frame's length is negative or above the limit.
    FrameLimit,
    /// A frame came too slowly while others waited for its memory.
    SlowFrame,
    /// [`CloseWhy::Malformed`]
    Malformed,
    /// [`CloseWhy::Unsupported`]
    Unsupported,
    /// [`CloseWhy::Stalled`]
    Stalled,
}

/// Writes the log, and remembers what it leaves out.
#[derive(Default)]
pub struct Teller {
    nuisances: BTreeMap<Nuisance, Seldom>,
}

impl Teller {
    /// Writes one event to the log. `peer` gives the remote address of a connection.
    pub fn tell<'a>(&mut self, event: &Event, peer: impl FnOnce(ConnId) -> Option<&'a str>) {
        match event {
            Event::Mark(mark) => trace!(?mark, "mark"),
            Event::RequestCompleted(_) | Event::Traffic { .. } | Event::TrafficFailed { .. } => {}
            Event::Cluster(_) | Event::Group(..) | Event::PropertyIgnored { .. } => debug!(?event),
            Event::Ready { partitions } => info!("Ready: {partitions} partition logs are open."),
            Event::ConnectionClosed { conn, why } => {
                self.closed(*conn, peer(*conn).unwrap_or(UNKNOWN_PEER), why)
            }
            Event::LogOpened {
                log,
                start,
                end,
                recovered,
            } => {
                let how = if *recovered {
                    "after recovery"
                } else {
                    "without recovery"
                };
                debug!("Loaded partition {log}, offsets {start} to {end}, {how}.");
            }
            Event::TailCut { log, end, bytes } => warn!(
                "Truncated partition {log} to offset {end}, removing {bytes} bytes of incomplete writes after an unclean shutdown. They were never acknowledged as durable, so no action is needed."
            ),
            Event::PartitionOffline { log, message } => {
                error!("Partition {log} is offline: {message}");
            }
            Event::DirectoryFailed { path, message } => {
                error!(
                    "Log directory {path} failed, and all its partitions are offline: {message}"
                );
            }
            Event::Note { level, message } => match level {
                Level::Debug => debug!("{message}"),
                Level::Info => info!("{message}"),
                Level::Warn => warn!("{message}"),
                Level::Error => error!("{message}"),
            },
            Event::Stopping => {
                info!("Stopping: completing in-flight requests and syncing the logs.")
            }
        }
    }

    /// Writes a warning, unless one of its kind has just been written.
    pub fn nuisance(&mut self, kind: Nuisance, line: Arguments<'_>) {
        match self.nuisances.entry(kind).or_default().turn(Instant::now()) {
            Some(0) => warn!("{line}"),
            Some(n) => warn!("{line} Similar warnings suppressed: {n}."),
            None => {}
        }
    }

    fn closed(&mut self, conn: ConnId, peer: &str, why: &CloseWhy) {
        match why {
            CloseWhy::Malformed(what) => self.nuisance(
                Nuisance::Malformed,
                format_args!("Closed connection {conn} with {peer}: its request could not be decoded: {what}. Check that the peer is a Kafka client with security.protocol=PLAINTEXT."),
            ),
            CloseWhy::Unsupported { key, version } => self.nuisance(
                Nuisance::Unsupported,
                format_args!("Closed connection {conn} with {peer}: this listener does not support API key {key} version {version}. Check the port that the client uses, and docs/compatibility.md for the supported APIs."),
            ),
            CloseWhy::Stalled => self.nuisance(
                Nuisance::Stalled,
                format_args!("Closed connection {conn} with {peer}: the client does not read its responses. Check whether it hangs or is overloaded."),
            ),
            CloseWhy::TooManyConnections { of: Some(address), limit } => self.nuisance(
                Nuisance::Refused,
                format_args!("Closed connection {conn} with {peer}: {address} reached its limit of {limit} connections. Raise max.connections.per.ip or max.connections.per.ip.overrides, or close idle clients."),
            ),
            CloseWhy::TooManyConnections { of: None, limit } => self.nuisance(
                Nuisance::Refused,
                format_args!("Closed connection {conn} with {peer}: the limit of {limit} connections is reached. Raise max.connections, or close idle clients."),
            ),
            CloseWhy::Idle
            | CloseWhy::Shutdown
            | CloseWhy::AcksZeroFailed
            | CloseWhy::NewController
            | CloseWhy::Done => {
                debug!(?why, "Closed connection {conn} with {peer}.");
            }
        }
    }
}

/// What is told once in a [`NUISANCE_PAUSE`] at most.
#[derive(Default)]
struct Seldom {
    told_at: Option<Instant>,
    untold: u64,
}

impl Seldom {
    /// If this one is to be told: how many before it were not.
    fn turn(&mut self, now: Instant) -> Option<u64> {
        if self.told_at.is_some_and(|at| now - at < NUISANCE_PAUSE) {
            self.untold += 1;
            return None;
        }
        self.told_at = Some(now);
        Some(std::mem::take(&mut self.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_a_line_a_second_that_counts_the_rest() {
        let (mut seldom, begin) = (Seldom::default(), Instant::now());
        let told: Vec<_> = (0..2_500)
            .filter_map(|ms| seldom.turn(begin + Duration::from_millis(ms)))
            .collect();
        assert_eq!(told, [0, 999, 999]);
    }
}
