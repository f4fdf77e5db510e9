//! The options that select a cluster, and the order in which their sources apply.

use super::view::warn;
use super::{bootstrap, profiles, units};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use client::{CommandConfig, Settings};
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_BOOTSTRAP_SERVER: &str = "127.0.0.1:9092";

#[derive(Args, Clone, Debug)]
struct ConnectionFlags {
    /// Bootstrap brokers to connect to (default: those of the profile, else bootstrap.servers of
    /// the client properties file, else 127.0.0.1:9092)
    #[arg(
        long,
        short = 'b',
        global = true,
        env = "WEIR_BOOTSTRAP_SERVER",
        hide_env_values = true,
        value_name = "HOST:PORT[,...]"
    )]
    bootstrap_server: Option<String>,
    /// Kafka client properties file with security.protocol, TLS (ssl.*) and SASL (sasl.*) settings
    #[arg(long, global = true, env = "WEIR_COMMAND_CONFIG", value_name = "FILE")]
    command_config: Option<CommandConfig>,
    /// Take the bootstrap brokers and the client properties file from this profile
    #[arg(long, global = true, env = "WEIR_PROFILE", value_name = "NAME")]
    profile: Option<String>,
    /// Fail if the cluster takes longer than this, such as 5s (default: 30s for each request)
    #[arg(long, global = true, value_name = "DURATION", value_parser = units::timeout)]
    timeout: Option<Duration>,
}

/// The connection options of every command that is a Kafka client. Add them to a command with
/// `#[command(flatten)]` or `Where::augment_args`.
///
/// Each value comes from its flag, else its environment variable, else the profile. The flag
/// `--profile` overrides both variables, so that an exported address cannot redirect it.
#[derive(Clone, Debug)]
pub struct Where(ConnectionFlags);

impl Where {
    /// The value of `--timeout`.
    pub fn timeout(&self) -> Option<Duration> {
        self.0.timeout
    }

    /// The bootstrap brokers as HOST:PORT[,...], and the settings for connections to them.
    /// Warns on standard error about client properties that have no effect.
    pub fn resolve(&self) -> Result<(String, Settings), String> {
        client::report_warnings_to(warn);
        let flags = &self.0;
        let profile = flags.profile.as_deref().map(profiles::find).transpose()?.unwrap_or_default();
        let config = match (&flags.command_config, &profile.command_config) {
            (Some(config), _) => Some(config.clone()),
            (None, path) => path.as_deref().map(str::parse::<CommandConfig>).transpose()?,
        };
        let mut settings = Settings::plaintext("weir-admin");
        settings.request_timeout = flags.timeout;
        if let Some(config) = &config {
            settings.security = Arc::clone(&config.security);
            warn_of_unused(config);
        }
        let servers = (flags.bootstrap_server.clone())
            .or(profile.bootstrap_server)
            .or(config.and_then(|config| config.bootstrap_servers));
        let servers = bootstrap::normalize(servers.as_deref().unwrap_or(DEFAULT_BOOTSTRAP_SERVER))?;
        Ok((servers, settings))
    }
}

fn warn_of_unused(config: &CommandConfig) {
    let is_unused = |name: &&str| !["bootstrap.servers", "metadata.broker.list"].contains(name);
    let unused: Vec<&str> = config.unused.iter().map(String::as_str).filter(is_unused).collect();
    if !unused.is_empty() {
        warn(&format!(
            "{}: ignoring {}; only bootstrap.servers and the TLS and SASL settings apply",
            config.path.display(),
            unused.join(", ")
        ));
    }
}

impl FromArgMatches for Where {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = ConnectionFlags::from_arg_matches(matches)?;
        let is_flag = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_flag("profile") {
            flags.bootstrap_server.take_if(|_| !is_flag("bootstrap_server"));
            flags.command_config.take_if(|_| !is_flag("command_config"));
        } else {
            flags.profile.take_if(|name| name.is_empty());
        }
        Ok(Self(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Where {
    fn augment_args(command: Command) -> Command {
        ConnectionFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ConnectionFlags::augment_args_for_update(command)
    }
}
