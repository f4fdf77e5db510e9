//! Names the code and the machine of a published figure, and verifies those names against the history.

use crate::support::steps::{self, Done};
use regex_lite::Regex;
use serde::{Deserialize, Serialize};
use std::path::Path;
use testkit::Command;

/// Everything that can change a measurement.
const SOURCES: &str = ".cargo Cargo.lock Cargo.toml benches engine loadgen scripts";

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Origin {
    pub(crate) command: String,
    version: String,
    commit: String,
    /// The hash of `SOURCES`, which stays the same if only documentation or the history changes.
    sources: String,
    machine: String,
}

fn shell(repository: &Path, line: &str) -> Result<String, String> {
    let (output, _) =
        steps::capture(Command::new("sh").args(["-c", line]).current_dir(repository))?;
    Ok(output.trim().to_owned())
}

impl Origin {
    /// The origin of a measurement on this machine, without its command.
    pub(crate) fn of_commit(repository: &Path, commit: &str) -> Result<Self, String> {
        let git = |line: String| shell(repository, &format!("git {line}"));
        let manifest = git(format!("show {commit}:Cargo.toml"))?;
        let version = manifest.lines().find_map(|line| line.strip_prefix("version = "));
        Ok(Self {
            command: String::new(),
            version: version.ok_or("Cargo.toml has no version")?.replace('"', ""),
            commit: git(format!("rev-parse --short=8 {commit}"))?,
            sources: git(format!(
                "ls-tree {commit} {SOURCES} | git hash-object --stdin | cut -c-12"
            ))?,
            machine: machine(),
        })
    }

    /// One sentence for each version and machine, with the links to the pages that have the whole origin.
    pub(crate) fn summary(links: Vec<(String, Self)>) -> String {
        let mut groups: Vec<(String, String)> = Vec::new();
        for (link, Self { version, machine, .. }) in links {
            let place = format!("Version {version} ran on {machine}");
            match groups.iter_mut().find(|(other, _)| *other == place) {
                Some((_, links)) => *links += &format!(", {link}"),
                None => groups.push((place, link)),
            }
        }
        let sentences = groups.iter().map(|(place, links)| format!("{place}: {links}."));
        sentences.collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn sentence(&self) -> String {
        let Self { command, version, commit, sources, machine } = self;
        format!(
            "`{command}` measured version {version} at commit {commit} (sources {sources}) on {machine}."
        )
    }
}

pub(crate) fn require_committed_sources() -> Done {
    if std::env::var_os(steps::BENCH_PROGRAMS).is_some() {
        let name = steps::BENCH_PROGRAMS;
        return Err(format!("published results need a build of HEAD; unset {name} or add --trial"));
    }
    let changes = shell(&steps::top(), &format!("git status --porcelain -- {SOURCES}"))?;
    if changes.is_empty() {
        return Ok(());
    }
    Err(format!("the sources differ from HEAD; commit these files or add --trial:\n{changes}"))
}

/// Verifies each place where a page says "at commit".
pub(crate) fn verify(repository: &Path, page: &str) -> Vec<Done> {
    let claim = r"(?:version (\S+) )?[Aa]t\scommit\s`?([0-9a-f]{7,40})\b(?: \(sources (\w+)\))?";
    let verify = |claim: regex_lite::Captures<'_>| {
        let [version, commit, sources] =
            [1, 2, 3].map(|at| claim.get(at).map_or("", |part| part.as_str()));
        if shell(repository, &format!("git merge-base --is-ancestor {commit} HEAD")).is_err() {
            return Err(format!(
                "commit {commit} is no ancestor of HEAD; fetch the whole history, or measure again \
                 with `cargo xtask results`"
            ));
        }
        let actual = Origin::of_commit(repository, commit)?;
        if (version.is_empty() || version == actual.version) && sources == actual.sources {
            return Ok(());
        }
        Err(format!(
            "expected \"version {} at commit {commit} (sources {})\"",
            actual.version, actual.sources
        ))
    };
    Regex::new(claim).expect("the pattern is valid").captures_iter(page).map(verify).collect()
}

fn machine() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().trim_start_matches([' ', '\t', ':']).to_owned()
    };
    let cpuinfo = read("/proc/cpuinfo");
    let cores = cpuinfo.lines().filter(|line| line.starts_with("processor")).count();
    let is_virtual = field(&cpuinfo, "flags").split(' ').any(|flag| flag == "hypervisor");
    let memory_kib = field(&read("/proc/meminfo"), "MemTotal").replace(" kB", "").parse::<f64>();
    // A hypervisor gives one name to processors of very different speeds. Only x86 has a family.
    let generation = match field(&cpuinfo, "cpu family").as_str() {
        "" => String::new(),
        family => format!(" (family {family}, model {})", field(&cpuinfo, "model\t")),
    };
    format!(
        "{cores} {}cores of {}{generation}, {:.0} GiB, Linux {}",
        if is_virtual { "virtual " } else { "" },
        field(&cpuinfo, "model name"),
        memory_kib.unwrap_or_default() / 1024.0 / 1024.0,
        read("/proc/sys/kernel/osrelease").split(['-', '\n']).next().unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_share_a_sentence_only_if_their_version_and_machine_are_the_same() {
        let origin = |texts: [&str; 3]| {
            let [link, version, machine] = texts.map(str::to_owned);
            let [command, commit, sources] = [(); 3].map(|()| link.clone());
            (link, Origin { command, version, commit, sources, machine })
        };
        let given = [["a", "1", "m"], ["b", "2", "m"], ["c", "1", "n"], ["d", "1", "m"]];
        assert_eq!(
            Origin::summary(given.map(origin).into()),
            "Version 1 ran on m: a, d. Version 2 ran on m: b. Version 1 ran on n: c."
        );
    }

    #[test]
    #[ignore = "needs git: cargo xtask check"]
    fn figure_is_accepted_only_with_the_version_and_sources_of_an_ancestor() {
        let temporary = testkit::temp_dir();
        let dir = temporary.path().to_owned();
        steps::write(&dir.join("Cargo.toml"), "version = \"1.2.3\"\n").unwrap();
        let commit = |change: &str| {
            let commit = "git -c user.name=test -c user.email=test@example.org commit -qm change";
            shell(&dir, &format!("{change} && git add . && {commit}")).unwrap();
            Origin::of_commit(&dir, "HEAD").unwrap()
        };
        let first = commit("git init -q");
        let dropped = commit("mkdir engine && touch engine/a.rs");
        let documented = commit("git reset -q --hard HEAD~ && touch README.md");
        assert!(first.sources == documented.sources && first.sources != dropped.sources);
        assert_eq!(verify(&dir, &(first.sentence() + &documented.sentence())), [Ok(()), Ok(())]);
        for (page, reason) in [
            (dropped.sentence(), "no ancestor"),
            (first.sentence().replace(&first.commit, "67e5b3b9"), "no ancestor"),
            (first.sentence().replace("1.2.3", "1.2.4"), "expected"),
            (first.sentence().replace(&first.sources, &dropped.sources), "expected"),
            (format!("One run at\ncommit {}.", first.commit), "expected"),
        ] {
            assert!(verify(&dir, &page).remove(0).unwrap_err().contains(reason), "{page}");
        }
    }
}
