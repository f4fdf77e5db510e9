//! The combinations and figures of a stored `sweep.json`.

use crate::bench::spread::{figure, thousands};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

pub(crate) const ACKNOWLEDGED: &str = "acknowledged_per_s";
pub(crate) const CONSUMED: &str = "consumed_per_s";
pub(crate) const PRODUCE_P50: &str = "produce_p50_ms";
pub(crate) const P50: &str = "end_to_end_p50_ms";
pub(crate) const P99: &str = "end_to_end_p99_ms";
pub(crate) const LAG: &str = "max_lag_records";
pub(crate) const RATIO: &str = "compression_ratio";
pub(crate) const BROKER_CPU: &str = "broker_cpu_s_per_million_records";
pub(crate) const CLIENT_CPU: &str = "loadgen_cpu_s_per_million_records";

#[derive(Deserialize)]
pub(crate) struct Points {
    command: Vec<String>,
    pub(crate) points: Vec<Point>,
}

/// One combination of a sweep.
#[derive(Deserialize)]
pub(crate) struct Point {
    /// The varied options, as (option, value).
    pub(crate) values: Vec<(String, String)>,
    pub(crate) caveats: Vec<String>,
    is_invalid: bool,
    bounds: BTreeMap<String, String>,
    #[serde(flatten)]
    figures: Map<String, Value>,
}

impl Point {
    pub(crate) fn name(&self) -> String {
        let words = self.values.iter().map(|(option, value)| format!("{option}={value}"));
        words.collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn has(&self, caveat: &str) -> bool {
        self.caveats.iter().any(|own| own == caveat)
    }

    pub(crate) fn number(&self, field: &str) -> Option<f64> {
        self.figures.get(field).and_then(Value::as_f64)
    }

    /// A figure with the mark of its bound.
    pub(crate) fn cell(&self, field: &str) -> String {
        let Some(value) = self.number(field) else { return "unknown".to_owned() };
        let number = if field == LAG { thousands(value.round() as u64) } else { figure(value) };
        self.bounds.get(field).cloned().unwrap_or_default() + &number
    }

    /// A figure for a sentence, with its bound in words.
    pub(crate) fn phrase(&self, field: &str) -> String {
        self.cell(field).replace(">=", "at least ").replace("<=", "at most ").replace('~', "about ")
    }
}

impl Points {
    /// Refuses a sweep with a combination that has no valid run, or that failed its verification.
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        let all: Self = serde_json::from_str(json).map_err(|why| why.to_string())?;
        match all.points.iter().find(|one| one.is_invalid || one.has("verification_failed")) {
            Some(point) => Err(format!("{} is {}", point.name(), point.caveats.join(", "))),
            None => Ok(all),
        }
    }

    /// The command of the sweep, without its output directory.
    pub(crate) fn command(&self) -> String {
        let flags = self.command.iter().skip(1).take_while(|word| *word != "--output");
        flags.fold("loadgen".to_owned(), |line, word| line + " " + word)
    }

    /// The combination with these values, in the order of the varied options.
    pub(crate) fn at(&self, values: &[&str]) -> Result<&Point, String> {
        let found = self.points.iter().find(|one| one.values.iter().map(|own| &own.1).eq(values));
        found.ok_or_else(|| format!("no combination has the values {}", values.join(", ")))
    }
}
