//! The entry point of the `loadgen` binary. The code is a library, so that cargo compiles it while it
//! still optimizes the broker.

fn main() -> std::process::ExitCode {
    loadgen::main()
}
