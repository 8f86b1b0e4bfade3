//! The bytes that a connection has yet to send, in memory and in the spill file.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use trialog_base::io::Parts;

use crate::spill::{BLOCK_BYTES, Block, Spill};

/// `IOV_MAX`.
pub(super) const SLICES_MAX: usize = 1024;
/// The kernel copies a write on this thread, which other connections and the state machine may share.
/// So a larger response is sent in parts, and the task yields between them.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// A connection with this much in the file spills no more. Otherwise a client that sends requests
/// and reads nothing could fill the file alone.
const SPILLED_BYTES_MAX: usize = 8 << 20;

/// The bytes leave in the order `loaded`, `spilled`, `slices`. The core knows the first two as sent.
#[derive(Default)]
pub(super) struct Outbox {
    /// The rest of a block.
    loaded: Bytes,
    spilled: VecDeque<Block>,
    slices: VecDeque<Bytes>,
    /// The socket has taken bytes that it has not flushed. This many of them are from `slices`.
    unflushed: Option<u64>,
}

/// Why a connection cannot continue.
pub(super) enum WriteError {
    Socket,
    /// The spill file cannot be read.
    Spill(io::Error),
}

impl From<io::Error> for WriteError {
    fn from(_: io::Error) -> WriteError {
        WriteError::Socket
    }
}

impl Outbox {
    pub fn is_empty(&self) -> bool {
        self.loaded.is_empty()
            && self.spilled.is_empty()
            && self.slices.is_empty()
            && self.unflushed.is_none()
    }

    pub fn push(&mut self, parts: &Parts) {
        self.slices.extend(parts.slices().iter().cloned());
    }

    /// Makes one write, and returns the bytes to report as sent. May be cancelled.
    pub async fn write_some(
        &mut self,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Result<u64, WriteError> {
        if self.unflushed.is_none() {
            if self.loaded.is_empty()
                && let Some(block) = self.spilled.front()
            {
                self.loaded = block.read().await.map_err(WriteError::Spill)?;
                self.spilled.pop_front();
            }
            self.unflushed = Some(if self.loaded.is_empty() {
                self.write_slices(to).await?
            } else {
                self.write_loaded(to).await?;
                0
            });
        }
        to.flush().await?;
        Ok(self.unflushed.take().unwrap_or(0))
    }

    /// Moves the bytes in memory to the file, and returns the bytes to report as sent.
    pub async fn spill(&mut self, spill: &Spill) -> io::Result<u64> {
        if self.spilled.len() * BLOCK_BYTES >= SPILLED_BYTES_MAX {
            return Err(io::Error::other(
                "the peer has not read the earlier ones in that file",
            ));
        }
        let slices = Vec::from_iter(self.slices.iter().cloned());
        self.spilled.extend(spill.write(slices).await?);
        let slices = std::mem::take(&mut self.slices);
        let bytes: usize = slices.iter().map(Bytes::len).sum();
        Ok(bytes as u64 + self.unflushed.as_mut().map_or(0, std::mem::take))
    }

    async fn write_loaded(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let written = nonzero(to.write(&self.loaded).await?)?;
        // An empty slice does not keep the block alive.
        self.loaded = self.loaded.slice(written..);
        Ok(())
    }

    /// One gathered write of the front of `slices`; takes off what was written.
    async fn write_slices(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<u64> {
        let mut space = WRITE_BYTES_MAX;
        let gathered: Vec<IoSlice<'_>> = (self.slices.iter())
            .take(SLICES_MAX)
            .map_while(|slice| {
                let part = (space > 0).then(|| &slice[..slice.len().min(space)])?;
                space -= part.len();
                Some(IoSlice::new(part))
            })
            .collect();
        let written = nonzero(to.write_vectored(&gathered).await?)?;
        let mut left = written;
        while let Some(front) = self.slices.front_mut() {
            if left < front.len() {
                front.advance(left);
                break;
            }
            left -= front.len();
            self.slices.pop_front();
            if left == 0 {
                break;
            }
        }
        Ok(written as u64)
    }
}

fn nonzero(written: usize) -> io::Result<usize> {
    if written == 0 {
        return Err(io::ErrorKind::WriteZero.into());
    }
    Ok(written)
}
