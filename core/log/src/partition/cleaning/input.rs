//! Reads a segment for a pass, one block ahead of its jobs and within the cleaner's rate limit.

use trialog_base::io::{Cx, Token};
use trialog_base::time::Instant;
use trialog_base::work::Scanned;
use trialog_wire::ids::Offset;

use crate::disk::{DiskResult, Io, LogOp, Timer};
use crate::format::names::{LOG, file_name};
use crate::partition::contents::Contents;
use crate::partition::segment_reader::{Block, SegmentReader};

#[derive(Clone, Debug)]
pub(super) struct Input {
    pub(super) reader: SegmentReader,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    Idle,
    Throttled(Instant),
    /// The file is being opened or read.
    Disk,
    Scanning(Token),
    Ready(Block),
}

impl Input {
    pub(super) fn open(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, base: Offset) -> Input {
        let segment = (file_name(base, LOG), base);
        Input {
            reader: SegmentReader::open(cx, io, data, segment, LogOp::Cleaning),
            state: State::Disk,
        }
    }

    /// Whether a disk operation is in flight.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self.state, State::Disk)
    }

    /// Whether the last block has been taken.
    pub(super) fn is_exhausted(&self) -> bool {
        matches!(self.state, State::Idle) && self.reader.is_at_end()
    }

    /// Starts to read the next block, unless one is in progress or ready.
    pub(super) fn read_ahead(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        if !matches!(self.state, State::Idle) || self.reader.is_at_end() {
            return;
        }
        let (config, now, resumes_at) = (io.config.cleaner, cx.now.mono, io.throttle.resumes_at);
        if resumes_at > now && config.bytes_per_second.is_some() {
            let timer = (resumes_at, Timer::Throttle(data.id()));
            io.schedule.timers.insert(timer);
            self.state = State::Throttled(resumes_at);
        } else {
            let bytes = self.reader.read(cx, io, data, config.block_bytes);
            io.throttle.charge(now, bytes, config.bytes_per_second);
            self.state = State::Disk;
        }
    }

    pub(super) fn on_timer(&mut self) {
        if matches!(self.state, State::Throttled(_)) {
            self.state = State::Idle;
        }
    }

    /// An error describes the file and its defect.
    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        result: DiskResult,
    ) -> Result<(), String> {
        self.state = State::Idle;
        if let Some(job) = self.reader.on_disk(cx, io, data, result)? {
            self.state = State::Scanning(job);
        }
        Ok(())
    }

    /// Takes the place of [`on_disk`](Input::on_disk) in a pass that is ending.
    pub(super) fn ignore(&mut self, result: &DiskResult) {
        self.state = State::Idle;
        self.reader.note_opened(result);
    }

    /// An error describes the file and its defect.
    pub(super) fn on_scanned(&mut self, scanned: Scanned) -> Result<(), String> {
        self.state = State::Ready(self.reader.on_scanned(scanned)?);
        Ok(())
    }

    pub(super) fn take_block(&mut self) -> Option<Block> {
        let State::Ready(block) = &mut self.state else {
            return None;
        };
        let block = std::mem::take(block);
        self.state = State::Idle;
        Some(block)
    }

    /// Abandons the next block. A disk operation stays in flight.
    pub(super) fn cancel(&mut self, io: &mut Io, data: &Contents) {
        match self.state {
            State::Disk => return,
            State::Throttled(at) => {
                _ = io.schedule.timers.remove(&(at, Timer::Throttle(data.id())))
            }
            State::Scanning(job) => io.ops.cancel_job(job),
            State::Idle | State::Ready(_) => {}
        }
        self.state = State::Idle;
    }
}
