//! The atomics that `doorbell` uses. Its test replaces this module with Loom's memory model.

pub(crate) use std::sync::atomic::{AtomicBool, Ordering, fence};
