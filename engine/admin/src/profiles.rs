//! `weir profile`: named connection options in a file of the user's configuration directory.
//!
//! The file holds addresses and paths only. Credentials stay in the client properties files.

use super::bootstrap;
use super::view::{Format, View, print_line};
use clap::Subcommand;
use client::CommandConfig;
use serde_json::{Map, Value, json};
use std::io::ErrorKind;
use std::path::PathBuf;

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
        let directory =
            |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
        let path = directory("XDG_CONFIG_HOME")
            .or_else(|| Some(directory("HOME")?.join(".config")))
            .ok_or("profiles need a configuration directory; set HOME or XDG_CONFIG_HOME")?
            .join("weir/profiles.json");
        let entries = match std::fs::read(&path) {
            Ok(bytes) => {
                serde_json::from_slice(&properties::text_file::unmarked(&bytes).unwrap_or_default())
                    .map_err(|error| {
                        format!("{} is malformed: {error}; correct or remove it", path.display())
                    })?
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Map::new(),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        Ok(Self { path, entries })
    }

    /// Replaces the file atomically. If it is a symbolic link, its target is replaced.
    fn save(&self) -> Result<(), String> {
        let path = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
        let text = serde_json::to_string_pretty(&self.entries).expect("a value becomes text");
        std::fs::create_dir_all(path.parent().expect("the path has a directory"))
            .and_then(|()| std::fs::write(&temporary, text + "\n"))
            .and_then(|()| std::fs::rename(&temporary, &path))
            .map_err(|error| {
                let _ = std::fs::remove_file(&temporary);
                format!("cannot write {}: {error}", path.display())
            })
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

/// Reads one profile.
pub(super) fn find(name: &str) -> Result<Profile, String> {
    Profiles::load()?.get(name)
}

pub(super) fn run(verb: Verb) -> Result<(), String> {
    let mut profiles = Profiles::load()?;
    match verb {
        Verb::List { format } => {
            let mut view = View::new(&["PROFILE", "BOOTSTRAP-SERVER", "COMMAND-CONFIG"]);
            for name in profiles.entries.keys() {
                let Profile { bootstrap_server, command_config } = profiles.get(name)?;
                let servers = bootstrap_server.as_deref().map(model::text::redacted);
                view.row(vec![json!(name), json!(servers), json!(command_config)]);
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
        Verb::Delete { name } => {
            profiles.entries.remove(&name).ok_or_else(|| profiles.unknown(&name))?;
            profiles.save()?;
            print_line(&format!("{name}: deleted"));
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
