//! Shows a plan with direct replication and with replication through the bucket side by side.

use super::section::Section;
use crate::experiments::plan::args::PlanArgs;
use crate::experiments::plan::bucket_replication::{
    BucketReplication, STORE_LATENCY_MAX_S, Verdict,
};
use crate::experiments::plan::costs::{CostItem, total};
use crate::experiments::plan::format::figure;
use crate::numbers::thousands;
use serde_json::{Value, json};

impl BucketReplication {
    /// `per_month` is the cost of the whole plan with direct replication.
    pub(super) fn sentence(&self, args: &PlanArgs, per_month: f64) -> String {
        let (currency, p99_ms) = (&args.currency, thousands(self.p99_ms.1));
        let cost = format!(
            "{} {currency} a month instead of {}",
            thousands(per_month - self.saving()),
            thousands(per_month)
        );
        match self.verdict {
            Verdict::Recommended => format!("Set weir.remote.replication.enable=true on the topics. The cluster then costs {cost}, and its end-to-end p99 is about {p99_ms} ms. The store's latency is an input, not a measurement."),
            Verdict::TooSlow => format!("Replication through the bucket would cost {cost}, but its end-to-end p99 of about {p99_ms} ms misses the objective of {}.", args.objective),
            Verdict::StoreTooSlow => format!("Replication through the bucket does not pay: the brokers send records directly while an upload and its download take more than {STORE_LATENCY_MAX_S} s."),
            Verdict::NoSaving => format!("Replication through the bucket does not pay: it would cost {cost}."),
            Verdict::TooLittleTraffic => "Replication through the bucket does not pay: each broker has so little traffic that it would send it directly.".to_owned(),
        }
    }

    pub(super) fn sections(&self, args: &PlanArgs, per_month: f64) -> [Section; 2] {
        let monthly = |name: &str| format!("{name}, {} a month", args.currency);
        let row = |name: String, cells: [f64; 2]| {
            [name].into_iter().chain(cells.map(thousands)).collect()
        };
        let [puts, gets] = &self.requests;
        let rows = vec![
            row(monthly(self.direct.item), [self.direct.per_month, 0.0]),
            row(monthly(puts.item), [0.0, puts.per_month]),
            row(monthly(gets.item), [0.0, gets.per_month]),
            row(monthly("total"), [per_month, per_month - self.saving()]),
            row("PUT requests per second".to_owned(), [0.0, self.puts_per_s]),
            row("GET requests per second".to_owned(), [0.0, self.gets_per_s]),
            row("end-to-end p99, ms".to_owned(), self.p99_ms.into()),
        ];
        let lead = format!(
            "Both clusters have the same brokers and disks. The plan assumes that traffic to and from the store is free, and that one upload and one download take {} ms at p99 (--store-latency). It does not size the CPU time of these requests.",
            figure(args.store_latency() * 1e3)
        );
        let calculation = |cost: &CostItem| {
            vec![
                cost.item.to_owned(),
                format!("{} {}", thousands(cost.per_month), args.currency),
                cost.calculation.clone(),
            ]
        };
        let prices = "Replace assumed prices with --price-million-puts and --price-million-gets.";
        let shown = Section::new(
            "Replication through the bucket",
            &lead,
            &["figure", "direct", "through the bucket"],
            rows,
        );
        [
            Section {
                terminal_columns: if self.verdict == Verdict::Recommended { 3 } else { 0 },
                ..shown
            },
            Section::new(
                "Calculation of replication through the bucket",
                prices,
                &["figure", "value", "calculation"],
                self.requests.iter().map(calculation).collect(),
            )
            .with_prose(0),
        ]
    }

    /// The field `bucket_replication` of `plan.json`.
    pub(super) fn json(&self, args: &PlanArgs, per_month: f64) -> Value {
        json!({
            "summary": self.sentence(args, per_month), "recommended": self.verdict == Verdict::Recommended,
            "per_month": per_month - self.saving(), "direct_replication_per_month": self.direct.per_month,
            "requests_per_month": total(&self.requests), "items": self.requests,
            "puts_per_s": self.puts_per_s, "gets_per_s": self.gets_per_s, "end_to_end_p99_ms": self.p99_ms.1,
        })
    }
}
