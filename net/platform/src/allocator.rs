//! The allocator of the process: mimalloc for small blocks, the system for large ones.
//!
//! A step of the node has to end in bounded time. glibc's allocator puts the merging of freed blocks off until a large one is freed, and with
//! 100,000 partitions that one step takes tens of milliseconds; mimalloc's work a call is bounded. But mimalloc keeps what was freed for a
//! while, and copies a block that grows: for the frames of strangers both would count twice. The system maps a large block by itself, grows
//! it without a copy and takes it back at once.
//!
//! But glibc serves blocks of up to 32 MiB from its heap once it has freed one, and keeps their
//! pages. A fixed threshold would prevent that, at the price of a page fault for every 4 KiB that a
//! follower receives in a large response. So [`start_trimming`] returns those pages later instead.

mod thread_cache;

use std::alloc::{GlobalAlloc, Layout, System};
use std::time::Duration;
use std::{io, thread};

use self::thread_cache::CachedMiMalloc;
pub use self::thread_cache::ThreadCache;

/// From this size on, in bytes, a block is the system's. Requests and read blocks of about 1 MiB are common, and must not fault in
/// fresh pages each time.
const LARGE: usize = 2 << 20;
/// A block that is reused all the time faults its pages in at most once in this time.
pub const TRIM_INTERVAL: Duration = Duration::from_secs(2);

/// See the file's header. A binary makes it its own with `#[global_allocator]`.
pub struct Allocator;

/// Keeps this process to small pages: the kernel clears an entire huge page when it is first touched, which stalls that step for milliseconds.
/// A failure only loses this optimization.
pub fn disable_huge_pages() {
    crate::current().disable_huge_pages();
}

/// Starts a thread that returns the pages of freed large blocks to the system.
///
/// # Errors
/// The thread cannot be started.
pub fn start_trimming() -> io::Result<()> {
    let trim = || loop {
        thread::sleep(TRIM_INTERVAL);
        crate::current().trim_heap();
    };
    thread::Builder::new()
        .name("trialog-trim".into())
        .spawn(trim)
        .map(drop)
}

/// Returns the free pages of the calling thread.
///
/// mimalloc gives each thread pages of up to 4 MiB for each block size. If another thread frees the
/// blocks, as with those that were read from disk, only the owner can release the page. A thread
/// that rarely allocates would otherwise keep one for every size that it has ever used.
pub fn trim_thread() {
    mimalloc::collect(false);
}

fn is_large(layout: Layout) -> bool {
    layout.size() >= LARGE
}

// SAFETY: a block returns to the allocator that made it, with its original layout, because the layout's size alone selects the allocator. A
// block that crosses the threshold is allocated again. Both allocators meet the other requirements of `GlobalAlloc`.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller meets the same contract.
        unsafe {
            if is_large(layout) {
                System.alloc(layout)
            } else {
                CachedMiMalloc.alloc(layout)
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller meets the same contract.
        unsafe {
            if is_large(layout) {
                System.alloc_zeroed(layout)
            } else {
                CachedMiMalloc.alloc_zeroed(layout)
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller meets the same contract; the block was allocated with this layout.
        unsafe {
            if is_large(layout) {
                System.dealloc(block, layout);
            } else {
                CachedMiMalloc.dealloc(block, layout);
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller promises a layout of this size and alignment.
        let new_layout = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        // SAFETY: the caller meets the same contract where one allocator owns both blocks. Otherwise the blocks do not overlap, and the copy
        // has the size of the smaller one.
        unsafe {
            match (is_large(layout), is_large(new_layout)) {
                (true, true) => System.realloc(block, layout, size),
                (false, false) => CachedMiMalloc.realloc(block, layout, size),
                _ => {
                    let new = self.alloc(new_layout);
                    if !new.is_null() {
                        std::ptr::copy_nonoverlapping(block, new, size.min(layout.size()));
                        self.dealloc(block, layout);
                    }
                    new
                }
            }
        }
    }
}
