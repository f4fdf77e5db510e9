//! The end of the text report, which gives a run's result on one terminal screen.
//!
//! The figures have a bounded length and are always complete. The reasons for the verdict share the
//! remaining rows, and the details above give them in full.

use super::summary;
use super::tables::latency_table;
use crate::numbers::{counted, or_dash, thousands};
use crate::terminal::{COLUMNS, clip, rows_of};
use crate::verdict::result::{GroupLag, RunResult};
use model::text::{REDACTED, was_redacted};

/// The rows for all reasons together, and for a single one.
const REASON_ROWS_MAX: usize = 8;
const ONE_REASON_ROWS_MAX: usize = 4;

/// The verdict, its reasons and the main figures. The reasons shrink to fit `rows`.
pub(super) fn lines(result: &RunResult, rows: usize) -> Vec<String> {
    let mut lines = vec![format!("verdict: {}", result.headline())];
    lines.extend(throughput(result));
    lines.extend(latencies(result));
    lines.extend([lag(result), verified(result)]);
    lines.extend(result.warmup_s.map(|seconds| format!("warm-up: {seconds:.1} s")));
    lines.extend(result.diagnosis.iter().map(|found| format!("limit: {}", found.explanation)));
    let free = rows.saturating_sub(lines.iter().map(|line| rows_of(line)).sum());
    lines.splice(1..1, fit(&reasons(result), free.min(REASON_ROWS_MAX)));
    lines
}

/// The command to try after a slow run, quoted for a POSIX shell.
pub(super) fn next_command(result: &RunResult, program: &str) -> Option<String> {
    let arguments = &result.diagnosis.as_ref()?.next_arguments;
    let quoted = |word: &str| {
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_=.,:/@+%".contains(c));
        if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
    };
    let words = std::iter::once(program).chain(arguments.iter().map(String::as_str));
    let label = match arguments.iter().any(|argument| was_redacted(argument)) {
        true => format!("next (replace {REDACTED} with the secret)"),
        false => "next".to_owned(),
    };
    Some(format!("{label}: {}", words.map(quoted).collect::<Vec<_>>().join(" ")))
}

/// The failures, the objectives and the faults, in the order of their importance.
fn reasons(result: &RunResult) -> Vec<String> {
    let failures = summary::findings(result).into_iter().filter(|finding| finding.is_failure);
    let mut reasons: Vec<String> = failures.map(|finding| finding.text).collect();
    if !result.objectives.is_empty() {
        let unmet = result.objectives.iter().filter(|one| one.outcome != "PASS");
        let unmet: Vec<_> =
            unmet.map(|one| format!("; {}", summary::objective_line(one))).collect();
        let (all, met) = (result.objectives.len(), result.objectives.len() - unmet.len());
        reasons.insert(
            reasons.len().min(1),
            format!("objectives: {met} of {all} met{}", unmet.concat()),
        );
    }
    reasons.extend(result.watched_group.iter().map(ToString::to_string));
    reasons.extend(summary::slow_consumers(result));
    reasons.extend(summary::faults_in_brief(result));
    reasons
}

/// Shortens the reasons to `rows` rows. The last row counts the reasons that get none.
fn fit(reasons: &[String], rows: usize) -> Vec<String> {
    let shown = if reasons.len() <= rows { reasons.len() } else { rows.saturating_sub(1) };
    let mut spare = rows.saturating_sub(reasons.len());
    let mut lines = Vec::new();
    for reason in &reasons[..shown] {
        let allowed = (1 + spare).min(ONE_REASON_ROWS_MAX);
        let mut line = format!("  {reason}");
        if rows_of(&line) > allowed {
            // A wide character can leave the last column of a row empty.
            line = clip(&line, allowed * (COLUMNS - 1));
        }
        spare -= rows_of(&line) - 1;
        lines.push(line);
    }
    if shown < reasons.len() && rows > 0 {
        lines.push(format!(
            "  and {} above",
            counted((reasons.len() - shown) as f64, "more reason")
        ));
    }
    lines
}

fn throughput(result: &RunResult) -> Vec<String> {
    let through = &result.throughput;
    let (verb, per_s) = summary::produced_per_s(result);
    let met = result.schedule_met().map(|met| format!("schedule met {:.2} %", met * 100.0));
    let consumed = format!("{} records/s consumed", thousands(through.consumed_per_s));
    let consumed = match result.lag.groups.len() {
        0 => None,
        1 => Some(consumed),
        groups => Some(format!("{consumed} by {groups} groups")),
    };
    let failed = match result.failed_records {
        0 => String::new(),
        count => format!("; {} failed", counted(count as f64, "send")),
    };
    let mb_per_s = per_s * through.record_bytes / 1e6;
    let first =
        format!("throughput: {} records/s {verb}, {mb_per_s:.2} MB/s{failed}", thousands(per_s));
    let second = met.into_iter().chain(consumed).reduce(|a, b| format!("{a}; {b}"));
    [first].into_iter().chain(second.map(|line| format!("  {line}"))).collect()
}

fn latencies(result: &RunResult) -> Vec<String> {
    let produce = (result.option("acks") != "0").then_some(("produce", &result.latency.produce));
    let rows = produce.into_iter().chain([("end-to-end", &result.latency.end_to_end)]);
    latency_table("latency (ms)", &rows.collect::<Vec<_>>(), false)
}

/// The highest lag of any group, in records and in time.
fn lag(result: &RunResult) -> String {
    let groups = &result.lag.groups;
    let label =
        if result.watched_group.is_some() { "lag of loadgen's own consumers" } else { "lag" };
    let Some(max) = result.max_lag() else {
        return format!(
            "{label}: no sample{}",
            if groups.is_empty() { " (--consumers 0)" } else { "" }
        );
    };
    let ms = groups.iter().filter_map(|group| group.max_time_ms).reduce(f64::max);
    let has = |trend: &&str| groups.iter().any(|group: &GroupLag| group.trend == *trend);
    let trend = ["growing", "unknown", "stable"].into_iter().find(has).unwrap_or(&groups[0].trend);
    format!(
        "{label}: max {} ({} ms){}, trend {trend}",
        counted(max as f64, "record"),
        or_dash(ms, |ms| format!("{ms:.1}")),
        if groups.len() > 1 {
            format!(" in any of {} groups", groups.len())
        } else {
            String::new()
        },
    )
}

fn verified(result: &RunResult) -> String {
    let found = &result.verification;
    if result.lag.groups.is_empty() {
        return "verified: nothing (--consumers 0), so loss is unknown".to_owned();
    }
    format!(
        "verified: {} lost, {} duplicated, {} out of order, {} corrupt{}",
        or_dash(summary::lost(result), |lost| lost.to_string()),
        found.duplicated,
        found.out_of_order,
        found.damaged,
        summary::verification_caveat(result, "incomplete: some records were not read")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::experiment::measures::Measure;
    use crate::report::{markdown, text};

    #[test]
    fn only_a_run_with_a_rate_reports_how_much_of_its_schedule_it_met() {
        for open_loop in [true, false] {
            let mut result = RunResult { open_loop, ..RunResult::example() };
            result.throughput.schedule_met = 0.9937;
            for report in [text::text(&result), markdown::of_run(&result)] {
                assert_eq!(report.contains("99.37"), open_loop, "{report}");
            }
            assert_eq!(Measure::ScheduleMet.of(&result).is_some(), open_loop);
        }
    }
}
