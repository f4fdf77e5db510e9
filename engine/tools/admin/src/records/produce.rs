//! `weir produce`: writes the input's records, and accounts for every one that fails.

use super::flags::ProduceFlags;
use super::input::{Chunk, Input, Line};
use super::restore_check::RestoreCheck;
use super::topic_lookup::{brokers_for, partition_count};
use crate::confirm::Question;
use crate::failures::{THROTTLED, join_failures, report};
use crate::view::Format;
use client::{Acks, Cluster, Settings, TopicWriter};
use model::Compression;
use runtime::clock;
use std::sync::mpsc::Receiver;

/// One round of requests takes the input that is ready, up to about this size.
const ROUND_BYTES: usize = 4 * 1024 * 1024;
/// The command stops after this number of rejected records: the input is probably the wrong one.
const REJECTED_MAX: usize = 100;
const RANGES_SHOWN_MAX: usize = 50;

#[derive(Default)]
struct Totals {
    written: usize,
    rejected: usize,
    unacknowledged: usize,
    last_line: u64,
}

impl Totals {
    fn conclude(&self, mut failures: Vec<String>) -> Result<(), String> {
        let Self { written, rejected, unacknowledged, .. } = self;
        if *rejected > 0 || !failures.is_empty() {
            failures.push(format!(
                "records: {written} written, {rejected} rejected, {unacknowledged} not acknowledged"
            ));
        }
        join_failures(failures)
    }
}

pub(super) async fn run(
    flags: ProduceFlags,
    bootstrap: &str,
    settings: &Settings,
) -> Result<(), String> {
    flags.check()?;
    let started_ms = clock::unix_ms();
    let input = Input::open(&flags)?;
    let mut cluster = Cluster::open_first(bootstrap, settings).await?;
    let question =
        Question { may_prompt: !input.is_terminal(), ..Question::new(flags.confirmation.yes) };
    let mut check = (flags.format == Format::Json)
        .then(|| RestoreCheck::new(&flags.topic, (bootstrap, settings), started_ms));
    if let Some(whole) = check.as_mut().filter(|_| !question.has_flag)
        && let Some(chunks) = input.preview(&flags)?
    {
        question.ask(&whole.examine_all(chunks).await)?;
        check = None;
    }
    if input.is_terminal() {
        report("reading records from the terminal; press Ctrl-D to finish");
    }
    let chunks = input.read(&flags)?;
    // A refusal of the first records must not leave a new topic behind.
    let mut first = None;
    if let Some(check) = &mut check
        && partition_count(&mut cluster, &flags.topic).await?.is_none()
    {
        first = next_round(&chunks);
        if let Some((lines, _)) = &first {
            question.ask(&check.examine(lines).await)?;
        }
    }
    let brokers =
        brokers_for(&mut cluster, std::slice::from_ref(&flags.topic), !flags.needs_topic).await?;
    drop(cluster);
    let (acks, codec) =
        (flags.acks.unwrap_or(Acks::All), flags.compression.unwrap_or(Compression::None));
    let mut writer = TopicWriter::open(&brokers, settings, &flags.topic, acks, codec).await?;
    flags.partition.map_or(Ok(()), |partition| writer.check_partition(partition))?;
    let (mut totals, mut failures) = (Totals::default(), Vec::new());
    let write_all = async {
        let mut is_examined = first.is_some();
        // Blocking is harmless here, because no request is in flight between two rounds.
        while let Some((lines, readable)) = first.take().or_else(|| next_round(&chunks)) {
            if let Some(check) = check.as_mut().filter(|_| !std::mem::take(&mut is_examined)) {
                let if_refused = if totals.last_line == 0 {
                    question.if_refused
                } else {
                    "the topic has only a part of the input"
                };
                Question { if_refused, ..question }.ask(&check.examine(&lines).await)?;
            }
            write_round(&mut writer, lines, &mut totals).await?;
            readable?;
        }
        Ok::<(), String>(())
    };
    match write_all.await {
        Err(why) if totals.last_line == 0 => return Err(why),
        Err(why) => failures
            .extend([why, format!("stopped; nothing after line {} was sent", totals.last_line)]),
        Ok(()) => {}
    }
    totals.conclude(failures)
}

/// Waits for input, and returns the lines that are ready, with the error that follows them.
fn next_round(chunks: &Receiver<Chunk>) -> Option<(Vec<Line>, Result<(), String>)> {
    let (mut lines, mut bytes, mut readable) = (Vec::new(), 0, Ok(()));
    for chunk in std::iter::once(chunks.recv().ok()?).chain(chunks.try_iter()) {
        let chunk = chunk.map_err(|why| readable = Err(why)).unwrap_or_default();
        let size = |(_, record): &Line| record.as_ref().map_or(0, |one| one.size_bytes());
        bytes += chunk.iter().map(size).sum::<usize>();
        lines.extend(chunk);
        if bytes >= ROUND_BYTES {
            break;
        }
    }
    Some((lines, readable))
}

async fn write_round(
    writer: &mut TopicWriter,
    lines: Vec<Line>,
    totals: &mut Totals,
) -> Result<(), String> {
    let (mut numbers, mut records, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
    for (number, record) in lines {
        totals.last_line = number;
        match record {
            Ok(record) => {
                numbers.push(number);
                records.push(record);
            }
            Err(why) => rejected.push((number, why)),
        }
        if totals.rejected + rejected.len() >= REJECTED_MAX {
            break;
        }
    }
    let was_throttled = writer.was_throttled();
    let failures = writer.write(&records).await;
    if writer.was_throttled() && !was_throttled {
        report(THROTTLED);
    }
    totals.written += records.len() - failures.rejected.len() - failures.unacknowledged.len();
    totals.unacknowledged += failures.unacknowledged.len();
    rejected.extend(failures.rejected.into_iter().map(|(index, why)| (numbers[index], why)));
    rejected.sort();
    totals.rejected += rejected.len();
    let mut by_reason: Vec<(String, Vec<u64>)> = Vec::new();
    for (number, why) in rejected {
        match by_reason.iter_mut().find(|(known, _)| *known == why) {
            Some((_, numbers)) => numbers.push(number),
            None => by_reason.push((why, vec![number])),
        }
    }
    for (why, numbers) in by_reason {
        report(&format!("{}: {why}", named_lines(&numbers)));
    }
    match failures.stopped {
        Some(why) => {
            let left: Vec<u64> = failures.unacknowledged.iter().map(|at| numbers[*at]).collect();
            Err(format!("{}: not acknowledged: {why}", named_lines(&left)))
        }
        None if totals.rejected >= REJECTED_MAX => Err("too many records were rejected".to_owned()),
        None => Ok(()),
    }
}

/// Ascending line numbers as ranges, such as `lines 3, 7-9`.
fn named_lines(numbers: &[u64]) -> String {
    let mut ranges = numbers.chunk_by(|a, b| a + 1 == *b);
    let name = |range: &[u64]| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    };
    let shown: Vec<String> = ranges.by_ref().take(RANGES_SHOWN_MAX).map(name).collect();
    let more = match (ranges.map(<[u64]>::len).sum(), numbers.last()) {
        (count @ 1usize.., Some(last)) => format!(" and {count} more up to line {last}"),
        _ => String::new(),
    };
    format!("{} {}{more}", if numbers.len() == 1 { "line" } else { "lines" }, shown.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_numbers_become_a_bounded_list_of_ranges() {
        assert_eq!(named_lines(&[4]), "line 4");
        assert_eq!(named_lines(&[3, 7, 8, 9]), "lines 3, 7-9");
        let odd: Vec<u64> = (1..200).step_by(2).collect();
        assert!(named_lines(&odd).ends_with("97, 99 and 50 more up to line 199"));
    }
}
