//! The options that select a cluster, and the order in which their sources apply.

use super::client_properties::{CLIENT_ID, ClientProperties, REQUEST_TIMEOUT};
use super::view::remark;
use super::{bootstrap, profiles, units};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use client::{CommandConfig, Overrides, Settings};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_BOOTSTRAP_SERVER: &str = "127.0.0.1:9092";

#[derive(Args, Clone)]
struct ConnectionFlags {
    /// Bootstrap brokers to connect to; a missing port means 9092 (default: those of the profile, else bootstrap.servers of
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
    #[arg(value_parser = client_file)]
    command_config: Option<String>,
    /// Client property that overrides the file, such as sasl.username=alice; may be repeated
    #[arg(long, short = 'X', global = true, value_name = "NAME=VALUE")]
    command_property: Vec<String>,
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
/// `--profile` overrides both variables, so that an exported address cannot redirect it. The
/// current profile applies only if no other option names brokers, a file or a profile, so that its
/// credentials never reach another cluster.
#[derive(Clone)]
pub struct Where(ConnectionFlags);

impl std::fmt::Debug for Where {
    /// Omits the values, which may be secrets.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Where").finish_non_exhaustive()
    }
}

/// The number of `-X` options in a command line.
pub fn count_properties(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> usize {
    let words = arguments.into_iter().map(|word| word.as_ref().to_string_lossy().into_owned());
    let is_property =
        |word: &String| word.starts_with("-X") || word.starts_with("--command-property");
    words.take_while(|word| word != "--").filter(is_property).count()
}

/// An invalid file is a usage error. With `-X` it is checked later, because `-X` may complete it.
fn client_file(path: &str) -> Result<String, String> {
    if count_properties(std::env::args_os()) == 0 {
        path.parse::<CommandConfig>()?;
    }
    Ok(path.to_owned())
}

impl Where {
    /// The value of `--timeout`.
    pub fn timeout(&self) -> Option<Duration> {
        self.0.timeout
    }

    /// The bootstrap brokers as HOST:PORT[,...], and the settings for connections to them.
    pub fn resolve(&self) -> Result<(String, Settings), String> {
        self.resolve_for("weir-admin", &[]).map(|(servers, settings, _)| (servers, settings))
    }

    /// As `resolve`, for a command with this default `client.id` that obeys or refuses the
    /// `interpreted` client properties.
    pub(crate) fn resolve_for(
        &self,
        client_id: &str,
        interpreted: &[&str],
    ) -> Result<(String, Settings, ClientProperties), String> {
        client::report_warnings_to(remark);
        let (flags, overrides) = (&self.0, self.overrides()?);
        let profile =
            self.profile()?.as_deref().map(profiles::find).transpose()?.unwrap_or_default();
        let path = flags.command_config.as_deref().or(profile.command_config.as_deref());
        let (mut settings, names_brokers) = (Settings::default(), overrides.name_brokers());
        let (mut of_properties, mut properties) = (None, ClientProperties::default());
        if path.is_some() || !overrides.is_empty() {
            let config = CommandConfig::with_overrides(path, &overrides)?;
            settings.security = Arc::clone(&config.security);
            of_properties = config.bootstrap_servers.clone();
            properties = ClientProperties::new(config, overrides, interpreted)?;
        }
        settings.client_id = properties.get(CLIENT_ID).unwrap_or(client_id).to_owned();
        if settings.client_id.len() > i16::MAX as usize {
            return Err(properties.refusal(CLIENT_ID, "the limit is 32767 bytes"));
        }
        let milliseconds =
            |text: &str| units::timeout(&format!("{}ms", text.parse::<u32>().ok()?)).ok();
        settings.request_timeout = properties.or_flag(
            flags.timeout,
            REQUEST_TIMEOUT,
            "milliseconds above 0",
            milliseconds,
        )?;
        if names_brokers && of_properties.is_none() {
            return Err("-X: bootstrap.servers is empty; use HOST:PORT".to_owned());
        }
        let of_flag = flags.bootstrap_server.as_deref().filter(|_| names_brokers);
        if let Some((one, other)) = of_flag.zip(of_properties.as_deref())
            && !bootstrap::are_same(one, other)?
        {
            return Err(
                "-X: bootstrap.servers and -b name different brokers; remove one".to_owned()
            );
        }
        let servers = (flags.bootstrap_server.clone())
            .or(profile.bootstrap_server.filter(|_| !names_brokers))
            .or(of_properties);
        let servers = bootstrap::normalize(servers.as_deref().unwrap_or(DEFAULT_BOOTSTRAP_SERVER))?;
        Ok((servers, settings, properties))
    }

    /// The name of the profile that applies, if any.
    pub(crate) fn profile(&self) -> Result<Option<String>, String> {
        let flags = &self.0;
        let names_cluster = flags.profile.is_some()
            || flags.bootstrap_server.is_some()
            || flags.command_config.is_some()
            || self.overrides()?.name_brokers();
        if names_cluster { Ok(flags.profile.clone()) } else { profiles::current() }
    }

    fn overrides(&self) -> Result<Overrides, String> {
        // Clap keeps the values of a global option from only one level of subcommands.
        if count_properties(std::env::args_os()) > self.0.command_property.len() {
            return Err("-X: put all properties after the name of the last subcommand".to_owned());
        }
        Overrides::parse(&self.0.command_property).map_err(|why| format!("-X: {why}"))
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
        if Overrides::parse(&flags.command_property).is_ok_and(|all| all.name_brokers()) {
            flags.bootstrap_server.take_if(|_| !is_flag("bootstrap_server"));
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
