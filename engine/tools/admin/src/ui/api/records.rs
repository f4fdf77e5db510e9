//! `/api/records` and `/api/export`, which take the same query.

use super::commands::{command, quoted};
use super::preview::preview;
use super::topics;
use crate::records::decoding::{DecodedRecord, ReadAhead};
use crate::records::json_output;
use crate::records::open_transactions::{MARKER_GRACE, OpenTransactions};
use crate::records::topic_lookup::partition_count;
use crate::ui::cursor::Cursor;
use crate::ui::filter::Filter;
use crate::ui::http::{Failure, Request, Response, Status};
use crate::ui::merge::Stop;
use crate::ui::scan::{self, Page, Query, Start};
use crate::ui::selection::Selection;
use crate::ui::state::Console;
use client::Cluster;
use deserializer::Deserializer;
use runtime::{Slice, clock, timer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const PARAMETERS: [&str; 13] = [
    "topic",
    "partition",
    "from",
    "offset",
    "time",
    "search",
    "isolation",
    "limit",
    "cursor",
    "before",
    "filter",
    "key_deserializer",
    "value_deserializer",
];
const SCANS_AT_ONCE: usize = 4;
const PAGE: Limits = Limits {
    records: 50,
    records_max: 500,
    time: Duration::from_secs(5),
    transaction_wait: Duration::ZERO,
    parameters: &[],
};
const EXPORT: Limits = Limits {
    records: 10_000,
    records_max: 100_000,
    time: Duration::from_secs(30),
    transaction_wait: MARKER_GRACE,
    parameters: &["allow_partial"],
};
/// The records of a page that remain after this time are shown as raw bytes.
const DECODING_TIME: Duration = Duration::from_secs(5);
/// An export waits this long for a sample that has all partitions of its topic.
const SAMPLE_WAIT: Duration = Duration::from_secs(15);
const SAMPLE_POLL: Duration = Duration::from_millis(50);

/// What differs between the two routes.
struct Limits {
    records: usize,
    records_max: usize,
    time: Duration,
    transaction_wait: Duration,
    /// The parameters beyond `PARAMETERS`.
    parameters: &'static [&'static str],
}

pub(super) async fn page(console: &Console, request: &Request) -> Result<Value, Failure> {
    let (query, mut errors) = parse(console, request, &PAGE)?;
    let _slot = ScanSlot::take(console)?;
    let page = read(console, &query).await?;
    errors.extend(page.error);
    let found = &page.merged.records;
    let (mut records, deadline) = (Vec::new(), clock::now() + DECODING_TIME);
    let decoder = query.decoder(console.registry.as_ref());
    let (mut ahead, mut slice) = (ReadAhead::default(), Slice::begin());
    let late = || {
        let limit = DECODING_TIME.as_secs();
        Some(Err(format!("deserializing the page exceeds {limit} s; select fewer records")))
    };
    for (index, (partition, record)) in found.iter().enumerate() {
        slice.yield_if_over().await;
        let rest = found[index..].iter().map(|(_, record)| record);
        let decoded = match clock::now() < deadline {
            true => query.guess_key(record, ahead.next(&decoder, rest).await),
            false => DecodedRecord { value: late(), ..DecodedRecord::default() },
        };
        records.push(preview(console, &query, *partition, record, &decoded));
    }
    let undecoded = (page.merged.undecoded_records > 0).then(
        || json!({ "records": page.merged.undecoded_records, "reason": page.undecoded_reason }),
    );
    let cursor = |offsets| Cursor { topic_id: query.topic_id.clone(), offsets }.to_string();
    let remaining: i64 = page.merged.left.values().map(|left| (left.end - left.start).max(0)).sum();
    Ok(json!({
        "records": records,
        "undecoded": undecoded,
        "topic_id": query.topic_id,
        "is_recreated": query.is_recreated,
        "cursor": cursor(page.cursor),
        "before": page.before.map(cursor),
        "stopped": outcome(page.stopped, errors.is_empty()).name(),
        "skipped": query.start == Start::End && remaining > 0,
        "scanned_records": page.merged.scanned_records,
        "remaining_offsets": remaining,
        "unstable_offsets": page.gaps.unstable.values().map(|gap| gap.end - gap.start).sum::<i64>(),
        "errors": errors,
        "commands": [consume_command(console, request, &query)],
    }))
}

/// A result that leaves out a partition or a record never counts as complete.
fn outcome(stopped: Stop, is_faultless: bool) -> Stop {
    if is_faultless { stopped } else { Stop::Error }
}

pub(super) async fn export(console: &Console, request: &Request) -> Result<Response, Failure> {
    let _slot = ScanSlot::take(console)?;
    until_sampled(console, request.required("topic")?).await.map_err(Failure::of_cluster)?;
    let (mut query, mut errors) = parse(console, request, &EXPORT)?;
    let allows_partial = request.parameter("allow_partial").unwrap_or("false").parse::<bool>();
    let allows_partial = allows_partial
        .map_err(|_| Failure::bad_request("The parameter allow_partial is true or false."))?;
    let mut page = read(console, &query).await?;
    let mut hidden = hidden_records(console, &query, &page).await?;
    if hidden.is_some() {
        // Only a transaction that hides records is worth a longer wait.
        query.transaction_wait = 2 * console.settings.timeout();
        page = read(console, &query).await?;
        hidden = hidden_records(console, &query, &page).await?;
    }
    let Page { merged, stopped, error, undecoded_reason, gaps, .. } = page;
    errors.extend(gaps.deleted.first_key_value().map(|(partition, Range { start, end })| {
        format!("the offsets {start} to {} of partition {partition} were deleted", end - 1)
    }));
    errors.extend(hidden);
    errors
        .extend(error.into_iter().chain(undecoded_reason.filter(|_| merged.undecoded_records > 0)));
    let stopped = outcome(stopped, errors.is_empty());
    let has_requested_limit = stopped == Stop::Limit && request.parameter("limit").is_some();
    if stopped != Stop::End && !has_requested_limit && !allows_partial {
        return Err(incomplete(&query, stopped, &errors));
    }
    let mut response = Response::new(Status::Ok, "application/x-ndjson", String::new());
    response.headers = vec![
        ("Content-Disposition", "attachment; filename=records.jsonl".to_owned()),
        ("Weir-Records", merged.records.len().to_string()),
        ("Weir-Stopped", stopped.name().to_owned()),
    ];
    let (mut slice, mut lines) = (Slice::begin(), Vec::new());
    // An export has the raw bytes, whose size the scan has bounded.
    for (partition, record) in merged.records {
        slice.yield_if_over().await;
        json_output::put_record(
            &mut lines,
            (&query.topic, partition),
            &record,
            &DecodedRecord::default(),
        );
    }
    response.body = String::from_utf8(lines).expect("JSON is UTF-8");
    Ok(response)
}

/// Waits until the sample has all partitions of a topic that is new or has just grown.
async fn until_sampled(console: &Console, topic: &str) -> Result<(), String> {
    let mut cluster = Cluster::open_first(&console.servers(), &console.settings).await?;
    let count = partition_count(&mut cluster, topic).await?.unwrap_or(0);
    let sampled = || console.latest().topics.get(topic).map_or(0, |one| one.partitions.len());
    let deadline = clock::now() + SAMPLE_WAIT;
    while sampled() < count {
        if clock::now() >= deadline {
            return Err("The console has not sampled all partitions of the topic yet.".to_owned());
        }
        timer::sleep(SAMPLE_POLL).await;
    }
    Ok(())
}

/// Names a partition whose committed records an export lacks, because they follow an open
/// transaction.
async fn hidden_records(
    console: &Console,
    query: &Query,
    Page { gaps, stopped, .. }: &Page,
) -> Result<Option<String>, Failure> {
    let reaches_end =
        query.before.is_empty() && (*stopped == Stop::End || query.start == Start::End);
    let mut open = OpenTransactions::new(&query.topic, &console.servers(), &console.settings);
    for (partition, offsets) in gaps.unstable.iter().filter(|_| reaches_end) {
        let hides = open.may_hide_records(*partition, offsets.clone(), i64::MAX).await;
        if hides.map_err(Failure::of_cluster)? {
            return Ok(Some(format!(
                "an open transaction hides committed records of partition {partition}"
            )));
        }
    }
    Ok(None)
}

fn incomplete(query: &Query, stopped: Stop, errors: &[String]) -> Failure {
    let (status, why) = match stopped {
        Stop::Limit => (Status::BadRequest, format!("it has more than {} records", query.limit)),
        Stop::Time => (Status::BadRequest, format!("it takes more than {:?}", query.time)),
        Stop::Bytes => (Status::BadRequest, "it exceeds the size limit".to_owned()),
        Stop::End | Stop::Error => (Status::BadGateway, errors.join("; ")),
    };
    let why = why.trim_end_matches('.');
    let remedy = "Use weir consume, or add allow_partial=true to accept a part.";
    Failure::new(status, format!("The export would be incomplete: {why}. {remedy}"))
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
    limits: &Limits,
) -> Result<(Query, Vec<String>), Failure> {
    request.allow_only(&[&PARAMETERS, limits.parameters].concat())?;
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
    let limit = if has("limit") { request.number("limit")? } else { limits.records };
    if !(1..=limits.records_max).contains(&limit) {
        let why = format!("The limit must be from 1 to {}.", limits.records_max);
        return Err(Failure::bad_request(why));
    }
    let only = has("partition").then(|| request.number("partition")).transpose()?;
    let topic = request.required("topic")?.to_owned();
    let (partitions, errors) = readable_partitions(console, &topic, only)?;
    let topic_id = topics::find(&console.latest(), &topic)?.id.clone();
    let [cursor, before] = ["cursor", "before"].map(|name| offsets(request, name, &topic_id));
    let (cursor, before) = (cursor?, before?);
    let search = request.parameter("search").map(|text| text.trim().to_lowercase());
    let search = search.filter(|text| !text.is_empty());
    let filter = Filter::parse(request.parameter("filter").unwrap_or_default())
        .map_err(Failure::bad_request)?;
    let deserializers =
        [deserializer(request, "key_deserializer")?, deserializer(request, "value_deserializer")?];
    Ok((
        Query {
            topic,
            partitions,
            start,
            topic_id,
            is_recreated: cursor.is_none() || before.is_none(),
            cursor: cursor.unwrap_or_default(),
            before: before.unwrap_or_default(),
            time: limits.time,
            selection: Arc::new(Selection { search, filter }),
            deserializers,
            limit,
            read_committed,
            transaction_wait: limits.transaction_wait,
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

/// The offsets of the cursor in a parameter, or `None` if it is one of an earlier topic.
fn offsets(
    request: &Request,
    parameter: &str,
    topic_id: &Option<String>,
) -> Result<Option<BTreeMap<i32, i64>>, Failure> {
    let cursor =
        Cursor::parse(request.parameter(parameter).unwrap_or_default()).ok_or_else(|| {
            Failure::bad_request(format!(
                "The parameter {parameter} must be that of an earlier response."
            ))
        })?;
    Ok((cursor.topic_id.is_none() || cursor.topic_id == *topic_id).then_some(cursor.offsets))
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
        Start::End if !query.selects() => format!("--offset -{}", query.limit),
        Start::End | Start::Beginning => "--from-beginning".to_owned(),
        Start::Offset(offset) => format!("--offset {offset}"),
        Start::Time(ms) => format!("--from-time {ms}"),
    };
    if let Ok(partition) = request.number::<i32>("partition") {
        let _ = write!(flags, " --partition {partition}");
    }
    if !query.read_committed {
        flags += " --read-uncommitted";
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
