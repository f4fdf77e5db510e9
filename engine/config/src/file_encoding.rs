//! Handles the characters outside ASCII in a properties file, which readers decode differently.
//!
//! Kafka and Weir read such a file as ISO-8859-1, although editors save UTF-8. Release 919a7f9 read
//! Windows-1252, so it may have created a log directory under yet another name.

use crate::standalone::is_used;
use crate::values::canonical;
use properties::Entry;
use properties::text_file::reread_as_windows_1252;

const DIRECTORY_SETTINGS: [&str; 3] = ["log.dirs", "log.dir", "metadata.log.dir"];

/// Whether a value that was decoded as ISO-8859-1 is valid UTF-8 with characters outside ASCII.
fn is_utf8(value: &str) -> bool {
    let bytes: Option<Vec<u8>> = value.chars().map(|one| u8::try_from(one).ok()).collect();
    !value.is_ascii() && bytes.is_some_and(|bytes| str::from_utf8(&bytes).is_ok())
}

/// Checks a properties file entry for characters outside ASCII, and returns warnings. If Weir
/// release 919a7f9, which decoded the file as Windows-1252, stored data under another spelling of a
/// log directory's name, the entry is changed to that directory. The warnings quote no value but a
/// directory.
pub(super) fn reconcile(entry: &mut Entry) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_utf8(&entry.value) {
        warnings.push(
            "The value has UTF-8 characters, but a properties file is read as ISO-8859-1, as in \
             Kafka. Write them as \\u escapes; for a directory, first move its data to that name."
                .to_owned(),
        );
    }
    if entry.value.is_ascii() || !DIRECTORY_SETTINGS.contains(&canonical(&entry.name).as_str()) {
        return warnings;
    }
    let resolve = |dir: &str| {
        let (dir, converted) =
            (properties::trim(dir), reread_as_windows_1252(properties::trim(dir)));
        let mut earlier = [converted.as_str(), converted.trim()].into_iter();
        let Some(earlier) = earlier.find(|earlier| *earlier != dir && is_used(earlier)) else {
            return dir.to_owned();
        };
        let (used, remark) = match is_used(dir) {
            true => (dir, "is not used, because this name has data too"),
            false => (earlier, "is used in its place"),
        };
        warnings.push(format!(
            "An earlier release read the name {dir:?} as {earlier:?}. That directory has data and \
             {remark}."
        ));
        used.to_owned()
    };
    entry.value = entry.value.split(',').map(resolve).collect::<Vec<_>>().join(",");
    warnings
}

#[cfg(test)]
mod tests {
    use crate::{Config, Sources};
    use runtime::fs::TemporaryDir;

    #[test]
    fn log_dir_that_an_earlier_release_decoded_differently_is_still_used_with_a_warning() {
        let top = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
        let read = || {
            let file =
                format!("# é\nlog.dirs={}/ы\nssl.key.password=geheimü", top.path().display());
            let mut sources = Sources::default();
            sources.add_file("server.properties", file.as_bytes()).unwrap();
            let config = Config::read(&sources).unwrap();
            (config.data_dirs[0].clone(), config.warnings.join("\n"))
        };
        let create = |name: &str| {
            std::fs::create_dir(top.path().join(name)).unwrap();
            std::fs::write(top.path().join(name).join("superblock.0"), "").unwrap();
            top.path().join(name)
        };
        let (dir, warnings) = read();
        assert!(dir.ends_with("Ñ\u{8b}") && !warnings.contains("geheim"), "{warnings}");
        assert_eq!(warnings.matches("ISO-8859-1").count(), 2, "{warnings}");
        let earlier = create("Ñ‹");
        assert!(read().0 == earlier && read().1.contains("is used in its place"));
        let current = create("Ñ\u{8b}");
        assert!(read().0 == current && read().1.contains("is not used"));
    }
}
