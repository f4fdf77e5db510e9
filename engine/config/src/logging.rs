//! The broker's log: `TIME LEVEL [component] Sentence. key=value` lines, or JSON, on standard
//! error.
//!
//! A dedicated thread writes the lines, so a slow reader never blocks a shard. Lines that overflow
//! the queue are dropped and counted, and lines that clients can provoke are rate-limited.

use crate::log_json;
use model::text::printable;
use runtime::clock::{self, Nanos};
use runtime::thread;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use model::log_event::put_field;

/// The capacity of the queue to the thread that writes the log. Each entry holds one or more log
/// lines.
const QUEUE_ENTRIES: usize = 4096;
/// The maximum number of log lines that `lines` packs into one entry of the writer thread's queue.
const ENTRY_LINES_MAX: u64 = 32;
/// The maximum number of lines per cause and peer that each thread writes within
/// `RATE_LIMIT_INTERVAL`.
const LINES_MAX: u64 = 10;
const RATE_LIMIT_INTERVAL: Duration = Duration::from_secs(10);
/// The longest time that the exiting process waits for the reader of the log.
const FLUSH_MAX: Duration = Duration::from_secs(1);
/// The maximum number of combinations of log statement and peer address that a thread rate-limits
/// separately. Further peers share one limit.
const CAUSES_MAX: usize = 1000;

/// The severity of a line. A level includes the levels that are declared before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The node lost data or a capability.
    Error,
    /// The operator may need to act.
    Warn,
    /// The state of the node or the cluster changed.
    Info,
    /// Details of single connections and requests.
    Debug,
}

impl Level {
    /// The name in log lines.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
        }
    }
}

/// The layout of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `TIME LEVEL [component] Sentence. key=value`.
    Text,
    /// One JSON object.
    Json,
}

static LEVEL: AtomicU8 = AtomicU8::new(Level::Info as u8);
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Sets the most detailed level that the process logs.
pub fn set_level(level: Level) {
    LEVEL.store(level as u8, Ordering::Relaxed);
}

/// The most detailed level that the process logs.
#[must_use]
pub fn level() -> Level {
    let levels = [Level::Error, Level::Warn, Level::Info, Level::Debug];
    levels[usize::from(LEVEL.load(Ordering::Relaxed))]
}

/// Whether the process logs lines of this level.
#[must_use]
pub fn is_enabled(level: Level) -> bool {
    level as u8 <= LEVEL.load(Ordering::Relaxed)
}

/// Sets the layout of all further lines.
pub fn set_format(format: Format) {
    IS_JSON.store(format == Format::Json, Ordering::Relaxed);
}

/// The current layout of lines.
#[must_use]
pub fn format() -> Format {
    if IS_JSON.load(Ordering::Relaxed) { Format::Json } else { Format::Text }
}

enum Entry {
    Line(String),
    Suppressed(Suppressed),
    /// Requests a confirmation once all earlier entries are written.
    Flush(SyncSender<()>),
}

/// Lines that the rate limit is suppressing. The writer reports their number at `until`, so that
/// the end of a burst is counted even if no further line follows it.
struct Suppressed {
    until: Nanos,
    level: Level,
    module: &'static str,
    /// The first suppressed event.
    event: String,
    lines: Arc<AtomicU64>,
}

struct Log {
    queue: SyncSender<Entry>,
    dropped: AtomicU64,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// Starts the thread that writes the log. Before this call, each caller writes its lines directly.
///
/// # Errors
/// The thread cannot be started.
pub fn start() -> Result<(), String> {
    let (queue, lines) = sync_channel(QUEUE_ENTRIES);
    if LOG.set(Log { queue, dropped: AtomicU64::new(0) }).is_ok() {
        let spawned = thread::spawn("weir-log", None, move || run_writer(&lines));
        spawned.map_err(|error| format!("cannot start the thread weir-log: {error}"))?;
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            match format() {
                Format::Text => default_hook(panic),
                Format::Json => {
                    let mut text = "A thread panicked.".to_owned();
                    put_field(&mut text, "error", panic);
                    write(&formatted(Level::Error, "server", &text));
                }
            }
            flush();
        }));
    }
    Ok(())
}

/// Writes to stderr and ignores errors, because a closed stderr must not stop the broker.
fn write(text: &str) {
    drop(std::io::stderr().lock().write_all(text.as_bytes()));
}

fn run_writer(lines: &Receiver<Entry>) {
    let mut bursts: Vec<Suppressed> = Vec::new();
    loop {
        let entry = match bursts.is_empty() {
            true => lines.recv().map_err(RecvTimeoutError::from),
            false => lines.recv_timeout(Duration::from_secs(1)),
        };
        let mut done = None;
        match entry {
            Ok(Entry::Line(text)) => write(&text),
            Ok(Entry::Suppressed(burst)) => bursts.push(burst),
            Ok(Entry::Flush(sender)) => done = Some(sender),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let now = clock::now();
        for burst in bursts.extract_if(.., |burst| done.is_some() || now >= burst.until) {
            let count = burst.lines.swap(0, Ordering::Relaxed);
            if count > 0 {
                let text = format!("{} suppressed={count}", burst.event);
                write(&formatted(burst.level, burst.module, &text));
            }
        }
        let dropped = LOG.get().map_or(0, |log| log.dropped.swap(0, Ordering::Relaxed));
        if dropped > 0 {
            let why =
                format!("Log lines were dropped because the reader is too slow. lines={dropped}");
            write(&formatted(Level::Warn, module_path!(), &why));
        }
        if let Some(done) = done {
            let _ = done.try_send(());
        }
    }
}

/// Waits until all lines so far are written, or until the reader seems to have stalled.
pub fn flush() {
    let Some(log) = LOG.get() else { return };
    let until = clock::now() + FLUSH_MAX;
    while clock::now() < until {
        let (done, is_done) = sync_channel(1);
        // If the queue is full, retry after a short pause.
        match log.queue.try_send(Entry::Flush(done)) {
            Ok(()) => {
                let _ = is_done.recv_timeout(FLUSH_MAX);
                return;
            }
            Err(full) => {
                let _ = is_done.recv_timeout(Duration::from_millis(10));
                drop(full);
            }
        }
    }
}

/// Formats one event as exactly one line, even if it contains a name that a client chose.
fn formatted(level: Level, module: &str, text: &str) -> String {
    let stamp = storage::tools::inspect::time_of(clock::unix_ms());
    let (level, component) = (level.name(), component_of(module));
    match format() {
        Format::Text => format!("{stamp} {level} [{component}] {}\n", printable(text)),
        Format::Json => {
            log_json::object(&[("time", &stamp), ("level", level), ("component", component)], text)
                + "\n"
        }
    }
}

/// The `[component]` names in log lines for the modules whose component is not the name of their
/// top folder, most specific first. Operators filter by component, so it stays the same when code
/// moves.
const COMPONENTS: [(&str, &str); 6] = [
    ("restore", "restore"),
    ("broker::remote_storage::state_snapshots", "state_snapshots"),
    ("broker::remote_storage", "remote"),
    ("broker::shard::remote_storage", "archive"),
    ("config::logging", "observe"),
    ("config", "config"),
];

fn component_of(module: &str) -> &str {
    let named = COMPONENTS.iter().find(|(prefix, _)| module.starts_with(prefix));
    named.map_or_else(|| module.split("::").nth(1).unwrap_or(module), |(_, component)| component)
}

/// Writes one line. `module` is a component, or a module path whose top folder is the component.
pub fn line(level: Level, module: &str, text: &str) {
    lines(module, std::iter::once((level, text)));
}

/// Writes a burst, such as one line for each partition of a failed broker. The lines share queue
/// entries, so that they do not overflow the queue.
pub fn lines<'a>(module: &str, events: impl Iterator<Item = (Level, &'a str)>) {
    let (mut entry, mut count) = (String::new(), 0);
    for (level, text) in events.filter(|(level, _)| is_enabled(*level)) {
        let text = formatted(level, module, text);
        if !runtime::world::record_log_line(&text) {
            entry.push_str(&text);
            count += 1;
        }
        if count == ENTRY_LINES_MAX {
            enqueue(std::mem::take(&mut entry), std::mem::take(&mut count));
        }
    }
    if count > 0 {
        enqueue(entry, count);
    }
}

fn enqueue(text: String, lines: u64) {
    match LOG.get() {
        Some(log) => {
            if log.queue.try_send(Entry::Line(text)).is_err() {
                log.dropped.fetch_add(lines, Ordering::Relaxed);
            }
        }
        None => write(&text),
    }
}

/// The rate limiter's count of the lines that one log statement has produced for one peer in the
/// current interval.
struct Recent {
    since: Nanos,
    lines: u64,
    /// Suppressed lines that no line has reported yet.
    suppressed: Arc<AtomicU64>,
}

type Cause = (Level, &'static str, Option<IpAddr>);

thread_local! {
    static RECENT: RefCell<BTreeMap<Cause, Recent>> = const { RefCell::new(BTreeMap::new()) };
}

/// Like `line`, but writes only the first lines of each cause and peer in ten seconds, and then the
/// number of suppressed lines.
pub fn limited(
    level: Level,
    module: &'static str,
    cause: &'static str,
    peer: Option<SocketAddr>,
    text: impl FnOnce() -> String,
) {
    if !is_enabled(level) {
        return;
    }
    let now = clock::now();
    let key = (level, cause, peer.map(|peer| peer.ip()));
    let (count, until, lines) = RECENT.with_borrow_mut(|all| {
        if all.len() >= CAUSES_MAX {
            all.retain(|_, recent| now < recent.since + RATE_LIMIT_INTERVAL);
        }
        // Once `CAUSES_MAX` rate limits are tracked, all further peers share one rate limit.
        let key = if all.len() >= CAUSES_MAX && !all.contains_key(&key) {
            (level, cause, None)
        } else {
            key
        };
        let new = || Recent { since: now, lines: 0, suppressed: Arc::default() };
        let recent = all.entry(key).or_insert_with(new);
        if now >= recent.since + RATE_LIMIT_INTERVAL {
            (recent.since, recent.lines) = (now, 0);
        }
        recent.lines += 1;
        (recent.lines, recent.since + RATE_LIMIT_INTERVAL, Arc::clone(&recent.suppressed))
    });
    if count <= LINES_MAX {
        return match lines.swap(0, Ordering::Relaxed) {
            0 => line(level, module, &text()),
            more => line(level, module, &format!("{} suppressed={more}", text())),
        };
    }
    lines.fetch_add(1, Ordering::Relaxed);
    if let Some(log) = LOG.get().filter(|_| count == LINES_MAX + 1) {
        // If the queue is full, this log statement's next line reports the suppressed count.
        let burst = Suppressed { until, level, module, event: text(), lines };
        let _ = log.queue.try_send(Entry::Suppressed(burst));
    }
}

/// Formats a sentence and its fields: `event!("Closed a connection.", peer = address)`.
/// Without fields it takes the arguments of `format!`. Text from clients belongs in a field.
#[macro_export]
macro_rules! event {
    ($sentence:literal $(, $key:ident = $value:expr)+ $(,)?) => {{
        let mut text = format!($sentence);
        $($crate::logging::put_field(&mut text, stringify!($key), &$value);)+
        text
    }};
    ($($arg:tt)*) => { format!($($arg)*) };
}
/// Logs an event at a level. It evaluates no argument if the level is disabled.
#[macro_export]
macro_rules! log_at {
    ($level:ident, $($arg:tt)*) => {{
        let level = $crate::logging::Level::$level;
        if $crate::logging::is_enabled(level) {
            let text = $crate::logging::event!($($arg)*);
            $crate::logging::line(level, module_path!(), &text);
        }
    }};
}
/// Logs an event at level INFO.
#[macro_export]
macro_rules! info {
    ($($arg:tt)*) => { $crate::logging::log_at!(Info, $($arg)*) };
}
/// Logs an event at level WARN.
#[macro_export]
macro_rules! warning {
    ($($arg:tt)*) => { $crate::logging::log_at!(Warn, $($arg)*) };
}
/// Logs an event at level ERROR.
#[macro_export]
macro_rules! error {
    ($($arg:tt)*) => { $crate::logging::log_at!(Error, $($arg)*) };
}
/// Logs a warning that clients can provoke, rate-limited per call site and peer.
#[macro_export]
macro_rules! warning_of {
    ($peer:expr, $($arg:tt)*) => {{
        let cause = concat!(file!(), ":", line!());
        let text = || $crate::logging::event!($($arg)*);
        let level = $crate::logging::Level::Warn;
        $crate::logging::limited(level, module_path!(), cause, $peer, text);
    }};
}
pub use {error, event, info, log_at, warning, warning_of};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_a_log_message_are_escaped_so_it_stays_one_line() {
        let line = formatted(Level::Warn, "broker::api::data", "a\nb\x1b");
        assert!(line.ends_with(" WARN [api] a\\nb\\u{1b}\n"));
    }

    #[test]
    fn module_paths_map_to_the_log_component_names_of_earlier_releases() {
        let modules = [
            "config::values",
            "broker::remote_storage::upload",
            "broker::remote_storage::state_snapshots::upload",
            "audit",
        ];
        assert_eq!(modules.map(component_of), ["config", "remote", "state_snapshots", "audit"]);
    }

    #[test]
    fn log_field_value_with_quotes_and_spaces_is_quoted_so_it_cannot_forge_another_field() {
        let text = event!("Failed.", partition = "orders-3", group = "g\" error=x", member = "");
        assert_eq!(text, r#"Failed. partition=orders-3 group="g\" error=x" member="""#);
    }
}
