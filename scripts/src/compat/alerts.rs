//! `cargo xtask alerts`: tests the alert rules and the dashboard in `deploy/` with a real
//! Prometheus.

use crate::support::steps::{self, Done, works};
use crate::tools::{debian, python};

const SCRIPT: &str = "engine/testing/system/operations/alerts.py";

/// Runs the scenarios whose names contain `only`.
pub(crate) fn run(only: &str) -> Done {
    let python = prerequisites().and_then(|()| python::CLIENTS.interpreter());
    match python {
        Ok(python) => {
            steps::build_programs(&["weir"])?;
            steps::run(&python, &["-B", SCRIPT, only])
        }
        Err(why) => steps::skip_all(&format!("alerts: {why}")),
    }
}

/// Installs Prometheus and openssl, but only in CI, because Debian's Prometheus package starts a
/// service.
pub(crate) fn install_prometheus() -> Done {
    debian::in_ci(&[("command -v prometheus", "prometheus"), ("command -v openssl", "openssl")])
}

fn prerequisites() -> Done {
    let probe = "command -v prometheus && command -v promtool && command -v openssl";
    works("sh", &["-c", probe])
        .then_some(())
        .ok_or_else(|| "install prometheus, promtool and openssl".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use regex_lite::Regex;

    const RULES: &str = "deploy/prometheus/weir-alerts.yml";
    const DASHBOARD: &str = "deploy/grafana/weir.json";
    const RUNBOOK: &str = "docs/operations/alerts.md";

    fn read(name: &str) -> String {
        steps::read(&steps::top().join(name)).unwrap()
    }

    /// Returns the first capture group of each match of `pattern` in the file `name`. A file
    /// without a match fails the test.
    fn find_all(pattern: &str, name: &str) -> Vec<String> {
        let (pattern, text) = (Regex::new(pattern).unwrap(), read(name));
        let found: Vec<String> = pattern.captures_iter(&text).map(|at| at[1].to_owned()).collect();
        assert!(!found.is_empty(), "{name} has no match for {pattern}");
        found
    }

    #[test]
    fn rules_dashboard_and_runbook_use_only_documented_metrics() {
        let reference = read("docs/reference/metrics.md");
        let is_documented = |metric: &str| {
            let is_histogram = |suffix| {
                let family = metric.strip_suffix(suffix);
                family.is_some_and(|name| reference.contains(&format!("| `{name}` | histogram |")))
            };
            reference.contains(&format!("| `{metric}` |"))
                || ["_bucket", "_sum", "_count"].into_iter().any(is_histogram)
        };
        for name in [RULES, DASHBOARD, RUNBOOK] {
            let mut unknown = find_all(r"\b((?:weir|process)_\w+)", name);
            unknown.retain(|metric| !is_documented(metric));
            assert!(unknown.is_empty(), "{name} uses undocumented metrics: {unknown:?}");
        }
    }

    #[test]
    fn every_alert_links_to_its_runbook_entry() {
        let alerts = find_all(r"- alert: (\w+)", RULES);
        assert_eq!(find_all(r"(?m)^### (Weir\w+)$", RUNBOOK), alerts);
        let link = |alert: &String| format!("{RUNBOOK}#{}", alert.to_lowercase());
        let links: Vec<String> = alerts.iter().map(link).collect();
        assert_eq!(find_all(r"runbook_url: (\S+)", RULES), links);
    }

    #[test]
    fn every_alert_fires_in_a_scenario() {
        let mut tested = find_all(r#"\.fires\("(\w+)""#, SCRIPT);
        tested
            .extend(find_all(r#""(Weir\w+)""#, "engine/testing/system/operations/alert_cases.py"));
        for alert in find_all(r"- alert: (\w+)", RULES) {
            assert!(tested.contains(&alert), "no scenario fires {alert}");
        }
    }

    #[test]
    fn every_panel_queries_the_selected_data_source_and_cluster() {
        let dashboard: serde_json::Value = serde_json::from_str(&read(DASHBOARD)).unwrap();
        let selector = Regex::new(r#"\b(?:up|weir_\w+|process_\w+)\b(\{job="\$job")?"#).unwrap();
        let panels = dashboard["panels"].as_array().unwrap();
        for panel in panels.iter().filter(|panel| panel["type"] != "row") {
            assert_eq!(panel["datasource"]["uid"], "${datasource}", "{}", panel["title"]);
            for target in panel["targets"].as_array().unwrap() {
                let query = target["expr"].as_str().unwrap();
                assert!(selector.captures_iter(query).all(|at| at.get(1).is_some()), "{query}");
            }
        }
    }
}
