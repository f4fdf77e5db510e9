//! What a command hands back when it ends: its verdict, and the runs behind it.

use crate::exit::ExitStatus;
use crate::report::junit::Suite;
use crate::verdict::gate::Verdict;
use crate::verdict::result::RunResult;

/// The verdict of a command, from which its caller takes the exit code and the JUnit file.
#[derive(Debug)]
pub(crate) struct Ending {
    pub(crate) verdict: Verdict,
    pub(crate) suites: Vec<Suite>,
}

impl Ending {
    pub(crate) fn of<'r>(
        verdict: Verdict,
        runs: impl IntoIterator<Item = (String, &'r RunResult)>,
    ) -> Self {
        let suites = runs.into_iter().map(|(name, run)| Suite::of_run(&name, run));
        Self { verdict, suites: suites.collect() }
    }
}

impl From<Verdict> for Ending {
    fn from(verdict: Verdict) -> Self {
        Self { verdict, suites: Vec::new() }
    }
}

/// The ending of a command that has no report, such as a dry run.
impl From<ExitStatus> for Ending {
    fn from(status: ExitStatus) -> Self {
        Verdict::new(status, status.verdict()).into()
    }
}
