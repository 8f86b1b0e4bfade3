//! The stem of an id: the part that stays the same when a client generates many of them.

/// Ids can have 32 KiB.
const STEM_BYTES_MAX: usize = 64;
/// A word of this many hexadecimal digits is part of a UUID, even if all of them are letters.
const HEX_BYTES_MIN: usize = 8;

/// The words of `id` before its first number or random word.
pub fn stem(id: &str) -> &str {
    let id = &id[..id.floor_char_boundary(STEM_BYTES_MAX)];
    let mut end = 0;
    for piece in id.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
        let is_hex = word.len() >= HEX_BYTES_MIN && word.bytes().all(|c| c.is_ascii_hexdigit());
        if is_hex || letters.contains(|c: char| c.is_ascii_digit()) {
            break;
        }
        if letters.len() < word.len() {
            end += letters.len();
            break;
        }
        end += piece.len();
    }
    &id[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_ids_share_their_stem() {
        for (id, expected) in [
            ("orders", "orders"),
            ("orders.eu-west", "orders.eu-west"),
            ("console-consumer-61234", "console-consumer-"),
            ("sink-3-170", "sink-"),
            ("worker17-a", "worker"),
            ("app-3fa85f64-5717-4562-b3fc-2c963f66afa6", "app-"),
            ("fabcdeab-5717-4562-b3fc-2c963f66afa6", ""),
            ("fabcde12-5717-4562-b3fc-2c963f66afa6", ""),
            ("q1ShX9ISiazwGINzRvyQ", ""),
            ("größe–7", "größe–"),
            ("", ""),
        ] {
            assert_eq!(stem(id), expected, "{id}");
        }
        assert_eq!(stem(&format!("x{}", "ö".repeat(100))).len(), 63);
    }
}
