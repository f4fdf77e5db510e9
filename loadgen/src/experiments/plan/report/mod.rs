//! Writes a capacity plan to the terminal and as Markdown, HTML and JSON.

mod choices;
mod json;
mod page;
mod section;
mod summary;
mod tables;
mod warnings;

use super::args::PlanArgs;
use super::conclusion::Conclusion;
use super::design::Design;
use super::evidence::Evidence;
use super::settings::JAVA_PRODUCERS;
use crate::exit::Failure;
use crate::options::stored_plan::PREDICTION_DIR;
use crate::report::markdown;
use crate::report::output::{self, Output, pretty, show};
use choices::Plan;
use model::text::printable;
use section::Section;
use std::path::Path;

/// The terminal wraps its sentences at this column.
const TERMINAL_COLUMNS: usize = 80;

/// Writes the files of a plan. Returns the tables and the settings that the terminal shows.
fn write_files(plan: &Plan<'_>, dir: &Path) -> Result<String, Failure> {
    let block = |(place, lines): (&str, Vec<String>)| {
        let place = if place == JAVA_PRODUCERS { "Java producers" } else { place };
        format!("# {place}\n{}\n", lines.join("\n"))
    };
    let settings: String = plan.design.settings(&plan.args.run).into_iter().map(block).collect();
    let first = [tables::bill(plan), tables::margins(&plan.design)];
    let mut rest = vec![tables::objectives(plan), tables::alternatives(plan)];
    rest.extend(plan.both().filter_map(|one| tables::validation(plan, one)));
    let shown: String = first.iter().chain(&rest).map(|section| section.text() + "\n").collect();
    rest.extend(tables::details(plan));
    output::write(dir, "report.html", &page::of(plan, &first, &settings, &rest))?;
    output::write(dir, "report.md", &as_markdown(plan, &first, &settings, &rest))?;
    output::write(dir, "plan.json", &pretty(&json::of(plan)))?;
    Ok(format!("{shown}Settings\n{settings}"))
}

/// Shows the first screen of a plan that measurements will follow, and keeps its files apart.
pub(super) fn write_prediction(
    args: &PlanArgs,
    evidence: &Evidence,
    design: Design<'_>,
    conclusion: &Conclusion,
    output: &Output,
) -> Result<(), Failure> {
    let plan = Plan::of(args, evidence, design, conclusion);
    let dir = output.subdirectory(PREDICTION_DIR)?;
    write_files(&plan, &dir)?;
    let next = "Measurements follow and may refine this plan. Ctrl-C stops them, and keeps it.";
    show(&format!("{}\n{next}", as_text(&plan)), &dir);
    Ok(())
}

pub(super) fn write(
    args: &PlanArgs,
    evidence: &Evidence,
    design: Design<'_>,
    conclusion: &Conclusion,
    output: &Output,
) -> Result<(), Failure> {
    let plan = Plan::of(args, evidence, design, conclusion);
    let details = write_files(&plan, output.dir())?;
    let reason = printable(&plan.conclusion.reason);
    show(&format!("{}\n{details}\n{reason}", as_text(&plan)), output.dir());
    Ok(())
}

fn as_markdown(plan: &Plan<'_>, first: &[Section], settings: &str, rest: &[Section]) -> String {
    let mut text = format!("# {}\n\n", plan.title());
    for (label, sentence) in plan.lines() {
        text += &format!("- **{label}:** {}\n", markdown::escape(&sentence));
    }
    let [first, rest] =
        [first, rest].map(|all| all.iter().map(Section::markdown).collect::<Vec<_>>().join("\n"));
    format!("{text}\n{first}\n## Settings\n\n```properties\n{settings}```\n\n{rest}")
        .replace("\n\n\n\n", "\n\n")
}

fn as_text(plan: &Plan<'_>) -> String {
    let mut text = format!("{}\n\n", plan.title());
    for (label, sentence) in plan.lines() {
        let mut line = format!("{label:<11}");
        for word in printable(&sentence).split(' ') {
            if line.chars().count() + word.chars().count() >= TERMINAL_COLUMNS {
                text += &(line + "\n");
                line = " ".repeat(11);
            }
            line = line + " " + word;
        }
        text += &(line + "\n");
    }
    text
}
