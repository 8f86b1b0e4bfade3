//! Reads that bypass the page cache, for the checks of what a medium stores.
//!
//! The kernel first writes the dirty pages of the range, so such a read sees every completed write.
//! Dropping the pages instead would not work: the kernel keeps a large page that reaches beyond the range.

use std::os::fd::OwnedFd;

use bytes::Bytes;
use rustix::io::{Errno, retry_on_intr};
use trialog_base::io::DIRECT_ALIGNMENT;

use super::descriptors::Handle;

/// Reads up to `len` bytes at `at`. `None` if the file has no direct I/O, or this process has removed it.
pub(super) fn read_direct(file: &Handle, at: u64, len: usize) -> Option<Result<Bytes, Errno>> {
    let descriptor = file.open_for_direct_read().transpose()?;
    match descriptor.and_then(|descriptor| read_aligned(&descriptor, at, len)) {
        Err(Errno::INVAL | Errno::OPNOTSUPP) => None,
        result => Some(result),
    }
}

/// Reads the aligned range around the requested one.
fn read_aligned(descriptor: &OwnedFd, at: u64, len: usize) -> Result<Bytes, Errno> {
    let skipped = (at % DIRECT_ALIGNMENT as u64) as usize;
    let (first, wanted) = (at - skipped as u64, skipped + len);
    let aligned_len = wanted.next_multiple_of(DIRECT_ALIGNMENT);
    let mut buffer = vec![0; aligned_len + DIRECT_ALIGNMENT];
    let start = buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
    let mut filled = 0;
    while filled < wanted {
        let rest = &mut buffer[start + filled..start + aligned_len];
        let read =
            retry_on_intr(|| rustix::io::pread(descriptor, &mut *rest, first + filled as u64))?;
        filled += read;
        // Only the end of the file stops a read within a block.
        if read == 0 || !filled.is_multiple_of(DIRECT_ALIGNMENT) {
            break;
        }
    }
    let end = filled.clamp(skipped, wanted);
    Ok(Bytes::from(buffer).slice(start + skipped..start + end))
}
