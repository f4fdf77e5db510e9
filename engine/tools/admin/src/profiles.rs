//! `weir profile`: named connection options in a file of the user's configuration directory.
//!
//! The file holds addresses and paths only. Credentials stay in the client properties files. The name
//! of the current profile is in a second file, so that every release can read the first.

use super::bootstrap;
use super::confirm::Confirmation;
use super::view::{Format, View, print_line, remark};
use clap::Subcommand;
use client::CommandConfig;
use serde_json::{Map, Value, json};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const CURRENT_FILE: &str = "current-profile";
const BOOTSTRAP_SERVER: &str = "bootstrap_server";
const COMMAND_CONFIG: &str = "command_config";

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// List profiles
    List {
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Create a profile, or replace all options of an existing one
    Set {
        /// Profile name
        name: String,
        /// Bootstrap brokers (default: bootstrap.servers of the client properties file)
        #[arg(
            long,
            short = 'b',
            value_name = "HOST:PORT[,...]",
            required_unless_present = "command_config"
        )]
        bootstrap_server: Option<String>,
        /// Kafka client properties file; the profile stores its path
        #[arg(long, value_name = "FILE")]
        command_config: Option<CommandConfig>,
    },
    /// Select the profile for commands that name no brokers, client properties file or profile
    Use {
        /// Profile name
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Select no profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete a profile
    Delete {
        /// Profile name
        name: String,
    },
}

/// The connection options of one cluster.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) bootstrap_server: Option<String>,
    pub(super) command_config: Option<String>,
}

/// The profiles file: a JSON object with one object for each profile.
struct Profiles {
    path: PathBuf,
    entries: Map<String, Value>,
}

impl Profiles {
    fn load() -> Result<Self, String> {
        let path = directory()
            .ok_or("profiles need a configuration directory; set HOME or XDG_CONFIG_HOME")?
            .join("profiles.json");
        let entries = match std::fs::read(&path) {
            Ok(bytes) => properties::text_file::decode(&bytes)
                .and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string()))
                .map_err(|error| {
                    format!("{} is malformed: {error}; correct or remove it", path.display())
                })?,
            Err(error) if error.kind() == ErrorKind::NotFound => Map::new(),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        Ok(Self { path, entries })
    }

    fn save(&self) -> Result<(), String> {
        let text = serde_json::to_string_pretty(&self.entries).expect("a value becomes text");
        replace(&self.path, &text)
    }

    /// Makes a profile the current one, or none.
    fn select(&self, name: Option<&str>) -> Result<(), String> {
        replace(&self.path.with_file_name(CURRENT_FILE), name.unwrap_or_default())
    }

    fn unknown(&self, name: &str) -> String {
        let names: Vec<&str> = self.entries.keys().map(String::as_str).collect();
        match names.is_empty() {
            true => format!("profile {name} does not exist; create it with `weir profile set`"),
            false => {
                format!("profile {name} does not exist; the profiles are {}", names.join(", "))
            }
        }
    }

    fn get(&self, name: &str) -> Result<Profile, String> {
        let entry = self.entries.get(name).ok_or_else(|| self.unknown(name))?;
        let malformed = || {
            format!(
                "{}: profile {name} must be an object with the strings {BOOTSTRAP_SERVER} and \
                 {COMMAND_CONFIG}, and no other keys",
                self.path.display()
            )
        };
        let mut profile = Profile::default();
        for (key, value) in entry.as_object().ok_or_else(malformed)? {
            match (key.as_str(), value) {
                (BOOTSTRAP_SERVER | COMMAND_CONFIG, Value::Null) => {}
                (BOOTSTRAP_SERVER, Value::String(text)) => {
                    profile.bootstrap_server = Some(text.clone());
                }
                (COMMAND_CONFIG, Value::String(text)) => {
                    let file = self.path.with_file_name("").join(text);
                    profile.command_config = Some(file.to_string_lossy().into_owned());
                }
                _ => return Err(malformed()),
            }
        }
        Ok(profile)
    }
}

fn directory() -> Option<PathBuf> {
    let of = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
    Some(of("XDG_CONFIG_HOME").or_else(|| Some(of("HOME")?.join(".config")))?.join("weir"))
}

/// Replaces a file atomically. If it is a symbolic link, its target is replaced.
fn replace(path: &Path, text: &str) -> Result<(), String> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
    std::fs::create_dir_all(path.parent().expect("the path has a directory"))
        .and_then(|()| std::fs::write(&temporary, format!("{text}\n")))
        .and_then(|()| std::fs::rename(&temporary, &path))
        .map_err(|error| {
            let _ = std::fs::remove_file(&temporary);
            format!("cannot write {}: {error}", path.display())
        })
}

/// The name that `weir profile use` has stored. A user without access to a configuration directory
/// has none.
fn selected() -> Result<Option<String>, String> {
    let path = directory().map(|directory| directory.join(CURRENT_FILE));
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(None) };
    let text = properties::text_file::read(&path).map_err(|why| {
        format!("{}: {why}; select a profile with `weir profile use`", path.display())
    })?;
    Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()).filter(|name| !name.is_empty()))
}

/// The name of the current profile. It fails if that profile is missing, so that the command does
/// not reach the default address instead.
pub(super) fn current() -> Result<Option<String>, String> {
    match selected()? {
        Some(name) if !Profiles::load()?.entries.contains_key(&name) => Err(format!(
            "the current profile {name} does not exist; run `weir profile use` with another name \
             or with --none"
        )),
        name => Ok(name),
    }
}

/// Reads one profile.
pub(super) fn find(name: &str) -> Result<Profile, String> {
    Profiles::load()?.get(name)
}

/// One risk for each environment variable that would replace a value of the current profile.
fn overriding_variables(name: &str, profile: Profile) -> Vec<String> {
    let variables = [
        ("WEIR_BOOTSTRAP_SERVER", profile.bootstrap_server),
        ("WEIR_COMMAND_CONFIG", profile.command_config),
        ("WEIR_PROFILE", Some(name.to_owned())),
    ];
    let risk = |(variable, own): (&str, Option<String>)| {
        let value = std::env::var(variable).ok().filter(|value| !value.is_empty())?;
        (Some(value) != own).then(|| {
            format!("{variable} overrides the current profile, so commands would not use {name}; unset the variable")
        })
    };
    variables.into_iter().filter_map(risk).collect()
}

pub(super) fn run(verb: Verb) -> Result<(), String> {
    let mut profiles = Profiles::load()?;
    match verb {
        Verb::List { format } => {
            let current = selected()?;
            let columns = ["PROFILE", "BOOTSTRAP-SERVER", "COMMAND-CONFIG", "CURRENT"];
            let mut view = View::new(&columns[..if current.is_some() { 4 } else { 3 }]);
            for name in profiles.entries.keys() {
                let Profile { bootstrap_server, command_config } = profiles.get(name)?;
                let servers = bootstrap_server.as_deref().map(model::text::redacted);
                let mut row = vec![json!(name), json!(servers), json!(command_config)];
                row.extend(current.as_ref().map(|current| json!(current == name)));
                view.row(row);
            }
            view.show(format);
        }
        Verb::Set { name, bootstrap_server, command_config } => {
            if name.is_empty() {
                return Err("a profile needs a name that is not empty".to_owned());
            }
            let entry = entry_of(bootstrap_server.as_deref(), command_config.as_ref())?;
            profiles.entries.insert(name.clone(), entry);
            profiles.save()?;
            print_line(&format!("{name}: saved in {}", profiles.path.display()));
        }
        Verb::Use { name: Some(name), confirmation, .. } => {
            confirmation.ask(&overriding_variables(&name, profiles.get(&name)?))?;
            profiles.select(Some(&name))?;
            print_line(&format!("{name}: is the current profile"));
        }
        Verb::Use { name: None, .. } => {
            profiles.select(None)?;
            print_line("no profile is current");
        }
        Verb::Delete { name } => {
            profiles.entries.remove(&name).ok_or_else(|| profiles.unknown(&name))?;
            profiles.save()?;
            print_line(&format!("{name}: deleted"));
            if selected()? == Some(name) {
                profiles.select(None)?;
                remark("that was the current profile, so commands use the default address again");
            }
        }
    }
    Ok(())
}

fn entry_of(servers: Option<&str>, config: Option<&CommandConfig>) -> Result<Value, String> {
    if servers.is_none() && config.is_none_or(|config| config.bootstrap_servers.is_none()) {
        return Err("the client properties file has no bootstrap.servers; add -b".to_owned());
    }
    let servers = servers.map(bootstrap::normalize).transpose()?;
    let path = config.map(|config| std::path::absolute(&config.path)).transpose();
    let path = path.map_err(|error| format!("cannot resolve the path of the file: {error}"))?;
    let path = path.map(|path| path.to_string_lossy().into_owned());
    Ok(json!({BOOTSTRAP_SERVER: servers, COMMAND_CONFIG: path}))
}
