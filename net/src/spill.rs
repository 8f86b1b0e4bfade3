//! The temporary file that takes the responses which clients leave unread, so that their memory can
//! serve other clients.
//!
//! All connections share one file, in blocks of one size. The file has no name, is never synced, and
//! exists only while it has a block. One thread does all its I/O, so a slow disk delays only the
//! connections that have stopped reading.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread;

use bytes::{Buf, Bytes};
use tokio::sync::oneshot;

/// A connection holds one block in memory while it sends.
pub(crate) const BLOCK_BYTES: usize = 64 << 10;
/// The file takes at most the free space of its file system divided by this.
const FREE_DIVISOR: u64 = 4;

type Job = Box<dyn FnOnce(&mut Store) + Send>;

/// A handle of the file. The thread ends with the last handle.
#[derive(Clone, Debug)]
pub struct Spill {
    jobs: mpsc::Sender<Job>,
}

/// Bytes in the file. Dropping it frees them.
#[derive(Debug)]
pub(crate) struct Block {
    spill: Spill,
    position: u64,
    len: usize,
}

struct Store {
    dir: PathBuf,
    bytes_max: u64,
    /// `None` while no block is in use.
    file: Option<File>,
    /// The end of the last block.
    end: u64,
    /// The positions of the unused blocks before `end`.
    free: Vec<u64>,
}

impl Spill {
    /// Starts the thread for a file of at most `bytes_max` in `dir`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(dir: PathBuf, bytes_max: u64) -> io::Result<Spill> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let mut store = Store {
            dir,
            bytes_max,
            file: None,
            end: 0,
            free: Vec::new(),
        };
        thread::Builder::new()
            .name("trialog-spill".to_owned())
            .spawn(move || queue.into_iter().for_each(|job| job(&mut store)))?;
        Ok(Spill { jobs })
    }

    /// Writes all of `slices`, or nothing.
    pub(crate) async fn write(&self, slices: Vec<Bytes>) -> io::Result<Vec<Block>> {
        let spill = self.clone();
        self.run(move |store| store.write(&spill, slices)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Store) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        // If the thread has ended, `result` fails.
        let _ = (self.jobs).send(Box::new(move |store| _ = sender.send(job(store))));
        result.await.map_err(io::Error::other)?
    }
}

impl Block {
    pub(crate) async fn read(&self) -> io::Result<Bytes> {
        let (position, len) = (self.position, self.len);
        // Jobs run in order, so the block is not reused before this one has run.
        let read = self.spill.run(move |store| {
            let mut bytes = vec![0; len];
            let file = store.file.as_ref().expect("a block is in use");
            file.read_exact_at(&mut bytes, position)?;
            Ok(bytes.into())
        });
        read.await
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let position = self.position;
        let _ = (self.spill.jobs).send(Box::new(move |store| store.release(position)));
    }
}

impl Store {
    fn write(&mut self, spill: &Spill, slices: Vec<Bytes>) -> io::Result<Vec<Block>> {
        self.check_space(slices.iter().map(Bytes::len).sum())?;
        let mut blocks = Vec::new();
        let mut buffer = Vec::with_capacity(BLOCK_BYTES);
        for mut slice in slices {
            while !slice.is_empty() {
                let len = slice.len().min(BLOCK_BYTES - buffer.len());
                buffer.extend_from_slice(&slice[..len]);
                slice.advance(len);
                if buffer.len() == BLOCK_BYTES {
                    blocks.push(self.write_block(spill, &buffer)?);
                    buffer.clear();
                }
            }
        }
        if !buffer.is_empty() {
            blocks.push(self.write_block(spill, &buffer)?);
        }
        Ok(blocks)
    }

    fn check_space(&self, bytes: usize) -> io::Result<()> {
        let new_blocks = bytes.div_ceil(BLOCK_BYTES).saturating_sub(self.free.len());
        let growth = (new_blocks * BLOCK_BYTES) as u64;
        if self.end + growth > self.bytes_max {
            return Err(io::Error::other(
                "the file has reached trialog.response.spill.bytes",
            ));
        }
        let stat = rustix::fs::statvfs(&self.dir)?;
        if !fits(
            self.end,
            growth,
            stat.f_bavail.saturating_mul(stat.f_frsize),
        ) {
            let dir = self.dir.display();
            return Err(io::Error::other(format!(
                "the file would take more than a quarter of the free space in {dir}"
            )));
        }
        Ok(())
    }

    fn write_block(&mut self, spill: &Spill, bytes: &[u8]) -> io::Result<Block> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.dir)?),
        };
        let position = self.free.pop().unwrap_or(self.end);
        self.end = self.end.max(position + BLOCK_BYTES as u64);
        let block = Block {
            spill: spill.clone(),
            position,
            len: bytes.len(),
        };
        file.write_all_at(bytes, position)?;
        Ok(block)
    }

    fn release(&mut self, position: u64) {
        self.free.push(position);
        if (self.free.len() * BLOCK_BYTES) as u64 == self.end {
            self.file = None;
            self.end = 0;
            self.free = Vec::new();
        }
    }
}

/// Whether a file of `file_bytes` may grow, if its file system has `free_bytes` besides.
fn fits(file_bytes: u64, growth: u64, free_bytes: u64) -> bool {
    growth == 0 || file_bytes + growth <= free_bytes.saturating_add(file_bytes) / FREE_DIVISOR
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn the_file_grows_to_a_quarter_of_the_free_space() {
        assert!(fits(0, 25, 100) && fits(20, 5, 80) && fits(25, 0, 0));
        assert!(!fits(0, 26, 100) && !fits(20, 6, 80));
    }

    async fn read_all(blocks: &[Block]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for block in blocks {
            bytes.extend(block.read().await.unwrap());
        }
        bytes
    }

    #[tokio::test]
    async fn blocks_keep_their_bytes_and_free_ones_are_reused_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let spill = Spill::start(dir.path().to_owned(), 4 * BLOCK_BYTES as u64).unwrap();
        let text = |first: u8| Bytes::from_iter((first..251).cycle().take(BLOCK_BYTES + 9));
        let first = spill.write(vec![text(0)]).await.unwrap();
        let slices = vec![text(1).slice(..5), Bytes::new(), text(1).slice(5..)];
        let second = spill.write(slices).await.unwrap();
        assert!(spill.write(vec![text(2)]).await.is_err());

        drop(first);
        let third = spill.write(vec![text(2)]).await.unwrap();
        assert_eq!(read_all(&second).await, text(1));
        assert_eq!(read_all(&third).await, text(2));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);

        drop((second, third));
        let is_closed = spill.run(|store| Ok(store.file.is_none()));
        assert!(is_closed.await.unwrap());
    }
}
