//! The result of one health check, as `weir cluster health`, `weir doctor` and the console show it.

const NAMES_SHOWN_MAX: usize = 5;

/// What a check has established, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The check looked at everything and found nothing.
    Ok,
    /// The check does not apply to these brokers.
    Skipped,
    /// The check could not look at everything, so that finding nothing proves nothing.
    Unknown,
    /// The cluster is healthy, but needs attention.
    Warning,
    /// The check fails, because a permission or a value that it requires is missing.
    Blocked,
    /// The check fails, but clients still work.
    Degraded,
    /// The check fails, and so do some requests of clients, now or after the next restart.
    Critical,
}

/// The result of one check.
#[derive(Clone, Debug)]
pub struct Check {
    /// The name, by which scripts select the check.
    pub name: &'static str,
    /// The verdict.
    pub outcome: Outcome,
    /// The number of affected brokers, partitions or other items.
    pub affected: usize,
    /// What the check found, or why it could not run.
    pub finding: String,
    /// What the operator can do about the affected items.
    pub remedy: Option<String>,
}

impl Check {
    /// A check that is critical if it has affected items.
    pub(super) fn of(
        name: &'static str,
        affected: &[String],
        when_fine: String,
        remedy: &str,
    ) -> Self {
        let shown = affected[..affected.len().min(NAMES_SHOWN_MAX)].join(", ");
        let (outcome, finding) = match affected.len() {
            0 => (Outcome::Ok, when_fine),
            1..=NAMES_SHOWN_MAX => (Outcome::Critical, shown),
            count => (Outcome::Critical, format!("{shown} and {} more", count - NAMES_SHOWN_MAX)),
        };
        let remedy = affected.first().map(|_| remedy.to_owned());
        Self { name, outcome, affected: affected.len(), finding, remedy }
    }

    /// A check that is listed only while it has affected items.
    pub(super) fn if_any(name: &'static str, affected: &[String], remedy: &str) -> Option<Self> {
        affected.first().map(|_| Self::of(name, affected, String::new(), remedy))
    }

    /// Turns a check that found nothing into an unknown one, if there is a reason.
    pub(super) fn unless_unknown(self, reason: Option<String>) -> Self {
        self.unless(Outcome::Unknown, reason)
    }

    /// Gives a check that found nothing this outcome, if there is a reason.
    pub(super) fn unless(self, outcome: Outcome, reason: Option<String>) -> Self {
        match reason.filter(|_| self.outcome <= outcome && self.affected == 0) {
            Some(finding) => Self { outcome, finding, ..self },
            None => self,
        }
    }

    /// Limits the outcome of a check whose findings are not critical.
    pub(super) fn at_most(self, outcome: Outcome) -> Self {
        Self { outcome: self.outcome.min(outcome), ..self }
    }

    pub(crate) fn status(&self) -> &'static str {
        match self.outcome {
            Outcome::Ok => "ok",
            Outcome::Skipped => "skipped",
            Outcome::Unknown => "unknown",
            Outcome::Warning => "warning",
            Outcome::Blocked | Outcome::Degraded | Outcome::Critical => "failed",
        }
    }

    /// The finding, followed by its remedy.
    pub(crate) fn detail(&self) -> String {
        match &self.remedy {
            Some(remedy) => format!("{}; {remedy}", self.finding),
            None => self.finding.clone(),
        }
    }
}
