//! Code that the other folders share. It imports none of them.

pub(crate) mod isolation;
pub(crate) mod kafka;
pub(crate) mod seccomp;
pub(crate) mod server_process;
pub(crate) mod source_edits;
pub(crate) mod steps;
pub(crate) mod weir;
