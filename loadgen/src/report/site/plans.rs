//! Summarizes each `plan.json` in a card. A plan of an earlier release lacks some of the fields.

use super::folders::Folder;
use crate::numbers::{counted, thousands};
use crate::report::charts::escape;
use serde_json::Value;
use std::fmt::Write as _;

/// Renders one HTML card per capacity plan, by ascending target rate, so that the plans for one
/// workload are neighbors.
pub(super) fn section(plans: &[(Folder, Value)]) -> String {
    if plans.is_empty() {
        return String::new();
    }
    let rate = |plan: &Value| plan["target"]["rate"]["mid"].as_f64().unwrap_or(0.0);
    let mut plans: Vec<_> = plans.iter().collect();
    plans.sort_by(|a, b| rate(&a.1).total_cmp(&rate(&b.1)));
    let cards: String = plans.into_iter().map(|(folder, plan)| card(folder, plan)).collect();
    format!("<div class=\"grid2\">{cards}</div>")
}

fn card(folder: &Folder, plan: &Value) -> String {
    let (class, validation) = match plan["validated"].as_bool() {
        Some(true) => ("good", "The model is validated."),
        Some(false) => ("bad", "The model is NOT validated."),
        None => ("neutral", ""),
    };
    let validation = escape(plan["confidence"].as_str().unwrap_or(validation));
    let winner = plan.get("recommended").unwrap_or(plan);
    let text = |name: &str| escape(plan[name].as_str().unwrap_or_default());
    let binding = winner["binding"].as_str().map(|name| format!("The limit is {}. ", escape(name)));
    let mut out = format!(
        "<div class=\"{class}\"><p>{} <small>{}</small></p><p><b>{}</b></p><p>{}</p>\
         <p><small>{}{validation}</small></p>",
        folder.link(),
        text("software"),
        escape(&figures(winner)),
        text("workload"),
        binding.unwrap_or_default()
    );
    for other in [&plan["peer"], &plan["msk"]] {
        if let Some(name) = other["software"].as_str() {
            let _ = write!(out, "<p>{}: {}</p>", escape(name), escape(&figures(other)));
        }
    }
    let details = match (plan["comparison"].as_str(), plan["tiering"]["summary"].as_str()) {
        (Some(comparison), _) => {
            let own = winner["summary"].as_str().unwrap_or_default();
            Some(("Designs and bills", format!("{own} {comparison}")))
        }
        (None, tiering) => tiering.map(|summary| ("Tiered storage", summary.to_owned())),
    };
    if let Some((label, text)) = details {
        let _ = write!(out, "<details><summary>{label}</summary>{}</details>", escape(&text));
    }
    for warning in plan["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let _ = write!(out, "<p><small class=\"warning\">{}</small></p>", escape(warning));
    }
    out + "</div>"
}

/// The size and the cost of a design.
fn figures(design: &Value) -> String {
    let count = |name: &str, what: &str| design[name].as_f64().map(|count| counted(count, what));
    let currency = design["cost"]["currency"].as_str().unwrap_or_default();
    let cost = design["cost"]["per_month"].as_f64();
    let cost = cost.map(|cost| format!("{} {currency} per month", thousands(cost)));
    let figures = [count("brokers", "broker"), count("partitions", "partition"), cost];
    figures.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
