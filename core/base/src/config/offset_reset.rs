//! `share.auto.offset.reset`: where a share group begins to read (KIP-932).

const SECOND: i128 = 1_000_000_000;

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the high watermark.
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses `earliest`, `latest`, or `by_duration:` and a time that is not negative, as ISO 8601 writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<OffsetReset> {
        match text.strip_prefix("by_duration:") {
            Some(duration) => {
                let ms = nanos(duration).filter(|nanos| *nanos >= 0)? / 1_000_000;
                Some(OffsetReset::ByDuration(
                    i64::try_from(ms).unwrap_or(i64::MAX),
                ))
            }
            None if text.eq_ignore_ascii_case("earliest") => Some(OffsetReset::Earliest),
            None => text
                .eq_ignore_ascii_case("latest")
                .then_some(OffsetReset::Latest),
        }
    }
}

pub(super) fn is_strategy(text: &str) -> bool {
    OffsetReset::parse(text).is_some()
}

/// Parses `PnDTnHnMn.nS` as Java does. Each number may have a sign, and so may the entire duration.
fn nanos(text: &str) -> Option<i128> {
    let text = text.to_ascii_uppercase();
    let (sign, text) = signed(&text);
    let text = text.strip_prefix('P')?;
    let (days, mut time) = text.split_once('T').unwrap_or((text, ""));
    if text.is_empty() || text.ends_with('T') {
        return None;
    }
    let mut sum = match days {
        "" => 0,
        days => integer(days.strip_suffix('D')?)? * 86_400 * SECOND,
    };
    for (unit, seconds) in [('H', 3_600), ('M', 60)] {
        if let Some((number, rest)) = time.split_once(unit) {
            sum += integer(number)? * seconds * SECOND;
            time = rest;
        }
    }
    if !time.is_empty() {
        let (sign, seconds) = signed(time.strip_suffix('S')?);
        let (seconds, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
        let fraction = match fraction {
            "" => 0,
            digits if digits.len() <= 9 && !digits.starts_with(['+', '-']) => {
                integer(&format!("{digits:0<9}"))?
            }
            _ => return None,
        };
        sum += sign * (integer(seconds)? * SECOND + fraction);
    }
    Some(sign * sum)
}

fn signed(text: &str) -> (i128, &str) {
    match text.strip_prefix('-') {
        Some(text) => (-1, text),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

fn integer(text: &str) -> Option<i128> {
    text.parse::<i64>().ok().map(i128::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_strategies_are_accepted() {
        for good in [
            "latest",
            "EARLIEST",
            "by_duration:P1D",
            "by_duration:PT1H30M",
            "by_duration:p2dt3h4m5.25s",
            "by_duration:PT0S",
            "by_duration:-PT-1H",
        ] {
            assert!(is_strategy(good), "{good}");
        }
        for bad in [
            "none",
            "",
            "by_duration",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:P1DT",
            "by_duration:PT-1H",
            "by_duration:PT1M1H",
            "by_duration:PT1.5H",
            "by_duration:PT1.1234567890S",
            "by_duration:1h",
        ] {
            assert!(!is_strategy(bad), "{bad}");
        }
    }
}
