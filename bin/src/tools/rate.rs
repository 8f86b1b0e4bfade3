//! Sizes and byte rates as users write them.

/// Parses a positive number of bytes a second, with an optional unit: `500kB`, `1GiB/s`.
pub fn bytes_per_second(text: &str) -> Option<u64> {
    bytes(text.trim_end_matches("/s"))
}

/// Parses a positive number of bytes, with an optional unit: `16KiB`.
pub fn bytes(text: &str) -> Option<u64> {
    let unit = text.trim_start_matches(|digit: char| digit.is_ascii_digit());
    let factor: u64 = match unit {
        "" | "B" => 1,
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return None,
    };
    let number = text[..text.len() - unit.len()].parse::<u64>().ok()?;
    let bytes = number.checked_mul(factor)?;
    (1..=i64::MAX as u64).contains(&bytes).then_some(bytes)
}
