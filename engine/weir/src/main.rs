//! The entry point of the `weir` binary.

fn main() -> std::process::ExitCode {
    weir::cli::main(std::env::args_os())
}
