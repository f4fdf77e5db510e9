//! Builds the Debian package from the files of the archive and those of `deploy/debian`.

use crate::support::steps::{self, Done, top};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::Command;

/// Each file of `deploy/debian` that is copied unchanged, and its place in the package.
const FILES: [(&str, &str); 9] = [
    ("server.properties", "etc/weir/server.properties"),
    ("weir.service", "usr/lib/systemd/system/weir.service"),
    ("balancer.env", "etc/weir/balancer.env"),
    ("weir-balancer.service", "usr/lib/systemd/system/weir-balancer.service"),
    ("copyright", "usr/share/doc/weir/copyright"),
    ("conffiles", "DEBIAN/conffiles"),
    ("postinst", "DEBIAN/postinst"),
    ("prerm", "DEBIAN/prerm"),
    ("postrm", "DEBIAN/postrm"),
];
/// A shell script that adapts the files of the release archive to Debian policy: it moves and
/// compresses files, writes `md5sums`, and sets permissions regardless of the umask.
const FOLLOW_POLICY: &str = "
    mv usr/share/zsh/site-functions usr/share/zsh/vendor-completions
    cd usr/share
    rm doc/weir/LICENSE
    gzip -9n man/man1/* doc/weir/README.md doc/weir/THIRD-PARTY-LICENSES doc/weir/changelog.Debian
    cd ../..
    find usr -type f | LC_ALL=C sort | xargs md5sum >DEBIAN/md5sums
    chmod -R u=rwX,go=rX,a-s .
    chmod 755 DEBIAN/postinst DEBIAN/prerm DEBIAN/postrm";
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

/// Packages `prefix`, which has the layout of the archive, into `dist`. Returns the package's path.
pub(crate) fn build(prefix: &Path, dist: &Path) -> Result<PathBuf, String> {
    let work = dist.join(format!("deb-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&work);
    let package = build_in(&work, prefix, dist);
    let _ = std::fs::remove_dir_all(&work);
    package
}

fn build_in(work: &Path, prefix: &Path, dist: &Path) -> Result<PathBuf, String> {
    // dpkg-shlibdeps expects the layout of a source package.
    steps::write(
        &work.join("debian/control"),
        "Source: weir\n\nPackage: weir\nArchitecture: any\n",
    )?;
    let root = work.join("debian/weir");
    for (name, place) in FILES {
        steps::write(&root.join(place), &steps::read(&top().join("deploy/debian").join(name))?)?;
    }
    shell(&root, "cp -R \"$1\"/. usr", &[prefix])?;
    let release = Release::of(&prefix.join("bin"))?;
    let address = std::env::var("DEBEMAIL").ok().filter(|address| !address.is_empty());
    let maintainer = format!("Weir maintainers <{}>", address.as_deref().unwrap_or(NO_ADDRESS));
    write_changelog(&root, &release, &maintainer)?;
    shell(&root, FOLLOW_POLICY, &[])?;

    let libraries = shell(work, "dpkg-shlibdeps -O debian/weir/usr/bin/*", &[])?;
    let size = shell(&root, "du -sk --apparent-size --exclude=DEBIAN . | cut -f1", &[])?;
    let control = steps::read(&top().join("deploy/debian/control"))?
        .replace("@VERSION@", &release.version)
        .replace("@ARCHITECTURE@", &release.architecture)
        .replace("@MAINTAINER@", &maintainer)
        .replace("@INSTALLED_KIB@", &size)
        .replace("@LIBRARIES@", libraries.trim_start_matches("shlibs:Depends="));
    steps::write(&root.join("DEBIAN/control"), &control)?;

    let name = release.file_name();
    // Every dpkg reads xz, whereas Debian 11's does not read zstd, which is Ubuntu's default.
    let pack = format!(
        "chmod 644 \"$1/DEBIAN/control\"
         SOURCE_DATE_EPOCH={} dpkg-deb --root-owner-group -Zxz -z3 --build \"$1\" {name}",
        release.committed_s
    );
    shell(dist, &pack, &[&root])?;
    Ok(dist.join(name))
}

/// The build that a package contains.
pub(crate) struct Release {
    /// The version in Debian's syntax.
    version: String,
    architecture: String,
    commit: String,
    /// The Unix time of the commit.
    committed_s: u64,
}

impl Release {
    /// Identifies the programs of a directory by their version, such as `weir 0.1.0 (919a7f9)`.
    pub(crate) fn of(programs: &Path) -> Result<Self, String> {
        let line = shell(programs, "./weir --version", &[])?;
        let [_, version, commit] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("weir --version printed {line:?}, not a version and a commit"));
        };
        let commit = commit.trim_matches(['(', ')']);
        // A source archive has no history, but `git archive` gives its files the commit's time.
        let time = steps::output("git", &["show", "--no-patch", "--format=%ct", commit])
            .or_else(|_| steps::output("stat", &["--format=%Y", "Cargo.toml"]))?;
        let committed_s = time.parse().map_err(|_| format!("{time:?} is not a Unix time"))?;
        let stamp =
            steps::output("date", &["--utc", &format!("--date=@{time}"), "+%Y%m%d.%H%M%S"])?;
        let version = debian_version(version, &stamp, commit);
        let architecture = steps::output("dpkg", &["--print-architecture"])?;
        Ok(Self { version, architecture, commit: commit.to_owned(), committed_s })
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

fn write_changelog(root: &Path, release: &Release, maintainer: &str) -> Done {
    let Release { version, commit, committed_s, .. } = release;
    let date = steps::output("date", &["--utc", "--rfc-email", &format!("--date=@{committed_s}")])?;
    let entry = format!(
        "weir ({version}) unstable; urgency=medium\n\n  * Build of commit {commit}.\n\n \
         -- {maintainer}  {date}\n"
    );
    steps::write(&root.join("usr/share/doc/weir/changelog.Debian"), &entry)
}

/// Runs a shell script in `dir` with `paths` as its arguments, and returns its trimmed output.
fn shell(dir: &Path, script: &str, paths: &[&Path]) -> Result<String, String> {
    let mut command = Command::new("sh");
    command.args(["-ec", script, "sh"]).args(paths).current_dir(dir).stderr(Stdio::inherit());
    let output = command.output().map_err(|error| format!("sh: {error}"))?;
    if !output.status.success() {
        return Err(format!("`{}` failed: {}", script.trim(), output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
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
