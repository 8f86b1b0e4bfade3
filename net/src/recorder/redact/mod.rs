//! Removes record contents and secrets from what a recording stores.
//!
//! A redacted input has the length of the original and makes the node take the same decisions. That is possible because the core learns
//! about client records only from job results, and never acts on a secret. Batch checksums are removed too: the CRC of a short value
//! reveals it. Redaction is idempotent, so the effects of a replay have the same digests as the recorded ones.

mod files;
mod frames;
mod mask;
mod metadata;
mod requests;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::io::{Component, DiskDone, DiskOp, Input, Parts, Token};
use trialog_base::object::ObjectDone;
use trialog_base::work::clean::{KeyMap, MissingRecords};
use trialog_base::work::{JobResult, PreparedProduce};
use trialog_log::format::journal;
use trialog_log::frontier_without_batch_checksums;
use trialog_sasl::Outcome;
use trialog_wire::ids::{ConnId, FileId, LeaderEpoch, Offset, ProducerId};
use trialog_wire::wire::batch::BatchHeader;

use files::Files;
use frames::Connections;
use mask::zeros;
pub(crate) use metadata::has_secret;

/// Tracks what each file and connection carries.
#[derive(Default)]
pub(super) struct Redactor {
    /// `--record-payloads`: client records stay. Secrets do not, except as `streams` says.
    keep_payloads: bool,
    files: Files,
    connections: Connections,
    /// The requests in flight for objects without record contents.
    kept_objects: BTreeSet<Token>,
}

/// Part of a file that can only be redacted once it is complete, because its checksums span the parts.
pub(super) struct Fragment {
    pub(super) source: Source,
    /// The offset of `content` in the file.
    pub(super) position: u64,
    pub(super) file_len: u64,
    /// Not redacted.
    pub(super) content: Bytes,
    /// Where `content` belongs in the bytes of the redacted input, which has zeros there.
    pub(super) range: Range<usize>,
}

/// The file of a [`Fragment`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Snapshot(FileId),
    /// The metadata snapshot that the node fetches from the quorum leader.
    FetchedSnapshot,
    Frontier(FileId),
    Journal {
        file: FileId,
        keep_payloads: bool,
    },
}

impl Source {
    pub(super) fn redact(self, file: &Bytes) -> Bytes {
        match self {
            Source::Snapshot(_) | Source::FetchedSnapshot => metadata::redact(file),
            Source::Frontier(_) => frontier_without_batch_checksums(file),
            Source::Journal { keep_payloads, .. } => journal::redact(file, keep_payloads),
        }
    }
}

impl Redactor {
    pub(super) fn new(keep_payloads: bool) -> Redactor {
        Redactor {
            keep_payloads,
            ..Redactor::default()
        }
    }

    /// The input as it may be stored. Must see every input, in order.
    pub(super) fn input(&mut self, input: &Input) -> (Input, Option<Fragment>) {
        let (mut input, mut fragment) = (input.clone(), None);
        match &mut input {
            Input::Connected { token, conn } => self.connections.connected(*conn, token.component),
            Input::Frame { conn, frame } => {
                (*frame, fragment) = self.connections.received(*conn, frame, self.keep_payloads);
            }
            Input::Produce { conn, produce } => {
                let (conn, summary) = (*conn, produce.summary);
                let (frame, _) =
                    self.connections
                        .received(conn, &produce.frame, self.keep_payloads);
                match PreparedProduce::decode(&frame) {
                    Some(redacted) => {
                        **produce = PreparedProduce {
                            summary,
                            ..*redacted
                        }
                    }
                    // It was a SASL token that looked like a request.
                    None => input = Input::Frame { conn, frame },
                }
            }
            Input::Closed { conn, reason: _ } => self.connections.closed(*conn),
            Input::Disk { token, result } => {
                let operation = self.files.complete(*token, result.is_ok());
                let Ok(done) = result else {
                    return (input, None);
                };
                match done {
                    DiskDone::Read(bytes) => {
                        (*bytes, fragment) = operation.redact_read(bytes, self.keep_payloads);
                    }
                    DiskDone::Opened { len, .. } => self.files.opened(operation, *len),
                    DiskDone::Done
                    | DiskDone::Written
                    | DiskDone::Synced
                    | DiskDone::Listed { .. } => {}
                }
            }
            Input::Object { token, result } => {
                if !self.kept_objects.remove(token)
                    && !self.keep_payloads
                    && let Ok(ObjectDone::Read(bytes)) = result
                {
                    *bytes = zeros(bytes.len());
                }
            }
            Input::Worked { token, result } => self.job_result(*token, result),
            Input::Sasl { conn, outcome } => match outcome {
                Outcome::Continue { token, state } => {
                    (token.0, state.0) = (zeros(token.0.len()), Bytes::new());
                }
                Outcome::Done { token, .. } => {
                    token.0 = zeros(token.0.len());
                    self.connections.logged_in(*conn);
                }
                Outcome::NeedCredential { .. } | Outcome::Failed { .. } => {}
            },
            Input::Start
            | Input::Certified { .. }
            | Input::Opened { .. }
            | Input::ConnectFailed { .. }
            | Input::Sent { .. }
            | Input::HalfClosed { .. }
            | Input::DiskUsage { .. }
            | Input::DriverMemory { .. }
            | Input::OffsetQueries { .. }
            | Input::BeginBatch
            | Input::EndBatch
            | Input::Wakeup
            | Input::Shutdown => {}
        }
        (input, fragment)
    }

    /// Must see every request to the object store.
    pub(super) fn requested(&mut self, token: Token, key: &str) {
        // The core parses these objects itself, so a replay needs their bytes.
        const WITHOUT_RECORDS: [&str; 6] = [
            ".indexes",
            ".rsm-manifest",
            ".marker",
            ".proposal",
            ".owner",
            ".claim",
        ];
        if WITHOUT_RECORDS.iter().any(|suffix| key.ends_with(suffix)) {
            self.kept_objects.insert(token);
        }
    }

    /// Must see every disk operation, in order.
    pub(super) fn submitted(&mut self, token: Token, op: &DiskOp) {
        self.files.submitted(token, op, self.keep_payloads);
    }

    /// The bytes of an outgoing frame that its digest may cover. Must see every frame, in order.
    pub(super) fn sent(&mut self, conn: ConnId, frame: &Parts) -> Bytes {
        self.connections.sent(conn, frame, self.keep_payloads)
    }

    /// The bytes of a write that its digest may cover.
    pub(super) fn written(&self, file: FileId, data: &Parts) -> Bytes {
        self.files.written(file, data, self.keep_payloads)
    }

    fn job_result(&self, token: Token, result: &mut JobResult) {
        match result {
            // A body that stays has the checksum anyway, and LogAppendTime derives the written one from the header's.
            JobResult::Validated(Ok(batch)) if !self.keep_payloads => {
                batch.header.crc = 0;
                batch.body = zeros(batch.body.len());
            }
            JobResult::Scanned(scanned) => {
                for batch in &mut scanned.batches {
                    batch.header.crc = 0;
                    // After a corrupt index entry or length, this "header" is the middle of a record.
                    if !batch.crc_holds
                        && matches!(token.component, Component::Log | Component::Remote)
                    {
                        (batch.header, batch.marker) = (extent_of(&batch.header), None);
                    }
                }
            }
            JobResult::ScannedEach(scans) => {
                for batch in scans.iter_mut().flat_map(|scanned| &mut scanned.batches) {
                    batch.header.crc = 0;
                }
            }
            JobResult::Mapped(Ok(mapped)) => mapped.keys = KeyMap::default(),
            JobResult::Matched(result) => {
                if let Ok(matched) = &mut **result {
                    matched.missing = MissingRecords::default();
                }
            }
            JobResult::Cleaned(Ok(cleaned)) => {
                for header in &mut cleaned.headers {
                    header.crc = 0;
                }
                if !self.keep_payloads {
                    cleaned.data = zeros(cleaned.data.len());
                }
            }
            JobResult::DeadLetters(Ok((batch, _))) if !self.keep_payloads => {
                let original = batch.clone();
                let mut mask = mask::Mask::new(&original);
                mask.keep_first_header(&original);
                *batch = mask.finish();
            }
            JobResult::Unpacked(Ok(batches)) if !self.keep_payloads => {
                let records = batches.iter_mut().flat_map(|batch| &mut batch.records);
                records.for_each(streams::redact_record);
            }
            JobResult::Validated(_)
            | JobResult::Mapped(Err(_))
            | JobResult::Cleaned(Err(_))
            | JobResult::Planned(_)
            | JobResult::DeadLetters(_)
            | JobResult::Listed(_) => {}
            // Only the topics of coordinators are unpacked, and a replay needs their records.
            JobResult::Unpacked(_) | JobResult::Found(_) => {}
        }
    }
}

/// No log reaches this offset, and the first bytes of any text exceed it.
const IMPLAUSIBLE_OFFSET: Offset = Offset(1 << 48);

/// What a reader needs to pass a corrupt batch: its size and its offsets, if those are plausible.
fn extent_of(header: &BatchHeader) -> BatchHeader {
    if header.base_offset >= IMPLAUSIBLE_OFFSET {
        return BatchHeader {
            base_offset: IMPLAUSIBLE_OFFSET,
            ..EMPTY_HEADER
        };
    }
    BatchHeader {
        base_offset: header.base_offset,
        length: header.length,
        last_offset_delta: header.last_offset_delta,
        ..EMPTY_HEADER
    }
}

const EMPTY_HEADER: BatchHeader = BatchHeader {
    base_offset: Offset(0),
    length: 0,
    leader_epoch: LeaderEpoch(0),
    crc: 0,
    attributes: 0,
    last_offset_delta: 0,
    base_timestamp: 0,
    max_timestamp: 0,
    producer_id: ProducerId::NONE,
    producer_epoch: 0,
    base_sequence: 0,
    count: 0,
};
