//! Reloads TLS configuration when its files change, so that certificates and CRLs can be renewed
//! without a restart.
//!
//! The lock protects only the exchange of a pointer, and no thread holds it while it reads a file.
#![allow(clippy::disallowed_types)]

use crate::ssl_settings::LOCATIONS;
use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

/// `Reloadable::now` checks the TLS files for changes at most once in this interval. Files that
/// failed to load are read again after the same interval.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// A function that builds a TLS configuration from the `ssl.*` settings and the files that they
/// name. At a reload it also gets the previous value, to keep the content of unusable files.
type Make<T> = fn(&BTreeMap<String, String>, Option<&T>, &mut Problems) -> Result<Arc<T>, String>;
/// The inode, length and change time (ctime) of each watched TLS file, to detect changes. The
/// modification time is not used, because copying a file can preserve it.
type Stamp = Vec<Option<(u64, u64, i64, i64)>>;

/// Why the previous content of some files stays in use.
#[derive(Default)]
pub(crate) struct Problems(Vec<String>);

impl Problems {
    /// Returns what was read from a file, or else its previous content if there is any.
    pub(crate) fn or_previous<T>(
        &mut self,
        read: Result<T, String>,
        previous: impl FnOnce() -> Option<T>,
    ) -> Result<T, String> {
        read.or_else(|why| previous().inspect(|_| self.0.push(why.clone())).ok_or(why))
    }
}

/// A value that is built from files and rebuilt when they change.
pub(crate) struct Reloadable<T> {
    /// The static settings.
    properties: BTreeMap<String, String>,
    make: Make<T>,
    state: Mutex<State<T>>,
    /// The number of times that the value was rebuilt from changed files.
    version: AtomicU64,
    /// What other nodes require of the keystore, as further settings, if they verify it.
    pub(crate) of_node: OnceLock<BTreeMap<String, String>>,
}

struct State<T> {
    /// The static settings with the overrides, from which the next value is built.
    settings: Arc<BTreeMap<String, String>>,
    /// Whether `settings` has changed since the last attempt to build the value.
    is_reconfigured: bool,
    /// Whether `value` was built from other settings than `settings`.
    is_outdated: bool,
    value: Arc<T>,
    /// The inode, length and change time of each watched file at the last attempt to build the
    /// value.
    stamp: Stamp,
    /// If the last attempt to build the value from the files failed, its error and the time of the
    /// next attempt.
    failure: Option<(String, Nanos)>,
    looked_at: Nanos,
}

fn stamp_of(properties: &BTreeMap<String, String>) -> Stamp {
    let files = LOCATIONS.iter().filter_map(|name| properties.get(*name));
    let stamp = |file: &String| {
        let found = std::fs::metadata(file).ok()?;
        Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
    };
    files.filter(|file| !file.is_empty()).map(stamp).collect()
}

impl<T> Reloadable<T> {
    /// Builds the value from the files for the first time, and records their state to detect later
    /// changes.
    ///
    /// # Errors
    /// The error of `make`.
    pub(crate) fn new(
        properties: &BTreeMap<String, String>,
        make: Make<T>,
    ) -> Result<Self, String> {
        // Record the files' metadata first, so that a change while they are read is noticed later.
        let stamp = stamp_of(properties);
        let state = State {
            settings: Arc::new(properties.clone()),
            is_reconfigured: false,
            is_outdated: false,
            value: make(properties, None, &mut Problems::default())?,
            stamp,
            failure: None,
            looked_at: clock::now(),
        };
        let (properties, of_node) = (properties.clone(), OnceLock::new());
        Ok(Self { properties, make, state: state.into(), version: 0.into(), of_node })
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn settings(&self) -> Arc<BTreeMap<String, String>> {
        Arc::clone(&self.state().settings)
    }

    pub(crate) fn with_overrides(
        &self,
        overrides: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        self.properties.clone().into_iter().chain(overrides.clone()).collect()
    }

    /// Adds what other nodes require of the keystore to these settings.
    pub(crate) fn as_node(&self, settings: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        settings
            .clone()
            .into_iter()
            .chain(self.of_node.get().cloned().unwrap_or_default())
            .collect()
    }

    /// Builds the value that these overrides of the static settings would give.
    pub(crate) fn try_overrides(
        &self,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Arc<T>, String> {
        self.build(&self.with_overrides(overrides), None, &mut Problems::default())
    }

    fn build(
        &self,
        settings: &BTreeMap<String, String>,
        previous: Option<&T>,
        problems: &mut Problems,
    ) -> Result<Arc<T>, String> {
        // An unresolved placeholder in a JAAS entry would itself become the password.
        let is_unresolved = |(name, value): &(&String, &String)| {
            self.properties.get(*name) != Some(value)
                && value
                    .split("${")
                    .skip(1)
                    .any(|rest| rest.split_once('}').is_some_and(|(inner, _)| inner.contains(':')))
        };
        match settings.iter().find(is_unresolved) {
            Some((name, _)) => Err(format!(
                "{name}: config providers do not apply to dynamic values; use the broker's file"
            )),
            None => (self.make)(settings, previous, problems),
        }
    }

    /// As `now`, but fails instead of returning a value that ignores the current overrides.
    pub(crate) fn as_configured(&self, report: impl FnOnce(&str)) -> Result<Arc<T>, String> {
        self.now(report);
        let state = self.state();
        match state.failure.as_ref().filter(|_| state.is_outdated) {
            Some((why, _)) => Err(format!("the dynamic settings cannot be loaded: {why}")),
            None if state.is_outdated => Err("the dynamic settings are changing".to_owned()),
            None => Ok(Arc::clone(&state.value)),
        }
    }

    /// Replaces the overrides of the static settings. The next use rebuilds the value.
    pub(crate) fn set_overrides(&self, overrides: &BTreeMap<String, String>) {
        let (settings, mut state) = (self.with_overrides(overrides), self.state());
        if settings != *state.settings {
            state.settings = Arc::new(settings);
            (state.is_reconfigured, state.is_outdated) = (true, true);
        }
    }

    /// The current TLS configuration, without checking whether its files have changed.
    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&self.state().value)
    }

    /// The number of times that the value was rebuilt from changed files. Callers compare it to
    /// detect a reload.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Returns the current TLS configuration, after reloading it if its files have changed. The
    /// files are checked at most every 30 s. If they are unusable, the previous configuration stays
    /// in use and `report` gets the cause.
    pub(crate) fn now(&self, report: impl FnOnce(&str)) -> Arc<T> {
        let (looked_at, is_reconfigured) = {
            let state = self.state();
            (state.looked_at, state.is_reconfigured)
        };
        if (is_reconfigured || clock::now() >= looked_at + LOOK_EVERY)
            && let Err(why) = self.reload()
        {
            report(&why);
        }
        self.current()
    }

    /// Why the last reload could not use a file.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.as_ref().map(|(why, _)| why.clone())
    }

    /// Whether `reload` would read the files.
    pub(crate) fn is_stale(&self) -> bool {
        let settings = self.settings();
        let (stamp, now) = (stamp_of(&settings), clock::now());
        let mut state = self.state();
        state.looked_at = now;
        state.is_reconfigured
            || stamp != state.stamp
            || state.failure.as_ref().is_some_and(|(_, retry_at)| now >= *retry_at)
    }

    /// Rebuilds the value if one of its files has changed, and returns whether it did.
    ///
    /// # Errors
    /// A file is unusable. Its previous content stays in use, and the other files are reloaded.
    pub(crate) fn reload(&self) -> Result<bool, String> {
        if !self.is_stale() {
            return self.failure().map_or(Ok(false), Err);
        }
        let settings = self.settings();
        let stamp = stamp_of(&settings);
        let (previous, mut problems) = (self.current(), Problems::default());
        // A keystore that a dynamic setting names was checked when it was set.
        let is_dynamic_change = self.state().is_outdated;
        let checked = if is_dynamic_change { (*settings).clone() } else { self.as_node(&settings) };
        let created = self.build(&checked, Some(&previous), &mut problems);
        let mut state = self.state();
        if !Arc::ptr_eq(&settings, &state.settings) {
            // The overrides changed during the read, so the next call builds the value.
            return Ok(false);
        }
        problems.0.extend(created.as_ref().err().cloned());
        let failure = (!problems.0.is_empty()).then(|| problems.0.join("; "));
        let is_repetition = !state.is_reconfigured
            && stamp == state.stamp
            && failure.as_ref() == state.failure.as_ref().map(|(why, _)| why);
        (state.is_reconfigured, state.stamp) = (false, stamp);
        state.is_outdated &= failure.is_some();
        state.failure = failure.clone().map(|why| (why, clock::now() + LOOK_EVERY));
        if let (Ok(created), false) = (&created, is_repetition) {
            state.value = Arc::clone(created);
            self.version.fetch_add(1, SeqCst);
        }
        failure.map_or(Ok(true), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, timer};

    fn read(properties: &BTreeMap<String, String>) -> Result<Arc<String>, String> {
        let text = std::fs::read_to_string(&properties["ssl.keystore.location"]);
        let text = text.map_err(|error| error.to_string())?;
        if text.is_empty() { Err("it is empty".to_owned()) } else { Ok(Arc::new(text)) }
    }

    #[test]
    fn changed_keystore_file_is_reloaded_and_an_invalid_one_keeps_the_previous_value() {
        let dir = runtime::fs::TemporaryDir::new(&std::env::temp_dir(), "renewed").unwrap();
        let file = dir.path().join("file");
        let simulation = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let done = simulation.block_on(async {
            std::fs::write(&file, "one").unwrap();
            let name = ("ssl.keystore.location".to_owned(), file.display().to_string());
            let renewed = Reloadable::new(&BTreeMap::from([name]), |all, _, _| read(all)).unwrap();
            let mut reported = Vec::new();
            let mut now = |renewed: &Reloadable<String>| {
                renewed.now(|why| reported.push(why.to_owned())).to_string()
            };
            std::fs::write(&file, "three").unwrap();
            assert_eq!(now(&renewed), "one", "it is not looked at each time");
            timer::sleep(LOOK_EVERY).await;
            assert_eq!((now(&renewed), now(&renewed)), ("three".to_owned(), "three".to_owned()));
            std::fs::write(&file, "").unwrap();
            timer::sleep(LOOK_EVERY).await;
            assert_eq!(now(&renewed), "three");
            std::fs::write(&file, "later").unwrap();
            timer::sleep(LOOK_EVERY).await;
            assert_eq!(now(&renewed), "later");
            assert_eq!(reported, ["it is empty"]);
        });
        done.expect("no power cut");
    }
}
