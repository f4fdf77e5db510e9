//! `weir ui`: a read-only web console, served by a client of any Kafka cluster.
//!
//! In: flags and HTTP requests. Out: the embedded page and JSON. Never: a request that changes the
//! cluster, or its data in a response to a request without the token.

mod api;
mod assets;
mod cursor;
mod decimal;
mod filter;
mod guard;
mod health;
mod history;
mod http;
mod json_tokens;
mod lag;
mod merge;
mod sampling;
mod scan;
mod selection;
mod server;
mod snapshot;
mod state;
mod throttling;
mod token;

use self::state::Console;
use self::token::Token;
use crate::connection::Where;
use crate::records::decoding::RegistryFlag;
use crate::{failures, units};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use runtime::process::StopSignals;
use runtime::socket::Listener;
use runtime::{Io, Runtime};
use std::io::Write;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

/// Shorter than the timeout of the other commands, because a hung broker delays every sample.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
struct Options {
    /// Address to serve the console on; port 0 selects a free port
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9480", value_parser = guard::listen_address)]
    listen: SocketAddr,
    /// Require the token in this file (default: WEIR_UI_TOKEN, or else a random token, which is
    /// printed)
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Time between two samples of the cluster, from 100ms to 1h
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = interval)]
    interval: Duration,
    /// The weir.metrics.listen addresses of the brokers, from which the console reads throttle
    /// times; may be repeated (default: none)
    #[arg(long, value_name = "HOST:PORT[,...]", value_delimiter = ',', value_parser = metrics_address)]
    metrics_address: Vec<String>,
    #[command(flatten)]
    registry: RegistryFlag,
    #[command(flatten)]
    cluster: Where,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = units::timeout(text)?;
    let is_allowed = (Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&interval);
    is_allowed.then_some(interval).ok_or_else(|| "the interval must be from 100ms to 1h".to_owned())
}

fn metrics_address(text: &str) -> Result<String, String> {
    let is_in_name = |one: char| one.is_ascii_alphanumeric() || "-._".contains(one);
    let is_valid = |(host, port): (&str, &str)| {
        let is_host = !host.is_empty() && host.chars().all(is_in_name);
        port.parse::<NonZeroU16>().is_ok() && (is_host || text.parse::<SocketAddr>().is_ok())
    };
    match text.rsplit_once(':').is_some_and(is_valid) {
        true => Ok(text.to_owned()),
        false => Err("expected HOST:PORT without a scheme or a path".to_owned()),
    }
}

/// The definition of `weir ui`.
#[must_use]
pub fn command() -> Command {
    Options::augment_args(Command::new("ui"))
        .about("Serve a read-only web console for a cluster")
        .long_about(None::<&'static str>)
        .mut_arg("timeout", |timeout| {
            timeout.help("Report a broker as unreachable after this time (default: 5s)")
        })
}

/// Serves the console until SIGINT or SIGTERM.
pub fn run(matches: &ArgMatches) -> ExitCode {
    serve(matches).map_or_else(|why| failures::failed(&why), |()| ExitCode::SUCCESS)
}

fn serve(matches: &ArgMatches) -> Result<(), String> {
    let options = Options::from_arg_matches(matches).map_err(|error| error.to_string())?;
    let (bootstrap, mut settings, _) = options.cluster.resolve_for("weir-ui", &[])?;
    settings.request_timeout.get_or_insert(DEFAULT_TIMEOUT);
    let mut flags = connection_flags(matches, &bootstrap);
    // With `-b`, another command would not use the current profile by itself.
    if let Some(name) = options.cluster.profile()?.filter(|_| !matches.contains_id("profile")) {
        flags.extend(["--profile".to_owned(), name]);
    }
    let console = Rc::new(Console {
        token: Token::select(options.token_file.as_deref())?,
        registry: options.registry.open(&settings)?,
        registry_url: options.registry.url().map(model::text::redacted),
        ..Console::new(bootstrap, settings, options.interval, flags)
    });
    console.throttling.replace(options.metrics_address.into_iter().map(|at| (at, None)).collect());
    let _ = runtime::process::raise_open_files();
    let signals = StopSignals::listen().map_err(|error| error.to_string())?;
    let runtime = Runtime::new(Io::Epoll).map_err(|error| error.to_string())?;
    let served = runtime.block_on(async {
        let cannot_listen = |error| {
            format!("cannot listen on {}: {error}; choose an address with --listen", options.listen)
        };
        let listener = Listener::bind(options.listen, false).map_err(cannot_listen)?;
        let address = listener.local_address().map_err(cannot_listen)?;
        let _ = write!(std::io::stdout(), "{}", console.token.invitation(address));
        runtime::spawn(sampling::run(Rc::clone(&console)));
        runtime::spawn(server::run(console, listener));
        signals.wait().await;
        Ok(())
    });
    served.expect("only the simulated runtime stops")
}

/// The flags with which another `weir` command reaches the same cluster.
fn connection_flags(matches: &ArgMatches, bootstrap: &str) -> Vec<String> {
    let mut flags = vec!["-b".to_owned(), model::text::redacted(bootstrap)];
    for (id, flag) in [("profile", "--profile"), ("command_config", "--command-config")] {
        let value = matches.get_raw(id).and_then(|mut values| values.next());
        let is_given = matches.value_source(id) == Some(ValueSource::CommandLine);
        if let Some(value) = value.filter(|_| is_given) {
            flags.extend([flag.to_owned(), value.to_string_lossy().into_owned()]);
        }
    }
    flags
}
