//! System packages that tests need. CI installs them; elsewhere the tests that need one are skipped.

use crate::support::steps::{self, Done, works};

/// A shell command that succeeds if the prerequisite is present, and its Debian package.
const PACKAGES: [(&str, &str); 15] = [
    ("command -v mkfs.ext4", "e2fsprogs"),
    ("command -v mkfs.xfs", "xfsprogs"),
    ("command -v mkfs.btrfs", "btrfs-progs"),
    ("command -v fusermount3", "fuse3"),
    ("command -v fsfreeze && command -v prlimit && command -v setpriv", "util-linux"),
    ("command -v chromium", "chromium"),
    ("command -v ip", "iproute2"),
    ("command -v dpkg-shlibdeps", "dpkg-dev"),
    ("command -v kcat", "kcat"),
    ("command -v kill && env kill -0 $$", "procps"),
    ("command -v openssl", "openssl"),
    ("command -v keytool", "default-jre-headless"),
    ("command -v npm", "npm"),
    ("command -v valgrind", "valgrind"),
    ("python3 -c 'import ensurepip'", "python3-venv"),
];

/// Installs the missing packages if `CI=true`.
pub(crate) fn install_in_ci() -> Done {
    let is_missing = |(probe, _): &&(&str, &str)| !works("sh", &["-c", probe]);
    let missing: Vec<&str> = PACKAGES.iter().filter(is_missing).map(|(_, name)| *name).collect();
    let missing = missing.join(" ");
    if missing.is_empty() {
        return Ok(());
    }
    if !std::env::var("CI").is_ok_and(|value| value == "true") {
        println!("    Some tests need these packages and will be skipped: {missing}");
    } else if !steps::install_debian(&missing) {
        println!(
            "    apt-get could not install these packages, so their tests are skipped: {missing}"
        );
    }
    Ok(())
}
