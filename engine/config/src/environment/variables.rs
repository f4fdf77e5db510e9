//! The classified variables, and their rank among the other sources of settings.

use crate::sources::Sources;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) const LOG_LEVEL: &str = "KAFKA_LOG4J_ROOT_LOGLEVEL";
pub(super) const ALLOW_PLAINTEXT: &str = "ALLOW_PLAINTEXT_LISTENER";

/// The variables that configure a node.
pub struct Environment {
    /// The value of each variable that names a setting, and the setting's name.
    pub(super) settings: BTreeMap<String, (String, String)>,
    /// The variables that an image's scripts would translate.
    pub(super) own: BTreeMap<String, String>,
    /// The variables are in the form of Bitnami's image, whose defaults then apply.
    pub(super) is_bitnami: bool,
    /// The directory below which the images' fixed paths are. Only tests change it.
    pub(super) root: PathBuf,
}

impl Environment {
    /// The place of one of the images' absolute paths.
    pub(super) fn path(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }
}

/// Adds the translation of a variable. It overrides the file, but neither a variable that names the
/// setting nor a flag.
pub(super) fn translate(sources: &mut Sources, name: &str, value: &str, variable: &str) {
    sources.replace_before(sources.of_environment.start, name, value, variable);
}
