//! A property of random currencies and price options: every price of a plan is in the plan's currency.

use super::args::PlanArgs;
use super::offers::Offers;
use super::prepare;
use runtime::fs::TemporaryDir;
use runtime::random::Random;
use serde_json::json;
use std::path::Path;

const SEEDS: u64 = 40;
/// Each currency, and the price of everything in it. The shipped prices are all below 100.
const CURRENCIES: [(&str, f64); 3] = [("USD", 1.0), ("EUR", 1e3), ("JPY", 1e6)];
const PRICES: [&str; 6] = [
    "--price-core-hour",
    "--price-disk-gb-month",
    "--price-cross-zone-gb",
    "--price-store-gb-month",
    "--price-million-puts",
    "--price-million-gets",
];
const SHAPES: [&str; 6] = [
    "--zones=3",
    "--tiering",
    "--node-cores=3",
    "--node-disk=90T",
    "--instance-type=custom",
    "--volume-type=local",
];

fn some_of<'a>(random: &mut Random, all: &[&'a str], one_in: u64) -> Vec<&'a str> {
    all.iter().copied().filter(|_| random.one_in(one_in)).collect()
}

/// Flags that state a currency, by name or with a price file, and some prices in it.
fn priced(random: &mut Random, file: &Path) -> (Vec<String>, f64) {
    let (currency, price) = CURRENCIES[random.below(3) as usize];
    let mut flags: Vec<_> =
        some_of(random, &PRICES, 2).iter().map(|flag| format!("{flag}={price}")).collect();
    let has_file = random.one_in(2);
    if !has_file || random.one_in(2) {
        flags.push(format!("--currency={currency}"));
    }
    if has_file {
        let source = "source = 's'\nread_on = 'today'\n";
        let disk = if random.one_in(3) { "disk_gb = 4000\n" } else { "" };
        let mut text = format!(
            "currency = '{currency}'\n[[instance]]\nname = 'a'\ncores = 4\nmemory_gb = 16\n\
             price_per_hour = {price}\n{disk}{source}"
        );
        if random.one_in(2) {
            text += &format!(
                "[[volume]]\nname = 'v'\nmax_gb = 9000\nprice_per_gb_month = {price}\n{source}"
            );
        }
        std::fs::write(file, text).unwrap();
        flags.push(format!("--instances={}", file.display()));
    }
    (flags, price)
}

/// Prepares a plan, and adds each price that a refusal names.
fn completed(mut flags: Vec<String>, price: f64) -> Result<(PlanArgs, Offers), String> {
    loop {
        let mut args = super::args::tests::parsed(&flags.join(" "));
        let why = match prepare(&mut args) {
            Ok(inputs) => return Ok((args, inputs.offers)),
            Err(why) => why,
        };
        let named = PRICES.iter().filter(|flag| why.contains(**flag));
        let named: Vec<_> = named.map(|flag| format!("{flag}={price}")).collect();
        if named.is_empty() {
            return Err(why);
        }
        assert!(named.iter().all(|flag| !flags.contains(flag)), "{flags:?}: {why}");
        flags.extend(named);
    }
}

fn assert_one_currency(offers: &Offers, context: &str) {
    let (_, unit) = CURRENCIES.into_iter().find(|one| one.0 == offers.currency).unwrap();
    let (puts, gets) = offers.requests.unwrap_or_default();
    let mut all = vec![offers.cross_zone_gb, offers.store_gb_month.unwrap_or_default(), puts, gets];
    for one in &offers.hardware {
        let volume = &one.volume;
        all.extend([
            one.instance.price_per_hour,
            one.price_per_hour(super::catalog::Limits::OF_PRICE_FILES),
        ]);
        all.extend([volume.price_per_gb_month, volume.price_per_iops_month]);
        all.push(volume.price_per_mb_per_s_month);
    }
    let least = if unit == 1.0 { 0.0 } else { unit };
    for price in all.into_iter().filter(|price| *price != 0.0) {
        assert!((least..100.0 * unit).contains(&price), "{price} {}: {context}", offers.currency);
    }
}

#[test]
fn no_price_of_another_currency_enters_a_plan_and_a_refusal_names_the_missing_ones() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "plan-prices").unwrap();
    let [file, stored] = ["prices.toml", "plan.json"].map(|name| dir.path().join(name));
    let mut plans = 0;
    for seed in 0..SEEDS {
        let (random, mut from) = (&mut Random::new(seed), None);
        for _ in 0..2 {
            let (mut flags, price) = priced(random, &file);
            flags.extend(some_of(random, &SHAPES, 5).into_iter().map(str::to_owned));
            flags.extend(from.take());
            let context = format!("seed {seed}: {flags:?}");
            let (args, offers) = match completed(flags, price) {
                Ok(prepared) => prepared,
                Err(why) if why.contains("no hardware") || why.contains("a price file in") => break,
                Err(why) => panic!("{context}: {why}"),
            };
            assert_one_currency(&offers, &context);
            let plan = json!({
                "format": "weir-loadgen-plan", "format_version": 3, "asked": args.asked(),
                "catalog": args.instances,
            });
            std::fs::write(&stored, plan.to_string()).unwrap();
            from = Some(format!("--from={}", stored.display()));
            plans += 1;
        }
    }
    assert!(plans > SEEDS, "{plans}");
}
