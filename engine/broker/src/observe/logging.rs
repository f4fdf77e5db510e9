//! The broker's log: `TIME LEVEL [component] Sentence. key=value` lines on standard error.
//!
//! A dedicated thread writes the lines, so a slow reader never blocks a shard. Lines that overflow
//! the queue are dropped and counted, and lines that clients can provoke are rate-limited.

use metadata::image::MetadataImage;
use model::text::printable;
use model::{Offset, TopicPartition};
use runtime::clock::{self, Nanos};
use runtime::thread;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// Lines that wait to be written.
const QUEUE_LINES: usize = 4096;
/// Lines of one cause, and one peer where there is one, that each thread writes in `QUIET`.
const LINES_MAX: u64 = 10;
const QUIET: Duration = Duration::from_secs(10);
/// As long as the end of the process waits for whoever reads.
const FLUSH_MAX: Duration = Duration::from_secs(1);
/// Causes and peers that a thread tells apart.
const CAUSES_MAX: usize = 1000;

enum Entry {
    Line(String),
    /// Tells that everything before is written.
    Flush(SyncSender<()>),
}

struct Log {
    queue: SyncSender<Entry>,
    dropped: AtomicU64,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// From now on lines are written by a thread. Before, and in programs that end soon, whoever has one writes it.
///
/// # Errors
/// No thread could be started.
pub(crate) fn start() -> Result<(), String> {
    let (queue, lines) = sync_channel(QUEUE_LINES);
    if LOG.set(Log { queue, dropped: AtomicU64::new(0) }).is_ok() {
        let spawned = thread::spawn("weir-log", None, move || write_for_ever(&lines));
        spawned.map_err(|error| format!("cannot start the thread weir-log: {error}"))?;
        let tell = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            tell(panic);
            flush();
        }));
    }
    Ok(())
}

fn write_for_ever(lines: &Receiver<Entry>) {
    // A closed standard error is no reason to stop serving.
    let write = |text: &str| drop(std::io::stderr().lock().write_all(text.as_bytes()));
    while let Ok(entry) = lines.recv() {
        let done = match entry {
            Entry::Line(text) => {
                write(&text);
                None
            }
            Entry::Flush(done) => Some(done),
        };
        let dropped = LOG.get().map_or(0, |log| log.dropped.swap(0, Ordering::Relaxed));
        if dropped > 0 {
            let why =
                format!("Log lines were dropped because the reader is too slow. lines={dropped}");
            write(&formatted("WARN", module_path!(), &why));
        }
        if let Some(done) = done {
            let _ = done.try_send(());
        }
    }
}

/// Waits until everything said so far is written, or until nobody seems to read it.
pub fn flush() {
    let Some(log) = LOG.get() else { return };
    let until = clock::now() + FLUSH_MAX;
    while clock::now() < until {
        let (done, is_done) = sync_channel(1);
        // A full queue has no place for it either: a moment later it may.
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
fn formatted(level: &str, module: &str, text: &str) -> String {
    let stamp = storage::tools::inspect::time_of(clock::unix_ms());
    let component = module.split("::").nth(1).unwrap_or(module);
    format!("{stamp} {level} [{component}] {}\n", printable(text))
}

/// Writes one line. `module` is a component, or a module path whose top folder is the component.
pub fn line(level: &str, module: &str, text: &str) {
    let text = formatted(level, module, text);
    if runtime::world::say(&text) {
        return;
    }
    match LOG.get() {
        Some(log) => {
            if log.queue.try_send(Entry::Line(text)).is_err() {
                log.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
        None => drop(std::io::stderr().lock().write_all(text.as_bytes())),
    }
}

/// How often something was said lately.
struct Said {
    since: Nanos,
    lines: u64,
}

thread_local! {
    static SAID: RefCell<BTreeMap<(&'static str, Option<IpAddr>), Said>> = const { RefCell::new(BTreeMap::new()) };
}

/// As `line`, but for what is said too often: the first lines of each cause and peer in ten seconds, and then how many
/// more there were.
pub(crate) fn limited(
    level: &str,
    module: &str,
    cause: &'static str,
    peer: Option<SocketAddr>,
    text: impl FnOnce() -> String,
) {
    let now = clock::now();
    let key = (cause, peer.map(|peer| peer.ip()));
    let before = SAID.with_borrow_mut(|said| {
        if said.len() >= CAUSES_MAX {
            said.retain(|_, said| now < said.since + QUIET);
        }
        // Of peers beyond those that are told apart, all together.
        let key =
            if said.len() >= CAUSES_MAX && !said.contains_key(&key) { (cause, None) } else { key };
        let said = said.entry(key).or_insert(Said { since: now, lines: 0 });
        let mut more = 0;
        if now >= said.since + QUIET {
            more = said.lines.saturating_sub(LINES_MAX);
            *said = Said { since: now, lines: 0 };
        }
        said.lines += 1;
        (said.lines <= LINES_MAX).then_some(more)
    });
    match before {
        Some(0) => line(level, module, &text()),
        Some(more) => line(level, module, &format!("{} suppressed={more}", text())),
        None => {}
    }
}

/// Appends ` key=value`. The value is quoted unless it is one plain word, so that text from a
/// client cannot forge another field.
pub(crate) fn put_field(text: &mut String, key: &str, value: &dyn Display) {
    let value = value.to_string();
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"=\\".contains(&byte);
    let _ = if !value.is_empty() && value.bytes().all(is_plain) {
        write!(text, " {key}={value}")
    } else {
        write!(text, " {key}={value:?}")
    };
}

/// Formats a sentence and its fields: `event!("Closed a connection.", peer = address)`.
/// Without fields it takes the arguments of `format!`. Text from clients belongs in a field.
macro_rules! event {
    ($sentence:literal $(, $key:ident = $value:expr)+ $(,)?) => {{
        let mut text = format!($sentence);
        $($crate::observe::logging::put_field(&mut text, stringify!($key), &$value);)+
        text
    }};
    ($($arg:tt)*) => { format!($($arg)*) };
}
macro_rules! info {
    ($($arg:tt)*) => {{
        let text = $crate::observe::logging::event!($($arg)*);
        $crate::observe::logging::line("INFO", module_path!(), &text);
    }};
}
macro_rules! warning {
    ($($arg:tt)*) => {{
        let text = $crate::observe::logging::event!($($arg)*);
        $crate::observe::logging::line("WARN", module_path!(), &text);
    }};
}
macro_rules! error {
    ($($arg:tt)*) => {{
        let text = $crate::observe::logging::event!($($arg)*);
        $crate::observe::logging::line("ERROR", module_path!(), &text);
    }};
}
/// Logs a warning that clients can provoke, rate-limited per call site and peer.
macro_rules! warning_of {
    ($peer:expr, $($arg:tt)*) => {{
        let cause = concat!(file!(), ":", line!());
        let text = || $crate::observe::logging::event!($($arg)*);
        $crate::observe::logging::limited("WARN", module_path!(), cause, $peer, text);
    }};
}
pub(crate) use {error, event, info, warning, warning_of};

/// A partition's name in log lines, such as `orders-3`. A deleted topic appears by its ID.
pub(crate) fn partition_name(image: &MetadataImage, id: TopicPartition) -> String {
    let topic = image.by_id.get(&id.topic_id);
    topic.map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.partition))
}

/// Logs what recovery discarded from a partition's log, which now ends at `end`.
pub(crate) fn log_recovery(name: &str, end: Offset, recovered: &storage::Recovered) {
    let log = |level, sentence: &str| {
        line(level, "partitions", &event!("{sentence}", partition = name, offset = end));
    };
    if recovered.was_torn {
        log("INFO", "Truncated a torn write, which was never acknowledged as durable.");
    }
    if recovered.left_batches_behind {
        log(
            "WARN",
            "The shared-memory tail is corrupt or does not continue the log; acks=1 records from \
             this offset on are lost.",
        );
    }
}

/// A storage error, followed by the operator's remedy if there is one.
pub(crate) fn with_remedy(error: &storage::StorageError) -> String {
    match error {
        storage::StorageError::Corrupt { .. } => format!(
            "{error}; restore the file from a backup, or inspect and truncate it with `weir repair`"
        ),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_a_log_line() {
        let line = formatted("WARN", "broker::api::data", "a\nb\x1b");
        assert!(line.ends_with(" WARN [api] a\\nb\\u{1b}\n"));
    }

    #[test]
    fn a_name_cannot_forge_a_field() {
        let text = event!("Failed.", partition = "orders-3", group = "g\" error=x", member = "");
        assert_eq!(text, r#"Failed. partition=orders-3 group="g\" error=x" member="""#);
    }
}
