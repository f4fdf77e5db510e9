//! Reloads TLS configuration when its files change, so that certificates can be renewed without a
//! restart.

use crate::ssl_settings::LOCATIONS;
use runtime::clock::{self, Nanos};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

/// The files are looked at so often, when somebody needs what was made of them.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// Builds the reloadable value from the settings.
type Make<T> = fn(&BTreeMap<String, String>) -> Result<Arc<T>, String>;
/// The modification time and length of each watched file.
type Stamp = Vec<Option<(SystemTime, u64)>>;

/// A value that is built from files and rebuilt when they change.
pub struct Reloadable<T> {
    properties: BTreeMap<String, String>,
    make: Make<T>,
    first: Version<T>,
}

/// An entry in the append-only list of loaded values, which threads read without a lock. The list
/// stays short, because a certificate lasts for weeks.
struct Version<T> {
    value: Arc<T>,
    stamp: Stamp,
    looked_at: AtomicU64,
    next: OnceLock<Box<Self>>,
}

impl<T> Version<T> {
    fn new(value: Arc<T>, stamp: Stamp) -> Self {
        Self { value, stamp, looked_at: clock::now().0.into(), next: OnceLock::new() }
    }
}

fn stamp_of(properties: &BTreeMap<String, String>) -> Stamp {
    let files = LOCATIONS.iter().filter_map(|name| properties.get(*name));
    let stamp = |file: &String| {
        let found = std::fs::metadata(PathBuf::from(file)).ok()?;
        Some((found.modified().ok()?, found.len()))
    };
    files.filter(|file| !file.is_empty()).map(stamp).collect()
}

impl<T> Reloadable<T> {
    /// Makes it for the first time.
    ///
    /// # Errors
    /// As `make` says.
    pub fn new(properties: &BTreeMap<String, String>, make: Make<T>) -> Result<Self, String> {
        // Before it is read: what changes meanwhile is noticed.
        let stamp = stamp_of(properties);
        let first = Version::new(make(properties)?, stamp);
        Ok(Self { properties: properties.clone(), make, first })
    }

    /// What there is now. If it cannot be made anew the last one goes on, and `tell` is told why.
    pub fn now(&self, tell: impl FnOnce(&str)) -> Arc<T> {
        let looked_at = Nanos(self.last().looked_at.load(Ordering::Relaxed));
        if clock::now() >= looked_at + LOOK_EVERY
            && let Err(why) = self.reload()
        {
            tell(&why);
        }
        Arc::clone(&self.last().value)
    }

    /// Rebuilds the value if one of its files has changed, and returns whether it did.
    ///
    /// # Errors
    /// The changed files are unusable. The previous value stays in use.
    pub fn reload(&self) -> Result<bool, String> {
        let last = self.last();
        last.looked_at.store(clock::now().0, Ordering::Relaxed);
        let stamp = stamp_of(&self.properties);
        if stamp == last.stamp {
            return Ok(false);
        }
        let value = (self.make)(&self.properties)?;
        last.next.get_or_init(|| Box::new(Version::new(value, stamp)));
        Ok(true)
    }

    fn last(&self) -> &Version<T> {
        let mut last = &self.first;
        while let Some(next) = last.next.get() {
            last = next;
        }
        last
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
    fn a_file_that_changes_is_read_again_and_a_bad_one_changes_nothing() {
        let dir = runtime::fs::TemporaryDir::new(&std::env::temp_dir(), "renewed").unwrap();
        let file = dir.path().join("file");
        let twin = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let done = twin.block_on(async {
            std::fs::write(&file, "one").unwrap();
            let name = ("ssl.keystore.location".to_owned(), file.display().to_string());
            let renewed = Reloadable::new(&BTreeMap::from([name]), read).unwrap();
            let mut told = Vec::new();
            let mut now = |renewed: &Reloadable<String>| {
                renewed.now(|why| told.push(why.to_owned())).to_string()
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
            assert_eq!(told, ["it is empty"]);
        });
        done.expect("no power cut");
    }
}
