//! Copies random logs through a cursor. The other tests share its batches and its target.

use std::ops::Range;

use bytes::Bytes;
use trialog_base::rng::{keyed, scale};
use trialog_extension::import::{BATCHES_MAX, OFFSETS_MAX, PRODUCER_ID_MIN};
use trialog_wire::batch::{
    self, ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchHeader, BatchOptions, HEADER_LEN,
    RecordToWrite, encode_batch, header_and_body,
};

use crate::{Cursor, Removals, Stop};

pub fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::decode(batch).unwrap()
}

/// The batch with another header, and a valid CRC.
pub fn edited(batch: &[u8], edit: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = header(batch);
    edit(&mut header);
    header_and_body(&mut header, &batch[HEADER_LEN..])
}

pub fn plain(offsets: Range<i64>) -> Bytes {
    let records = Vec::from_iter(offsets.clone().map(|offset| RecordToWrite {
        timestamp: offset,
        value: Some(offset.to_string().into()),
        ..RecordToWrite::default()
    }));
    let batch = encode_batch(BatchOptions::default(), &records);
    edited(&batch, |header| header.base_offset.0 = offsets.start)
}

pub fn idempotent(producer: i64, offsets: Range<i64>) -> Bytes {
    edited(&plain(offsets), |header| {
        header.producer_id.0 = producer;
        header.producer_epoch = 0;
        header.base_sequence = 0;
    })
}

pub fn transactional(producer: i64, offsets: Range<i64>) -> Bytes {
    edited(&idempotent(producer, offsets), |header| {
        header.attributes = ATTRIBUTE_TRANSACTIONAL
    })
}

/// The type in the key of a control record.
#[derive(Clone, Copy)]
pub enum Control {
    Abort = 0,
    Commit = 1,
    Unknown = 99,
}

pub fn control(kind: Control, producer: i64, offset: i64) -> Bytes {
    let record = RecordToWrite {
        key: Some(Bytes::copy_from_slice(&[0, 0, 0, kind as u8])),
        value: Some(Bytes::from_static(&[0; 6])),
        ..RecordToWrite::default()
    };
    let batch = encode_batch(BatchOptions::default(), &[record]);
    edited(&batch, |header| {
        header.base_offset.0 = offset;
        header.attributes = ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL;
        header.producer_id.0 = producer;
        header.producer_epoch = 0;
    })
}

/// The batch after a cleaner has removed all but its first `count` records.
pub fn cleaned(batch: &[u8], count: i32) -> Bytes {
    let mut end = HEADER_LEN;
    for _ in 0..count {
        let (len, prefix_len) = batch::varlong(&batch[end..]).unwrap();
        end += prefix_len + len as usize;
    }
    edited(&batch[..end], |header| header.count = count)
}

/// The batch as the target should have it.
pub fn shifted(batch: &[u8]) -> Bytes {
    edited(batch, |header| {
        if header.producer_id.0 >= 0 {
            header.producer_id.0 += PRODUCER_ID_MIN;
        }
    })
}

pub fn block(batches: &[Bytes]) -> Bytes {
    batches.concat().into()
}

/// A log that panics at an import which leaves a gap, or exceeds a limit of the broker.
#[derive(Default)]
pub struct Target {
    pub end: i64,
    /// Without those that only fill a gap.
    pub batches: Vec<Bytes>,
    tail: Bytes,
}

impl Target {
    pub fn append(&mut self, import: &Bytes) {
        let start = self.end;
        assert!((1..=BATCHES_MAX).contains(&batch::batches(import).count()));
        for batch in batch::batches(import).map(Result::unwrap) {
            let header = batch.header;
            assert!(batch.crc_holds());
            assert_eq!(header.base_offset.0, self.end);
            assert!((0..i32::MAX).contains(&header.last_offset_delta));
            self.end = header.next_offset().0;
            if header.count > 0 || header.producer_id.0 >= 0 {
                self.batches.push(batch.bytes.clone());
            }
            self.tail = batch.bytes;
        }
        assert!(self.end - start <= OFFSETS_MAX);
    }
}

struct Choices {
    seed: u64,
    draws: u64,
}

impl Choices {
    fn below(&mut self, bound: usize) -> usize {
        self.draws += 1;
        scale(keyed(self.seed, 0, [self.draws]), bound as u64) as usize
    }
}

#[derive(Default)]
struct Source {
    start: i64,
    end: i64,
    batches: Vec<Bytes>,
    /// The batches of a correct copy.
    expected: Vec<Bytes>,
}

impl Source {
    fn random(choices: &mut Choices) -> Source {
        let start = [0, 7, OFFSETS_MAX + 1][choices.below(3)];
        let mut source = Source {
            start,
            end: start,
            ..Source::default()
        };
        for _ in 0..choices.below(20) {
            let gap = match choices.below(12) {
                0 | 1 => 3,
                2 => i64::from(i32::MAX) + 1,
                3 => OFFSETS_MAX,
                _ => 0,
            };
            source.append(source.end + gap, choices);
        }
        source
    }

    fn append(&mut self, base: i64, choices: &mut Choices) {
        let offsets = base..base + 1 + choices.below(4) as i64;
        let producer = [0, 1, PRODUCER_ID_MIN][choices.below(3)];
        let (batch, is_kept) = match choices.below(10) {
            0 => (plain(offsets), true),
            1 => (idempotent(producer, offsets), true),
            2 => (transactional(producer, offsets), true),
            3 => (control(Control::Commit, producer, base), true),
            4 => (control(Control::Abort, producer, base), true),
            5 => (cleaned(&plain(offsets), 1), true),
            6 => (cleaned(&idempotent(producer, offsets), 0), false),
            7 => (cleaned(&plain(offsets), 0), false),
            8 => (cleaned(&control(Control::Commit, producer, base), 0), false),
            _ => (control(Control::Unknown, producer, base), false),
        };
        self.end = header(&batch).next_offset().0;
        self.expected.extend(is_kept.then(|| shifted(&batch)));
        self.batches.push(batch);
    }

    /// The response starts with the batch that has or follows `offset`, and ends anywhere.
    fn fetch(&self, offset: i64, choices: &mut Choices) -> Bytes {
        let first = self
            .batches
            .partition_point(|batch| header(batch).next_offset().0 <= offset);
        let mut response = block(&self.batches[first..]);
        response.truncate(choices.below(600));
        response
    }
}

/// One fetch and its imports. The process may restart after each import.
fn copy_once(source: &Source, cursor: &mut Cursor, target: &mut Target, choices: &mut Choices) {
    if cursor.fetch_offset() < source.start {
        let stop = Stop::Overtaken {
            from: target.end,
            to: source.start,
        };
        assert_eq!(cursor.on_out_of_range(source.start, source.end), Err(stop));
        cursor.skip_to(source.start);
    }
    let response = source.fetch(cursor.fetch_offset(), choices);
    let run = cursor
        .advance(&response, source.end, Removals::Harmless)
        .unwrap();
    for import in run.iter().flat_map(|run| run.imports().unwrap()) {
        target.append(&import);
        if choices.below(4) == 0 {
            *cursor = Cursor::after_import(target.end, &target.tail);
            break;
        }
    }
}

#[test]
fn any_log_is_copied_exactly_despite_split_responses_and_restarts() {
    for seed in 0..500 {
        let mut choices = Choices { seed, draws: 0 };
        let source = Source::random(&mut choices);
        let mut cursor = Cursor::default();
        let mut target = Target::default();
        let mut fetches = 0;
        while !cursor.has_reached(source.end) {
            fetches += 1;
            assert!(fetches < 1000, "the copy is stuck at {cursor:?}");
            copy_once(&source, &mut cursor, &mut target, &mut choices);
            assert_eq!(cursor.end(), target.end);
            if choices.below(4) == 0 {
                cursor.on_leader_change();
            }
        }
        assert_eq!(target.end, source.end);
        assert_eq!(target.batches, source.expected);
        assert!(cursor.has_every_key());
    }
}

/// Overwrites a few bytes, or nearly all. A repaired CRC lets the damage reach the later checks.
fn damaged(batch: &[u8], choices: &mut Choices) -> Bytes {
    let mut bytes = batch.to_vec();
    for _ in 0..[0, 0, 1, 2, 3, 300][choices.below(6)] {
        let at = choices.below(bytes.len());
        bytes[at] = [0, 0x7f, 0xff, choices.below(256) as u8][choices.below(4)];
    }
    if BatchHeader::decode(&bytes).is_ok() && choices.below(4) > 0 {
        edited(&bytes, |_| {})
    } else {
        bytes.into()
    }
}

#[test]
fn arbitrary_bytes_continue_the_copy_or_change_nothing() {
    for seed in 0..500 {
        let mut choices = Choices { seed, draws: 0 };
        let source = Source::random(&mut choices);
        let batches = Vec::from_iter(
            source
                .batches
                .iter()
                .map(|batch| damaged(batch, &mut choices)),
        );
        let mut cursor = Cursor::default();
        let mut target = Target::default();
        for response in batches.windows(2).map(block) {
            assert_eq!(
                Cursor::after_import(target.end, &response).end(),
                target.end
            );
            let before = cursor.clone();
            let high_watermark = [i64::MIN, -1, source.end, i64::MAX][choices.below(4)];
            match cursor.advance(&response, high_watermark, Removals::Harmless) {
                Err(_) => assert_eq!(cursor, before),
                Ok(None) => {}
                Ok(Some(run)) => run
                    .imports()
                    .unwrap()
                    .iter()
                    .for_each(|import| target.append(import)),
            }
            assert_eq!(cursor.end(), target.end);
        }
    }
}
