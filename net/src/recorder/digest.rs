//! The checksum of chunks and the digest of effects. It is not cryptographic, so it must only ever cover redacted bytes.

/// A 64-bit digest that does not depend on how the bytes are split. It detects differences, and is not cryptographic.
#[derive(Default)]
pub struct Digest {
    state: u64,
    held: u64,
    held_bytes: u32,
    len: u64,
}

impl Digest {
    /// The digest of one buffer.
    #[must_use]
    pub fn of(bytes: impl AsRef<[u8]>) -> u64 {
        let mut digest = Digest::default();
        digest.bytes(bytes.as_ref());
        digest.finish()
    }

    /// Adds bytes.
    pub fn bytes(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len() as u64;
        while self.held_bytes > 0
            && let Some((first, rest)) = bytes.split_first()
        {
            self.byte(*first);
            bytes = rest;
        }
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.mix(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.byte(*byte);
        }
    }

    /// The digest of everything so far.
    #[must_use]
    pub fn finish(mut self) -> u64 {
        let (held, len) = (self.held, self.len);
        self.mix(held);
        self.mix(len);
        self.state
    }

    fn byte(&mut self, byte: u8) {
        self.held |= u64::from(byte) << (8 * self.held_bytes);
        self.held_bytes += 1;
        if self.held_bytes == 8 {
            let word = std::mem::take(&mut self.held);
            self.held_bytes = 0;
            self.mix(word);
        }
    }

    /// The halves of a 128-bit product, folded (as in wyhash).
    fn mix(&mut self, word: u64) {
        let product = u128::from(self.state ^ word ^ 0xa076_1d64_78bd_642f)
            * u128::from(self.state.rotate_left(32) ^ 0xe703_7ed1_a0b4_28db);
        self.state = (product >> 64) as u64 ^ product as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_does_not_depend_on_the_splits() {
        let bytes: Vec<u8> = (0..100).collect();
        let of = |splits: &[usize]| {
            let mut digest = Digest::default();
            let mut at = 0;
            for split in splits {
                digest.bytes(&bytes[at..*split]);
                at = *split;
            }
            digest.bytes(&bytes[at..]);
            digest.finish()
        };
        let unsplit = of(&[]);
        assert!((1..99).all(|split| of(&[split]) == unsplit && of(&[split / 2, split]) == unsplit));
        assert_ne!(unsplit, Digest::of("something else"));
        assert_ne!(Digest::of("a"), Digest::of("a\0"));
    }
}
