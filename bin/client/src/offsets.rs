//! Positions in a partition, as users write them, and their lookup with ListOffsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::{ListOffsetsRequest, ListOffsetsResponse};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{Offsets, TopicPartition, by_topic};

/// The ListOffsets timestamp for the log start offset.
pub const EARLIEST: i64 = -2;
/// The ListOffsets timestamp for the high watermark, or the last stable offset.
pub const LATEST: i64 = -1;
/// The years 1973 to 5138, in milliseconds since the epoch.
const PLAUSIBLE_MS: Range<i64> = 100_000_000_000..100_000_000_000_000;

/// Whether records of open and aborted transactions are visible (KIP-98).
#[derive(Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Isolation {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

/// A position that applies to each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Position {
    Start,
    End,
    Offset(i64),
    BeforeEnd(i64),
    /// This many offsets after the current position.
    Ahead(i64),
    /// The first record at or after this time, in milliseconds since the epoch.
    Time(i64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Position, String> {
        let position = match (text, text.split_at_checked(1)) {
            ("start" | "earliest" | "beginning", _) => Some(Position::Start),
            ("end" | "latest", _) => Some(Position::End),
            (_, Some(("@", time))) => match parse_number(time) {
                Some(number) => Some(Position::Time(check_milliseconds(number)?)),
                None => parse_time(time).map(Position::Time),
            },
            (_, Some(("-", count))) => parse_number(count).map(Position::BeforeEnd),
            (_, Some(("+", count))) => parse_number(count).map(Position::Ahead),
            _ => parse_number(text).map(Position::Offset),
        };
        position.ok_or_else(|| "expected start, end, an offset, +N (ahead), -N (before the end), or a time: @1767225600000, @2026-01-01T00:00:00Z, @-15m".to_owned())
    }
}

/// Parses digits without a sign.
pub fn parse_number(text: &str) -> Option<i64> {
    let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
    text.parse().ok().filter(|_| is_unsigned)
}

/// A time in the wrong unit would silently select the start or the end of every partition.
fn check_milliseconds(number: i64) -> std::result::Result<i64, String> {
    const DATE: &str = "a date such as @2026-01-01T12:00:00Z";
    if (1..PLAUSIBLE_MS.start).contains(&number) {
        return Err(format!(
            "{number} looks like seconds, but a time is in milliseconds. Write @{number}000, or {DATE}"
        ));
    }
    if number >= PLAUSIBLE_MS.end {
        return Err(format!(
            "{number} looks like microseconds or nanoseconds, but a time is in milliseconds. Write 13 digits, or {DATE}"
        ));
    }
    Ok(number)
}

fn parse_time(text: &str) -> Option<i64> {
    if let Some(age) = text.strip_prefix('-') {
        return SystemTime::now()
            .checked_sub(humantime::parse_duration(age).ok()?)
            .map(epoch_ms);
    }
    // After a fraction of a second, the parser would ignore a time zone.
    if text.contains('+') && !text.ends_with("+00:00") {
        return None;
    }
    let date_time = humantime::parse_rfc3339_weak(text)
        .or_else(|_| humantime::parse_rfc3339(&format!("{text}T00:00:00Z")));
    date_time.ok().map(epoch_ms)
}

/// Milliseconds since the epoch; 0 for earlier times.
pub fn epoch_ms(time: SystemTime) -> i64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}

/// The offset of `position` in each partition, clamped to the partition's start and end.
///
/// [`Position::Ahead`] counts from `current`, or from the start of a partition that it lacks.
pub fn resolve(
    client: &mut Client,
    partitions: &[TopicPartition],
    position: Position,
    current: &Offsets,
    isolation: Isolation,
) -> Result<Offsets> {
    let mut list = |timestamp| {
        let mut found = Offsets::new();
        client
            .retry(|client| list_missing(client, partitions, timestamp, isolation, &mut found))
            .map(|()| found)
    };
    // The end is read first, so that a record that arrives between the two lookups is not skipped.
    let (mut offsets, lower) = match position {
        Position::Start => return list(EARLIEST),
        Position::End => return list(LATEST),
        Position::Time(time) => (list(LATEST)?, list(time)?),
        Position::Offset(_) | Position::BeforeEnd(_) | Position::Ahead(_) => {
            (list(LATEST)?, list(EARLIEST)?)
        }
    };
    for (partition, offset) in &mut offsets {
        let (lower, end) = (lower[partition], *offset);
        *offset = match position {
            Position::Offset(requested) => requested.min(end).max(lower),
            Position::BeforeEnd(count) => end.saturating_sub(count).max(lower),
            Position::Ahead(count) => {
                let base = current.get(partition).copied().unwrap_or(lower);
                base.saturating_add(count).min(end).max(lower)
            }
            _ if lower < 0 => end,
            _ => lower,
        };
    }
    Ok(offsets)
}

/// The offsets at `timestamp` for a report. Omits partitions whose leader is missing or unreachable.
pub fn list_available(
    client: &mut Client,
    partitions: &[TopicPartition],
    timestamp: i64,
) -> Offsets {
    list_isolated(client, partitions, timestamp, Isolation::ReadUncommitted)
}

/// The last stable offsets for a report, with the same omissions as [`list_available`].
pub fn list_stable(client: &mut Client, partitions: &[TopicPartition]) -> Offsets {
    list_isolated(client, partitions, LATEST, Isolation::ReadCommitted)
}

fn list_isolated(
    client: &mut Client,
    partitions: &[TopicPartition],
    timestamp: i64,
    isolation: Isolation,
) -> Offsets {
    let mut found = Offsets::new();
    // Only an error from a live broker is worth waiting for: it is about to lead, or knows the new leader.
    let _ = client.retry(|client| {
        list_missing(client, partitions, timestamp, isolation, &mut found).map_err(|error| Error {
            is_retriable: error.code.is_retriable(),
            ..error
        })
    });
    found
}

/// Makes one attempt to read the offset at `timestamp` of each partition, from all leaders at once.
/// The results are in the same order.
pub fn list_each(
    client: &mut Client,
    partitions: &[TopicPartition],
    timestamp: i64,
) -> Vec<Result<i64>> {
    let routes = client.route(partitions.to_vec());
    let by_leader = routes
        .as_ref()
        .map(|routes| routes.by_leader.clone())
        .unwrap_or_default();
    let requests = by_leader.iter().map(|(broker, led)| {
        (
            broker.clone(),
            request(client, led, timestamp, Isolation::ReadUncommitted),
        )
    });
    let requests = requests.collect();
    let mut results = BTreeMap::new();
    for (led, response) in by_leader.values().zip(client.call_each(&requests)) {
        match response {
            Ok(response) => results.extend(results_of(&response).map(|(partition, result)| {
                (partition, result.map_err(|error| client.explain(error)))
            })),
            Err(error) => results.extend(
                led.iter()
                    .map(|partition| (partition.clone(), Err(Error::retriable(&error.message)))),
            ),
        }
    }
    let results = Vec::from_iter(partitions.iter().map(|partition| {
        match (results.remove(partition), &routes) {
            (Some(Ok(..0)), _) => Err(Error::retriable(format_args!(
                "{partition} has no offsets yet"
            ))),
            (Some(result), _) => result,
            (None, Err(error)) => Err(Error::retriable(&error.message)),
            (None, Ok(_)) => Err(Error::retriable(format_args!(
                "partition {partition} has no leader"
            ))),
        }
    }));
    if results.iter().any(Result::is_err) {
        client.reset_routes();
    }
    results
}

fn request(
    client: &Client,
    partitions: &[TopicPartition],
    timestamp: i64,
    isolation: Isolation,
) -> ListOffsetsRequest {
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation as i8,
        timeout_ms: client.broker_timeout_ms(),
        topics: by_topic(
            partitions,
            |partition| ListOffsetsPartition {
                partition_index: partition.index,
                timestamp,
                ..Default::default()
            },
            |name, partitions| ListOffsetsTopic {
                name,
                partitions,
                ..Default::default()
            },
        ),
        ..Default::default()
    }
}

fn results_of(
    response: &ListOffsetsResponse,
) -> impl Iterator<Item = (TopicPartition, Result<i64>)> {
    response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let partition = TopicPartition::new(&topic.name, result.partition_index);
            let checked = Error::check(
                result.error_code,
                None,
                format_args!("list the offsets of {partition}"),
            );
            (partition, checked.map(|()| result.offset))
        })
    })
}

/// Makes one attempt to look up the partitions that `found` lacks.
fn list_missing(
    client: &mut Client,
    partitions: &[TopicPartition],
    timestamp: i64,
    isolation: Isolation,
    found: &mut Offsets,
) -> Result<()> {
    let missing: Vec<_> = partitions
        .iter()
        .filter(|partition| !found.contains_key(partition))
        .cloned()
        .collect();
    let routes = client.route(missing)?;
    let mut failure = routes.error;
    for (broker, led) in &routes.by_leader {
        let request = request(client, led, timestamp, isolation);
        let response = match client.call(broker, &request) {
            Ok(response) => response,
            Err(error) => {
                failure = Some(error);
                continue;
            }
        };
        let mut results = BTreeMap::from_iter(results_of(&response));
        for partition in led {
            match results
                .remove(partition)
                .ok_or_else(|| Error::omitted(partition))?
            {
                Ok(offset) => drop(found.insert(partition.clone(), offset)),
                Err(error) => failure = Some(error),
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_parsed() {
        let new_year = Position::Time(1_767_225_600_000);
        for (text, expected) in [
            ("end", Position::End),
            ("7", Position::Offset(7)),
            ("-7", Position::BeforeEnd(7)),
            ("+7", Position::Ahead(7)),
            ("@0", Position::Time(0)),
            ("@1767225600000", new_year),
            ("@2026-01-01", new_year),
            ("@2026-01-01T00:00:00Z", new_year),
            ("@-999years", Position::Time(0)),
        ] {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
        for text in [
            "",
            "@",
            "--1",
            "-+1",
            "++1",
            "@+1767225600000",
            "@1767225600",
            "@20260101",
            "@1767225600000000",
            "@-1",
            "é",
            "9223372036854775808",
            "@2026-01-01T00:00:00+02:00",
            "@2026-01-01T00:00:00.5+02:00",
        ] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
