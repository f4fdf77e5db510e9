//! Collects the results, removes secrets from them, and renders them as lines or as JSON.

use super::check::{Check, Finding, Status};
use model::text::{Secrets, printable};
use serde_json::{Value, json};

/// All results of one run. Its texts contain no secret and no control character.
pub(super) struct Report {
    checks: Vec<Check>,
    files: Vec<(String, String)>,
    /// The secrets on the command line, which an error may quote.
    secrets: Secrets,
}

impl Report {
    pub(super) fn new(secrets: Secrets) -> Self {
        Self { checks: Vec::new(), files: Vec::new(), secrets }
    }

    pub(super) fn add(&mut self, finding: Finding) {
        let clean = |text: &str| printable(&self.secrets.redact(text)).into_owned();
        match finding {
            Finding::Check(check) => {
                let (value, remedy) = (clean(&check.value), check.remedy.as_deref().map(clean));
                self.checks.push(Check { value, remedy, ..check });
            }
            Finding::File(name, content) => self.files.push((name, content)),
        }
    }

    pub(super) fn count(&self, status: Status) -> usize {
        self.checks.iter().filter(|check| check.status == status).count()
    }

    pub(super) fn text(&self) -> String {
        let width = self.checks.iter().map(|check| check.name.len()).max().unwrap_or(0);
        let line = |Check { status, name, value, remedy }: &Check| {
            let remedy = remedy.as_ref().map(|text| format!(" -> {text}")).unwrap_or_default();
            format!("{:<4}  {name:<width$}  {value}{remedy}\n", status.name())
        };
        self.checks.iter().map(line).collect()
    }

    pub(super) fn json(&self) -> String {
        let object = |Check { status, name, value, remedy }: &Check| json!({"status": status.name(), "check": name, "value": value, "remedy": remedy});
        let worst = [Status::Fail, Status::Warn].into_iter().find(|one| self.count(*one) > 0);
        let document = json!({
            "version": launcher::VERSION,
            "status": worst.unwrap_or(Status::Ok).name(),
            "checks": self.checks.iter().map(object).collect::<Vec<Value>>(),
        });
        format!("{document:#}\n")
    }

    /// Everything in the report, in the form that `parse_findings` reads in another process.
    pub(super) fn findings(&self) -> String {
        let row = |one: &Check| json!([one.status.name(), one.name, one.value, one.remedy]);
        json!([self.checks.iter().map(row).collect::<Vec<Value>>(), self.files]).to_string()
    }

    /// Takes the names and contents of the support bundle's files: the report as text and as JSON,
    /// and the files that the checks attached.
    pub(super) fn take_files(&mut self) -> Vec<(String, String)> {
        let mut files =
            vec![("report.txt".to_owned(), self.text()), ("report.json".to_owned(), self.json())];
        files.append(&mut self.files);
        files
    }
}

/// Reads the output of `Report::findings`.
pub(super) fn parse_findings(bytes: &[u8]) -> Option<Vec<Finding>> {
    type Row = (String, String, String, Option<String>);
    let (rows, files): (Vec<Row>, Vec<(String, String)>) = serde_json::from_slice(bytes).ok()?;
    let check = |(status, name, value, remedy): Row| {
        let status = [Status::Ok, Status::Warn, Status::Fail]
            .into_iter()
            .find(|one| one.name() == status)?;
        Some(Finding::Check(Check { status, name: name.leak(), value, remedy }))
    };
    let files = files.into_iter().map(|(name, content)| Some(Finding::File(name, content)));
    rows.into_iter().map(check).chain(files).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_escapes_control_characters_and_redacts_secrets_in_a_checks_value() {
        let mut report = Report::new(Secrets::of(["--ssl.key.password", "hunter2-hunter2"]));
        report.add(Finding::Check(Check::warn("a", "x\nok \x1b[2J hunter2-hunter2", "act")));
        assert_eq!(report.text(), "warn  a  x\\nok \\u{1b}[2J *** -> act\n");
        let json: Value = serde_json::from_str(&report.json()).unwrap();
        assert_eq!(
            (&json["status"], &json["checks"][0]["remedy"]),
            (&json!("warn"), &json!("act"))
        );
    }
}
