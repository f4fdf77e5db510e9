//! The environment variables that configure a node, and their precedence relative to the config
//! file and the flags.

use crate::sources::Sources;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) const LOG_LEVEL: &str = "KAFKA_LOG4J_ROOT_LOGLEVEL";
pub(super) const ALLOW_PLAINTEXT: &str = "ALLOW_PLAINTEXT_LISTENER";

/// The variables that configure a node.
pub struct Environment {
    /// The value of each variable that names a setting, and the setting's name.
    pub(super) settings: BTreeMap<String, (String, String)>,
    /// The values of the variables that name no setting directly, and that the startup scripts of a
    /// Kafka container image would translate into settings.
    pub(super) own: BTreeMap<String, String>,
    /// The value and the name of each unknown setting that mentions security, by its variable.
    pub(super) unknown_security: BTreeMap<String, (String, String)>,
    /// The variables are in the form of Bitnami's image, whose defaults then apply.
    pub(super) is_bitnami: bool,
    /// The directory below which the images' fixed paths are. Only tests change it.
    pub(super) root: PathBuf,
}

impl Environment {
    /// Resolves one of the container images' fixed absolute paths against `root`, which only tests
    /// change.
    pub(super) fn path(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }
}

/// Adds a setting that was derived from a container image's environment variable. It overrides the
/// config file, but neither a variable that names the setting directly nor a flag.
pub(super) fn translate(sources: &mut Sources, name: &str, value: &str, variable: &str) {
    sources.replace_before(sources.of_environment.start, name, value, variable);
}
