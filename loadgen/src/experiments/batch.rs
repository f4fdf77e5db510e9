//! What the experiments share: the dry run, progress lines and warnings.

use crate::exit::{ExitStatus, Failure};
use crate::options::args::Args;
use crate::options::flags::Variant;
use crate::redaction;
use crate::report::ending::Ending;
use crate::report::experiment::caveats;
use crate::report::experiment::measures::Measure;
use crate::terminal::{self, print_lines, print_status};
use crate::verdict::result::RunResult;
use model::text::redacted;

/// Prints a summary of the experiment, and then each of its named runs.
pub(super) fn dry_run<'r>(
    summary: &str,
    runs: impl IntoIterator<Item = (String, &'r Variant)>,
) -> Result<Ending, Failure> {
    let mut text = format!("{summary}\n");
    for (name, run) in runs {
        run.args.check_dry_run().map_err(|why| Failure::usage(format!("{name}: {why}")))?;
        text += &format!("\n{}\n{}", redacted(&name), run.args.outline());
    }
    print_lines(&text);
    Ok(ExitStatus::Success.into())
}

/// Prints a line of progress, unless `--quiet` is set.
pub(super) fn progress(base: &Args, line: &str) {
    if !base.quiet {
        print_status(line);
    }
}

/// The main figures and the verdict of a run, for a line of progress.
pub(super) fn run_line(run: &RunResult) -> String {
    format!(
        "{:>10}/s  p99 ms: produce {}, e2e {}  {}",
        Measure::Acknowledged.show(run),
        Measure::Produce("p99").show(run),
        Measure::EndToEnd("p99").show(run),
        caveats::verdict(run)
    )
}

/// The warnings of the command, as sentences for its report.
pub(super) fn warnings() -> Vec<String> {
    let sentence = |warning: &String| format!("Warning: {}.", redaction::message(warning));
    terminal::warnings().iter().map(sentence).collect()
}
