//! `weir serve`: turns the command line into a configuration, and runs the broker.

use crate::{readiness, usage};
use broker::server;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use config::logging::{self, Format, Level};
use config::{
    Config, Environment, Kind, LOG_FORMAT, SETTINGS, Sources, is_known, mounted_config_file,
    parse_log_format,
};
use model::text::{Secrets, printable};
use std::ffi::OsString;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

const SERVERS: &str = "controller.quorum.bootstrap.servers";
/// The positional argument, as in `kafka-server-start.sh server.properties`.
const FILE: &str = "file";
const FROM_ENV: &str = "from-env";
const IMAGE: &str = "image";
const INITIAL_USERS: &str = "weir.initial.scram.users";

/// The flags that `-h` lists, each with an example value and a summary. They fit on one screen.
const COMMON: [(&str, &str, &str); 10] = [
    ("log.dirs", "/data", "Directories that store the data"),
    ("listeners", "HOST:9092", "Addresses to listen on"),
    ("advertised.listeners", "HOST:9092", "Addresses that clients connect to"),
    ("node.id", "1", "Unique ID of this node"),
    ("process.roles", "broker,controller", "Roles in a cluster; omit for standalone"),
    (SERVERS, "HOST:9093", "Addresses of the controllers"),
    ("num.partitions", "6", "Default partition count of new topics"),
    ("default.replication.factor", "3", "Default replication factor of new topics"),
    ("min.insync.replicas", "2", "Minimum ISR size for acks=all"),
    ("weir.metrics.listen", "HOST:9404", "Address of the Prometheus endpoint"),
];

fn common_settings() -> String {
    let rows = COMMON.map(|(name, example, summary)| {
        debug_assert!(is_known(name), "{name}");
        format!("      --{:<47}{summary}\n", format!("{name} {example}"))
    });
    format!(
        "Common settings, with example values:\n{}\nRun `weir serve --help` for all settings.",
        rows.concat()
    )
}

/// The definition of `weir serve`.
pub fn command() -> Command {
    with_settings(Command::new("serve").about("Run a broker"))
        .after_help(common_settings())
        .after_long_help("Every setting can also be given in the --config file or with --override.")
}

/// Adds the arguments that configure a node, which `sources_of` reads.
pub fn with_settings(command: Command) -> Command {
    let option = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(value).help(help)
    };
    let options = [
        Arg::new(FILE).value_name("FILE").help("The same as --config FILE"),
        option("config", "FILE", "Kafka's server.properties, or TOML with the same names"),
        Arg::new(FROM_ENV)
            .long(FROM_ENV)
            .action(ArgAction::SetTrue)
            .help("Read KAFKA_* variables as Kafka's container images do"),
        Arg::new(IMAGE)
            .long(IMAGE)
            .action(ArgAction::SetTrue)
            .requires(FROM_ENV)
            .hide_short_help(true)
            .help("Use the defaults of the container image, and print its ready line"),
        option(
            "override",
            "NAME=VALUE",
            "Set any setting; takes precedence over flags and the file",
        )
        .action(ArgAction::Append),
        option("join", "HOST:PORT[,...]", "Join the cluster of these controllers; needs --node.id")
            .conflicts_with(SERVERS),
        option(
            "add-scram",
            "USER",
            "Create a first user: SCRAM-SHA-512=[name=NAME,password=SECRET]",
        )
        .action(ArgAction::Append),
    ];
    let settings = SETTINGS.iter().map(|setting| {
        let help = match setting.default {
            "" => setting.about.to_owned(),
            default => format!("{} [default: {default}]", setting.about),
        };
        Arg::new(setting.name)
            .long(setting.name)
            .visible_aliases(setting.alias)
            .value_name(setting.kind.value_name())
            .allow_negative_numbers(true)
            .allow_hyphen_values(matches!(setting.kind, Kind::Secret(_)))
            .help(help)
            .help_heading(setting.heading)
            .hide_short_help(true)
    });
    command.args(options).args(settings)
}

/// Rewrites the flags of settings that `--help` does not list, such as `--broker.id 1`, as
/// overrides.
pub fn with_kafka_flags(args: Vec<OsString>) -> Vec<OsString> {
    if args.get(1).is_none_or(|name| name != "serve" && name != "doctor" && name != "remote") {
        return args;
    }
    let is_unlisted = |flag: &&str| {
        let name = flag.split_once('=').map_or(*flag, |(name, _)| name);
        is_known(name) && SETTINGS.iter().all(|one| one.name != name && one.alias != Some(name))
    };
    let (mut rewritten, mut args) = (Vec::new(), args.into_iter().peekable());
    while let Some(arg) = args.next() {
        let flag = arg.to_str().and_then(|text| text.strip_prefix("--")).filter(is_unlisted);
        let Some(flag) = flag else {
            rewritten.push(arg);
            continue;
        };
        let mut entry = OsString::from(format!("--override={flag}"));
        // A PEM value starts with five hyphens, and a flag with exactly two.
        let is_value =
            |next: &OsString| !matches!(next.as_encoded_bytes(), [b'-', b'-', b'a'..=b'z', ..]);
        if let Some(value) = args.next_if(|next| !flag.contains('=') && is_value(next)) {
            entry.extend(["=".into(), value]);
        }
        rewritten.push(entry);
    }
    rewritten
}

/// Runs `weir serve` with these arguments, in a program that has none of the other commands.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<_> = ["weir", "serve"].map(OsString::from).into_iter().chain(args).collect();
    let secrets = Secrets::of(&args);
    match Command::new("weir").subcommand(command()).try_get_matches_from(with_kafka_flags(args)) {
        Ok(matches) => run(matches.subcommand().expect("the arguments name it").1),
        Err(error) if error.use_stderr() => usage::report(error, &secrets, true),
        Err(help) => help.exit(),
    }
}

/// Runs the broker until it stops. The exit code is 1 if it failed, and 2 for invalid settings.
pub fn run(args: &ArgMatches) -> ExitCode {
    let sources = sources_of(args);
    let requested = requested_format(args, sources.as_ref().ok());
    let mut config = match sources.and_then(|sources| Config::read(&sources)) {
        Ok(config) => config,
        Err(why) => return fail(2, requested, &why),
    };
    let format = config.log_format;
    logging::set_format(format);
    logging::set_level(config.log_level);
    config.warnings.extend(unread_environment(args));
    let node_of_image = args.get_flag(IMAGE).then_some(config.node_id.0);
    let ready = |addresses: &[SocketAddr], metrics: Option<SocketAddr>| {
        readiness::print(addresses, metrics, node_of_image);
        if let Err(error) = readiness::notify_systemd() {
            let text = model::log_event!("The node could not notify systemd.", error = error);
            logging::line(Level::Warn, "server", &text);
        }
    };
    let result = server::run(config, Box::new(ready));
    config::audit_log::flush();
    logging::flush();
    result.map_or_else(|why| fail(1, format, &why), |()| ExitCode::SUCCESS)
}

/// Returns the log format in which to report an invalid configuration: the one that the settings
/// request, as far as they can be read, and otherwise text.
fn requested_format(args: &ArgMatches, sources: Option<&Sources>) -> Format {
    let flag = args.get_one::<String>(LOG_FORMAT).map(String::as_str);
    let text = sources.and_then(|sources| sources.get(LOG_FORMAT)).or(flag);
    text.and_then(|text| parse_log_format(text).ok()).unwrap_or(Format::Text)
}

/// Reports why the node exits. A log collector that expects JSON gets this line as JSON, too.
fn fail(code: u8, format: Format, why: &str) -> ExitCode {
    match format {
        Format::Text => drop(writeln!(std::io::stderr(), "weir: {}", printable(why))),
        Format::Json => {
            logging::set_format(format);
            logging::line(
                Level::Error,
                "server",
                &model::log_event!("The node failed.", error = why),
            );
            logging::flush();
        }
    }
    ExitCode::from(code)
}

/// Whether the command line has one of the arguments that `with_settings` adds.
pub fn has_settings(args: &ArgMatches) -> bool {
    let settings = with_settings(Command::new("settings"));
    let is_given = |id: &str| args.value_source(id) == Some(ValueSource::CommandLine);
    settings.get_arguments().any(|argument| is_given(argument.get_id().as_str()))
}

/// The path of the configuration file, if the command line names one.
fn config_file(args: &ArgMatches) -> Result<Option<&String>, String> {
    let (flag, positional) = (args.get_one::<String>("config"), args.get_one::<String>(FILE));
    let Some(path) = positional else { return Ok(flag) };
    // A stray argument is often the rest of an unquoted secret, which no error may repeat.
    let has_file_ending = [".properties", ".toml", ".conf"].iter().any(|end| path.ends_with(end));
    if !has_file_ending && !Path::new(path).exists() {
        return Err("the argument [hidden] is neither a flag nor an existing file; quote values \
                    that contain spaces"
            .to_owned());
    }
    match flag {
        Some(_) => Err("the command line names two configuration files; remove one".to_owned()),
        None => Ok(positional),
    }
}

/// Collects the settings of the arguments that `with_settings` added.
pub fn sources_of(args: &ArgMatches) -> Result<Sources, String> {
    let mut sources = Sources::default();
    let join = args.get_one::<String>("join");
    if join.is_some() {
        sources.set("process.roles", "broker");
        sources.set("controller.quorum.auto.join.enable", "true");
    }
    let mounted = args.get_flag(IMAGE).then(mounted_config_file).flatten();
    if let Some(path) = config_file(args)?.or(mounted.as_ref()) {
        sources
            .add_file(path, &std::fs::read(path).map_err(|error| format!("{path}: {error}"))?)?;
    }
    let environment = args.get_flag(FROM_ENV).then(|| Environment::read(std::env::vars_os()));
    let environment = environment.transpose()?;
    if let Some(environment) = &environment {
        environment.add_settings(&mut sources)?;
    }
    for setting in SETTINGS {
        if let Some(value) = args.get_one::<String>(setting.name) {
            sources.set(setting.name, value);
        }
    }
    for text in args.get_many::<String>("override").into_iter().flatten() {
        sources.add_override(text)?;
    }
    for user in args.get_many::<String>("add-scram").into_iter().flatten() {
        let users = format!("{user},{}", sources.get(INITIAL_USERS).unwrap_or_default());
        sources.set(INITIAL_USERS, &users);
    }
    if let Some(controllers) = join {
        if sources.get("node.id").or(sources.get("broker.id")).is_none() {
            return Err("--join needs --node.id, with an id that the cluster does not use".into());
        }
        if sources.get("controller.quorum.voters").is_some() {
            return Err(
                "--join and controller.quorum.voters both name controllers; remove one".into()
            );
        }
        sources.set(SERVERS, controllers);
    }
    if let Some(environment) = &environment {
        environment.add_defaults(&mut sources, args.get_flag(IMAGE))?;
    }
    Ok(sources)
}

/// Returns a warning that names the `KAFKA_*` settings in the environment if `--from-env` is not
/// given. Kafka's container images always read such variables, and users expect that here.
pub fn unread_environment(args: &ArgMatches) -> Option<String> {
    let is_setting = |variable: &String| {
        let name = variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_"));
        name.is_some_and(|name| is_known(&name.to_ascii_lowercase().replace('_', ".")))
    };
    let variables = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let names = variables.filter(is_setting).collect::<Vec<_>>().join(", ");
    (!names.is_empty() && !args.get_flag(FROM_ENV)).then(|| {
        format!("These environment variables are not read as settings without --from-env: {names}")
    })
}
