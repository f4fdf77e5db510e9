//! `cargo xtask dist`: an archive with both programs, their shell completions and all licences, and
//! the container image.

use crate::release::{deb, image, licences};
use crate::support::steps::{self, Done, top};
use std::path::{Path, PathBuf};

pub(crate) const PROGRAMS: [&str; 2] = ["weir", "loadgen"];
/// Each shell, and where it looks for the completions of a program below a prefix such as
/// /usr/local.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/{}"),
    ("zsh", "share/zsh/site-functions/_{}"),
    ("fish", "share/fish/vendor_completions.d/{}.fish"),
];

/// Makes a release build, and packages it as [`package`] does.
pub(crate) fn run() -> Result<PathBuf, String> {
    steps::run(
        "cargo",
        &["build", "--release", "--locked", "--quiet", "-p", "weir", "-p", "loadgen"],
    )?;
    package(&steps::target_dir()?.join("release"))
}

/// Packages the programs of a directory into `target/dist`, with a checksum beside each file.
/// Returns the archive's path.
pub(crate) fn package(built: &Path) -> Result<PathBuf, String> {
    let platform = steps::output("rustc", &["--print", "host-tuple"])?;
    // "weir 0.1.0 (919a7f9)" becomes "weir-0.1.0-919a7f9".
    let version = steps::output(&text(&built.join("weir")), &["--version"])?;
    let name = format!("{}-{platform}", version.replace(['(', ')'], "").replace(' ', "-"));
    let dist = top().join("target/dist");
    // The assets of the Debian package name this directory too.
    let stage = dist.join("stage");
    let _ = std::fs::remove_dir_all(&stage);
    for program in PROGRAMS {
        let staged = stage.join("bin").join(program);
        write(&staged, "")?;
        // The symbol table stays, for profiles and backtraces.
        steps::run("strip", &["--strip-debug", "-o", &text(&staged), &text(&built.join(program))])?;
        steps::make_executable(&staged)?;
        steps::run(&text(&staged), &["man", &text(&stage.join("share/man/man1"))])?;
        for (shell, place) in COMPLETIONS {
            let script = steps::output(&text(&staged), &["completion", shell])?;
            write(&stage.join(place.replace("{}", program)), &(script + "\n"))?;
        }
    }
    let docs = stage.join("share/doc/weir");
    write(&docs.join("THIRD-PARTY-LICENSES"), &licences::of_programs(&PROGRAMS, &platform)?)?;
    for file in ["LICENSE", "README.md", "CHANGELOG.md"] {
        std::fs::copy(top().join(file), docs.join(file)).map_err(|e| format!("{file}: {e}"))?;
    }
    let archive = dist.join(format!("{name}.tar.gz"));
    let owner = ["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX", "--sort=name"];
    steps::run(
        "tar",
        &[
            &owner[..],
            &[
                "-C",
                &text(&dist),
                &format!("--transform=s,^stage,{name},"),
                "-czf",
                &text(&archive),
                "stage",
            ],
        ]
        .concat(),
    )?;
    if deb::can_build() {
        write_checksum(&deb::build(built, &dist)?)?;
    }
    let _ = std::fs::remove_dir_all(&stage);
    write_checksum(&archive)?;
    if image::has_debian_packages() {
        let oci_archive = dist.join(format!("{name}.oci.tar"));
        image::build(built, &oci_archive)?;
        write_checksum(&oci_archive)?;
    } else {
        println!("    skipped: the image: apt-get is missing; build deploy/image/Dockerfile");
    }
    Ok(archive)
}

/// Writes `FILE.sha256` for `sha256sum --check`, and prints the path of the finished file.
fn write_checksum(file: &Path) -> Done {
    let name = file.file_name().unwrap_or_default().display();
    let line = format!("{}  {name}\n", image::sha256(file)?);
    write(Path::new(&format!("{}.sha256", text(file))), &line)?;
    println!("{}", file.display());
    Ok(())
}

pub(crate) fn text(path: &Path) -> String {
    path.display().to_string()
}

fn write(path: &Path, content: &str) -> Done {
    let created = std::fs::create_dir_all(path.parent().unwrap_or(path));
    created.and_then(|()| std::fs::write(path, content)).map_err(|e| format!("{}: {e}", text(path)))
}
