//! Gives a plan one currency. No price is ever converted, so a price in another currency is refused.

use super::applicability::StoredFlags;
use super::args::PlanArgs;
use super::catalog::Catalog;
use crate::options::given::is_typed;

/// The currency of the shipped prices.
pub(super) const SHIPPED: &str = "USD";

pub(super) fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
}

/// Takes the stored price file unless there is a new one, and sets `args.currency` to the currency of
/// every price that the user has given, now or for the stored plan.
pub(super) fn settle(
    args: &mut PlanArgs,
    stored: &StoredFlags,
    stored_file: Option<Catalog>,
) -> Result<(), String> {
    let stored_flag = stored.value("currency").unwrap_or(SHIPPED);
    // A plan of format 2 stores the default currency beside a price file in another one.
    let earlier = match &stored_file {
        Some(file) if stored_flag == SHIPPED => file.currency.clone(),
        _ => stored_flag.to_owned(),
    };
    let is_requested = stored.is_set_now("currency") || args.currency != stored_flag;
    let origin = if args.instances.is_some() { "--instances" } else { "the plan of --from" };
    args.instances = args.instances.take().or(stored_file);
    if let Some(Catalog { currency, .. }) = &args.instances {
        if is_requested && !is_same(currency, &args.currency) {
            return Err(format!(
                "{origin} has a price file in {currency}, but --currency is {0}; the plan converts \
                 no price, so set --instances to a file in {0}",
                args.currency
            ));
        }
        args.currency.clone_from(currency);
    }
    let names = stored.0.iter().filter_map(|flag| flag.split('=').next());
    let kept: Vec<&str> =
        names.filter(|flag| flag.starts_with("--price-") && !is_typed(&flag[2..])).collect();
    if kept.is_empty() || is_same(&earlier, &args.currency) {
        return Ok(());
    }
    Err(format!(
        "the plan of --from has prices in {earlier}, and they are not converted; set {} in {}",
        kept.join(", "),
        args.currency
    ))
}
