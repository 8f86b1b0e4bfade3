//! Streams the entries of a segment's three indexes.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::marker::PhantomData;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Buf, Bytes};
use trialog_log::format::index::{OFFSET_ENTRY, TIME_ENTRY};
use trialog_log::format::names::{OFFSET_INDEX, TIME_INDEX, TRANSACTION_INDEX};
use trialog_log::format::transaction_index::{Aborted, AbortedTransactions};
use trialog_wire::ids::Offset;

use super::files;

pub trait Entry: Copy {
    const SUFFIX: &str;
    const BYTES: usize;

    /// Decodes `BYTES` bytes of the index of the segment at `base`.
    fn decode(bytes: &[u8], base: Offset) -> Option<Self>;
}

#[derive(Clone, Copy)]
pub struct OffsetEntry {
    pub offset: Offset,
    pub position: u64,
}

#[derive(Clone, Copy)]
pub struct TimeEntry {
    pub timestamp: i64,
    pub offset: Offset,
}

impl Entry for OffsetEntry {
    const SUFFIX: &str = OFFSET_INDEX;
    const BYTES: usize = OFFSET_ENTRY;

    fn decode(mut bytes: &[u8], base: Offset) -> Option<OffsetEntry> {
        Some(OffsetEntry {
            offset: Offset(base.0.checked_add(bytes.get_u32().into())?),
            position: bytes.get_u32().into(),
        })
    }
}

impl Entry for TimeEntry {
    const SUFFIX: &str = TIME_INDEX;
    const BYTES: usize = TIME_ENTRY;

    fn decode(mut bytes: &[u8], base: Offset) -> Option<TimeEntry> {
        Some(TimeEntry {
            timestamp: bytes.get_i64(),
            offset: Offset(base.0.checked_add(bytes.get_u32().into())?),
        })
    }
}

impl Entry for Aborted {
    const SUFFIX: &str = TRANSACTION_INDEX;
    const BYTES: usize = 34;

    fn decode(bytes: &[u8], base: Offset) -> Option<Aborted> {
        let (mut index, end) = (AbortedTransactions::default(), Offset(i64::MAX));
        index.load(Bytes::copy_from_slice(bytes), base, end);
        index.within(base, end).next().copied()
    }
}

pub struct Index<E> {
    reader: BufReader<File>,
    base: Offset,
    length: u64,
    /// The position of the entry that was read last.
    pub position: u64,
    next_position: u64,
    /// The entries have ended, and zeros follow them.
    pub is_preallocated: bool,
    entry: PhantomData<E>,
}

impl<E: Entry> Index<E> {
    pub fn open(path: &Path, base: Offset) -> io::Result<Index<E>> {
        let file = files::open(path)?;
        Ok(Index {
            length: file.metadata()?.len(),
            reader: BufReader::new(file),
            base,
            position: 0,
            next_position: 0,
            is_preallocated: false,
            entry: PhantomData,
        })
    }

    /// The next entry. Apache Kafka preallocates the indexes of an active segment, so zeros up to the end of the file are not entries.
    pub fn next_entry(&mut self) -> Result<Option<E>, String> {
        let unreadable = |error: io::Error| format!("the file cannot be read: {error}");
        self.position = self.next_position;
        match self.length - self.position {
            0 => return Ok(None),
            remaining if remaining < E::BYTES as u64 => {
                return Err("the file ends within an entry".to_owned());
            }
            _ => {}
        }
        let bytes = &mut [0; Aborted::BYTES][..E::BYTES];
        self.reader.read_exact(bytes).map_err(unreadable)?;
        self.next_position += E::BYTES as u64;
        // The first entry can be zeros: offset 0 with timestamp 0.
        if bytes.iter().all(|byte| *byte == 0) && self.length > E::BYTES as u64 {
            if self.is_zeros_to_end().map_err(unreadable)? {
                (self.next_position, self.is_preallocated) = (self.length, true);
                return Ok(None);
            }
            if self.position > 0 {
                return Err("the entry is zeros".to_owned());
            }
        }
        let entry = E::decode(bytes, self.base).ok_or("the entry is invalid")?;
        Ok(Some(entry))
    }

    fn is_zeros_to_end(&self) -> io::Result<bool> {
        const BLOCK: usize = 64 << 10;
        let (zeros, mut block) = (vec![0_u8; BLOCK], vec![0_u8; BLOCK]);
        for position in (self.next_position..self.length).step_by(BLOCK) {
            let length = (self.length - position).min(BLOCK as u64) as usize;
            let file = self.reader.get_ref();
            file.read_exact_at(&mut block[..length], position)?;
            if block[..length] != zeros[..length] {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
