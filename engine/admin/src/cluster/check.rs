//! One row of `weir cluster health`.

const NAMES_SHOWN_MAX: usize = 5;

/// The outcome of one check: the number of affected items and a description.
pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) affected: usize,
    pub(super) detail: String,
    /// False if the check could not look at everything, so that finding nothing proves nothing.
    is_complete: bool,
    /// Whether a finding leaves the exit code at 0.
    is_warning: bool,
}

impl Check {
    pub(super) fn new(name: &'static str, affected: usize, detail: String) -> Self {
        Self { name, affected, detail, is_complete: true, is_warning: false }
    }

    pub(super) fn of(
        name: &'static str,
        affected: &[String],
        when_fine: String,
        remedy: &str,
    ) -> Self {
        let shown = affected[..affected.len().min(NAMES_SHOWN_MAX)].join(", ");
        let detail = match affected.len() {
            0 => when_fine,
            1..=NAMES_SHOWN_MAX => format!("{shown}; {remedy}"),
            count => format!("{shown} and {} more; {remedy}", count - NAMES_SHOWN_MAX),
        };
        Self::new(name, affected.len(), detail)
    }

    /// Turns a check that found nothing into an unknown one, if there is a reason.
    pub(super) fn unless_unknown(self, reason: Option<String>) -> Self {
        match reason.filter(|_| self.affected == 0) {
            Some(detail) => Self { detail, is_complete: false, ..self },
            None => self,
        }
    }

    pub(super) fn into_warning(self) -> Self {
        Self { is_warning: true, ..self }
    }

    pub(super) fn status(&self) -> &'static str {
        match (self.affected, self.is_complete) {
            (1.., _) if self.is_warning => "warning",
            (1.., _) => "failed",
            (0, true) => "ok",
            (0, false) => "unknown",
        }
    }
}
