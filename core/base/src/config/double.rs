//! Java's `double` as text: what `Double.parseDouble` reads and `Double.toString` prints, so that a value is taken and described as
//! by Kafka.
//!
//! Holds no number in any state: a property keeps the bits.

/// Reads a decimal number, with or without `d` or `f` behind it. `NaN` and `Infinity` are numbers, too.
/// Java's hexadecimal form is not supported.
#[must_use]
pub fn parse(text: &str) -> Option<f64> {
    let (negative, text) = match text.strip_prefix('-') {
        Some(text) => (true, text),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let magnitude = match text {
        "NaN" => f64::NAN,
        "Infinity" => f64::INFINITY,
        _ => decimal(text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text))?,
    };
    Some(if negative { -magnitude } else { magnitude })
}

/// Rust reads the same numbers, and words and a second sign besides.
fn decimal(text: &str) -> Option<f64> {
    let starts = text.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    starts.then(|| text.parse().ok())?
}

/// A number as Java prints it.
#[must_use]
pub fn show(value: f64) -> String {
    let magnitude = value.abs();
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }
    if magnitude == 0.0 || (1e-3..1e7).contains(&magnitude) {
        return format!("{value:?}");
    }
    let text = format!("{value:e}");
    match text.split_once('e') {
        Some((digits, exponent)) if digits.contains('.') => format!("{digits}E{exponent}"),
        Some((digits, exponent)) => format!("{digits}.0E{exponent}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_print_as_javas() {
        let cases = [
            (0.5, "0.5"),
            (1.0, "1.0"),
            (f64::MAX, "1.7976931348623157E308"),
            (1e7, "1.0E7"),
            (0.0001, "1.0E-4"),
            (0.001, "0.001"),
        ];
        for (value, expected) in cases {
            assert_eq!(show(value), expected);
        }
    }

    #[test]
    fn doubles_are_read_as_javas() {
        let cases = [
            ("0.5d", "0.5"),
            ("-.5F", "-0.5"),
            ("+1.", "1.0"),
            ("1e400", "Infinity"),
            ("-Infinity", "-Infinity"),
            ("NaN", "NaN"),
        ];
        for (text, expected) in cases {
            let value = parse(text).unwrap_or_else(|| panic!("{text} is a number"));
            let expected = expected.parse().unwrap_or(f64::NAN);
            assert!(
                value == expected || (value.is_nan() && f64::is_nan(expected)),
                "{text}: {value:e}"
            );
        }
        let none = [
            "", "-", "d", "0.5dd", "inf", "nan", "infinity", "1e", ".", "--1", "+-1", "1 2",
            "0x1p-1", "e5", "1_0", "é",
        ];
        for text in none {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
