//! Carries a run's options to an agent, with the contents of all files that they name.

use crate::options::args::Args;
use crate::options::flags::parse_run;
use crate::options::{client_security, scenario};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use runtime::fs::TemporaryDir;
use std::os::unix::fs::PermissionsExt as _;

/// The prefixes of the flags in which a file path follows the prefix.
const FILE_FLAGS: [&str; 5] =
    ["--replay=", "--payload-file=", "--payload=file:", "--key=file:", "--record-size=file:"];
/// The name suffixes of the client security settings whose value is a file path.
const FILE_SETTINGS: [&str; 2] = [".location", "java.security.auth.login.config"];

/// A flag or a setting's value that is sent to an agent. If it names a file, it carries the file's
/// contents instead of the path, and the agent appends the path of its own copy to the text.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Text {
    text: String,
    file_base64: Option<String>,
}

/// A run's flags and client security settings, as sent to an agent. They include the clients'
/// credentials, so they travel only over the encrypted channel.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct Inputs {
    flags: Vec<Text>,
    security: Option<Vec<(String, Text)>>,
}

impl Text {
    /// `path_at` is the position in the text at which a path starts.
    fn of(text: &str, path_at: Option<usize>) -> Result<Self, String> {
        let Some((start, path)) = path_at.map(|at| text.split_at(at)) else {
            return Ok(Self { text: text.to_owned(), file_base64: None });
        };
        let bytes = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
        Ok(Self { text: start.to_owned(), file_base64: Some(BASE64.encode(bytes)) })
    }
}

/// An agent's temporary copies of the files that a run's options name. Only the agent's user can
/// read them. Dropping the value removes them.
#[derive(Default)]
pub(super) struct Copies {
    dir: Option<TemporaryDir>,
    count: usize,
}

impl Copies {
    fn resolve(&mut self, Text { text, file_base64 }: Text) -> Result<String, String> {
        let Some(content) = file_base64 else { return Ok(text) };
        let bytes = BASE64.decode(content).map_err(|error| format!("malformed file: {error}"))?;
        let path = self.store(&bytes);
        let path =
            path.map_err(|error| format!("cannot store a file of the run in TMPDIR: {error}"))?;
        Ok(text + &path)
    }

    fn store(&mut self, bytes: &[u8]) -> std::io::Result<String> {
        let dir = match &self.dir {
            Some(dir) => dir,
            None => self.dir.insert(TemporaryDir::new(&std::env::temp_dir(), "loadgen-agent")?),
        };
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o700))?;
        self.count += 1;
        let path = dir.path().join(self.count.to_string());
        std::fs::write(&path, bytes).map(|()| path.display().to_string())
    }
}

impl Inputs {
    pub(super) fn of(args: &Args) -> Result<Self, String> {
        let own = Args { agents: None, agents_secret: None, command_config: None, ..args.clone() };
        let flag = |flag: &String| {
            let start = FILE_FLAGS.iter().find(|start| flag.starts_with(**start));
            Text::of(flag, start.map(|start| start.len()))
        };
        let setting = |(name, value): (String, String)| {
            // A `*.location` setting can also name a directory, or the system's certificates.
            let is_file = FILE_SETTINGS.iter().any(|end| name.ends_with(end))
                && std::path::Path::new(&value).is_file();
            Ok((name, Text::of(&value, is_file.then_some(0))?))
        };
        let security = args.command_config.as_ref().map(|config| {
            let pairs = client_security::pairs(&config.path.to_string_lossy())?;
            pairs.into_iter().map(setting).collect::<Result<_, String>>()
        });
        let flags = scenario::flags_of(&own).iter().map(flag).collect::<Result<_, _>>()?;
        Ok(Self { flags, security: security.transpose()? })
    }

    /// Parses the run's options on the agent. Their file paths are valid only as long as the
    /// returned temporary `Copies` exist.
    pub(super) fn into_args(self) -> Result<(Args, Copies), String> {
        let mut copies = Copies::default();
        let flags: Result<Vec<_>, _> =
            self.flags.into_iter().map(|one| copies.resolve(one)).collect();
        let mut args =
            parse_run(flags?.into_iter().map(Into::into)).map_err(|failure| failure.message)?;
        if let Some(security) = self.security {
            let pairs =
                security.into_iter().map(|(name, value)| Ok((name, copies.resolve(value)?)));
            let pairs = pairs.collect::<Result<_, String>>()?;
            args.command_config = Some(client_security::of_pairs("--command-config", pairs)?);
        }
        Ok((args, copies))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_needs_none_of_the_coordinators_files() {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "loadgen-test").unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), text).unwrap();
            dir.path().join(name).display().to_string()
        };
        let client = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                      sasl.username=alice\nsasl.password=a\\b";
        let flags = [
            "--bootstrap-server=a:1".to_owned(),
            "--agents=b:1".to_owned(),
            format!("--agents-secret={}", file("secret", "0123456789abcdef")),
            format!("--command-config={}", file("client", client)),
            format!("--key=file:{}", file("keys", "one\ntwo\n")),
            format!("--payload=file:{}", file("payload", "text")),
            format!("--payload-file={}", file("values", "a\tb")),
            "--payload-delimiter=\t".to_owned(),
        ];
        let inputs = Inputs::of(&parse_run(flags.map(Into::into)).unwrap()).unwrap();
        drop(dir);
        let (args, _copies) = inputs.into_args().unwrap();
        assert_eq!(args.client().security.principal(), "User:alice");
        assert!(args.has_keys() && args.check_inputs().is_ok());
        assert_eq!(args.file_values().unwrap().all, [b"a", b"b"]);
    }
}
