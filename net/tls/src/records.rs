//! Follows the boundaries of the records in a connection's input, which rustls does not expose.

/// The type, the version and the length of a record.
const HEADER_BYTES: usize = 5;

/// The position in the current record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecordPosition {
    /// The bytes of the header so far, and the last two of them.
    header_bytes: usize,
    length: u16,
    /// Of the body, once the header is complete.
    missing_bytes: usize,
}

impl RecordPosition {
    pub(crate) fn advance(&mut self, mut input: &[u8]) {
        while let Some(first) = input.first() {
            let body_bytes = self.missing_bytes.min(input.len());
            self.missing_bytes -= body_bytes;
            if body_bytes == 0 {
                self.length = self.length << 8 | u16::from(*first);
                self.header_bytes = (self.header_bytes + 1) % HEADER_BYTES;
                if self.header_bytes == 0 {
                    self.missing_bytes = self.length.into();
                }
            }
            input = &input[body_bytes.max(1)..];
        }
    }

    /// The rest of a record whose header has arrived; otherwise 0.
    pub(crate) fn missing_bytes(self) -> usize {
        self.missing_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_does_not_depend_on_how_the_input_is_split() {
        let input = [23, 3, 3, 0, 2, 9, 9, 23, 3, 3, 0, 0, 23, 3, 3, 1, 4, 9];
        for size in 1..=input.len() {
            let mut position = RecordPosition::default();
            input.chunks(size).for_each(|chunk| position.advance(chunk));
            assert_eq!(position.missing_bytes(), 259, "{size}");
        }
    }
}
