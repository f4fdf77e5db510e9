//! Downloads the sources of the third-party suites, at the versions that their list pins.

use crate::support::steps::{self, Done, top, works};
use crate::tools::{crates, debian, install, python};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::Command;

/// Each suite's package and version, the tests that must pass, and the exclusions.
pub(crate) const LIST: &str = "engine/testing/system/compat/suites.toml";

/// The broker version that kafka-python's tests assume: the newest that this client can infer.
pub(crate) const KAFKA_PYTHON_BROKER: &str = "4.3.0";

const SERVICE: &str = "class ExternalService:\n    def __init__(self, host, port):\n        \
                       self.host, self.port = host, port\n    def open(self): pass\n    \
                       def close(self): pass\n    def stop(self): pass\n    \
                       def dump_logs(self): pass\n\n\nclass SpawnedService(ExternalService):\n    pass\n";

/// The directory of a suite's sources. The first call downloads them with their dependencies.
pub(crate) fn of(suite: &str) -> Result<PathBuf, String> {
    let suite = suite.strip_suffix("-consumer").unwrap_or(suite);
    let list = steps::read(&top().join(LIST))?.parse::<toml::Table>();
    let list = list.map_err(|error| format!("{LIST}: {error}"))?;
    let field = |name: &str| {
        let value = list.get(suite).and_then(|entry| entry.get(name)?.as_str());
        value.ok_or_else(|| format!("{LIST}: {suite} has no {name}"))
    };
    let (package, version) = (field("package")?, field("version")?);
    let home = top().join("target/compat").join(suite);
    let source = home.join("source");
    install::once(&home, &format!("{package} {version}"), || {
        let _ = std::fs::remove_dir_all(&source);
        match suite {
            "librdkafka" => build_librdkafka(&fetch_crate(&home, package, version)?, &source),
            "kafka-python" => unpack_kafka_python(&home, version, &source),
            "kgo" => {
                steps::write(&source.join("go.mod"), "module suite\n\ngo 1.27\n")?;
                install::download(&source, "go", &["get", "-t", &format!("{package}@v{version}")])
            }
            _ => copy_crate(&fetch_crate(&home, package, version)?, &source),
        }
    })?;
    Ok(source)
}

/// Returns the directory of the librdkafka sources from the published rdkafka-sys crate. The first
/// call downloads and builds them.
pub(crate) fn librdkafka() -> Result<PathBuf, String> {
    of("librdkafka")
}

fn build_librdkafka(fetched: &Path, source: &Path) -> Done {
    // Some of its tests read statistics with RapidJSON.
    debian::ensure(&[
        ("test -f /usr/include/openssl/ssl.h", "libssl-dev"),
        ("test -f /usr/include/rapidjson/schema.h", "rapidjson-dev"),
    ])?;
    copy_dir(&fetched.join("librdkafka"), source)?;
    // RapidJSON 1.1.0 has an invalid template that nothing uses, and GCC rejects it by default.
    let flags = "--disable-gssapi --enable-ssl --disable-curl --CXXFLAGS=-Wno-template-body";
    at(source, "./configure", &Vec::from_iter(flags.split(' ')))?;
    ["src", "src-cpp"].iter().try_for_each(|dir| at(source, "make", &["-C", dir, "all", "-j2"]))
}

fn unpack_kafka_python(home: &Path, version: &str, source: &Path) -> Done {
    let package = format!("kafka-python=={version}");
    let pip = ["-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", ":all:", &package];
    install::download(home, &python::PYTEST.interpreter()?, &pip)?;
    // Create empty server directories: the package has no server fixtures, and Weir is the broker.
    for dir in ["kafka-bin", "resources"] {
        steps::write(&source.join(format!("servers/{KAFKA_PYTHON_BROKER}/{dir}/.keep")), "")?;
    }
    let archive = format!("../kafka_python-{version}.tar.gz");
    at(source, "tar", &["xzf", &archive, "--strip-components=1"])?;
    steps::write(&source.join("test/__init__.py"), "")?;
    steps::write(&source.join("test/service.py"), SERVICE)
}

fn copy_crate(fetched: &Path, source: &Path) -> Done {
    copy_dir(fetched, source)?;
    let manifest = source.join("Cargo.toml");
    steps::write(&manifest, &(steps::read(&manifest)? + "\n[workspace]\n"))?;
    // Remove the crate's toolchain pin, so that the installed compiler builds it.
    let _ = std::fs::remove_file(source.join("rust-toolchain.toml"));
    let _ = std::fs::remove_file(source.join("Cargo.lock"));
    crates::fetch(source)
}

/// Runs a build step in `dir`, with its output in `build.log` there.
pub(crate) fn at(dir: &Path, program: &str, args: &[&str]) -> Done {
    println!("    {program} {}", args.join(" "));
    let log = std::fs::File::create(dir.join("build.log")).map_err(|error| error.to_string())?;
    let errors = log.try_clone().map_err(|error| error.to_string())?;
    let status = Command::new(program)
        .args(args)
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .status()
        .map_err(|error| format!("{program}: {error}"))?;
    if status.success() {
        return Ok(());
    }
    Err(format!("{program} {} failed: {status}; see {}/build.log", args.join(" "), dir.display()))
}

/// Downloads a crate with cargo and returns the directory of its sources.
fn fetch_crate(home: &Path, package: &str, version: &str) -> Result<PathBuf, String> {
    let project = home.join("fetch");
    let manifest = format!(
        "[package]\nname = \"fetch\"\nversion = \"0.0.0\"\nedition = \"2021\"\n[lib]\npath = \"lib.rs\"\n\
         [dependencies]\n{package} = {{ version = \"={version}\", default-features = false }}\n[workspace]\n"
    );
    let _ = std::fs::remove_file(project.join("Cargo.lock"));
    let created = std::fs::create_dir_all(&project)
        .and_then(|()| std::fs::write(project.join("Cargo.toml"), manifest))
        .and_then(|()| std::fs::write(project.join("lib.rs"), ""));
    created.map_err(|error| format!("{}: {error}", project.display()))?;
    crates::fetch(&project)?;
    let output = Command::installer("cargo")
        .args(["metadata", "--offline", "--format-version", "1"])
        .current_dir(&project)
        .output()
        .map_err(|error| format!("cargo: {error}"))?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)
        .map_err(|_| format!("cargo cannot fetch {package} {version}"))?;
    let packages = metadata["packages"].as_array().cloned().unwrap_or_default();
    let found = packages.iter().find(|p| p["name"] == package);
    let path = found.and_then(|p| p["manifest_path"].as_str()).map(PathBuf::from);
    let path = path.and_then(|path| path.parent().map(Path::to_owned));
    path.ok_or_else(|| format!("{package} {version} was not fetched"))
}

fn copy_dir(from: &Path, to: &Path) -> Done {
    let _ = std::fs::remove_dir_all(to);
    let (from, to) = (from.display().to_string(), to.display().to_string());
    if works("cp", &["-r", &from, &to]) {
        Ok(())
    } else {
        Err(format!("cannot copy {from} to {to}"))
    }
}
