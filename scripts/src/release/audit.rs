//! `cargo xtask audit`: checks the licences of shipped dependencies, and security advisories.

use crate::support::steps::{self, Done, works};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Permissive licences that allow distribution within a program under Apache-2.0.
const ALLOWED_LICENCES: [&str; 12] = [
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "ISC",
    "MIT",
    "MIT-0",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];
/// This advisory concerns the published crate `model`, which only shares its name with
/// engine/model.
const UNRELATED_ADVISORY: &str = "RUSTSEC-2020-0140";

pub(crate) fn run() -> Done {
    let failures: Vec<String> =
        [check_licences(), check_advisories()].into_iter().filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

fn check_licences() -> Done {
    let tree = "tree --locked --edges=normal --prefix=none --format={p}|{l} -p weir -p loadgen";
    let tree = steps::output("cargo", &tree.split(' ').collect::<Vec<_>>())?;
    let packages: BTreeSet<(&str, &str)> =
        tree.lines().filter_map(|line| line.trim_end_matches(" (*)").rsplit_once('|')).collect();
    let rejected: Vec<_> = packages.iter().filter(|(_, licence)| !is_allowed(licence)).collect();
    if !rejected.is_empty() {
        return Err(format!(
            "these licences are not on the allow list in scripts/src/release/audit.rs: {rejected:?}"
        ));
    }
    println!("    All {} shipped crates have an allowed licence.", packages.len());
    Ok(())
}

/// Evaluates an SPDX expression. `AND` binds tighter than `OR`, and `/` is cargo's older `OR`.
fn is_allowed(expression: &str) -> bool {
    if let Some((before, rest)) = expression.rsplit_once('(') {
        let Some((group, after)) = rest.split_once(')') else { return false };
        let equivalent = if is_allowed(group) { ALLOWED_LICENCES[0] } else { "NONE" };
        return is_allowed(&format!("{before}{equivalent}{after}"));
    }
    expression.replace('/', " OR ").split(" OR ").any(|choice| {
        choice.split(" AND ").all(|licence| ALLOWED_LICENCES.contains(&licence.trim()))
    })
}

/// Audits Cargo.lock against a local database. A vulnerability fails; other advisories are printed.
fn check_advisories() -> Done {
    if !works("cargo", &["audit", "--version"]) {
        println!("    skipped: security advisories: cargo-audit is not installed");
        return Ok(());
    }
    let Some(database) = advisory_database()? else {
        println!(
            "    skipped: security advisories: no database; run `cargo audit` once, or set WEIR_ADVISORY_DB"
        );
        return Ok(());
    };
    let database = database.display().to_string();
    let date = steps::output(
        "git",
        &["--git-dir", &format!("{database}/.git"), "log", "-1", "--format=%cs"],
    );
    println!("    Date of the advisory database: {}", date.as_deref().unwrap_or("unknown"));
    steps::run(
        "cargo",
        &["audit", "--no-fetch", "--stale", "--db", &database, "--ignore", UNRELATED_ADVISORY],
    )
}

/// The directory that `WEIR_ADVISORY_DB` names, or else cargo-audit's own copy if it exists.
fn advisory_database() -> Result<Option<PathBuf>, String> {
    let path = |variable: &str| std::env::var_os(variable).map(PathBuf::from);
    let is_database = |directory: &PathBuf| directory.join("crates").is_dir();
    match path("WEIR_ADVISORY_DB") {
        Some(directory) if is_database(&directory) => Ok(directory.canonicalize().ok()),
        Some(directory) => Err(format!(
            "WEIR_ADVISORY_DB: {} is not a RustSec advisory database",
            directory.display()
        )),
        None => {
            let cargo_home = path("CARGO_HOME").or_else(|| Some(path("HOME")?.join(".cargo")));
            Ok(cargo_home.map(|home| home.join("advisory-db")).filter(is_database))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spdx_expression_is_allowed_only_if_one_alternative_has_only_allowed_licences() {
        for allowed in ["MIT/GPL-3.0", "ISC AND (GPL-3.0 OR (MIT))", "MIT OR GPL-3.0 AND ISC"] {
            assert!(is_allowed(allowed), "{allowed}");
        }
        for rejected in ["", "GPL-3.0", "(MIT OR ISC) AND GPL-3.0", "(MIT", "MIT WITH other"] {
            assert!(!is_allowed(rejected), "{rejected}");
        }
    }
}
