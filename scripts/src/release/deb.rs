//! Builds the Debian package with cargo-deb. `engine/weir/Cargo.toml` lists its files.

use crate::support::steps;
use crate::tools::cargo_plugins;
use std::path::{Path, PathBuf};

/// The address of the package's maintainer, unless `DEBEMAIL` names one.
const NO_ADDRESS: &str = "maintainers@weir.invalid";

/// Whether this machine has the tools that [`build`] needs. If not, it prints a `skipped` line.
pub(crate) fn can_build() -> bool {
    let has_tools = steps::works("dpkg-shlibdeps", &["--version"]);
    if !has_tools {
        println!("    skipped: the Debian package: dpkg-shlibdeps is missing; install dpkg-dev");
    }
    has_tools
}

/// Packages the files that `dist` has staged. Returns the path of the package, which is in `dist`.
pub(crate) fn build(programs: &Path, dist: &Path) -> Result<PathBuf, String> {
    let release = Release::of(programs)?;
    let package = dist.join(release.file_name());
    let address = std::env::var("DEBEMAIL").ok().filter(|address| !address.is_empty());
    let maintainer = format!("Weir maintainers <{}>", address.as_deref().unwrap_or(NO_ADDRESS));
    let args = [
        "--package=weir",
        "--no-build",
        "--no-strip",
        "--locked",
        &format!("--deb-version={}", release.version),
        &format!("--maintainer={maintainer}"),
        &format!("--output={}", package.display()),
    ];
    // dpkg-shlibdeps fails on a library that is in no package, such as the libgcc_s of a newer GCC.
    let libraries = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let env = [
        ("SOURCE_DATE_EPOCH", Path::new(&release.committed_s)),
        ("LD_LIBRARY_PATH", Path::new(&libraries)),
    ];
    steps::run_with_env(&cargo_plugins::deb()?.display().to_string(), &args, &env)?;
    // cargo-deb only warns of such a failure, and the package would install beside any glibc.
    let file = package.display().to_string();
    if !steps::output("dpkg-deb", &["--field", &file, "Depends"])?.contains("libc6 (>= ") {
        let _ = std::fs::remove_file(&package);
        return Err(format!(
            "{file} would not depend on libc6; see the warnings of dpkg-shlibdeps"
        ));
    }
    Ok(package)
}

/// The build that a package contains.
pub(crate) struct Release {
    /// The version in Debian's syntax.
    version: String,
    architecture: String,
    /// The Unix time of the commit.
    committed_s: String,
}

impl Release {
    /// Identifies the programs of a directory by their version, such as `weir 0.1.0 (919a7f9)`.
    pub(crate) fn of(programs: &Path) -> Result<Self, String> {
        let line = steps::output(&programs.join("weir").display().to_string(), &["--version"])?;
        let [_, version, commit] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("weir --version printed {line:?}, not a version and a commit"));
        };
        let commit = commit.trim_matches(['(', ')']);
        // A source archive has no history, but `git archive` gives its files the commit's time.
        let time = steps::output("git", &["show", "--no-patch", "--format=%ct", commit])
            .or_else(|_| steps::output("stat", &["--format=%Y", "Cargo.toml"]))?;
        let stamp =
            steps::output("date", &["--utc", &format!("--date=@{time}"), "+%Y%m%d.%H%M%S"])?;
        let version = debian_version(version, &stamp, commit);
        let architecture = steps::output("dpkg", &["--print-architecture"])?;
        Ok(Self { version, architecture, committed_s: time })
    }

    /// Returns the file name of the Debian package. A tilde in the version is replaced, because
    /// GitHub would rename the file and so break the checksums.
    pub(crate) fn file_name(&self) -> String {
        format!("weir_{}_{}.deb", self.version.replace('~', "-"), self.architecture)
    }
}

/// Returns the Debian version of a build. The commit's time `stamp` makes dpkg treat a later commit
/// of the same version as an upgrade, and a tilde sorts a pre-release before its release.
fn debian_version(version: &str, stamp: &str, commit: &str) -> String {
    format!("{}-{stamp}.g{commit}", version.replace('-', "~"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs dpkg: cargo xtask check"]
    fn dpkg_sorts_versions_by_release_and_then_by_time() {
        if !steps::works("dpkg", &["--version"]) {
            testkit::unavailable("dpkg is missing");
        }
        let ascending = [
            debian_version("0.1.0", "20261228.235959", "fffffff"),
            debian_version("0.1.0", "20261229.000001", "0000000"),
            debian_version("0.2.0-rc.1", "20270301.000000", "1234567"),
            debian_version("0.2.0", "20270201.000000", "1234567"),
        ];
        for pair in ascending.windows(2) {
            assert!(steps::works("dpkg", &["--compare-versions", &pair[0], "lt", &pair[1]]));
        }
    }
}
