//! `/api/records` and `/api/export`, which take the same query.

use super::commands::{command, quoted};
use super::preview::preview;
use super::topics;
use crate::records::decoding::{DecodedRecord, ReadAhead};
use crate::records::json::encode;
use crate::ui::filter::Filter;
use crate::ui::http::{Failure, Request, Response, Status};
use crate::ui::scan::{self, Page, Query, Start};
use crate::ui::selection::Selection;
use crate::ui::state::Console;
use deserializer::Deserializer;
use runtime::{Slice, clock};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

const PARAMETERS: [&str; 12] = [
    "topic",
    "partition",
    "from",
    "offset",
    "time",
    "search",
    "isolation",
    "limit",
    "cursor",
    "filter",
    "key_deserializer",
    "value_deserializer",
];
const SCANS_AT_ONCE: usize = 4;
const PAGE_RECORDS: usize = 50;
const PAGE_RECORDS_MAX: usize = 500;
const EXPORT_RECORDS: usize = 10_000;
const EXPORT_RECORDS_MAX: usize = 100_000;
/// The records of a page that remain after this time are shown as raw bytes.
const DECODING_TIME: Duration = Duration::from_secs(5);

pub(super) async fn page(console: &Console, request: &Request) -> Result<Value, Failure> {
    let (query, mut errors) = parse(console, request, PAGE_RECORDS, PAGE_RECORDS_MAX)?;
    let _slot = ScanSlot::take(console)?;
    let page = read(console, &query).await?;
    errors.extend(page.error);
    let cursor: Vec<String> = page.cursor.iter().map(|(at, next)| format!("{at}:{next}")).collect();
    let (mut records, deadline) = (Vec::new(), clock::now() + DECODING_TIME);
    let decoder = query.decoder(console.registry.as_ref());
    let (mut ahead, mut slice) = (ReadAhead::default(), Slice::begin());
    let late = || {
        let limit = DECODING_TIME.as_secs();
        Some(Err(format!("deserializing the page exceeds {limit} s; select fewer records")))
    };
    for (index, (partition, record)) in page.records.iter().enumerate() {
        slice.yield_if_over().await;
        let rest = page.records[index..].iter().map(|(_, record)| record);
        let decoded = match clock::now() < deadline {
            true => query.guess_key(record, ahead.next(&decoder, rest).await),
            false => DecodedRecord { value: late(), ..DecodedRecord::default() },
        };
        records.push(preview(console, &query, *partition, record, &decoded));
    }
    let undecoded = page.undecoded.map(|(count, why)| json!({ "records": count, "reason": why }));
    Ok(json!({
        "records": records,
        "undecoded": undecoded,
        "cursor": cursor.join(","),
        "stopped": page.stopped,
        "skipped": page.has_skipped,
        "scanned_records": page.scanned_records,
        "errors": errors,
        "commands": [consume_command(console, request, &query)],
    }))
}

pub(super) async fn export(console: &Console, request: &Request) -> Result<Response, Failure> {
    let (query, errors) = parse(console, request, EXPORT_RECORDS, EXPORT_RECORDS_MAX)?;
    let _slot = ScanSlot::take(console)?;
    let page = read(console, &query).await?;
    let stopped = match page.stopped {
        _ if !errors.is_empty() || page.error.is_some() || page.undecoded.is_some() => "error",
        "end" if page.has_skipped => "limit",
        stopped => stopped,
    };
    let mut response = Response::new(Status::Ok, "application/x-ndjson", String::new());
    response.headers = vec![
        ("Content-Disposition", "attachment; filename=records.jsonl".to_owned()),
        ("Weir-Records", page.records.len().to_string()),
        ("Weir-Stopped", stopped.to_owned()),
    ];
    let mut slice = Slice::begin();
    // An export has the raw bytes, whose size the scan has bounded.
    for (partition, record) in page.records {
        slice.yield_if_over().await;
        let line = encode(&query.topic, partition, &record, &DecodedRecord::default());
        let _ = writeln!(response.body, "{line}");
    }
    Ok(response)
}

/// Counts a request that reads records. This also bounds the number of deserializer processes.
struct ScanSlot<'a>(&'a Console);

impl<'a> ScanSlot<'a> {
    fn take(console: &'a Console) -> Result<Self, Failure> {
        if console.scans.get() >= SCANS_AT_ONCE {
            let why = "Too many requests are reading records. Try again in a few seconds.";
            return Err(Failure::new(Status::TooManyRequests, why));
        }
        console.scans.update(|scans| scans + 1);
        Ok(Self(console))
    }
}

impl Drop for ScanSlot<'_> {
    fn drop(&mut self) {
        self.0.scans.update(|scans| scans - 1);
    }
}

async fn read(console: &Console, query: &Query) -> Result<Page, Failure> {
    let page =
        scan::read(&console.servers(), &console.settings, console.registry.as_ref(), query).await;
    page.map_err(Failure::of_cluster)
}

/// The query, and a sentence about the partitions that it leaves out because they are unavailable.
fn parse(
    console: &Console,
    request: &Request,
    default_limit: usize,
    limit_max: usize,
) -> Result<(Query, Vec<String>), Failure> {
    request.allow_only(&PARAMETERS)?;
    let has = |name| request.parameter(name).is_some();
    let start = match (request.parameter("from"), has("offset"), has("time")) {
        (None | Some("end"), false, false) => Start::End,
        (Some("start"), false, false) => Start::Beginning,
        (None | Some("offset"), _, false) => Start::Offset(request.number("offset")?),
        (None | Some("time"), false, _) => Start::Time(request.number("time")?),
        _ => {
            let why = "Use from=end, from=start, from=offset with offset, or from=time with time.";
            return Err(Failure::bad_request(why));
        }
    };
    let read_committed = match request.parameter("isolation") {
        None | Some("read_committed") => true,
        Some("read_uncommitted") => false,
        _ => {
            return Err(Failure::bad_request(
                "The isolation is read_committed or read_uncommitted.",
            ));
        }
    };
    let limit = if has("limit") { request.number("limit")? } else { default_limit };
    if !(1..=limit_max).contains(&limit) {
        return Err(Failure::bad_request(format!("The limit must be from 1 to {limit_max}.")));
    }
    let cursor = cursor(request.parameter("cursor").unwrap_or_default()).ok_or_else(|| {
        Failure::bad_request("The cursor must be that of an earlier response, such as 0:12,1:7.")
    })?;
    let only = has("partition").then(|| request.number("partition")).transpose()?;
    let topic = request.required("topic")?.to_owned();
    let (partitions, errors) = readable_partitions(console, &topic, only)?;
    let search = request.parameter("search").filter(|text| !text.is_empty()).map(str::to_lowercase);
    let filter = Filter::parse(request.parameter("filter").unwrap_or_default())
        .map_err(Failure::bad_request)?;
    let deserializers =
        [deserializer(request, "key_deserializer")?, deserializer(request, "value_deserializer")?];
    Ok((
        Query {
            topic,
            partitions,
            start,
            cursor,
            selection: Arc::new(Selection { search, filter }),
            deserializers,
            limit,
            read_committed,
        },
        errors,
    ))
}

fn deserializer(request: &Request, parameter: &str) -> Result<Deserializer, Failure> {
    Deserializer::from_name(request.parameter(parameter).unwrap_or("auto")).ok_or_else(|| {
        let names = Deserializer::ALL.map(Deserializer::name).join(", ");
        Failure::bad_request(format!("The {parameter} is one of {names}."))
    })
}

fn cursor(text: &str) -> Option<BTreeMap<i32, i64>> {
    let position = |pair: &str| {
        let (partition, offset) = pair.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    text.split(',').filter(|pair| !pair.is_empty()).map(position).collect()
}

/// One unavailable partition must not keep the others from being read.
fn readable_partitions(
    console: &Console,
    name: &str,
    only: Option<i32>,
) -> Result<(Vec<i32>, Vec<String>), Failure> {
    if let Some(why) = &*console.error.borrow() {
        return Err(Failure::of_cluster(format!("The cluster is unreachable: {why}.")));
    }
    let snapshot = console.latest();
    let partitions = &topics::find(&snapshot, name)?.partitions;
    if let Some(index) = only.filter(|index| !partitions.contains_key(index)) {
        let why = format!("The topic has no partition {index}.");
        return Err(Failure::new(Status::NotFound, why));
    }
    let selected = partitions.keys().filter(|index| only.is_none_or(|only| only == **index));
    let (readable, unavailable): (Vec<i32>, Vec<i32>) =
        selected.partition(|index| partitions[*index].end.is_some());
    let error = (!unavailable.is_empty())
        .then(|| format!("No leader responds for these partitions: {unavailable:?}."));
    Ok((readable, error.into_iter().collect()))
}

/// `weir consume` has no search, so `grep` filters its output. It has no field filter either, and
/// the page says so.
fn consume_command(console: &Console, request: &Request, query: &Query) -> String {
    let mut flags = match query.start {
        Start::End => format!("--offset -{}", query.newest_per_partition()),
        Start::Beginning => "--from-beginning".to_owned(),
        Start::Offset(offset) => format!("--offset {offset}"),
        Start::Time(ms) => format!("--from-time {ms}"),
    };
    if let Ok(partition) = request.number::<i32>("partition") {
        let _ = write!(flags, " --partition {partition}");
    }
    if query.read_committed {
        flags += " --read-committed";
    }
    for (part, one) in ["key", "value"].into_iter().zip(query.deserializers) {
        if one != Deserializer::Auto {
            let _ = write!(flags, " --{part}-deserializer {}", one.name());
        }
    }
    let line = format!("consume {flags} --format json");
    let registry = console.registry_url.iter().flat_map(|url| ["--schema-registry", url]);
    let consume =
        command(console, &line.split(' ').chain(registry).collect::<Vec<_>>(), &[&query.topic]);
    match &query.selection.search {
        Some(text) => format!("{consume} | grep -iF -e {}", quoted(text)),
        None => consume,
    }
}
