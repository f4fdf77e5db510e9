//! Counts heap allocations, for tests that check that a code path allocates nothing or stays within
//! a limit.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// The system allocator with counters. A test installs it as its `#[global_allocator]`.
pub struct Counting;

static COUNT: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);

/// The number of allocations by all threads so far, or 0 if `Counting` is not installed.
#[must_use]
pub fn count() -> u64 {
    COUNT.load(Ordering::Relaxed)
}

/// The total size of the allocations by all threads so far, including those that were freed.
#[must_use]
pub fn bytes() -> u64 {
    BYTES.load(Ordering::Relaxed)
}

thread_local! {
    /// The bytes that this thread has allocated and not freed, and the peak of that number.
    static HELD: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
    static COUNT_OF_THREAD: Cell<u64> = const { Cell::new(0) };
}

/// The number of allocations by this thread so far. Other tests of the process do not change it.
#[must_use]
pub fn count_of_thread() -> u64 {
    COUNT_OF_THREAD.get()
}

fn record_allocation() {
    COUNT.fetch_add(1, Ordering::Relaxed);
    let _ = COUNT_OF_THREAD.try_with(|count| count.set(count.get() + 1));
}

/// Runs `work`. Also returns the peak heap usage of this thread above its usage before the call.
pub fn peak_bytes_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let (before, _) = HELD.get();
    HELD.set((before, before));
    let done = work();
    let (_, peak) = HELD.get();
    (done, (peak - before) as usize)
}

fn record_usage(bytes: isize) {
    BYTES.fetch_add(bytes.max(0) as u64, Ordering::Relaxed);
    // The thread-local may already be destroyed while a thread exits.
    let _ = HELD.try_with(|held| {
        let (now, peak) = held.get();
        held.set((now + bytes, peak.max(now + bytes)));
    });
}

// SAFETY: every call is forwarded unchanged to the system allocator, which upholds the contract of
// `GlobalAlloc`.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation();
        record_usage(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `alloc`, which is the same for `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation();
        record_usage(layout.size() as isize);
        // SAFETY: the caller upholds the contract of `alloc_zeroed`, which is the same for
        // `System`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        record_allocation();
        // Both the old and the new block exist while the bytes are moved.
        record_usage(bytes as isize);
        record_usage(-(layout.size() as isize));
        // SAFETY: the caller upholds the contract of `realloc`, and the block came from `System`,
        // as all blocks of this allocator do.
        unsafe { System.realloc(start, layout, bytes) }
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        record_usage(-(layout.size() as isize));
        // SAFETY: the caller upholds the contract of `dealloc`, and the block came from `System`,
        // as all blocks of this allocator do.
        unsafe { System.dealloc(start, layout) };
    }
}
