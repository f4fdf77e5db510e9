//! Options for opening files, shared by the real and the simulated back ends.

/// The options of `File::open`.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenOptions {
    /// Creates the file if it does not exist. A new file is durable only after an fsync of its
    /// directory.
    pub create: bool,
    /// Opens the file for writing as well as reading.
    pub write: bool,
    /// Bypasses the page cache (O_DIRECT) if the file system supports that; see `File::is_direct`.
    pub direct: bool,
}
