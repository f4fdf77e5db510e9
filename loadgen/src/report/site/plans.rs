//! Summarizes each `plan.json` in a card. A plan of an earlier release lacks some of the fields.

use super::folders::Folder;
use crate::numbers::{counted, thousands};
use crate::options::stored_plan::has_proof;
use crate::report::html::Html;
use askama::Template;
use serde_json::Value;

/// Renders one HTML card per capacity plan, by ascending target rate, so that the plans for one
/// workload are neighbors.
pub(super) fn section(plans: &[(Folder, Value)]) -> Html {
    #[derive(Template)]
    #[template(path = "site/plans.html")]
    struct Cards<'c> {
        cards: Vec<Card<'c>>,
    }
    if plans.is_empty() {
        return Html::default();
    }
    let rate = |plan: &Value| plan["target"]["rate"]["mid"].as_f64().unwrap_or(0.0);
    let mut plans: Vec<_> = plans.iter().collect();
    plans.sort_by(|a, b| rate(&a.1).total_cmp(&rate(&b.1)));
    Html::of(Cards { cards: plans.into_iter().map(|(folder, plan)| card(folder, plan)).collect() })
}

struct Card<'c> {
    class: &'static str,
    link: Html,
    software: &'c str,
    figures: String,
    workload: &'c str,
    /// The resource that limits the design.
    binding: Option<&'c str>,
    validation: &'c str,
    /// The name and the figures of each design with other software.
    others: Vec<(&'c str, String)>,
    /// The label and the text of the collapsed part.
    details: Option<(&'static str, String)>,
    warnings: Vec<&'c str>,
}

/// The CSS class of a card, and what the runs prove about its plan.
fn validation(plan: &Value) -> (&'static str, &str) {
    let stated = |otherwise| plan["confidence"].as_str().unwrap_or(otherwise);
    match (plan["validated"].as_bool(), plan["proof"].as_str()) {
        _ if has_proof(plan) => ("good", stated("The design is validated.")),
        (Some(true), _) => (
            "neutral",
            "The design is NOT VALIDATED: its runs had a lower load or missed, so they only calibrate the model.",
        ),
        (None, _) | (_, Some("calibrated" | "unproven")) => ("neutral", stated("")),
        (Some(false), _) => ("bad", stated("The design is NOT VALIDATED.")),
    }
}

fn card<'c>(folder: &Folder, plan: &'c Value) -> Card<'c> {
    let (class, validation) = validation(plan);
    let winner = plan.get("recommended").unwrap_or(plan);
    let details = match (plan["comparison"].as_str(), plan["tiering"]["summary"].as_str()) {
        (Some(comparison), _) => {
            let own = winner["summary"].as_str().unwrap_or_default();
            Some(("Designs and bills", format!("{own} {comparison}")))
        }
        (None, tiering) => tiering.map(|summary| ("Tiered storage", summary.to_owned())),
    };
    let others = [&plan["peer"], &plan["msk"]].into_iter();
    Card {
        class,
        link: folder.link(),
        software: plan["software"].as_str().unwrap_or_default(),
        figures: figures(winner),
        workload: plan["workload"].as_str().unwrap_or_default(),
        binding: winner["binding"].as_str(),
        validation,
        others: others.filter_map(|one| Some((one["software"].as_str()?, figures(one)))).collect(),
        details,
        warnings: plan["warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect(),
    }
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

#[test]
fn only_a_plan_with_runs_at_its_own_load_has_a_green_card() {
    let stored = |fraction: f64, missed: &[&str]| {
        let weir = serde_json::json!({ "fraction": fraction, "missed": missed });
        serde_json::json!({
            "software": "Weir", "validated": true, "confidence": "It is validated.",
            "validation": { "weir": weir },
        })
    };
    assert_eq!(validation(&stored(1.0, &[])), ("good", "It is validated."));
    for plan in [stored(0.25, &[]), stored(1.0, &["a run"])] {
        let (class, text) = validation(&plan);
        assert!(class == "neutral" && text.contains("NOT VALIDATED"), "{plan}");
    }
    for (proof, class) in
        [("validated", "good"), ("calibrated", "neutral"), ("contradicted", "bad")]
    {
        let plan = serde_json::json!({ "validated": proof == "validated", "proof": proof });
        assert_eq!(validation(&plan).0, class);
    }
}
