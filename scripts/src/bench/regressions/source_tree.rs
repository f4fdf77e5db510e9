//! Builds the programs to compare from another commit, or from an edited copy of the checkout.

use crate::support::source_edits::{self, Edit, copy_checkout};
use crate::support::steps::{self, capture, top};
use std::path::{Path, PathBuf};
use testkit::Command;

/// The deliberate and the accepted slow-downs.
pub(super) const SLOW_DOWNS: &str = "benches/slow_downs.toml";
/// The dependencies of the library `benches` and of `benches/serve.rs`.
const CRATES: &str = "broker config model partition runtime storage testkit wire";
/// Optimizes the added package as much as `benches`.
const OPTIMIZED: &str = "--config=profile.release.package.compared.opt-level=3";

/// A copy of the workspace that builds with the checkout's compiler, profiles, lock file and target
/// directory, and so reuses its third-party crates.
///
/// Cargo identifies a member by its relative path and its version. Each tree therefore has its own
/// version and program names, so that it never replaces the artifacts of another.
pub(super) struct SourceTree {
    name: String,
    dir: PathBuf,
    /// The workspace's manifest without the changes for a build.
    manifest: String,
}

impl SourceTree {
    pub(super) fn of_commit(commit: &str) -> Result<Self, String> {
        let revision = format!("{commit}^{{commit}}");
        let id = steps::output("git", &["rev-parse", "--short=12", "--verify", &revision])
            .map_err(|why| format!("{why}; in a shallow clone, run `git fetch --unshallow`"))?;
        let name = format!("commit-{id}");
        let dir = top().join("target/regressions").join(&name);
        let (path, archive) = (dir.display().to_string(), format!("{}.tar", dir.display()));
        std::fs::create_dir_all(&dir).map_err(|error| format!("{path}: {error}"))?;
        // The files get the commit's time, so cargo does not compile them a second time.
        steps::output("git", &["archive", "--output", &archive, &id])?;
        steps::output("tar", &["-xf", &archive, "-C", &path])?;
        let _ = std::fs::remove_file(archive);
        Ok(Self { name, manifest: steps::read(&dir.join("Cargo.toml"))?, dir })
    }

    /// Applies the slow-downs that were accepted after this tree's commit.
    pub(super) fn with_accepted_slow_downs(self) -> Result<Self, String> {
        for edit in source_edits::read(SLOW_DOWNS, "accepted")? {
            if edit.text("commit").is_some_and(|id| self.name.starts_with(&format!("commit-{id}")))
            {
                println!("    accepted since {}: {}", self.name, edit.name);
                edit.apply(&self.dir)?;
            }
        }
        Ok(self)
    }

    pub(super) fn of_checkout(name: &str, edits: &[Edit]) -> Result<Self, String> {
        let dir = copy_checkout(&format!("regressions/{name}"))?;
        edits.iter().try_for_each(|edit| edit.apply(&dir))?;
        Ok(Self { name: name.to_owned(), manifest: steps::read(&dir.join("Cargo.toml"))?, dir })
    }

    /// Builds `weir serve` without the other subcommands, in the test profile.
    pub(super) fn broker(&self) -> Result<PathBuf, String> {
        let main = top().join("benches/serve.rs");
        self.build("serve", &main, "broker config", None, Profile::Test)
    }

    /// Builds the program `benches` in the test profile.
    pub(super) fn benches(&self) -> Result<PathBuf, String> {
        let (benches, crates) =
            (self.dir.join("benches"), format!("{CRATES} clap fake_store libc"));
        self.build("benches", &benches.join("src/main.rs"), &crates, Some(&benches), Profile::Test)
    }

    /// Builds the checkout's benchmark `hot_steps` in the release profile, so that both sides of a
    /// comparison run the same steps. If it needs an interface that this tree lacks, the tree's own
    /// version of the benchmark is built.
    pub(super) fn hot_steps(&self) -> Result<PathBuf, String> {
        let build = |benches: &Path| {
            let (main, crates) = (benches.join("hot_steps.rs"), format!("{CRATES} criterion"));
            self.build("hot-steps", &main, &crates, Some(benches), Profile::Release)
        };
        build(&top().join("benches")).or_else(|why| {
            println!("    the checkout's steps do not build in {}: {why}", self.name);
            build(&self.dir.join("benches"))
        })
    }

    /// Adds a package with only `crates` as dependencies and with the library in the folder
    /// `benches`, and builds the file `main` in it.
    fn build(
        &self,
        program: &str,
        main: &Path,
        crates: &str,
        benches: Option<&Path>,
        profile: Profile,
    ) -> Result<PathBuf, String> {
        let program = format!("{program}-{}", self.name);
        let checkout = steps::read(&top().join("Cargo.toml"))?;
        for (file, text) in [
            ("Cargo.toml", workspace_manifest(&self.manifest, &checkout, &self.name)?),
            ("Cargo.lock", steps::read(&top().join("Cargo.lock"))?),
            ("compared/Cargo.toml", package_manifest(&program, main, crates, benches)),
        ] {
            steps::write(&self.dir.join(file), &text)?;
        }
        let align = format!("-Clink-arg=-T{}/benches/align_functions.ld", top().display());
        let (verb, flags, folder) = match profile {
            // For an example of these packages, cargo selects the features of the gate.
            Profile::Test => ("build", vec!["--workspace", "--exclude=comparators"], "debug"),
            Profile::Release => (
                "rustc",
                vec!["--release", "--package=compared", OPTIMIZED, "--", &align],
                "release",
            ),
        };
        let (target, manifest) = (steps::target_dir()?, self.dir.join("Cargo.toml"));
        // In the gate, the build gets the processor time that the tests leave.
        let mut cargo = Command::new("nice");
        cargo.args(["-n", "19", "cargo", verb, "--quiet", "--offline", "--example", &program]);
        cargo.arg("--manifest-path").arg(manifest).arg("--target-dir").arg(&target).args(flags);
        println!("    building {program}");
        capture(cargo.current_dir(top())).map_err(|why| format!("{program}: {why}"))?;
        Ok(target.join(folder).join("examples").join(program))
    }
}

#[derive(Clone, Copy)]
enum Profile {
    Test,
    Release,
}

/// Returns the manifest `own` with the profiles of `checkout`, the added package, and a version
/// that contains `name`.
fn workspace_manifest(own: &str, checkout: &str, name: &str) -> Result<String, String> {
    const PROFILES: &str = "\n[profile.";
    let edited = || {
        let (start, rest) = own.split_once(PROFILES)?.0.split_once("\nversion = ")?;
        let (rest, profiles) = (rest.split_once('\n')?.1, checkout.split_once(PROFILES)?.1);
        let start = start.replace("\nmembers = [", "\nmembers = [\"compared\", ");
        Some(format!("{start}\nversion = \"0.0.0-{name}\"\n{rest}{PROFILES}{profiles}"))
    };
    edited().ok_or(format!("{name}: Cargo.toml must have a version and end with the profiles"))
}

fn package_manifest(program: &str, main: &Path, crates: &str, benches: Option<&Path>) -> String {
    let mut text = format!(
        "package = {{ name = \"compared\", version.workspace = true, edition.workspace = true }}\n\
         example = [{{ name = {program:?}, path = {main:?} }}]\n"
    );
    if let Some(benches) = benches {
        text +=
            &format!("lib = {{ name = \"benches\", path = {:?} }}\n", benches.join("src/lib.rs"));
    }
    text.extend(crates.split(' ').map(|name| format!("dependencies.{name}.workspace = true\n")));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_has_its_own_version_and_the_profiles_of_the_checkout() {
        let checkout = steps::read(&top().join("Cargo.toml")).unwrap();
        let old = checkout.replace("opt-level = 1", "opt-level = 3");
        let tree = workspace_manifest(&old, &checkout, "old").unwrap();
        let [tree, checkout] = [tree, checkout].map(|text| text.parse::<toml::Table>().unwrap());
        assert_eq!(tree["profile"], checkout["profile"]);
        assert_eq!(tree["workspace"]["package"]["version"].as_str(), Some("0.0.0-old"));
    }

    #[test]
    fn missing_commit_is_an_error() {
        assert!(SourceTree::of_commit(&"0".repeat(40)).is_err());
    }
}
