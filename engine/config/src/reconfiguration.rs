//! Validates the dynamic settings that name this broker's own directories, files and listeners.

use crate::Config;
use crate::jvm_restrictions::check_login_module;
use crate::listener_security::PLAIN_MODULE;
use auth::jaas::Login;
use metadata::broker_settings::{CORDONED_DIRS, LISTENER_SECURITY, PLAIN_USERS, split_listener};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The security settings of one listener among a broker's dynamic settings, without their prefix.
pub fn listener_overrides<'a>(
    listener: &str,
    dynamic: impl Iterator<Item = (&'a String, &'a String)>,
) -> BTreeMap<String, String> {
    let of_listener = |(name, value): (&String, &String)| {
        let (of, setting) = split_listener(name)?;
        let applies = of.eq_ignore_ascii_case(listener) && LISTENER_SECURITY.contains(&setting);
        applies.then(|| (setting.to_owned(), value.clone()))
    };
    dynamic.filter_map(of_listener).collect()
}

impl Config {
    /// The log directories that a value of `cordoned.log.dirs` names.
    ///
    /// # Errors
    /// The value names a directory that is not in `log.dirs`.
    pub fn cordoned_dirs(&self, list: &str) -> Result<Vec<PathBuf>, String> {
        if list.trim() == "*" {
            return Ok(self.data_dirs.clone());
        }
        let absolute = |path: &Path| std::path::absolute(path).ok();
        let find = |name: &str| {
            let found =
                self.data_dirs.iter().find(|dir| absolute(dir) == absolute(Path::new(name)));
            found.cloned().ok_or_else(|| {
                format!(
                    "{CORDONED_DIRS}: {name} is not in log.dirs; list entries of log.dirs, or use *"
                )
            })
        };
        list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(find).collect()
    }

    /// Checks that this broker can apply `changed`, given all its dynamic settings after the change.
    /// Returns a warning if the other brokers would then be rejected, or if this broker would ignore
    /// new credentials of its own. This reads keystores and truststores, so it may block.
    ///
    /// # Errors
    /// A setting names an unknown directory or listener, or the listener could not start with it.
    pub fn check_dynamic(
        &self,
        changed: &[String],
        all: &BTreeMap<String, String>,
    ) -> Result<Option<String>, String> {
        let (mut listeners, mut warning) = (BTreeMap::new(), None);
        for name in changed {
            if let Some(list) = all.get(name).filter(|_| name == CORDONED_DIRS) {
                self.cordoned_dirs(list)?;
            }
            let Some((listener, _)) = split_listener(name) else { continue };
            match self.listeners.iter().position(|one| one.name.eq_ignore_ascii_case(listener)) {
                Some(index) => _ = listeners.insert(index, listener),
                None if all.contains_key(name) => {
                    return Err(format!(
                        "{name}: this broker has no listener {listener} for clients"
                    ));
                }
                None => {}
            }
        }
        for (index, listener) in listeners {
            let overrides = listener_overrides(listener, all.iter());
            let checked = check_plain_users(&overrides)
                .and_then(|()| self.listener_security[index].check_overrides(&overrides));
            checked.map_err(|why| format!("listener {listener}: {why}"))?;
            warning = warning.or_else(|| self.risk_for_brokers(index, &overrides));
        }
        Ok(warning)
    }

    fn risk_for_brokers(
        &self,
        listener: usize,
        overrides: &BTreeMap<String, String>,
    ) -> Option<String> {
        let (setting, security) = (&self.listeners[listener], &self.listener_security[listener]);
        let member = self.member.as_ref().filter(|member| member.listener == setting.name)?;
        let by_sasl = |mechanisms: &_| member.to_brokers.rejection_by(mechanisms);
        let why = security.rejection_of_overrides(overrides, &setting.advertised_host(), by_sasl);
        if let Some(why) = why {
            return Some(format!(
                "new connections between this broker and the others on the listener {} would fail: \
                 {why}; first make every broker accept both the old and the new CA or credential",
                setting.name
            ));
        }
        let login = Login::read(overrides.get(PLAIN_USERS)?).ok()?;
        let (user, password) = (login.option("username").ok()?, login.option("password").ok()?);
        member.to_brokers.has_other_plain_credentials(&user, &password).then(|| {
            format!(
                "the username and password in a dynamic {PLAIN_USERS} have no effect; the broker \
                 keeps its own until you change its settings file and restart it"
            )
        })
    }
}

fn check_plain_users(overrides: &BTreeMap<String, String>) -> Result<(), String> {
    let Some(login) = overrides.get(PLAIN_USERS).map(|text| Login::read(text)).transpose()? else {
        return Ok(());
    };
    if login.module != PLAIN_MODULE {
        return Err(format!("{PLAIN_USERS}: use the login module {PLAIN_MODULE}"));
    }
    check_login_module(&login)
}
