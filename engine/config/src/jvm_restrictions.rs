//! Restrictions in a Kafka installation's JVM options that concern the node as a whole.
//!
//! `transport` applies those on TLS, and `client` those on OAuth URLs.

use crate::values::Values;
use auth::jaas::Login;
use properties::{JvmOptions, system_property};

const ALLOWED_MODULES: &str = "org.apache.kafka.allowed.login.modules";
const DISALLOWED_MODULES: &str = "org.apache.kafka.disallowed.login.modules";

impl Values {
    /// Fails if the JVM options enable a Java security manager, a sandbox that only a JVM can
    /// enforce. Warns about files that the options name and that do not exist.
    pub(super) fn check_jvm_options(&self) -> Result<(), String> {
        let options = JvmOptions::of_environment()?;
        for path in &options.missing_files {
            self.warn(format!("The JVM options name the file {path}, which does not exist."));
        }
        match options.system("java.security.manager") {
            None | Some("allow" | "disallow") => Ok(()),
            Some(_) => Err("the JVM option java.security.manager restricts the process in a way \
                            that Weir cannot enforce; remove it, and confine the process with \
                            systemd or a container"
                .to_owned()),
        }
    }
}

/// Fails if the JVM options forbid the login module of a JAAS entry.
pub(super) fn check_login_module(Login { module, .. }: &Login) -> Result<(), String> {
    let is_listed = |list: String| {
        list.split(',').any(|one| one.trim().rsplit('.').next() == module.rsplit('.').next())
    };
    // As in Kafka, the list of allowed modules takes precedence.
    let (name, is_allowed) = match system_property(ALLOWED_MODULES) {
        Some(list) => (ALLOWED_MODULES, is_listed(list)),
        None => (DISALLOWED_MODULES, !system_property(DISALLOWED_MODULES).is_some_and(is_listed)),
    };
    match is_allowed {
        true => Ok(()),
        false => Err(format!(
            "the JVM option {name} forbids a login module that the JAAS configuration uses; change \
             one of them"
        )),
    }
}
