//! Streaming compression and decompression of Kafka's batches, with bounded memory and output.
//!
//! Supports gzip with concatenated members, snappy in xerial's framing or as one raw block (Kafka's clients write both), lz4 frames with
//! independent blocks, and zstd. It does not look at records.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use trialog_wire::batch::Compression;

/// A batch that decompresses to more bytes is rejected: no Kafka client could read it.
pub const OUTPUT_LIMIT: u64 = i32::MAX as u64;
/// The log2 of the largest window that a zstd frame may require. Kafka's readers have the same limit.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_HEADER_LEN: usize = 16;
/// Uncompressed bytes of one xerial block.
const XERIAL_BLOCK: usize = 32 * 1024;

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Opens a decoder over `data`. `Compression::None` has none: the caller reads the slice itself.
pub fn decoder(compression: Compression, data: &Bytes) -> io::Result<Box<dyn Read>> {
    let input = data.clone().reader();
    let decoder: Box<dyn Read> = match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(MultiGzDecoder::new(input)),
        Compression::Snappy => Box::new(SnappyReader::new(data.clone())),
        Compression::Lz4 => Box::new(super::lz4::decoder(data)?),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
    };
    Ok(Box::new(Limited {
        inner: decoder,
        left: OUTPUT_LIMIT,
    }))
}

/// A [`decoder`] that subtracts its output from `budget`, and fails when that reaches 0.
pub fn decoder_within<'a>(
    compression: Compression,
    data: &Bytes,
    budget: &'a mut u64,
) -> io::Result<Budgeted<'a>> {
    let inner = decoder(compression, data)?;
    Ok(Budgeted { inner, budget })
}

/// The result of [`decoder_within`].
pub struct Budgeted<'a> {
    inner: Box<dyn Read>,
    budget: &'a mut u64,
}

impl Read for Budgeted<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.inner.read(out)?;
        charge(self.budget, len).map(|()| len)
    }
}

/// Subtracts `len` decompressed bytes from `budget`, and fails when that reaches 0.
pub(super) fn charge(budget: &mut u64, len: usize) -> io::Result<()> {
    *budget = budget.saturating_sub(len as u64);
    match *budget {
        0 => Err(invalid("the limit for decompressed bytes is exceeded")),
        _ => Ok(()),
    }
}

/// Returns an error, not end of file, when the output exceeds a limit.
struct Limited {
    inner: Box<dyn Read>,
    left: u64,
}

impl Read for Limited {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(out)?;
        self.left = self
            .left
            .checked_sub(n as u64)
            .ok_or_else(|| invalid("the batch is too large when decompressed"))?;
        Ok(n)
    }
}

/// The compressed blocks of snappy as Kafka's Java client finds them: xerial's framing, else all of
/// the data as one raw block.
pub(super) struct SnappyBlocks {
    input: Bytes,
    is_framed: bool,
}

impl SnappyBlocks {
    pub(super) fn new(mut input: Bytes) -> SnappyBlocks {
        let is_framed = input.len() >= XERIAL_HEADER_LEN && input[..8] == XERIAL_MAGIC;
        if is_framed {
            input.advance(XERIAL_HEADER_LEN);
        }
        SnappyBlocks { input, is_framed }
    }

    fn split_block(&mut self) -> io::Result<Bytes> {
        let truncated = || invalid("a snappy block is truncated");
        let len = if self.is_framed {
            let len = self.input.try_get_i32().map_err(|_| truncated())?;
            usize::try_from(len).map_err(|_| invalid("a snappy block has a negative length"))?
        } else {
            self.input.len()
        };
        if len > self.input.len() {
            return Err(truncated());
        }
        Ok(self.input.split_to(len))
    }
}

impl Iterator for SnappyBlocks {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        (!self.input.is_empty()).then(|| self.split_block())
    }
}

struct SnappyReader {
    blocks: SnappyBlocks,
    block: Vec<u8>,
    at: usize,
}

impl SnappyReader {
    fn new(input: Bytes) -> SnappyReader {
        SnappyReader {
            blocks: SnappyBlocks::new(input),
            block: Vec::new(),
            at: 0,
        }
    }

    fn decompress(&mut self, compressed: &[u8]) -> io::Result<()> {
        let size = snap::raw::decompress_len(compressed)?;
        // Three bytes expand to at most 64. A larger declared size is invalid, and must not be allocated.
        if size > compressed.len().saturating_mul(22).saturating_add(64) {
            return Err(invalid("a snappy block claims an impossible size"));
        }
        self.block.resize(size, 0);
        snap::raw::Decoder::new().decompress(compressed, &mut self.block)?;
        self.at = 0;
        Ok(())
    }
}

impl Read for SnappyReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.at == self.block.len() {
            let Some(compressed) = self.blocks.next() else {
                return Ok(0);
            };
            self.decompress(&compressed?)?;
        }
        let n = out.len().min(self.block.len() - self.at);
        out[..n].copy_from_slice(&self.block[self.at..self.at + n]);
        self.at += n;
        Ok(n)
    }
}

/// Compresses everything that `source` yields; fails when the result would exceed `limit` bytes.
pub fn compress(
    compression: Compression,
    level: i32,
    source: &mut dyn Read,
    limit: usize,
) -> io::Result<Vec<u8>> {
    let sink = Sink {
        bytes: Vec::new(),
        limit,
    };
    let sink = match compression {
        Compression::None => {
            let mut sink = sink;
            io::copy(source, &mut sink)?;
            sink
        }
        Compression::Gzip => {
            let level = u32::try_from(level).map_or(flate2::Compression::default(), |level| {
                flate2::Compression::new(level.min(9))
            });
            let mut encoder = GzEncoder::new(sink, level);
            io::copy(source, &mut encoder)?;
            encoder.finish()?
        }
        Compression::Snappy => {
            let mut sink = sink;
            compress_xerial(source, &mut sink)?;
            sink
        }
        Compression::Lz4 => {
            let info = lz4_flex::frame::FrameInfo::new()
                .block_size(lz4_flex::frame::BlockSize::Max64KB)
                .block_mode(lz4_flex::frame::BlockMode::Independent);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, sink);
            io::copy(source, &mut encoder)?;
            encoder.finish()?
        }
        Compression::Zstd => {
            let mut encoder = zstd::stream::write::Encoder::new(sink, level)?;
            io::copy(source, &mut encoder)?;
            encoder.finish()?
        }
    };
    Ok(sink.bytes)
}

struct Sink {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for Sink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + data.len() > self.limit {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "the batch exceeds its limit after compression",
            ));
        }
        self.bytes.extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn compress_xerial(source: &mut dyn Read, sink: &mut Sink) -> io::Result<()> {
    sink.write_all(&XERIAL_MAGIC)?;
    // Version and oldest compatible version.
    sink.write_all(&1_i32.to_be_bytes())?;
    sink.write_all(&1_i32.to_be_bytes())?;
    let mut block = Vec::with_capacity(XERIAL_BLOCK);
    loop {
        block.clear();
        Read::take(&mut *source, XERIAL_BLOCK as u64).read_to_end(&mut block)?;
        if block.is_empty() {
            return Ok(());
        }
        let compressed = snap::raw::Encoder::new().compress_vec(&block)?;
        let len = i32::try_from(compressed.len()).map_err(io::Error::other)?;
        sink.write_all(&len.to_be_bytes())?;
        sink.write_all(&compressed)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODECS: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    fn plain() -> Vec<u8> {
        (0..200_000_u32).map(|n| (n / 7 % 251) as u8).collect()
    }

    #[test]
    fn every_codec_round_trips() {
        for codec in CODECS {
            let packed = compress(codec, 3, &mut plain().as_slice(), usize::MAX).expect("fits");
            let mut back = Vec::new();
            decoder(codec, &Bytes::from(packed))
                .expect("opens")
                .read_to_end(&mut back)
                .expect("decodes");
            assert_eq!(back, plain(), "{codec:?}");
        }
    }

    #[test]
    fn raw_snappy_is_read_too() {
        let packed = snap::raw::Encoder::new()
            .compress_vec(b"raw raw raw raw raw")
            .expect("fits");
        let mut back = Vec::new();
        decoder(Compression::Snappy, &Bytes::from(packed))
            .expect("opens")
            .read_to_end(&mut back)
            .expect("decodes");
        assert_eq!(back, b"raw raw raw raw raw");
    }

    #[test]
    fn a_snappy_block_that_claims_gigabytes_is_rejected_before_allocation() {
        let lie = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x07, 0x00, 0x61]);
        let mut back = Vec::new();
        let error = decoder(Compression::Snappy, &lie)
            .expect("opens")
            .read_to_end(&mut back)
            .expect_err("rejected");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn linked_lz4_blocks_are_rejected() {
        let info = lz4_flex::frame::FrameInfo::new().block_mode(lz4_flex::frame::BlockMode::Linked);
        let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&plain()).expect("writes");
        let packed = encoder.finish().expect("finishes");
        assert!(decoder(Compression::Lz4, &Bytes::from(packed)).is_err());
    }

    #[test]
    fn output_beyond_the_limit_is_rejected() {
        assert!(compress(Compression::None, 0, &mut plain().as_slice(), 100).is_err());
    }
}
