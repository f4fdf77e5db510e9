//! `cargo xtask dist`: an archive with both programs, their shell completions and all licences.

use crate::release::licences;
use crate::support::steps::{self, Done, top};
use std::path::{Path, PathBuf};

pub(crate) const PROGRAMS: [&str; 2] = ["weir", "loadgen"];
/// Each shell, and where it looks for the completions of a program below a prefix such as /usr/local.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/{}"),
    ("zsh", "share/zsh/site-functions/_{}"),
    ("fish", "share/fish/vendor_completions.d/{}.fish"),
];

/// Builds the archive and its checksum in `target/dist`, and returns the archive's path.
pub(crate) fn run() -> Result<PathBuf, String> {
    steps::run(
        "cargo",
        &["build", "--release", "--locked", "--quiet", "-p", "weir", "-p", "loadgen"],
    )?;
    let built = steps::target_dir()?.join("release");
    let platform = steps::output("rustc", &["--print", "host-tuple"])?;
    // "weir 0.1.0 (919a7f9)" becomes "weir-0.1.0-919a7f9".
    let version = steps::output(&text(&built.join("weir")), &["--version"])?;
    let name = format!("{}-{platform}", version.replace(['(', ')'], "").replace(' ', "-"));
    let dist = top().join("target/dist");
    let stage = dist.join(&name);
    let _ = std::fs::remove_dir_all(&stage);
    for program in PROGRAMS {
        let stripped = stage.join("bin").join(program);
        write(&stripped, "")?;
        steps::run("strip", &["-o", &text(&stripped), &text(&built.join(program))])?;
        steps::make_executable(&stripped)?;
        for (shell, place) in COMPLETIONS {
            let script = steps::output(&text(&stripped), &["completion", shell])?;
            write(&stage.join(place.replace("{}", program)), &(script + "\n"))?;
        }
    }
    let docs = stage.join("share/doc/weir");
    write(&docs.join("THIRD-PARTY-LICENSES"), &licences::of_programs(&PROGRAMS, &platform)?)?;
    for file in ["LICENSE", "README.md"] {
        std::fs::copy(top().join(file), docs.join(file)).map_err(|e| format!("{file}: {e}"))?;
    }
    let archive = dist.join(format!("{name}.tar.gz"));
    let owner = ["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX", "--sort=name"];
    steps::run(
        "tar",
        &[&owner[..], &["-C", &text(&dist), "-czf", &text(&archive), &name]].concat(),
    )?;
    let _ = std::fs::remove_dir_all(&stage);
    let sum = steps::output("sha256sum", &[&text(&archive)])?;
    let sum = sum.trim_start_matches('\\').split(' ').next().unwrap_or_default();
    write(&dist.join(format!("{name}.tar.gz.sha256")), &format!("{sum}  {name}.tar.gz\n"))?;
    println!("{}", archive.display());
    Ok(archive)
}

pub(crate) fn text(path: &Path) -> String {
    path.display().to_string()
}

fn write(path: &Path, content: &str) -> Done {
    let created = std::fs::create_dir_all(path.parent().unwrap_or(path));
    created.and_then(|()| std::fs::write(path, content)).map_err(|e| format!("{}: {e}", text(path)))
}
