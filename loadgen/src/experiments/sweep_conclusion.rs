//! The conclusion of a sweep: which combinations carried their load, and which of those did best.
//!
//! A combination is called the best only if repeated runs separate it from the others.

use crate::numbers::counted;
use crate::report::experiment::caveats::Caveat;
use crate::report::experiment::document::{Conclusion, distinct};
use crate::report::experiment::measures::{Bound, Measure, Reading};
use crate::report::experiment::point::{Point, main_lag, main_latency, size_measures};
use crate::verdict::result::Gate;
use std::collections::BTreeSet;

/// The number of runs whose range estimates the noise.
const RUNS_MIN: usize = 3;
/// Values that differ by less than this factor count as the same.
const FACTOR_MIN: f64 = 1.1;
const NAMES_MAX: usize = 4;

/// The varied options of one point, as (option, value).
pub(super) type Combination = Vec<(String, String)>;

pub(super) fn of(combinations: &[Combination], points: &[Point]) -> Conclusion {
    let valid: Vec<&Point> = points.iter().filter(|point| point.is_valid()).collect();
    let passed: Vec<&Point> = valid.iter().copied().filter(|p| p.failure().is_none()).collect();
    // A lag does not fail a run that has no set rate or that pauses a group, but its latency is not
    // ranked.
    let has_kept_up = |point: &&Point| point.verdicts().all(|run| run.gate() != Gate::Failure);
    let kept_up: Vec<&Point> = valid.iter().copied().filter(has_kept_up).collect();
    let runs = || points.iter().flat_map(|point| &point.runs).map(|run| &run.result);
    let has_rate = runs().any(|run| run.open_loop);
    let mut did = if has_rate { "kept up with the load" } else { "ran at full speed" }.to_owned();
    if runs().any(|run| !run.objectives.is_empty()) {
        did += " and missed no objective";
    }
    if valid.iter().flat_map(|point| point.verdicts()).any(|run| run.gate() == Gate::Inconclusive) {
        did += ", as far as the incomplete evidence shows";
    }
    let unknown = match points.len() - valid.len() {
        0 => String::new(),
        count => format!(", and {count} had no valid run"),
    };
    let mut headline = match (kept_up.len(), points.len()) {
        _ if valid.is_empty() => "No combination had a valid run.".to_owned(),
        (1, 1) => format!("{} {did}.", kept_up[0].name),
        (0, 1) => format!("No run {did}."),
        (count, all) if count == all => format!("All {all} combinations {did}."),
        (1, all) => format!("1 of {all} combinations ({}) {did}{unknown}.", kept_up[0].name),
        (count, all) => format!("{count} of {all} combinations {did}{unknown}."),
    };
    let has_loss = runs().any(|run| run.has_failed_verification());
    if has_loss {
        headline.insert_str(0, "Records were lost, duplicated, reordered or corrupt. ");
    }
    // A saturated cluster has a meaningful throughput, but its latency and lag measure a queue.
    let is_saturated = |caveat| matches!(caveat, Caveat::Overloaded | Caveat::ConsumersFellBehind);
    let mut rated = valid.clone();
    rated.retain(|point| {
        point.failure().is_none_or(|why| is_saturated(why) && (passed.is_empty() || !has_rate))
    });
    let mut details = caveats(combinations, points);
    if (2..points.len()).contains(&kept_up.len()) {
        details.insert(0, format!("These {did}: {}.", named(&kept_up, combinations, points)));
    }
    details.extend(ranking(Measure::Acknowledged, &rated));
    let tail = main_latency(points);
    let kind =
        if matches!(tail, Measure::Produce(_)) { Measure::Produce } else { Measure::EndToEnd };
    let others = [distinct([kind("p50"), tail, main_lag(points)]), size_measures(points)].concat();
    details.extend(others.into_iter().filter_map(|measure| ranking(measure, &passed)));
    let mut limits = Vec::new();
    if !passed.is_empty() && passed.len() < valid.len() {
        let omitted = if rated.len() > passed.len() { "the latency and lag of " } else { "" };
        limits
            .push(format!("This summary omits {omitted}combinations that failed or fell behind."));
    }
    if rated.len() > 1 && rated.iter().any(|point| point.counted().count() < RUNS_MIN) {
        limits.push(format!(
            "Differences may be noise; a ranking needs {RUNS_MIN} valid runs of each (--repeat)."
        ));
    }
    details.extend((!limits.is_empty()).then(|| limits.join(" ")));
    Conclusion { headline, details }
}

/// Names every one of the `chosen` points. If they are all the combinations of some values, these
/// values stand for them.
fn named(chosen: &[&Point], combinations: &[Combination], points: &[Point]) -> String {
    let is_chosen = |point: &Point| chosen.iter().any(|one| std::ptr::eq(*one, point));
    let own = combinations.iter().zip(points).filter(|(_, point)| is_chosen(point));
    let values = distinct(own.flat_map(|(combination, _)| combination));
    let covered = combinations.iter().filter(|one| one.iter().all(|value| values.contains(&value)));
    if chosen.len() <= 2 || covered.count() > chosen.len() {
        return chosen.iter().map(|point| &*point.name).collect::<Vec<_>>().join("; ");
    }
    let condition = |option: &String| {
        let is_own = |value: &&(String, String)| value.0 == *option;
        let kept: Vec<&str> = values.iter().copied().filter(is_own).map(|one| &*one.1).collect();
        let all = distinct(combinations.iter().flatten().filter(is_own));
        (kept.len() < all.len()).then(|| format!("{option}={}", kept.join(" or ")))
    };
    let options = distinct(values.iter().map(|(option, _)| option));
    let conditions: Vec<String> = options.into_iter().filter_map(condition).collect();
    format!("every combination with {}", conditions.join(", and "))
}

/// One line for each caveat, with the combinations that have it.
fn caveats(combinations: &[Combination], points: &[Point]) -> Vec<String> {
    let all: BTreeSet<Caveat> = points.iter().flat_map(|one| one.caveats().into_keys()).collect();
    let line = |caveat: Caveat| {
        let (initial, rest) = caveat.label().split_at(1);
        format!("{}{rest}: {}.", initial.to_uppercase(), affected(caveat, combinations, points))
    };
    let left = points.iter().filter(|point| point.runs.is_empty()).count();
    let left = (left > 0).then(|| {
        format!("The sweep ended early, and {} did not run.", counted(left as f64, "combination"))
    });
    all.into_iter().map(line).chain(left).collect()
}

/// Names the runs with a caveat. A value whose runs all have it stands for its combinations.
fn affected(caveat: Caveat, combinations: &[Combination], points: &[Point]) -> String {
    let count = |point: &Point| point.caveats().get(&caveat).copied();
    let is_always = |point: &Point| count(point) == Some(point.runs.len());
    if points.iter().all(is_always) {
        return "every run".to_owned();
    }
    let all = || combinations.iter().zip(points);
    let mut values = distinct(combinations.iter().flatten());
    values.retain(|value| all().all(|(own, point)| !own.contains(value) || is_always(point)));
    let names: Vec<_> = values.iter().map(|(option, value)| format!("{option}={value}")).collect();
    let whole = (!names.is_empty()).then(|| format!("every run with {}", names.join(" or ")));
    let others = all().filter(|(own, _)| !values.iter().any(|value| own.contains(value)));
    let others = others.filter_map(|(_, point)| match is_always(point) {
        true => Some(point.name.clone()),
        false => Some(format!("{} ({} of {} runs)", point.name, count(point)?, point.runs.len())),
    });
    listed(&whole.into_iter().chain(others).collect::<Vec<_>>())
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, _, ..])) => {
            format!("{}; and {} more", first.join("; "), rest.len())
        }
        _ => names.join("; "),
    }
}

/// Whether a gap lies between the runs of two points that neither their spread nor a difference in
/// loadgen's own delay explains.
fn are_separate(a: Reading, b: Reading) -> bool {
    let (low, high) = if a.value < b.value { (a, b) } else { (b, a) };
    let start = high.lowest - (high.own_ms - low.own_ms).max(0.0);
    let spread = (low.highest - low.lowest).min(high.highest - high.lowest);
    start > (low.highest * FACTOR_MIN).max(low.highest + spread)
}

/// A sentence on how a figure differs between the points, if any of them has it.
fn ranking(measure: Measure, points: &[&Point]) -> Option<String> {
    let mut all: Vec<(&Point, Reading)> =
        points.iter().filter_map(|point| Some((*point, point.median(measure)?))).collect();
    if matches!(measure, Measure::Produce(_)) {
        all.retain(|(point, _)| !point.caveats().contains_key(&Caveat::NotAcknowledged));
    }
    all.sort_by(|a, b| a.1.value.total_cmp(&b.1.value));
    let (low, high) = (*all.first()?, *all.last()?);
    let (title, _) = measure.title_and_unit();
    let name = |point: &Point| match point.failure() {
        Some(caveat) => format!("{}, {}", point.name, caveat.label()),
        None => point.name.clone(),
    };
    let named =
        |(point, of): (&Point, Reading)| format!("{} ({})", measure.phrase(of), name(point));
    let (from, to) = (low.1.brief(), measure.phrase(high.1));
    if from == high.1.brief() {
        return Some(format!("{title} was {to}."));
    }
    let is_exact = all.iter().all(|(_, reading)| reading.bound == Bound::Exact);
    if is_exact && high.1.value <= low.1.value * FACTOR_MIN {
        return Some(format!("{title} was about the same: {from} to {to}."));
    }
    if all.iter().any(|(point, _)| point.readings(measure).len() < RUNS_MIN) {
        return Some(format!("{title} ranged from {} to {}.", named(low), named(high)));
    }
    let (best, worst, most) =
        if measure.more_is_better() { (high, low, "highest") } else { (low, high, "lowest") };
    let tied = all.iter().filter(|(_, reading)| !are_separate(best.1, *reading));
    let tied: Vec<String> = tied.map(|(point, _)| name(point)).collect();
    let doubt = if is_exact { "the noise" } else { "the noise or the bounds" };
    Some(match tied.len() {
        1 => format!("{title} was {most} at {}, against {}.", named(best), named(worst)),
        _ if !are_separate(best.1, worst.1) => {
            format!("{title} was {from} to {to}, a difference within {doubt}.")
        }
        _ => format!(
            "{title} was {from} to {to}. These share the {most} value within {doubt}: {}.",
            listed(&tied)
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::experiment::point::Run;
    use crate::verdict::result::RunResult;

    fn point(name: &str, p99_ms: &[f64], change: fn(&mut RunResult)) -> Point {
        let run = |ms: &f64| {
            let mut result = RunResult::example();
            result.latency.end_to_end.p99_ms = Some(*ms);
            change(&mut result);
            result.apply_reservation();
            Run::new(name.to_owned(), result)
        };
        Point { name: name.to_owned(), runs: p99_ms.iter().map(run).collect() }
    }

    /// The conclusion on a point `a`, beside a point `b` with a p99 of about 20 ms.
    fn beside_b(p99_ms: &[f64], change: fn(&mut RunResult)) -> String {
        let found = of(
            &[Vec::new(), Vec::new()],
            &[point("a", p99_ms, change), point("b", &[19.0, 20.0, 21.0], |_| {})],
        );
        found.headline + &found.details.join(" ")
    }

    #[test]
    fn sweep_names_a_best_combination_only_if_repeated_runs_separate_it() {
        assert!(beside_b(&[4.0, 5.0, 6.0], |_| {}).contains("lowest at 5 ms (a)"));
        for (text, expected) in [
            (beside_b(&[5.0], |_| {}), "may be noise"),
            (beside_b(&[4.0, 5.0, 19.0], |_| {}), "within the noise"),
            (beside_b(&[18.5; 3], |_| {}), "about the same"),
            (beside_b(&[5.0; 3], |r| r.latency.end_to_end.at_least_from_ms = Some(0.0)), ">=5"),
            (beside_b(&[30.0; 3], |r| r.latency.generator_lateness.max_ms = 10.0), "the noise"),
        ] {
            assert!(text.contains(expected) && !text.contains("lowest"), "{text}");
        }
    }

    #[test]
    fn sweep_does_not_rank_a_combination_that_failed() {
        for (text, expected) in [
            (beside_b(&[5.0; 3], |run| run.exit_code = 4), "Invalid: a."),
            (beside_b(&[5.0; 3], |run| run.exit_code = 3), "Records were lost"),
            (beside_b(&[5.0; 3], |run| run.lag.groups[0].trend = "growing".into()), "behind: a."),
            (beside_b(&[], |_| {}), "1 combination did not run"),
        ] {
            let is_right = text.contains("(b) kept up") && text.contains("latency was 20 ms");
            assert!(is_right && text.contains(expected), "{text}");
        }
    }

    #[test]
    fn sweep_names_every_combination_that_kept_up() {
        let first_detail = |keeps_up: fn(u32, u32) -> bool| {
            let (mut combinations, mut points) = (Vec::new(), Vec::new());
            for (x, y) in (1..=3).flat_map(|x| (1..=3).map(move |y| (x, y))) {
                combinations.push(vec![("x".into(), x.to_string()), ("y".into(), y.to_string())]);
                let lags: fn(&mut RunResult) = |run| run.lag.groups[0].trend = "growing".into();
                points.push(point(
                    &format!("{x}{y}"),
                    &[1.0],
                    if keeps_up(x, y) { |_| {} } else { lags },
                ));
            }
            of(&combinations, &points).details.remove(0)
        };
        for (found, expected) in [
            (first_detail(|x, y| x > 1 && y > 1), "every combination with x=2 or 3, and y=2 or 3"),
            (first_detail(|_, y| y == 3), "every combination with y=3"),
            (first_detail(|x, y| x >= y), "11; 21; 22; 31; 32; 33"),
        ] {
            assert_eq!(found, format!("These kept up with the load: {expected}."));
        }
    }

    #[test]
    fn caveat_of_a_whole_row_is_named_by_its_value() {
        let combinations = [["1", "1"], ["1", "2"], ["2", "1"], ["2", "2"]]
            .map(|[x, y]| vec![("x".into(), x.into()), ("y".into(), y.into())]);
        let invalid = || point("a", &[1.0], |run| run.exit_code = 4);
        let mut points = [invalid(), invalid(), point("c", &[1.0], |_| {}), invalid()];
        points[2].runs.extend(invalid().runs);
        assert_eq!(
            caveats(&combinations, &points),
            ["Invalid: every run with x=1 or y=2; c (1 of 2 runs)."]
        );
    }
}
