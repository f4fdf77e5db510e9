//! System packages that tests need. CI installs them; elsewhere the tests that need one are
//! skipped.

use crate::support::steps::{Done, is_ci, top, works};
use crate::tools::install;

/// A shell command that succeeds if the prerequisite is present, and its Debian package.
const PACKAGES: [(&str, &str); 14] = [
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
    ("python3 -c 'import ensurepip'", "python3-venv"),
];

/// Installs the Debian packages that `cargo xtask check` needs if `CI=true`, and otherwise returns
/// an error that names the missing ones.
pub(crate) fn of_tests() -> Done {
    in_ci(&PACKAGES)
}

/// Installs the missing Debian packages if `CI=true`. Otherwise it installs nothing, and returns an
/// error that names the missing ones.
pub(crate) fn in_ci(packages: &[(&str, &str)]) -> Done {
    if is_ci() {
        return ensure(packages);
    }
    match missing(packages) {
        names if names.is_empty() => Ok(()),
        names => Err(format!("the tests that need these Debian packages are skipped: {names}")),
    }
}

/// Installs each Debian package whose shell command, which tests for its presence, fails.
pub(crate) fn ensure(packages: &[(&str, &str)]) -> Done {
    let names = missing(packages);
    if names.is_empty() {
        return Ok(());
    }
    // Tools are installed concurrently, and apt-get allows one user at a time.
    let home = top().join("target/compat");
    std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    println!("    Installing Debian's {names}");
    let apt = format!(
        "DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends {names}"
    );
    let line = format!("{apt} || {{ apt-get update && {apt}; }}");
    install::download(&home, "flock", &["apt.lock", "sh", "-c", &line])
        .map_err(|why| format!("Debian's {names}: {why}"))
}

fn missing(packages: &[(&str, &str)]) -> String {
    let is_missing = |(probe, _): &&(&str, &str)| !works("sh", &["-c", probe]);
    packages.iter().filter(is_missing).map(|(_, name)| *name).collect::<Vec<_>>().join(" ")
}
