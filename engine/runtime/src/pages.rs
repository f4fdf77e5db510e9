//! The size of the kernel's memory pages, which is 4, 16 or 64 KiB on arm64.
//!
//! madvise(2) rejects a start inside a page, and extends a length to the end of a page. The
//! alignment of direct I/O and the stored formats do not depend on the page size.
#![allow(unsafe_code)]

#[cfg(test)]
thread_local! {
    /// A larger page size that a test sets for its own thread.
    pub(crate) static EMULATED_BYTES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The size of a page of real memory, also under simulation.
pub(crate) fn page_bytes() -> usize {
    // SAFETY: the call takes and returns only numbers.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    #[cfg(test)]
    let bytes = bytes.max(EMULATED_BYTES.get() as libc::c_long);
    bytes as usize
}

/// Rounds a size up to whole pages. The result is the same for pages of 4 to 64 KiB, so a test on one
/// kernel covers the memory layout of the others.
pub(crate) fn whole_pages_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of(page_bytes().max(64 * 1024))
}

/// Asks the kernel to back a large, untouched allocation with huge pages, which take fewer page
/// faults and TLB misses.
pub fn prefer_huge_pages<T>(memory: &[T]) {
    let (start, huge) = (memory.as_ptr().cast::<u8>(), folio_bytes_max());
    let skipped = start.addr().next_multiple_of(huge) - start.addr();
    let bytes = size_of_val(memory).saturating_sub(skipped) / huge * huge;
    if bytes > 0 {
        // SAFETY: the range consists of whole pages of `memory`, and the advice changes no content.
        unsafe { libc::madvise(start.add(skipped).cast_mut().cast(), bytes, libc::MADV_HUGEPAGE) };
    }
}

/// The upper bound for the size of a folio of the page cache, which is the memory that one page
/// table maps: 2 MiB with pages of 4 KiB.
pub(crate) fn folio_bytes_max() -> usize {
    page_bytes() / size_of::<u64>() * page_bytes()
}
