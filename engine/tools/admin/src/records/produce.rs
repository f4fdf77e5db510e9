//! `weir produce`: writes the input's records, and accounts for every one that fails.

use super::flags::ProduceFlags;
use super::input::{self, Chunk, Line};
use super::restore_check::RestoreCheck;
use super::topic_lookup::brokers_for;
use crate::failures::{THROTTLED, join_failures, report};
use crate::view::Format;
use client::{Cluster, Settings, TopicWriter};
use runtime::clock;
use std::io::IsTerminal;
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

pub(super) async fn run(
    flags: ProduceFlags,
    bootstrap: &str,
    settings: &Settings,
) -> Result<(), String> {
    if flags.format == Format::Json && (flags.whole || flags.key_separator.is_some()) {
        return Err("--whole and --key-separator apply only to --format text".to_owned());
    }
    if flags.format == Format::Json && flags.tombstone {
        return Err("--tombstone applies only to --format text; in JSON, use null".to_owned());
    }
    let started_ms = clock::unix_ms();
    let input = input::start(&flags)?;
    let mut cluster = Cluster::open_first(bootstrap, settings).await?;
    let brokers = brokers_for(&mut cluster, &flags.topic, true).await?;
    drop(cluster);
    let mut writer =
        TopicWriter::open(&brokers, settings, &flags.topic, flags.acks, flags.compression).await?;
    flags.partition.map_or(Ok(()), |partition| writer.check_partition(partition))?;
    if flags.file.is_none() && std::io::stdin().is_terminal() {
        report("reading records from the terminal; press Ctrl-D to finish");
    }
    let mut check = (flags.format == Format::Json).then(|| {
        RestoreCheck::new(&flags.topic, (&brokers, settings), writer.partition_count(), started_ms)
    });
    let mut totals = Totals::default();
    let mut failures = Vec::new();
    if let Err(why) = write_all(&mut writer, &mut check, &input, &mut totals).await {
        failures.push(why);
        failures.push(format!("stopped; nothing after line {} was sent", totals.last_line));
    }
    let Totals { written, rejected, unacknowledged, .. } = totals;
    if rejected > 0 || !failures.is_empty() {
        failures.push(format!(
            "records: {written} written, {rejected} rejected, {unacknowledged} not acknowledged"
        ));
    }
    join_failures(failures)
}

async fn write_all(
    writer: &mut TopicWriter,
    check: &mut Option<RestoreCheck>,
    input: &Receiver<Chunk>,
    totals: &mut Totals,
) -> Result<(), String> {
    // Blocking is harmless here, because no request is in flight between two rounds.
    while let Ok(first) = input.recv() {
        let (mut lines, mut bytes, mut readable) = (Vec::new(), 0, Ok(()));
        for chunk in std::iter::once(first).chain(input.try_iter()) {
            let chunk = chunk.map_err(|why| readable = Err(why)).unwrap_or_default();
            let size = |(_, record): &Line| record.as_ref().map_or(0, |one| one.size_bytes());
            bytes += chunk.iter().map(size).sum::<usize>();
            lines.extend(chunk);
            if bytes >= ROUND_BYTES {
                break;
            }
        }
        write_round(writer, check, lines, totals).await?;
        readable?;
    }
    Ok(())
}

async fn write_round(
    writer: &mut TopicWriter,
    check: &mut Option<RestoreCheck>,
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
    if let Some(check) = check {
        check.check(&records).await;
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
