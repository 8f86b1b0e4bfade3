//! Opens an LZ4 frame as Kafka's Java client reads it.

use std::io::{self, Read};
use std::ops::Range;

use bytes::{Buf, Bytes};
use lz4_flex::frame::FrameDecoder;

const FLAGS_AT: usize = 4;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
/// The magic number, the flags, the block size and their checksum.
const HEADER_LEN_MIN: usize = 7;
/// The words that begin a block: its length, with one bit for stored bytes, or the frame's end.
const UNCOMPRESSED: u32 = 1 << 31;
const END_MARK: u32 = 0;
/// The xxHash32 of no bytes.
const EMPTY_CHECKSUM: u32 = 0x02CC_5D05;

pub(super) fn decoder(frame: &Bytes) -> io::Result<impl Read + use<>> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let flags = *(frame.get(FLAGS_AT)).ok_or_else(|| invalid("the lz4 frame is truncated"))?;
    // Java cannot read linked blocks, so such a batch would block its consumers.
    if flags & INDEPENDENT_BLOCKS == 0 {
        return Err(invalid("lz4 frames with linked blocks are not supported"));
    }
    let skipped = final_empty_blocks(frame, flags).unwrap_or_default();
    let input = frame
        .slice(..skipped.start)
        .chain(frame.slice(skipped.end..));
    Ok(FrameDecoder::new(input.reader()))
}

/// Decompresses a frame as Kafka's Java client and librdkafka write it, and returns the length of
/// the output. `None` if the frame has another form, is corrupt, or does not fit into `out`.
pub(super) fn decode_usual(frame: &[u8], out: &mut [u8]) -> Option<usize> {
    // Independent blocks of 64 KiB, without checksums or a content size.
    const HEADER: [u8; HEADER_LEN_MIN] = [0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82];
    const BLOCK_BYTES: usize = 64 * 1024;
    let (mut input, mut len) = (frame.strip_prefix(&HEADER)?, 0);
    loop {
        let word = input.try_get_u32_le().ok()?;
        if word == END_MARK {
            return input.is_empty().then_some(len);
        }
        let block = input.split_off(..(word & !UNCOMPRESSED) as usize)?;
        let end = out.len().min(len + BLOCK_BYTES);
        let free = &mut out[len..end];
        let written = if word & UNCOMPRESSED == 0 {
            lz4_flex::block::decompress_into(block, free).ok()?
        } else {
            free.get_mut(..block.len())?.copy_from_slice(block);
            block.len()
        };
        len += Some(written).filter(|written| *written > 0 && block.len() <= BLOCK_BYTES)?;
    }
}

/// The uncompressed blocks without bytes that precede the end mark.
///
/// The format allows them anywhere, but the decoder rejects them all. Java takes the first empty
/// block for the end of the frame, so consumers agree on the records only if no record follows that
/// block.
fn final_empty_blocks(frame: &[u8], flags: u8) -> Option<Range<usize>> {
    let len_if = |flag, len| if flags & flag == 0 { 0 } else { len };
    let mut at = HEADER_LEN_MIN + len_if(CONTENT_SIZE, 8);
    let mut first = None;
    let word_at = |at: usize| Some(u32::from_le_bytes(*frame.get(at..)?.first_chunk()?));
    loop {
        let word = word_at(at)?;
        match word {
            END_MARK => return Some(first?..at),
            UNCOMPRESSED if flags & BLOCK_CHECKSUMS != 0 && word_at(at + 4)? != EMPTY_CHECKSUM => {
                return None;
            }
            UNCOMPRESSED => first = first.or(Some(at)),
            _ if first.is_some() => return None,
            _ => {}
        }
        let len = (word & !UNCOMPRESSED) as usize;
        at = at.checked_add(size_of_val(&word) + len + len_if(BLOCK_CHECKSUMS, 4))?;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

    use super::*;

    fn decode(frame: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        decoder(&Bytes::copy_from_slice(frame))?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn empty_blocks_are_accepted_only_before_the_end_mark() {
        let plain = Vec::from_iter((0..100_000_u32).map(|n| (n / 7) as u8));
        for has_extras in [false, true] {
            let info = FrameInfo::new()
                .block_size(BlockSize::Max64KB)
                .block_mode(BlockMode::Independent)
                .block_checksums(has_extras)
                .content_checksum(has_extras)
                .content_size(has_extras.then_some(plain.len() as u64));
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&plain).unwrap();
            let frame = encoder.finish().unwrap();
            let extra = usize::from(has_extras);
            let empty = [UNCOMPRESSED, EMPTY_CHECKSUM].map(u32::to_le_bytes)[..=extra].concat();
            let with_empty =
                |at, count| [&frame[..at], &empty.repeat(count), &frame[at..]].concat();

            let end_mark = frame.len() - 4 - 4 * extra;
            for count in 0..3 {
                assert_eq!(decode(&with_empty(end_mark, count)).unwrap(), plain);
            }
            assert!(decode(&with_empty(HEADER_LEN_MIN + 8 * extra, 1)).is_err());
            let accepted = with_empty(end_mark, 1);
            assert!(decode(&accepted[..accepted.len() - 1]).is_err());
            let mut corrupt = accepted;
            corrupt[end_mark + 4] ^= 1;
            assert!(decode(&corrupt).is_err());
        }
    }
}
