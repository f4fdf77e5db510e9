//! Derives the two sentences that conclude each published sweep from its figures.
//!
//! Every claim is computed or checked, so a new measurement cannot keep a false conclusion.

use crate::bench::results::sweep_points::{ACKNOWLEDGED, BROKER_CPU, CLIENT_CPU, CONSUMED, LAG};
use crate::bench::results::sweep_points::{P50, PRODUCE_P50, Point, Points, RATIO};
use crate::bench::spread::figure;

/// Figures that differ by less than this factor count as the same, as in loadgen's own conclusion.
const FACTOR_MIN: f64 = 1.1;

type Sentences = Result<[String; 2], String>;

fn number(point: &Point, field: &str) -> Result<f64, String> {
    point.number(field).ok_or_else(|| format!("{} has no {field}", point.name()))
}

/// The points with the lowest and with the highest value of a figure.
fn extremes<'p>(points: &[&'p Point], field: &str) -> Result<[&'p Point; 2], String> {
    let all = points.iter().map(|point| Ok((number(point, field)?, *point)));
    let mut all = all.collect::<Result<Vec<_>, String>>()?;
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (low, high) = all.first().zip(all.last()).ok_or("a group of combinations is empty")?;
    Ok([low.1, high.1])
}

fn range(points: &[&Point], field: &str) -> Result<String, String> {
    Ok(extremes(points, field)?.map(|point| point.phrase(field)).join(" to "))
}

/// A phrase such as "raised the lag from 1 to 5".
fn change([from, to]: [&Point; 2], field: &str, what: &str) -> Result<String, String> {
    let verb = match number(to, field)? / number(from, field)? {
        factor if factor > FACTOR_MIN => "raised",
        factor if factor < FACTOR_MIN.recip() => "lowered",
        _ => "hardly changed",
    };
    Ok(format!("{verb} {what} from {} to {}", from.phrase(field), to.phrase(field)))
}

pub(crate) fn consumers(sweep: &Points) -> Sentences {
    // A consumer without a partition is idle.
    let working = |point: &Point| {
        point.values.iter().filter_map(|(_, count)| count.parse::<u32>().ok()).min().unwrap_or(0)
    };
    let (behind, kept_up): (Vec<_>, Vec<_>) =
        sweep.points.iter().partition(|point| point.has("consumers_fell_behind"));
    let needed = kept_up.iter().map(|point| working(point)).min().ok_or("no group kept up")?;
    if let Some(point) = behind.iter().find(|point| working(point) >= needed) {
        return Err(format!("{} fell behind with enough consumers", point.name()));
    }
    let mut each_max = 0_f64;
    for point in &behind {
        each_max = each_max.max(number(point, CONSUMED)? / f64::from(working(point)));
    }
    Ok([
        format!(
            "The group kept up only with at least {needed} partitions and {needed} consumers, because \
             a consumer processed at most {} records/s, and those without a partition stayed idle.",
            figure(each_max)
        ),
        format!(
            "Its maximum lag was then {} records, whereas with fewer of either the lag kept growing, \
             and reached {} records within the run.",
            range(&kept_up, LAG)?,
            range(&behind, LAG)?
        ),
    ])
}

pub(crate) fn batching(sweep: &Points) -> Sentences {
    let lingers = [sweep.at(&["0", "256KiB", "20000"])?, sweep.at(&["20", "256KiB", "20000"])?];
    let sizes = [sweep.at(&["5", "4KiB", "max"])?, sweep.at(&["5", "256KiB", "max"])?];
    Ok([
        format!(
            "At 20,000 records/s with batches of up to 256 KiB, a linger of 20 ms instead of none {} \
             s per million records, and {} ms.",
            change(lingers, BROKER_CPU, "the broker's CPU time")?,
            change(lingers, P50, "the median end-to-end latency")?
        ),
        format!(
            "At full speed with a linger of 5 ms, a batch size of 256 KiB instead of 4 KiB {} records/s.",
            change(sizes, ACKNOWLEDGED, "the throughput")?
        ),
    ])
}

pub(crate) fn codecs(sweep: &Points) -> Sentences {
    let codec = |point: &Point| point.values[0].1.clone();
    let at = |rate: &str| -> Vec<&Point> {
        let of_rate = sweep.points.iter().filter(|point| point.values[1].1 == rate);
        of_rate.filter(|point| codec(point) != "none").collect()
    };
    let span = |points: &[&Point], field: &str| {
        let named = |point: &Point| format!("{} ({})", point.phrase(field), codec(point));
        Ok::<_, String>(extremes(points, field)?.map(named).join(" to "))
    };
    Ok([
        format!(
            "At 10,000 records/s, the codecs compressed JSON by a factor of {}, and the clients used \
             {} CPU seconds per million records, against {} without compression.",
            span(&at("10000"), RATIO)?,
            span(&at("10000"), CLIENT_CPU)?,
            sweep.at(&["none", "10000"])?.phrase(CLIENT_CPU)
        ),
        format!(
            "At full speed, the throughput was {} records/s, against {} without compression.",
            span(&at("max"), ACKNOWLEDGED)?,
            sweep.at(&["none", "max"])?.phrase(ACKNOWLEDGED)
        ),
    ])
}

pub(crate) fn acks(sweep: &Points) -> Sentences {
    let listed = |rate: &str, field: &str| {
        let [none, leader, all] = ["0", "1", "all"].map(|acks| sweep.at(&[acks, rate]));
        // In a list, a leading "at least" would seem to apply to every figure.
        let item = |point: &Point| {
            let phrase = point.phrase(field);
            let trailing =
                [("at least ", "more"), ("at most ", "less")].iter().find_map(|(words, side)| {
                    Some(format!("{} or {side}", phrase.strip_prefix(words)?))
                });
            trailing.unwrap_or(phrase)
        };
        Ok::<_, String>(format!("{}, {} and {}", item(none?), item(leader?), item(all?)))
    };
    Ok([
        format!(
            "With `acks=0`, `1` and `all` at 10,000 records/s, the producer waited for a median of {} \
             ms, and a record reached the consumer after {} ms.",
            listed("10000", PRODUCE_P50)?,
            listed("10000", P50)?
        ),
        format!(
            "At full speed the producer sent {} records/s, but the consumer, which gets only replicated \
             records, received {}.",
            listed("max", ACKNOWLEDGED)?,
            listed("max", CONSUMED)?
        ),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A sweep of (partitions, consumers, lag, caveat), in which each group consumes 3,000 records/s.
    fn sweep(points: &[(u32, u32, u32, &str)]) -> Result<Points, String> {
        let point = |(partitions, consumers, lag, caveat): &(u32, u32, u32, &str)| {
            json!({
                "values": [["partitions", partitions.to_string()], ["consumers", consumers.to_string()]],
                "caveats": [caveat], "is_invalid": *caveat == "invalid", "bounds": {LAG: "<="},
                LAG: lag, CONSUMED: 3000,
            })
        };
        let points: Vec<_> = points.iter().map(point).collect();
        Points::parse(&json!({"command": [], "points": points}).to_string())
    }

    #[test]
    fn conclusion_follows_the_figures_and_is_refused_if_they_contradict_it() {
        let behind = "consumers_fell_behind";
        let usual = [(3, 12, 900, behind), (6, 8, 20, ""), (12, 12, 10, "")];
        let text = consumers(&sweep(&usual).unwrap()).unwrap().concat();
        for part in ["at least 6 partitions", "at most 1,000 records/s", "most 10 to at most 20 "] {
            assert!(text.contains(part), "{text}");
        }
        for caveat in [behind, "invalid", "verification_failed"] {
            let points = sweep(&[&usual[..], &[(7, 9, 1, caveat)]].concat());
            let refusal = points.and_then(|points| consumers(&points)).unwrap_err();
            assert!(refusal.starts_with("partitions=7 consumers=9"), "{refusal}");
        }
    }

    #[test]
    fn verb_of_a_change_follows_its_direction() {
        for (lag, verb) in [(50, "lowered"), (105, "hardly changed"), (200, "raised")] {
            let all = sweep(&[(1, 1, 100, ""), (2, 2, lag, "")]).unwrap().points;
            assert!(change([&all[0], &all[1]], LAG, "it").unwrap().starts_with(verb));
        }
    }
}
