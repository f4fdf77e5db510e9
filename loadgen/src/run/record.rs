//! `loadgen record`: saves the timestamps, sizes and key hashes of a topic's records for
//! `--replay`.

use crate::exit::{ExitStatus, Failure};
use crate::load::envelope::ENVELOPE_BYTES;
use crate::load::recording::{Recorded, text_of};
use crate::numbers::{counted, thousands};
use crate::run::topics::bootstrap;
use crate::session::Session;
use crate::terminal::print_lines;
use crate::workers::reader;
use client::{CommandConfig, Connection, Settings, describe, end_offsets, start_offsets};
use model::RecordBatch;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// `loadgen record`.
#[derive(clap::Args, Debug)]
pub(crate) struct RecordArgs {
    /// Bootstrap servers, HOST:PORT[,..]
    #[arg(long, short = 'b', env = "LOADGEN_BOOTSTRAP_SERVER", value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// Kafka client properties file for TLS or SASL
    #[arg(long, env = "LOADGEN_COMMAND_CONFIG", value_name = "FILE")]
    command_config: Option<CommandConfig>,
    /// Topic to record. loadgen only reads it
    #[arg(long)]
    topic: String,
    /// Number of most recent records to read, over all partitions
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000), value_name = "N")]
    num_records: u64,
    /// File to write, which must not exist yet [default: TOPIC.csv]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Reads the newest records of a topic and writes the recording.
pub(crate) async fn run(args: RecordArgs, session: Session) -> Result<ExitStatus, Failure> {
    let path = args.output.clone().unwrap_or_else(|| format!("{}.csv", args.topic).into());
    check_unused(&path)?;
    let mut settings = Settings::plaintext("loadgen");
    if let Some(config) = &args.command_config {
        settings.security = Arc::clone(&config.security);
    }
    let (mut connection, _) = bootstrap(&args.bootstrap_server, &settings).await?;
    let view = describe(&mut connection, &args.topic).await.map_err(Failure::unreachable)?;
    let view = view.ok_or_else(|| {
        Failure::usage(format!("--topic {}: the topic does not exist or has no leader", args.topic))
    })?;
    let mut ranges = Vec::new();
    for (partition, leader) in (0..).zip(&view.leaders) {
        let range = offsets(leader, &settings, (&args.topic, partition)).await;
        ranges.push(range.map_err(Failure::unreachable)?);
    }
    let ranges = newest(&ranges, args.num_records);
    let salt = runtime::random::seed();
    let mut records = Vec::new();
    for ((partition, leader), range) in (0..).zip(&view.leaders).zip(ranges) {
        if session.is_interrupted() {
            return Ok(ExitStatus::Interrupted);
        }
        let read = read(leader, &settings, (&args.topic, partition), range, salt).await;
        records.extend(read.map_err(Failure::unreachable)?);
    }
    if records.is_empty() {
        return Err(Failure::usage(format!("--topic {}: the topic is empty", args.topic)));
    }
    records.sort_by_key(|record| record.at_ms);
    records.drain(..records.len().saturating_sub(args.num_records as usize));
    check_unused(&path)?;
    std::fs::write(&path, text_of(&records))
        .map_err(|error| Failure::own(format!("{}: {error}", path.display())))?;
    print_lines(&summary(&records, &path.display().to_string()));
    Ok(ExitStatus::Success)
}

/// Refuses a file that has content. A pipe or a device has none.
fn check_unused(path: &Path) -> Result<(), Failure> {
    match std::fs::metadata(path) {
        Ok(found) if found.len() > 0 => Err(Failure::usage(format!(
            "{} exists; remove it, or choose another file with --output",
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// Summarizes the recording and shows the command that replays it.
fn summary(records: &[Recorded], path: &str) -> String {
    let span_ms = records[records.len() - 1].at_ms - records[0].at_ms + 1;
    let sizes = records.iter().filter_map(|record| record.value_bytes);
    let (bytes, small) = (
        sizes.clone().map(u64::from).sum::<u64>(),
        sizes.filter(|bytes| (*bytes as usize) < ENVELOPE_BYTES).count(),
    );
    let keys: BTreeSet<u64> = records.iter().filter_map(|record| Some(record.key?.0)).collect();
    let mut out = format!(
        "{path}: {} over {:.1} s, {:.0} B per value, {}\n",
        counted(records.len() as f64, "record"),
        span_ms as f64 / 1000.0,
        bytes as f64 / records.len() as f64,
        counted(keys.len() as f64, "key")
    );
    if small > 0 {
        out += &format!(
            "{} values are smaller than {ENVELOPE_BYTES} B; a replay pads them to fit the sequence \
             number and checksum\n",
            thousands(small as f64)
        );
    }
    out + &format!("next: loadgen --replay {path} --partitions 12\n")
}

/// For each partition, the offset range of its newest records, such that all ranges together hold
/// `count` records. Each partition contributes in proportion to its size, so that a skewed topic is
/// read over about the same time everywhere.
fn newest(ranges: &[(i64, i64)], count: u64) -> Vec<(i64, i64)> {
    let size = |(start, end): &(i64, i64)| u128::try_from(end - start).unwrap_or(0);
    let total = ranges.iter().map(size).sum::<u128>().max(1);
    let share = |range| (size(range) * u128::from(count)).div_ceil(total).min(size(range)) as i64;
    ranges.iter().map(|range| (range.1 - share(range), range.1)).collect()
}

/// The log start offset and the log end offset of a partition.
async fn offsets(
    leader: &str,
    settings: &Settings,
    (topic, partition): (&str, i32),
) -> Result<(i64, i64), String> {
    let mut connection = Connection::open(leader, settings).await?;
    let named = |what: &str| format!("the {what} offset of {topic}-{partition} is unknown");
    let ends = end_offsets(&mut connection, topic, &[partition]).await?;
    let starts = start_offsets(&mut connection, topic, &[partition]).await?;
    let end = *ends.get(&partition).ok_or_else(|| named("end"))?;
    let start = *starts.get(&partition).ok_or_else(|| named("start"))?;
    Ok((start, end))
}

/// The records of a partition between two offsets.
async fn read(
    leader: &str,
    settings: &Settings,
    (topic, partition): (&str, i32),
    (from, end): (i64, i64),
    salt: u64,
) -> Result<Vec<Recorded>, String> {
    let mut connection = Connection::open(leader, settings).await?;
    let (mut records, mut scratch) = (Vec::new(), Vec::new());
    let visit = |batch: RecordBatch<'_>| {
        if !batch.is_control() {
            take(batch, from, salt, &mut scratch, &mut records);
        }
    };
    reader::read(&mut connection, topic, partition, (from, end), visit).await?;
    Ok(records)
}

/// Appends the batch's records at or after offset `from` to `records`.
fn take(
    batch: RecordBatch<'_>,
    from: i64,
    salt: u64,
    scratch: &mut Vec<u8>,
    records: &mut Vec<Recorded>,
) {
    let Ok(read) = batch.records(scratch) else { return };
    let base = batch.base_offset().0;
    for record in read.map_while(Result::ok).filter(|r| base + i64::from(r.offset_delta) >= from) {
        let key = record.key.map(|key| {
            // The hash is salted, so that keys cannot be recovered by hashing guesses.
            let mut hasher = DefaultHasher::new();
            (salt, key).hash(&mut hasher);
            (hasher.finish(), key.len() as u32)
        });
        let at_ms = match batch.is_log_append_time() {
            true => batch.max_timestamp(),
            false => batch.base_timestamp() + record.timestamp_delta,
        };
        let value_bytes = record.value.map(|value| value.len() as u32);
        records.push(Recorded { at_ms, key, value_bytes });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skewed_topic_yields_the_requested_number_of_records() {
        let ranges = [(100, 1000), (0, 100), (5, 5)];
        assert_eq!(newest(&ranges, 100), [(910, 1000), (90, 100), (5, 5)]);
        assert_eq!(newest(&ranges, 5000), ranges);
    }
}
