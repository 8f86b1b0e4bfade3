//! Times and durations, as operators write and read them. A time is in ms since the epoch.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use trialog_client::offsets::{Position, epoch_ms, parse_number};

const HOUR_SECONDS: u64 = 3600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;
const DAY: Duration = Duration::from_secs(DAY_SECONDS);
const CENTURY: Duration = Duration::from_secs(36_525 * DAY_SECONDS);
/// The end of the year 9999, and of RFC 3339.
const TIME_MAX_MS: i64 = 253_402_300_799_999;

pub fn now_ms() -> i64 {
    epoch_ms(SystemTime::now())
}

/// With its milliseconds, so that `--at` with the time of a point chooses that point.
pub fn utc(time_ms: i64) -> String {
    let elapsed = Duration::from_millis(time_ms.clamp(0, TIME_MAX_MS).unsigned_abs());
    humantime::format_rfc3339_millis(UNIX_EPOCH + elapsed).to_string()
}

/// A duration in at most two units: `45s`, `2h 5m`.
pub fn rounded(duration_ms: i64) -> String {
    let seconds = duration_ms.max(0).unsigned_abs() / 1000;
    let minutes = seconds / 60;
    let hours = minutes / 60;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..HOUR_SECONDS => format!("{minutes}m {}s", seconds % 60),
        HOUR_SECONDS..DAY_SECONDS => format!("{hours}h {}m", minutes % 60),
        _ => format!("{}d {}h", hours / 24, hours % 24),
    }
}

/// `2h 5m ago`.
pub fn ago(time_ms: i64) -> String {
    format!("{} ago", rounded(now_ms().saturating_sub(time_ms)))
}

/// Parses the times of `consume --offset @TIME`, and those with an offset from UTC.
pub fn parse(text: &str) -> Result<i64, String> {
    let (local, offset_ms) = split_zone(text).unwrap_or((text, 0));
    match format!("@{local}").parse::<Position>() {
        // After a fraction of a second, `humantime` takes any offset for UTC.
        Ok(Position::Time(time_ms)) if !local.contains('+') => {
            Ok(time_ms.saturating_sub(offset_ms))
        }
        Err(why) if parse_number(text).is_some() => Err(why.replace('@', "")),
        _ => Err("expected a time such as 2026-01-01T12:00:00Z, 1767268800000 or -15m".to_owned()),
    }
}

pub fn interval(text: &str) -> Result<Duration, &'static str> {
    duration_within(text, Duration::from_millis(10)..=DAY)
        .ok_or("expected a duration from 10ms to 24h, such as 5s or 1m")
}

pub fn long_interval(text: &str) -> Result<Duration, &'static str> {
    duration_within(text, Duration::from_millis(1)..=CENTURY)
        .ok_or("expected a duration from 1ms to 100y, such as 12h or 7d")
}

pub fn retention(text: &str) -> Result<Duration, &'static str> {
    duration_within(text, Duration::ZERO..=CENTURY)
        .ok_or("expected a duration up to 100y, such as 12h or 7d")
}

fn duration_within(text: &str, range: RangeInclusive<Duration>) -> Option<Duration> {
    let duration = humantime::parse_duration(text).ok()?;
    range.contains(&duration).then_some(duration)
}

/// Takes a final `+02:00` or `-05:30` from a date and time, and returns it in milliseconds.
fn split_zone(text: &str) -> Option<(&str, i64)> {
    let (local, zone) = text.rsplit_once(['+', '-'])?;
    let (hours, minutes) = zone.split_once(':').filter(|_| local.contains(':'))?;
    let hours = parse_number(hours).filter(|hours| *hours < 24)?;
    let minutes = parse_number(minutes).filter(|minutes| *minutes < 60)?;
    let is_west = text[local.len()..].starts_with('-');
    let offset_ms = (hours * 60 + minutes) * 60_000;
    Some((local, if is_west { -offset_ms } else { offset_ms }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: i64 = 1_767_268_800_000;

    #[test]
    fn a_time_keeps_its_zone() {
        for text in [
            "1767268800000",
            "2026-01-01T12:00:00Z",
            "2026-01-01T14:00:00+02:00",
            "2026-01-01T14:00:00.000+02:00",
            "2026-01-01T06:30:00-05:30",
        ] {
            assert_eq!(parse(text), Ok(NOON_MS), "{text}");
        }
        assert_eq!(parse(&utc(NOON_MS + 7)), Ok(NOON_MS + 7));
        for text in ["", "15m", "1767268800", "2026-01-01T14:00:00.0+99:00"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_has_at_most_two_units() {
        let texts = [-5, 59_999, 61_000, 7_530_000, 90_000_000].map(rounded);
        assert_eq!(texts, ["0s", "59s", "1m 1s", "2h 5m", "1d 1h"]);
    }
}
