//! Benchmarks that compare Weir's runtime with other runtimes; see `segment_append.rs`. They have a
//! separate crate because those runtimes take long to compile.
