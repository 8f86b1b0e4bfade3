//! An optional per-thread cache of small freed blocks, in front of mimalloc.
//!
//! mimalloc hands out every free block of a page before it reuses one that was just freed, so short-lived allocations walk through
//! memory and evict the CPU caches. This cache returns the most recently freed block first.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::marker::PhantomData;
use std::ptr;

use mimalloc::MiMalloc;

/// The alignment of cached blocks, and the distance between size classes, in bytes.
const GRANULE: usize = 16;
/// Blocks of up to `CLASSES * GRANULE` bytes are cached.
const CLASSES: usize = 128;
/// The most blocks that a thread keeps of each class.
const DEPTH: usize = 16;

/// Free blocks of one class. The first word of each points to the next.
struct FreeList {
    head: Cell<*mut u8>,
    /// How many more blocks the list accepts; 0 while the cache is off.
    vacancies: Cell<usize>,
}

thread_local! {
    // No destructor, so the allocator can use it at any time in the thread's lifetime.
    static LISTS: [FreeList; CLASSES] = const {
        [const { FreeList { head: Cell::new(ptr::null_mut()), vacancies: Cell::new(0) } }; CLASSES]
    };
}

/// Enables the cache on the current thread until it is dropped.
pub struct ThreadCache(PhantomData<*mut u8>);

impl ThreadCache {
    /// Enables the cache.
    #[must_use]
    pub fn enable() -> ThreadCache {
        reset(DEPTH);
        ThreadCache(PhantomData)
    }
}

impl Drop for ThreadCache {
    fn drop(&mut self) {
        reset(0);
    }
}

/// Frees the thread's cached blocks and sets the capacity of its lists.
fn reset(capacity: usize) {
    LISTS.with(|lists| {
        for (class, list) in lists.iter().enumerate() {
            while let Some(block) = list.pop() {
                // SAFETY: mimalloc allocated each block of this list with this layout.
                unsafe { MiMalloc.dealloc(block, layout_of(class)) };
            }
            list.vacancies.set(capacity);
        }
    });
}

impl FreeList {
    #[inline]
    fn pop(&self) -> Option<*mut u8> {
        let block = self.head.get();
        if block.is_null() {
            return None;
        }
        // SAFETY: the list owns the block, and `dealloc` wrote the link.
        self.head.set(unsafe { block.cast::<*mut u8>().read() });
        self.vacancies.set(self.vacancies.get() + 1);
        Some(block)
    }
}

#[inline]
fn class_of(layout: Layout) -> Option<usize> {
    let class = layout.size().wrapping_sub(1) / GRANULE;
    (class < CLASSES && layout.align() <= GRANULE).then_some(class)
}

#[inline]
fn layout_of(class: usize) -> Layout {
    // SAFETY: the alignment is a power of two, and the size is small.
    unsafe { Layout::from_size_align_unchecked((class + 1) * GRANULE, GRANULE) }
}

/// mimalloc behind the thread's cache.
pub(super) struct CachedMiMalloc;

// SAFETY: on every thread, a block whose layout has a class is allocated with the layout of that class, so it fits any request of
// the class. All other blocks go to mimalloc unchanged.
unsafe impl GlobalAlloc for CachedMiMalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = class_of(layout);
        let cached = class.and_then(|class| LISTS.with(|lists| lists[class].pop()));
        // SAFETY: neither layout is empty.
        cached.unwrap_or_else(|| unsafe { MiMalloc.alloc(class.map_or(layout, layout_of)) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: neither layout is empty.
        unsafe { MiMalloc.alloc_zeroed(class_of(layout).map_or(layout, layout_of)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(class) = class_of(layout) else {
            // SAFETY: mimalloc allocated the block with this layout.
            return unsafe { MiMalloc.dealloc(block, layout) };
        };
        LISTS.with(|lists| {
            let list = &lists[class];
            let Some(vacancies) = list.vacancies.get().checked_sub(1) else {
                // SAFETY: mimalloc allocated the block with the layout of its class.
                return unsafe { MiMalloc.dealloc(block, layout_of(class)) };
            };
            list.vacancies.set(vacancies);
            // SAFETY: the caller gives up the block, which has the size and alignment for a pointer.
            unsafe { block.cast::<*mut u8>().write(list.head.replace(block)) };
        });
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new layout is valid and that `layout` describes the block. A new block does not
        // overlap the old one, and both hold the bytes that are copied.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(size, layout.align());
            match (class_of(layout), class_of(new_layout)) {
                (None, None) => MiMalloc.realloc(block, layout, size),
                (old, new) if old == new => block,
                _ => {
                    let moved = self.alloc(new_layout);
                    if !moved.is_null() {
                        ptr::copy_nonoverlapping(block, moved, size.min(layout.size()));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(size: usize) -> Layout {
        Layout::from_size_align(size, 1).expect("a small size")
    }

    #[test]
    fn a_freed_block_is_reused_first_and_released_with_the_cache() {
        let cache = ThreadCache::enable();
        // SAFETY: each block is freed once, with its layout.
        unsafe {
            let block = CachedMiMalloc.alloc(bytes(33));
            CachedMiMalloc.dealloc(block, bytes(33));
            assert_eq!(CachedMiMalloc.alloc(bytes(48)), block);
            CachedMiMalloc.dealloc(block, bytes(48));
        }
        drop(cache);
        LISTS.with(|lists| assert!(lists.iter().all(|list| list.pop().is_none())));
    }

    #[test]
    fn contents_survive_moves_between_classes() {
        let _cache = ThreadCache::enable();
        let sizes = [1, 16, 17, 2048, 2049, 9000, 2048, 3];
        // SAFETY: the block is used within its current size, and freed with it.
        unsafe {
            let mut block = CachedMiMalloc.alloc(bytes(1));
            for (fill, pair) in (1..).zip(sizes.windows(2)) {
                block.write_bytes(fill, pair[0]);
                block = CachedMiMalloc.realloc(block, bytes(pair[0]), pair[1]);
                let kept = std::slice::from_raw_parts(block, pair[0].min(pair[1]));
                assert!(kept.iter().all(|byte| *byte == fill), "{pair:?}");
            }
            CachedMiMalloc.dealloc(block, bytes(3));
        }
    }
}
