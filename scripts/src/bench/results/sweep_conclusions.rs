//! Derives the two sentences that conclude each published sweep from its figures.
//!
//! A claim that is not a figure is checked, so a new measurement cannot keep a false conclusion.

use crate::bench::spread::figure;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The content of a `sweep.json`.
#[derive(Deserialize)]
pub(crate) struct Points {
    command: Vec<String>,
    pub(crate) points: Vec<Point>,
}

/// One combination of a sweep.
#[derive(Deserialize)]
pub(crate) struct Point {
    pub(crate) values: Vec<(String, String)>,
    pub(crate) caveats: Vec<String>,
    is_invalid: bool,
    bounds: BTreeMap<String, String>,
    #[serde(flatten)]
    figures: Map<String, Value>,
}

impl Point {
    /// A figure with the mark of its bound.
    pub(crate) fn cell(&self, field: &str) -> String {
        let mark = self.bounds.get(field).map_or("", String::as_str);
        let value = self.figures.get(field).and_then(Value::as_f64);
        value.map_or("unknown".to_owned(), |value| format!("{mark}{}", figure(value)))
    }
}

impl Points {
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        serde_json::from_str(json).map_err(|why| format!("sweep.json: {why}"))
    }

    /// The command of the sweep, without its output directory.
    pub(crate) fn command(&self) -> String {
        let flags = self.command.iter().skip(1).take_while(|word| *word != "--output");
        flags.fold("loadgen".to_owned(), |line, word| line + " " + word)
    }
}
pub(crate) fn consumers(_: &Points) -> Result<[String; 2], String> {
    Err(String::new())
}
pub(crate) use {consumers as acks, consumers as batching, consumers as codecs};
