//! Makes the arguments in the process list differ from those that the program reads.
//!
//! Every user can read /proc/PID/cmdline, which the kernel fills from the strings that the process
//! started with. The standard library follows the pointers in `argv` instead, so it finds a copy.
#![allow(unsafe_code)]

use std::ffi::{CString, OsStr, OsString, c_char, c_int};
use std::io::{self, Write};
use std::os::fd::{FromRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};

/// The name of the file in memory that holds the original arguments.
const ORIGINALS: &str = "weir-arguments";

static ARGV: AtomicPtr<*mut c_char> = AtomicPtr::new(null_mut());

/// glibc calls the functions of this section with the arguments of `main`.
#[cfg(target_env = "gnu")]
#[used]
#[unsafe(link_section = ".init_array")]
static SAVE_ARGV: extern "C" fn(c_int, *mut *mut c_char) = {
    extern "C" fn save(_: c_int, argv: *mut *mut c_char) {
        ARGV.store(argv, Relaxed);
    }
    save
};

/// Shows `listed` in the process list, while `std::env::args_os` returns `originals` from now on.
/// Only the first call has an effect, and it must precede the start of any thread.
///
/// # Panics
/// The lists differ from the arguments in number, or an item of `listed` in its length.
pub fn replace(listed: &[OsString], originals: &[OsString]) {
    let argv = ARGV.swap(null_mut(), Relaxed);
    if argv.is_null() {
        return;
    }
    let lengths = std::env::args_os().map(|argument| argument.len());
    assert!(lengths.eq(listed.iter().map(|one| one.len())) && listed.len() == originals.len());
    for (index, (listed, original)) in listed.iter().zip(originals).enumerate() {
        let original = CString::new(original.as_bytes()).expect("an argument has no NUL");
        // SAFETY: `argv` has a pointer for each argument, to a writable string with the length of
        // `listed`. No other thread reads them, and the copy is never freed.
        unsafe {
            let string = argv.add(index).replace(original.into_raw());
            string.cast::<u8>().copy_from(listed.as_bytes().as_ptr(), listed.len());
        }
    }
    // Without this file, `of_process` returns the listed arguments.
    let _ = keep(originals);
}

/// Stores the arguments in a file without a path, which stays open until the process ends.
fn keep(originals: &[OsString]) -> io::Result<()> {
    let name = CString::new(ORIGINALS)?;
    // SAFETY: `name` is a C string that outlives the call.
    let fd = unsafe { libc::memfd_create(name.as_ptr(), libc::MFD_CLOEXEC) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, so nothing else owns it.
    let mut file = unsafe { std::fs::File::from_raw_fd(fd) };
    for argument in originals {
        file.write_all(&[argument.as_bytes(), b"\0"].concat())?;
    }
    let _open = file.into_raw_fd();
    Ok(())
}

/// The original arguments of a process, with the name of its program.
///
/// # Errors
/// The process has ended, or this user may not read its environment either.
pub fn of_process(pid: u32) -> io::Result<Vec<OsString>> {
    let target = format!("/memfd:{ORIGINALS} (deleted)");
    let is_kept = |path: &_| std::fs::read_link(path).is_ok_and(|link| link == Path::new(&target));
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
    let kept = descriptors.map(|entry| entry.path()).find(is_kept);
    strings_in(&kept.unwrap_or_else(|| format!("/proc/{pid}/cmdline").into()))
}

/// The items of a file such as /proc/PID/cmdline or /proc/PID/environ.
///
/// # Errors
/// As read(2).
pub fn strings_in(file: &Path) -> io::Result<Vec<OsString>> {
    let bytes = std::fs::read(file)?;
    let items = bytes.strip_suffix(b"\0").unwrap_or(&bytes).split(|byte| *byte == 0);
    Ok(items.map(|item| OsStr::from_bytes(item).to_owned()).collect())
}
