//! Lints JavaScript files with ESLint, except those that its configuration lists as older.

use crate::check::report::Report;
use crate::support::steps::{self, Done};
use crate::tools::node;

const PINS: &str = "eslint";

pub(crate) fn install() -> Done {
    node::modules_of(PINS).map(drop)
}

pub(crate) fn run(report: &mut Report) -> Done {
    match node::modules_of(PINS) {
        Ok(modules) => {
            let eslint = modules.join("eslint/bin/eslint.js").display().to_string();
            let line = [&eslint, "--config", "scripts/pins/eslint/eslint.config.cjs", "."];
            steps::run_with_env("node", &line, &[("NODE_PATH", &modules)])
        }
        Err(why) => {
            report.skip(format!("eslint: {why}"));
            Ok(())
        }
    }
}
