//! Decompresses small batches with decoders and a buffer that a thread keeps between its jobs.
//!
//! Setting up a streaming decoder costs more than decompressing a few kilobytes. So a small batch
//! in the form that clients write is decompressed in one piece. Every other batch is streamed by a
//! new decoder, which also reports every error. Nothing that an earlier batch has left behind can
//! therefore change a result.

use std::io::{self, Read};

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use flate2::bufread::GzDecoder;
use trialog_wire::batch::Compression;
use zstd::zstd_safe::{self, DCtx};

use super::codec::{Budgeted, SnappyBlocks, charge, decoder_within};
use super::lz4;

/// The setup of a decoder is negligible for more compressed bytes.
const INPUT_BYTES_MAX: usize = 32 * 1024;
/// The largest block of zstd. Only its streaming decoder, which consumers use, enforces that limit.
const OUTPUT_BYTES_MAX: usize = 128 * 1024;

/// What a thread reuses for decompression. It never takes more than 400 KiB.
#[derive(Default)]
pub struct Decoders {
    buffer: Vec<u8>,
    zstd: Option<DCtx<'static>>,
    gzip: Option<GzDecoder<Reader<Bytes>>>,
}

/// The decompressed records of a batch.
pub enum Plain<'a> {
    /// All of them.
    Complete(&'a [u8]),
    /// A decoder that has not begun.
    Stream(Budgeted<'a>),
}

impl Read for Plain<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Plain::Complete(bytes) => bytes.read(out),
            Plain::Stream(decoder) => decoder.read(out),
        }
    }
}

impl Decoders {
    /// Decompresses `data`. The output is subtracted from `budget`.
    ///
    /// # Errors
    /// The data is corrupt, or the budget has reached 0. A stream may report either later.
    pub fn open<'a>(
        &'a mut self,
        compression: Compression,
        data: &Bytes,
        budget: &'a mut u64,
    ) -> io::Result<Plain<'a>> {
        match self.decode_small(compression, data) {
            Some(len) => charge(budget, len).map(|()| Plain::Complete(&self.buffer[..len])),
            None => decoder_within(compression, data, budget).map(Plain::Stream),
        }
    }

    /// Returns the length of the output in the buffer.
    fn decode_small(&mut self, compression: Compression, data: &Bytes) -> Option<usize> {
        if data.len() > INPUT_BYTES_MAX || compression == Compression::None {
            return None;
        }
        self.buffer.resize(OUTPUT_BYTES_MAX, 0);
        let out = self.buffer.as_mut_slice();
        match compression {
            Compression::None => None,
            Compression::Gzip => {
                let empty = || Bytes::new().reader();
                let decoder = self.gzip.get_or_insert_with(|| GzDecoder::new(empty()));
                decoder.reset(data.clone().reader());
                let len = read_all(decoder, out);
                // The decoder must not keep the request's memory. Unread input is a second member.
                let unread = std::mem::replace(decoder.get_mut(), empty());
                len.filter(|_| unread.get_ref().is_empty())
            }
            Compression::Snappy => SnappyBlocks::new(data.clone()).try_fold(0, |len, block| {
                let written = snap::raw::Decoder::new().decompress(&block.ok()?, &mut out[len..]);
                Some(len + written.ok()?)
            }),
            Compression::Lz4 => lz4::decode_usual(data, out),
            Compression::Zstd if is_usual_zstd_frame(data) => {
                let context = self.zstd.get_or_insert_with(DCtx::create);
                context.decompress(out, data).ok()
            }
            Compression::Zstd => None,
        }
    }
}

/// `None` if the reader fails, or fills `out`.
fn read_all(reader: &mut impl Read, out: &mut [u8]) -> Option<usize> {
    let mut len = 0;
    while len < out.len() {
        match reader.read(&mut out[len..]).ok()? {
            0 => return Some(len),
            read => len += read,
        }
    }
    None
}

/// Whether `data` is one frame whose window covers the buffer, and is within the limit of Kafka's
/// readers. Decompression in one piece checks neither (RFC 8878, section 3.1.1.1).
fn is_usual_zstd_frame(data: &[u8]) -> bool {
    const SINGLE_SEGMENT: u8 = 0x20;
    let [0x28, 0xB5, 0x2F, 0xFD, flags, window, ..] = *data else {
        return false;
    };
    let window_log = 10 + u32::from(window >> 3);
    (flags & SINGLE_SEGMENT != 0 || (OUTPUT_BYTES_MAX.ilog2()..27).contains(&window_log))
        && zstd_safe::find_frame_compressed_size(data) == Ok(data.len())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

    use super::super::codec::{compress, decoder};
    use super::*;

    const CODECS: [Compression; 4] = [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    fn packed(codec: Compression, len: u32) -> Vec<u8> {
        let plain = Vec::from_iter((0..len).map(|n| (n / 7 % 251) as u8));
        if codec != Compression::Lz4 {
            return compress(codec, 3, &mut plain.as_slice(), usize::MAX).expect("no limit");
        }
        // Without the flush, the header has a content size, which Kafka's clients omit.
        let info = FrameInfo::new().block_size(BlockSize::Max64KB);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&plain).expect("it writes to memory");
        encoder.flush().expect("it writes to memory");
        encoder.finish().expect("it writes to memory")
    }

    fn drain(reader: io::Result<impl Read>) -> Result<Vec<u8>, String> {
        let mut plain = Vec::new();
        let read = reader.and_then(|mut reader| reader.read_to_end(&mut plain));
        read.map(|_| plain).map_err(|error| error.to_string())
    }

    #[test]
    fn only_small_batches_are_decompressed_in_one_piece() {
        let mut decoders = Decoders::default();
        for codec in CODECS {
            for (len, is_small) in [(100, true), (100_000, true), (140_000, false)] {
                let (data, mut budget) = (packed(codec, len).into(), 1 << 20);
                let plain = decoders.open(codec, &data, &mut budget);
                let is_complete = matches!(plain, Ok(Plain::Complete(_)));
                assert_eq!(is_complete, is_small, "{codec:?}, {len} bytes");
                assert_eq!(drain(plain), drain(decoder(codec, &data)));
                assert_eq!(budget, (1 << 20) - u64::from(len));
                assert!(drain(decoders.open(codec, &data, &mut 99)).is_err());
            }
        }
        let zstd_bytes = decoders.zstd.expect("it is kept").sizeof();
        assert!(zstd_bytes < 200 * 1024, "{zstd_bytes}");
    }

    #[test]
    fn a_result_equals_that_of_a_new_decoder_whatever_came_before() {
        let mut decoders = Decoders::default();
        for codec in CODECS {
            let intact = packed(codec, 700);
            let flipped = (0..intact.len() * 8).map(|bit| {
                let mut data = intact.clone();
                data[bit / 8] ^= 1 << (bit % 8);
                data
            });
            let truncated = (0..intact.len()).map(|len| intact[..len].to_vec());
            let extended = [intact.repeat(2), [&intact[..], &[0]].concat()];
            for damaged in flipped.chain(truncated).chain(extended) {
                for data in [damaged, intact.clone()].map(Bytes::from) {
                    let reused = drain(decoders.open(codec, &data, &mut { u64::MAX }));
                    assert_eq!(reused, drain(decoder(codec, &data)), "{codec:?}: {data:?}");
                }
            }
        }
    }
}
