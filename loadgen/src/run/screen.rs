//! Shows a run in progress: as one line per second, or as a dashboard (`--full-screen`).

use crate::histogram::Latency;
use crate::numbers::{counted, or_dash, records, thousands};
use crate::options::args::Args;
use crate::terminal::COLUMNS;
use crate::verdict::result::Sample;
use model::text::{printable, redacted};
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::cursor::{Hide, Show};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{EnterAlternateScreen, LeaveAlternateScreen};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Paragraph, Row, Sparkline, Table};
use ratatui::{Frame, Terminal};
use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Stderr, Write as _, stderr};
use terminal_size::terminal_size_of;

/// The data that the progress line and the dashboard show for one second of a run.
pub(super) struct DashboardData<'s> {
    pub(super) phase: &'static str,
    /// The remaining seconds of the measurement, or `None` during an automatic warm-up.
    pub(super) left_s: Option<f64>,
    pub(super) sample: &'s Sample,
    pub(super) earlier: &'s [Sample],
    pub(super) produce: &'s Latency,
    pub(super) end_to_end: &'s Latency,
    pub(super) errors: &'s BTreeMap<String, u64>,
}

impl DashboardData<'_> {
    /// Prints the progress line. In a terminal, it overwrites the previous one, so it must not wrap.
    pub(super) fn print_line(&self, is_terminal: bool) {
        let _ = if is_terminal {
            let columns = terminal_size_of(stderr()).map_or(COLUMNS, |(width, _)| width.0.into());
            // Some terminals wrap as soon as the last column is written.
            write!(stderr(), "\r\x1b[2K{}", self.line_within(columns.saturating_sub(1)))
        } else {
            writeln!(stderr(), "{}", self.line_within(usize::MAX))
        };
    }

    /// The full progress line if it fits, and otherwise its most important parts.
    fn line_within(&self, columns: usize) -> String {
        let (sample, phase) = (self.sample, self.phase);
        let Sample { at_s, sent_per_s, acked_per_s, consumed_per_s, failed, .. } = *sample;
        let target =
            sample.planned_per_s.map_or_else(|| "max".to_owned(), |rate| format!("{rate:.0}"));
        let lag =
            or_dash(sample.lag_records.iter().copied().reduce(|a, b| a + b), |lag| lag.to_string());
        let [produce, e2e] = [self.produce, self.end_to_end]
            .map(|all| format!("{}/{}", ms(all.percentile_ms(50.0)), ms(all.percentile_ms(99.0))));
        let full = format!(
            "{at_s:>6.0} s {phase:<8} {target}/s target {sent_per_s:.0}/s sent {acked_per_s:.0}/s acked \
             {consumed_per_s:.0}/s read | overall p50/p99 ms: produce {produce} e2e {e2e} | lag {lag} \
             failed {failed}"
        );
        if full.len() <= columns {
            return full;
        }
        // Each part has its rank, and the highest rank is dropped first.
        let mut parts = vec![
            (3, format!("{at_s:.0} s")),
            (5, phase.to_owned()),
            (8, format!("{target}/s target")),
            (4, format!("{acked_per_s:.0}/s acked")),
            (6, format!("{consumed_per_s:.0}/s read")),
            (7, format!("| produce {produce} ms")),
            (0, format!("| e2e p50/p99 {e2e} ms")),
            (1, format!("| lag {lag}")),
        ];
        parts.extend((failed > 0).then(|| (2, format!("failed {failed}"))));
        let up_to = |last: u8| {
            let kept = parts.iter().filter(|(rank, _)| *rank <= last).map(|(_, text)| &**text);
            kept.collect::<Vec<_>>().join(" ").trim_start_matches("| ").to_owned()
        };
        let fitting = (0..=8).rev().map(up_to).find(|line| line.len() <= columns);
        fitting.unwrap_or_else(|| format!("e2e {e2e}").chars().take(columns).collect())
    }
}

/// The terminal's alternate screen. Dropping the value restores the terminal.
pub(super) struct Screen {
    terminal: Terminal<CrosstermBackend<Stderr>>,
    about: String,
}

impl Screen {
    /// Enters the alternate screen if `--full-screen` is set and standard error is a terminal.
    pub(super) fn open(args: &Args) -> Option<Self> {
        if !args.full_screen || args.quiet || !stderr().is_terminal() {
            return None;
        }
        let terminal = Terminal::new(CrosstermBackend::new(stderr())).ok()?;
        execute!(stderr(), EnterAlternateScreen, Hide).ok()?;
        let cluster = args.bootstrap_server.as_deref().unwrap_or("an embedded broker");
        let cluster = redacted(cluster);
        let some = |count: usize, what: &str| counted(count as f64, what);
        let about = format!(
            "loadgen on {cluster}: {}, {} of {}, {} of {}",
            some(args.producer_count(), "producer"),
            some(args.groups as usize, "group"),
            args.consumer_count(),
            some(args.topics as usize, "topic"),
            some(args.partitions as usize, "partition")
        );
        Some(Self { terminal, about })
    }

    pub(super) fn show(&mut self, seen: &DashboardData<'_>) {
        let about = &self.about;
        // An error in drawing must not end the run.
        let _ = self.terminal.draw(|frame| draw(frame, about, seen));
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = execute!(stderr(), LeaveAlternateScreen, Show);
    }
}

fn ms(value: Option<f64>) -> String {
    or_dash(value, |ms| format!("{ms:.2}"))
}

fn draw(frame: &mut Frame<'_>, about: &str, seen: &DashboardData<'_>) {
    let groups = seen.sample.lag_records.len().clamp(1, 6) as u16;
    let [head, rates, latencies, lag, errors] = Layout::vertical([
        Constraint::Length(2),
        Constraint::Length(7),
        Constraint::Length(5),
        Constraint::Length(groups + 3),
        Constraint::Min(3),
    ])
    .areas(frame.area());
    let left = match (seen.phase, seen.left_s) {
        ("drain", _) => "draining".to_owned(),
        (_, None) => "waiting for a steady state".to_owned(),
        (_, Some(left_s)) => format!("{left_s:.0} s left"),
    };
    let bold = Style::new().add_modifier(Modifier::BOLD);
    let phase = Line::styled(format!("{}, {left}", seen.phase), bold);
    frame.render_widget(Paragraph::new(vec![Line::raw(printable(about)), phase]), head);

    let [numbers, course] =
        Layout::horizontal([Constraint::Length(34), Constraint::Min(10)]).areas(rates);
    let sample = seen.sample;
    let planned = sample.planned_per_s.map_or_else(|| "unthrottled".to_owned(), thousands);
    let row = |name: &str, value: String| Row::new([name.to_owned(), value]);
    let rows = [
        row("planned", planned),
        row("sent", thousands(sample.sent_per_s)),
        row("acknowledged", thousands(sample.acked_per_s)),
        row("consumed, total", thousands(sample.consumed_per_s)),
        row("failed so far", thousands(sample.failed as f64)),
    ];
    let table = Table::new(rows, [Constraint::Length(17), Constraint::Length(14)]);
    frame.render_widget(table.block(Block::bordered().title("records per second")), numbers);
    let width = usize::from(course.width.saturating_sub(2));
    let all = seen.earlier.iter().chain([sample]).map(|sample| sample.acked_per_s as u64);
    let all: Vec<u64> = all.collect();
    let shown = &all[all.len().saturating_sub(width)..];
    let drawn = Sparkline::default().data(shown).style(Style::new().fg(Color::Cyan));
    frame.render_widget(drawn.block(Block::bordered().title("acknowledged per second")), course);

    let latency = |name: &str, now: [Option<f64>; 2], all: &Latency| {
        let so_far = [50.0, 99.0, 99.9].map(|percentile| ms(all.percentile_ms(percentile)));
        let max = ms((all.count() > 0).then_some(all.max_ms()));
        let cells = [name.to_owned(), ms(now[0]), ms(now[1])].into_iter().chain(so_far);
        Row::new(cells.chain([max]).collect::<Vec<_>>())
    };
    let rows = [
        latency("produce", [sample.produce_p50_ms, sample.produce_p99_ms], seen.produce),
        latency("end-to-end", [sample.e2e_p50_ms, sample.e2e_p99_ms], seen.end_to_end),
    ];
    let head = Row::new(["ms", "p50 now", "p99 now", "p50", "p99", "p99.9", "max"]).style(bold);
    let table = Table::new(rows, [Constraint::Length(11); 7]).header(head);
    frame.render_widget(
        table.block(Block::bordered().title("latency, current and overall")),
        latencies,
    );

    let rows = (0..usize::from(groups)).map(|group| {
        let committed = sample.lag_committed_records.get(group).copied().flatten();
        let lag = sample.lag_records.get(group).copied();
        Row::new([group.to_string(), records(lag), records(committed)])
    });
    let head = Row::new(["group", "records", "committed"]).style(bold);
    let table = Table::new(rows, [Constraint::Length(11); 3]).header(head);
    frame.render_widget(table.block(Block::bordered().title("lag")), lag);

    draw_errors(frame, seen, errors);
}

fn draw_errors(frame: &mut Frame<'_>, seen: &DashboardData<'_>, errors: ratatui::layout::Rect) {
    let mut worst: Vec<(&String, &u64)> = seen.errors.iter().collect();
    worst.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let line = |why, count: u64| format!("{:>10}  {}", thousands(count as f64), printable(why));
    let lines: Vec<_> = worst.iter().map(|(why, count)| Line::raw(line(why, **count))).collect();
    let lines = if lines.is_empty() { vec![Line::raw("none")] } else { lines };
    frame.render_widget(Paragraph::new(lines).block(Block::bordered().title("errors")), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use ratatui::backend::TestBackend;

    #[test]
    fn dashboard_shows_all_figures_and_renders_in_a_small_terminal() {
        let mut produce = Latency::default();
        produce.record(5_000_000, 1000);
        let sample = Sample {
            at_s: 12.0,
            planned_per_s: Some(100_000.0),
            acked_per_s: 99_500.0,
            lag_records: vec![1234, 0],
            lag_committed_records: vec![Some(5000), None],
            ..Sample::default()
        };
        let errors = BTreeMap::from([("retried: NOT_LEADER".to_owned(), 17)]);
        let seen = DashboardData {
            phase: "measure",
            left_s: Some(18.0),
            sample: &sample,
            earlier: &[],
            produce: &produce,
            end_to_end: &produce,
            errors: &errors,
        };
        let text = |width: u16, height: u16| {
            let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
            terminal.draw(|frame| draw(frame, "loadgen on x:1", &seen)).unwrap();
            terminal.backend().to_string()
        };
        let whole = text(100, 30);
        for message in [
            "x:1",
            "measure, 18 s left",
            "100,000",
            "99,500",
            "5.00",
            "1,234",
            "5,000",
            "17  retried: NOT_LEADER",
        ] {
            assert!(whole.contains(message), "{message}: {whole}");
        }
        assert!(text(20, 5).contains("loadgen"));
    }

    #[test]
    fn progress_line_fits_every_width_and_keeps_latency_and_lag_at_80_columns() {
        let mut latency = Latency::default();
        latency.record(100_000_000_000, 1000);
        let mut sample =
            Sample { at_s: 86_400.0, acked_per_s: 1e8, failed: 1 << 40, ..Sample::default() };
        let line = |sample: &Sample, columns| {
            let (produce, end_to_end, errors) = (&latency, &latency, &BTreeMap::new());
            DashboardData {
                phase: "measure",
                left_s: None,
                sample,
                earlier: &[],
                produce,
                end_to_end,
                errors,
            }
            .line_within(columns)
        };
        assert!(
            line(&sample, usize::MAX).contains("/s sent") && line(&sample, 79).contains("lag -")
        );
        sample.lag_records = vec![1 << 40; 2];
        assert!((0..200).all(|columns| line(&sample, columns).len() <= columns));
        let standard = line(&sample, 79);
        assert!(
            standard.contains("e2e p50/p99 100") && standard.contains("lag 2199023255552"),
            "{standard}"
        );
    }
}
