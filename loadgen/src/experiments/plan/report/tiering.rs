//! Shows a plan with and without tiered storage side by side.

use super::section::Section;
use crate::experiments::plan::args::PlanArgs;
use crate::experiments::plan::costs::total;
use crate::experiments::plan::format::{duration, figure, quantity};
use crate::experiments::plan::sizing::{DISK_SPACE, Planner, limit_label};
use crate::experiments::plan::tiering::Design;
use crate::numbers::thousands;
use serde_json::{Value, json};

pub(super) struct Comparison {
    local_retention_s: f64,
    local: Design,
    tiered: Design,
}

impl Comparison {
    /// Returns `None` without `--local-retention`.
    pub(super) fn of(planner: &Planner<'_>) -> Option<Self> {
        Some(Self {
            local_retention_s: planner.args.tiering.local_retention?,
            local: Design::of(planner),
            tiered: Design::tiered(planner)?,
        })
    }

    /// Describes the cluster's size and cost with tiered storage, compared with those without it,
    /// for the report's summary.
    pub(super) fn sentence(&self, args: &PlanArgs) -> String {
        let (local, tiered) = (total(&self.local.costs), total(&self.tiered.costs));
        let change = match self.tiered.sizing.brokers == self.local.sizing.brokers {
            true => "as before".to_owned(),
            false => format!("instead of {}", figure(self.local.sizing.brokers)),
        };
        format!(
            "With {} of local retention, run {} {change}, limited by {}, and keep {} GB in an \
             object store. That costs {} {} a month instead of {}. The CPU time of uploads is an \
             input, not a measurement.",
            duration(self.local_retention_s),
            quantity(self.tiered.sizing.brokers, "broker"),
            limit_label(self.tiered.sizing.binding),
            figure(self.tiered.store_gb),
            thousands(tiered),
            args.currency,
            thousands(local),
        )
    }

    pub(super) fn sections(&self, args: &PlanArgs) -> [Section; 3] {
        [self.side_by_side(args), self.inputs(args), self.calculations(args)]
    }

    fn side_by_side(&self, args: &PlanArgs) -> Section {
        let row = |name: &str, cell: &dyn Fn(&Design) -> String| {
            vec![name.to_owned(), cell(&self.local), cell(&self.tiered)]
        };
        let monthly = |name: &str| format!("{name}, {} a month", args.currency);
        let mut rows = vec![
            row("brokers", &|design| figure(design.sizing.brokers)),
            row("limited by", &|design| limit_label(design.sizing.binding).to_owned()),
            row("partitions", &|design| figure(design.partitions)),
            row("data on disks, GB", &|design| figure(design.sizing.amount(DISK_SPACE))),
            row("data in the object store, GB", &|design| figure(design.store_gb)),
        ];
        let is_affected = |name: &str| name == "CPU" || name.starts_with("network");
        for need in self.local.sizing.needs.iter().filter(|need| is_affected(need.resource)) {
            let name = format!("{} at peak, {}", need.resource, need.unit);
            rows.push(row(&name, &|design| figure(design.sizing.amount(need.resource))));
        }
        for cost in &self.tiered.costs {
            rows.push(row(&monthly(cost.item), &|design| {
                let same = design.costs.iter().find(|other| other.item == cost.item);
                thousands(same.map_or(0.0, |other| other.per_month))
            }));
        }
        rows.extend([
            row(&monthly("total"), &|design| thousands(total(&design.costs))),
            row("smallest sufficient disk, GB", &|design| figure(design.disk_gb_min)),
            row(&monthly("total with such disks"), &|design| thousands(design.per_month_min)),
        ]);
        let lead = "Both clusters carry the design load on the same type of broker. The last two \
                    rows shrink the disks of both to what their data needs.";
        let head = ["figure", "without tiering", "with tiering"];
        Section { terminal_columns: 3, ..Section::new("Tiered storage", lead, &head, rows) }
    }

    fn inputs(&self, args: &PlanArgs) -> Section {
        let (args, percent) = (&args.tiering, |share: f64| figure(share * 100.0));
        let rows = [
            ("local retention", duration(self.local_retention_s)),
            ("store outage that the disks absorb", duration(args.store_outage)),
            ("segment size", format!("{} MB", figure(args.segment_size / 1e6))),
            ("object size", format!("{} MB", figure(args.object_size / 1e6))),
            ("upload interval", duration(args.upload_interval)),
            ("cold reads", format!("{}% of consumed bytes", percent(args.cold_read_share))),
            ("CPU time of uploads", format!("{}% of the CPU model", percent(args.upload_cpu))),
        ];
        let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
        let lead = "None of these inputs is measured. A byte that is read from the store is \
                    assumed to cost as much CPU time as a byte that is uploaded, and traffic to \
                    and from the store is assumed to be free.";
        Section::new("Inputs of tiered storage", lead, &["input", "value"], rows.into())
            .with_prose(0)
    }

    /// Returns the report section with the resource requirements and monthly costs whose
    /// calculation differs from that of the plan without tiering.
    fn calculations(&self, args: &PlanArgs) -> Section {
        let (local, tiered) = (&self.local, &self.tiered);
        let needs = tiered.sizing.needs.iter().zip(&local.sizing.needs);
        let needs = needs.filter(|(need, before)| need.amount != before.amount).map(|(need, _)| {
            let brokers = format!("{:.2} brokers", need.brokers);
            vec![need.resource.to_owned(), brokers, need.calculation.clone()]
        });
        let costs = tiered
            .costs
            .iter()
            .filter(|cost| local.costs.iter().all(|before| before.calculation != cost.calculation));
        let costs = costs.map(|cost| {
            let amount = format!("{} {}", thousands(cost.per_month), args.currency);
            vec![cost.item.to_owned(), amount, cost.calculation.clone()]
        });
        let lead = "These needs and monthly costs differ from the plan without tiering. Replace \
                    assumed prices with --price-store-gb-month, --price-million-puts and \
                    --price-million-gets.";
        let (head, rows) = (["figure", "value", "calculation"], needs.chain(costs).collect());
        Section::new("Calculation with tiered storage", lead, &head, rows).with_prose(0)
    }

    /// The field `tiering` of `plan.json`.
    pub(super) fn json(&self, args: &PlanArgs) -> Value {
        let Design { sizing, partitions, costs, store_gb, disk_gb_min, .. } = &self.tiered;
        json!({
            "summary": self.sentence(args), "local_retention_s": self.local_retention_s,
            "brokers": sizing.brokers, "binding": sizing.binding, "partitions": partitions,
            "needs": sizing.needs, "store_gb": store_gb, "disk_gb_min": disk_gb_min,
            "cost": { "per_month": total(costs), "currency": args.currency, "items": costs },
        })
    }
}
