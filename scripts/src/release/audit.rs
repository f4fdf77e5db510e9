//! `cargo xtask audit`: runs cargo-deny with `deny.toml` on the shipped crates.

use crate::release::dist::text;
use crate::support::steps::{self, Done, top};
use crate::tools::cargo_plugins;

/// The `db-path` of `deny.toml`.
const ADVISORIES: &str = "target/compat/advisories";

pub(crate) fn run() -> Done {
    let mut args =
        vec!["--frozen", "--workspace", "check", "--hide-inclusion-graph", "licenses", "sources"];
    match top().join(ADVISORIES).exists() {
        true => args.push("advisories"),
        false => {
            println!("    skipped: security advisories: no database; run `cargo deny fetch db`")
        }
    }
    steps::run(&text(&cargo_plugins::deny()?), &args)
}
