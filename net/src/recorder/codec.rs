//! The compact form of what is recorded: numbers of variable length, and bytes whose runs of zeros are only counted.
//!
//! Knows how each type of the boundary is written, and nothing of files. A type that gains a field does not compile
//! here until it is written too.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::config::memory::{Budget, BudgetUsage};
use trialog_base::io::{
    Boot, CloseReason, Component, ConnectError, DiskDone, DiskError, Entry, Input, JournalDirBoot,
    ListenerBoot, LogDirBoot, Name, OffsetQuery, OffsetTarget, Token,
};
use trialog_base::object::{ObjectDone, ObjectError};
use trialog_base::time::{Instant, WallMs};
use trialog_base::work::clean::{Cleaned, InvalidBatch, KeyMap, Mapped, Matched, MissingRecords};
use trialog_base::work::placement::healing::Plan;
use trialog_base::work::{
    BatchSpan, EndMarker, JobResult, PreparedProduce, RecordsFault, RecordsFaultKind,
    RecordsSummary, ScanRest, Scanned, ScannedBatch, UnpackedBatch, UnpackedRecord, ValidBatch,
};
use trialog_extension::balance::{Move, Obstacle, Reason, Waiting};
use trialog_sasl::{Outcome, Secret};
use trialog_wire::ids::{ConnId, DirId, LeaderEpoch, ListenerId, Offset, ProducerId, Uuid};
use trialog_wire::wire::batch::BatchHeader;

use super::Origin;
use super::digest::Digest;

/// The recording ends here: it is truncated, or the bytes that follow are corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Torn;

/// Bytes before a chunk: its length (4) and its digest (8).
pub const CHUNK_HEADER: usize = 12;
/// No honest chunk is larger: one step beyond the size at which it is written.
pub const CHUNK_MAX: usize = 1 << 30;
/// Blanks longer than this are not honest: no frame or read is.
const BLANK_MAX: u64 = 1 << 31;

/// Builds a chunk.
#[derive(Default)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Bytes of the chunk so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Is there nothing yet?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The chunk with its header; the next one begins.
    pub fn take_chunk(&mut self) -> Vec<u8> {
        let mut digest = Digest::default();
        digest.bytes(&self.bytes);
        let len = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        let mut chunk = len.to_le_bytes().to_vec();
        chunk.extend(digest.finish().to_le_bytes());
        chunk.append(&mut self.bytes);
        chunk
    }

    /// Inserts each item at its offset in the chunk so far. The offsets ascend.
    pub(super) fn insert(&mut self, items: &[(usize, impl Item)]) {
        let Some(&(first, _)) = items.first() else {
            return;
        };
        let tail = self.bytes.split_off(first);
        let mut copied = 0;
        for (offset, item) in items {
            self.bytes.extend_from_slice(&tail[copied..offset - first]);
            copied = offset - first;
            item.put(self);
        }
        self.bytes.extend_from_slice(&tail[copied..]);
    }

    /// A number, in groups of seven bits.
    pub fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push(number as u8);
    }

    fn raw(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }
}

/// Reads a chunk.
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// From the first byte of a chunk's content.
    #[must_use]
    pub fn new(chunk: &'a [u8]) -> Reader<'a> {
        Reader { rest: chunk }
    }

    /// Is everything read?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// See [`Writer::number`].
    pub fn number(&mut self) -> Result<u64, Torn> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.rest.split_first().ok_or(Torn)?;
            self.rest = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(Torn)
    }

    fn raw(&mut self) -> Result<&'a [u8], Torn> {
        let len = usize::try_from(self.number()?).map_err(|_| Torn)?;
        self.fixed(len)
    }

    fn fixed(&mut self, len: usize) -> Result<&'a [u8], Torn> {
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(Torn)?;
        self.rest = rest;
        Ok(bytes)
    }
}

/// Something that is recorded.
pub trait Item: Sized {
    /// Appends it.
    fn put(&self, to: &mut Writer);
    /// Reads it back.
    fn take(from: &mut Reader<'_>) -> Result<Self, Torn>;
}

macro_rules! unsigned {
    ($($type:ty)*) => { $(impl Item for $type {
        fn put(&self, to: &mut Writer) {
            to.number(u64::from(*self));
        }
        fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
            <$type>::try_from(from.number()?).map_err(|_| Torn)
        }
    })* };
}
unsigned!(u8 u16 u32 u64);

macro_rules! signed {
    ($($type:ty)*) => { $(impl Item for $type {
        fn put(&self, to: &mut Writer) {
            let wide = i64::from(*self);
            // Zigzag: small numbers of either sign are short.
            to.number(((wide << 1) ^ (wide >> 63)) as u64);
        }
        fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
            let bits = from.number()?;
            let wide = (bits >> 1) as i64 ^ -((bits & 1) as i64);
            <$type>::try_from(wide).map_err(|_| Torn)
        }
    })* };
}
signed!(i8 i16 i32 i64);

impl Item for usize {
    fn put(&self, to: &mut Writer) {
        to.number(*self as u64);
    }
    fn take(from: &mut Reader<'_>) -> Result<usize, Torn> {
        usize::try_from(from.number()?).map_err(|_| Torn)
    }
}

impl Item for bool {
    fn put(&self, to: &mut Writer) {
        to.number(u64::from(*self));
    }
    fn take(from: &mut Reader<'_>) -> Result<bool, Torn> {
        match from.number()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Torn),
        }
    }
}

impl<const N: usize> Item for [u8; N] {
    fn put(&self, to: &mut Writer) {
        to.bytes.extend_from_slice(self);
    }
    fn take(from: &mut Reader<'_>) -> Result<[u8; N], Torn> {
        from.fixed(N)?.try_into().map_err(|_| Torn)
    }
}

impl Item for String {
    fn put(&self, to: &mut Writer) {
        to.raw(self.as_bytes());
    }
    fn take(from: &mut Reader<'_>) -> Result<String, Torn> {
        String::from_utf8(from.raw()?.to_vec()).map_err(|_| Torn)
    }
}

impl Item for Name {
    fn put(&self, to: &mut Writer) {
        to.raw(self.as_str().as_bytes());
    }
    fn take(from: &mut Reader<'_>) -> Result<Name, Torn> {
        Name::new(String::take(from)?).ok_or(Torn)
    }
}

impl Item for Budget {
    fn put(&self, to: &mut Writer) {
        to.raw(self.name().as_bytes());
    }
    fn take(from: &mut Reader<'_>) -> Result<Budget, Torn> {
        let name = String::take(from)?;
        let budget = Budget::ALL.iter().find(|budget| budget.name() == name);
        budget.copied().ok_or(Torn)
    }
}

impl<T: Item> Item for Option<T> {
    fn put(&self, to: &mut Writer) {
        self.is_some().put(to);
        if let Some(item) = self {
            item.put(to);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Option<T>, Torn> {
        Ok(if bool::take(from)? {
            Some(T::take(from)?)
        } else {
            None
        })
    }
}

impl<T: Item, E: Item> Item for Result<T, E> {
    fn put(&self, to: &mut Writer) {
        self.is_ok().put(to);
        match self {
            Ok(item) => item.put(to),
            Err(item) => item.put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Result<T, E>, Torn> {
        Ok(if bool::take(from)? {
            Ok(T::take(from)?)
        } else {
            Err(E::take(from)?)
        })
    }
}

impl<T: Item> Item for Vec<T> {
    fn put(&self, to: &mut Writer) {
        to.number(self.len() as u64);
        for item in self {
            item.put(to);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Vec<T>, Torn> {
        let len = from.number()?;
        // An item takes a byte at least: what is not there is not reserved.
        let fits = usize::try_from(len).map_err(|_| Torn)?.min(from.rest.len());
        let mut items = Vec::with_capacity(fits.min(4096));
        for _ in 0..len {
            items.push(T::take(from)?);
        }
        Ok(items)
    }
}

impl<A: Item, B: Item> Item for (A, B) {
    fn put(&self, to: &mut Writer) {
        self.0.put(to);
        self.1.put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<(A, B), Torn> {
        Ok((A::take(from)?, B::take(from)?))
    }
}

impl Item for BTreeMap<String, String> {
    fn put(&self, to: &mut Writer) {
        to.number(self.len() as u64);
        for (name, value) in self {
            name.put(to);
            value.put(to);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
        Ok(Vec::<(String, String)>::take(from)?.into_iter().collect())
    }
}

/// The length, then pairs of literal bytes and a count of zeros. A count of 0 ends the value.
impl Item for Bytes {
    fn put(&self, to: &mut Writer) {
        const ZEROS: [u8; 16] = [0; 16];
        to.number(self.len() as u64);
        let mut rest = &self[..];
        loop {
            let (blocks, _) = rest.as_chunks();
            let Some(first) = blocks.iter().position(|block| *block == ZEROS) else {
                break;
            };
            let run = blocks[first..].iter().take_while(|block| **block == ZEROS);
            let (literal, zeros) = (first * ZEROS.len(), run.count() * ZEROS.len());
            to.raw(&rest[..literal]);
            to.number(zeros as u64);
            rest = &rest[literal + zeros..];
        }
        to.raw(rest);
        to.number(0);
    }
    fn take(from: &mut Reader<'_>) -> Result<Bytes, Torn> {
        let len = from.number()?;
        if len > BLANK_MAX {
            return Err(Torn);
        }
        let len = usize::try_from(len).map_err(|_| Torn)?;
        let mut bytes = Vec::new();
        loop {
            bytes.extend_from_slice(from.raw()?);
            let blanks = usize::try_from(from.number()?).map_err(|_| Torn)?;
            let left = len.checked_sub(bytes.len()).ok_or(Torn)?;
            if blanks > left {
                return Err(Torn);
            }
            bytes.resize(bytes.len() + blanks, 0);
            if blanks == 0 {
                return if bytes.len() == len {
                    Ok(bytes.into())
                } else {
                    Err(Torn)
                };
            }
        }
    }
}

/// The hashes of keys would reveal them. Only jobs read the map, and a replay runs no job.
impl Item for KeyMap {
    fn put(&self, _: &mut Writer) {}
    fn take(_: &mut Reader<'_>) -> Result<KeyMap, Torn> {
        Ok(KeyMap::default())
    }
}

/// The missing records are left out for the same reason as a `KeyMap`.
impl Item for MissingRecords {
    fn put(&self, _: &mut Writer) {}
    fn take(_: &mut Reader<'_>) -> Result<MissingRecords, Torn> {
        Ok(MissingRecords::default())
    }
}

impl Item for Box<Result<Matched, InvalidBatch>> {
    fn put(&self, to: &mut Writer) {
        (**self).put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
        Item::take(from).map(Box::new)
    }
}

/// A replay decodes the frame again. It cannot compute the summary, because the records are redacted.
impl Item for Box<PreparedProduce> {
    fn put(&self, to: &mut Writer) {
        self.frame.put(to);
        self.summary.put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
        let mut produce = PreparedProduce::decode(&Bytes::take(from)?).ok_or(Torn)?;
        produce.summary = Item::take(from)?;
        Ok(produce)
    }
}

/// Newtypes over one number.
macro_rules! newtypes {
    ($($type:ident)*) => { $(impl Item for $type {
        fn put(&self, to: &mut Writer) {
            self.0.put(to);
        }
        fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
            Ok($type(Item::take(from)?))
        }
    })* };
}
newtypes!(ConnId DirId Instant LeaderEpoch ListenerId Offset ProducerId Secret Uuid WallMs);

/// `Boot` ends the first chunk, so `journal_dir` can be absent.
impl Item for Boot {
    fn put(&self, to: &mut Writer) {
        let Boot {
            boot_id,
            log_dirs,
            listeners,
            journal_dir,
        } = self;
        boot_id.put(to);
        log_dirs.put(to);
        listeners.put(to);
        if let Some(dir) = journal_dir {
            dir.put(to);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Boot, Torn> {
        Ok(Boot {
            boot_id: Item::take(from)?,
            log_dirs: Item::take(from)?,
            listeners: Item::take(from)?,
            journal_dir: (!from.is_empty()).then(|| Item::take(from)).transpose()?,
        })
    }
}

/// The flags share a number.
impl Item for Entry {
    fn put(&self, to: &mut Writer) {
        let Entry {
            name,
            dir,
            len,
            modified,
            is_on_other_device,
        } = self;
        name.put(to);
        to.number(u64::from(*dir) | u64::from(*is_on_other_device) << 1);
        len.put(to);
        modified.put(to);
    }
    fn take(from: &mut Reader<'_>) -> Result<Entry, Torn> {
        let name = Item::take(from)?;
        let flags @ 0..=3 = from.number()? else {
            return Err(Torn);
        };
        Ok(Entry {
            name,
            dir: flags & 1 != 0,
            is_on_other_device: flags & 2 != 0,
            len: Item::take(from)?,
            modified: Item::take(from)?,
        })
    }
}

/// Structures, field by field.
macro_rules! structures {
    ($($type:ident { $($field:ident),* $(,)? })*) => { $(impl Item for $type {
        fn put(&self, to: &mut Writer) {
            let $type { $($field),* } = self;
            $($field.put(to);)*
        }
        fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
            $(let $field = Item::take(from)?;)*
            Ok($type { $($field),* })
        }
    })* };
}

/// Enums: a number for each variant, then its fields. Tuple variants name their fields by position.
macro_rules! enums {
    ($($type:ident { $($number:literal => $variant:ident { $($field:tt : $binding:ident),* $(,)? })* })*) => { $(
        impl Item for $type {
            fn put(&self, to: &mut Writer) {
                match self {
                    $($type::$variant { $($field: $binding),* } => {
                        to.number($number);
                        $($binding.put(to);)*
                    })*
                }
            }
            #[deny(unreachable_patterns)]
            fn take(from: &mut Reader<'_>) -> Result<Self, Torn> {
                match from.number()? {
                    $($number => {
                        $(let $binding = Item::take(from)?;)*
                        Ok($type::$variant { $($field: $binding),* })
                    })*
                    _ => Err(Torn),
                }
            }
        }
    )* };
}

structures! {
    Origin { version, payloads, properties, seed, boot }
    JournalDirBoot { dir, path }
    LogDirBoot { dir, path, fingerprint, created_ns, copied }
    ListenerBoot { name, host, port }
    BudgetUsage { budget, limit_bytes, used_bytes, waiting, waiting_since }
    OffsetQuery { target, topic, partition }
    Token { component, slot, generation }
    ValidBatch { header, body, log_append_time, marker }
    RecordsSummary { min_timestamp, has_keys }
    EndMarker { commit, coordinator_epoch }
    RecordsFault { kind, message, records }
    Scanned { batches, rest }
    ScannedBatch { at, header, crc_holds, marker }
    UnpackedBatch { last, producer, marker, records }
    UnpackedRecord { key, value }
    BatchSpan { first, last, len, producer, has_records }
    Plan { moves, waiting }
    Move { reason, topic_id, index, from, to }
    Waiting { reason, obstacle, partitions, example }
    Mapped { keys, full_at }
    Matched { missing, first, search_from, resume_from, is_half_full, full_at, explained_until }
    Cleaned { data, headers, is_changed }
    InvalidBatch { offset, reason }
    BatchHeader {
        base_offset, length, leader_epoch, crc, attributes, last_offset_delta, base_timestamp,
        max_timestamp, producer_id, producer_epoch, base_sequence, count,
    }
}

enums! {
    Component {
        0 => Log {}
        1 => Quorum {}
        2 => Api {}
        3 => Group {}
        4 => Broker {}
        5 => Forward {}
        6 => Follow {}
        7 => Transaction {}
        8 => Producer {}
        9 => Share {}
        10 => ShareState {}
        12 => Remote {}
        13 => Monitor {}
        14 => Controller {}
        15 => Clock {}
        16 => LeaderOffsets {}
    }
    OffsetTarget {
        0 => LogStart {}
        1 => HighWatermark {}
        2 => NextRecord { 0: from }
    }
    Reason {
        0 => DeadBroker {}
        1 => NewBroker {}
    }
    Obstacle {
        0 => Queued {}
        1 => Paused {}
        2 => Outage {}
        3 => NotDeadYet {}
        4 => BrokerDown {}
        5 => Operator {}
        6 => NoLeader {}
        7 => OutOfSync {}
        8 => NoTarget {}
        9 => Racks {}
    }
    Input {
        0 => Start {}
        1 => Opened { conn: conn, listener: listener, peer: peer }
        2 => Connected { token: token, conn: conn }
        3 => ConnectFailed { token: token, reason: reason }
        4 => Frame { conn: conn, frame: frame }
        5 => Sent { conn: conn, bytes: bytes }
        6 => Closed { conn: conn, reason: reason }
        7 => Disk { token: token, result: result }
        8 => Worked { token: token, result: result }
        9 => Wakeup {}
        10 => Shutdown {}
        11 => Certified { conn: conn, principal: principal }
        12 => Sasl { conn: conn, outcome: outcome }
        13 => DiskUsage { dir: dir, total_bytes: total_bytes, usable_bytes: usable_bytes }
        14 => Produce { conn: conn, produce: produce }
        15 => BeginBatch {}
        16 => EndBatch {}
        17 => Object { token: token, result: result }
        18 => DriverMemory { budgets: budgets }
        19 => HalfClosed { conn: conn }
        20 => OffsetQueries { queries: queries }
    }
    ObjectDone {
        0 => Done {}
        1 => Id { 0: id }
        2 => Read { 0: bytes }
        3 => Size { 0: bytes }
    }
    ObjectError {
        0 => NotFound {}
        1 => Denied {}
        2 => TimedOut {}
        3 => Failed {}
    }
    Outcome {
        0 => Continue { token: token, state: state }
        1 => NeedCredential { user: user }
        2 => Done { token: token, principal: principal, expires_ms: expires_ms }
        3 => Failed { message: message, reason: reason, is_challenge: is_challenge }
    }
    ConnectError {
        0 => ConnectionRefused {}
        1 => TimedOut {}
        2 => Unresolved {}
        3 => Other {}
        4 => Tls {}
    }
    CloseReason {
        0 => PeerClosed {}
        1 => Failed {}
        2 => FrameLimit {}
        3 => CoreClosed {}
    }
    DiskDone {
        0 => Done {}
        1 => Written {}
        2 => Synced {}
        3 => Opened { len: len }
        4 => Read { 0: bytes }
        5 => Listed { entries: entries, more: more }
    }
    DiskError {
        0 => NotFound {}
        1 => Exists {}
        2 => Full {}
        3 => NotEmpty {}
        4 => Failed {}
        5 => TooManyOpen {}
        6 => Denied {}
        7 => Unsupported {}
    }
    JobResult {
        0 => Validated { 0: result }
        1 => Scanned { 0: scanned }
        2 => Found { 0: result }
        3 => Unpacked { 0: result }
        4 => Mapped { 0: result }
        5 => Cleaned { 0: result }
        6 => Listed { 0: spans }
        7 => DeadLetters { 0: result }
        8 => ScannedEach { 0: scans }
        9 => Planned { 0: plan }
        10 => Matched { 0: result }
    }
    RecordsFaultKind {
        0 => Corrupt {}
        1 => InvalidRecord {}
        2 => InvalidTimestamp {}
        3 => UnsupportedCompression {}
        4 => UnsupportedFormat {}
        5 => TooLarge {}
        6 => NotOneBatch {}
    }
    ScanRest {
        0 => Nothing {}
        1 => Short { at: at, need: need }
        2 => Damage { at: at }
    }
}
