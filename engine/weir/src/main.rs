//! The entry point of the `weir` binary.

fn main() -> std::process::ExitCode {
    launcher::process_list::mask_secrets();
    weir::cli::main(std::env::args_os())
}
