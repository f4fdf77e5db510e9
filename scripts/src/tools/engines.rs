//! Container engines, and the programs and libraries that drive them in the tests of the image.

use crate::support::kafka;
use crate::support::steps::{top, works};
use crate::tools::install::{Tool, tool};
use crate::tools::{conda, debian, go, node, python};
use std::path::PathBuf;

const ENGINES: [(&str, &str); 5] = [
    ("command -v dockerd", "docker.io"),
    ("command -v podman", "podman"),
    ("command -v runc", "runc"),
    ("command -v iptables", "iptables"),
    ("test -x /usr/lib/podman/aardvark-dns", "netavark aardvark-dns"),
];
/// Only the tests of `deploy/image/publish.sh` need these packages.
const REGISTRY: [(&str, &str); 3] = [
    ("command -v docker-registry", "docker-registry"),
    ("command -v skopeo", "skopeo"),
    ("command -v jq", "jq"),
];
const PROGRAMS: [(&str, &str); 2] =
    [("docker-compose", "docker-compose=5.5.1"), ("helm", "kubernetes-helm=4.2.0")];
/// The variable by which the tests find each Testcontainers library, and its installer.
const TESTCONTAINERS: [(&str, fn() -> Result<PathBuf, String>); 4] = [
    ("TESTCONTAINERS_FOR_PYTHON", || python::TESTCONTAINERS.interpreter().map(PathBuf::from)),
    ("TESTCONTAINERS_FOR_NODE", || node::modules_of("testcontainers-node")),
    ("TESTCONTAINERS_FOR_JAVA", || {
        let module = ("org.testcontainers", "testcontainers-kafka", "2.0.5", "");
        kafka::fetch(&top().join("target/compat/testcontainers-java"), &[module])
    }),
    ("TESTCONTAINERS_FOR_GO", go_driver),
];

pub(crate) fn tools() -> Vec<Tool> {
    let programs = PROGRAMS.map(|(name, package)| tool(move || conda::program(name, package)));
    let libraries = TESTCONTAINERS.map(|(_, install)| tool(install));
    let packages = [tool(|| debian::in_ci(&ENGINES)), tool(|| debian::in_ci(&REGISTRY))];
    programs.into_iter().chain(libraries).chain(packages).collect()
}

/// The variables with which the tests find their tools.
///
/// # Errors
/// An engine, Compose or Helm is missing. A missing library only skips its own tests.
pub(crate) fn variables() -> Result<Vec<(&'static str, PathBuf)>, String> {
    if let Some((_, name)) = ENGINES.iter().find(|(probe, _)| !works("sh", &["-c", probe])) {
        return Err(format!("install Debian's {name}"));
    }
    let mut path: Vec<PathBuf> =
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
    for (name, package) in PROGRAMS {
        path.extend(conda::program(name, package)?.parent().map(PathBuf::from));
    }
    let path = std::env::join_paths(path).map_err(|error| format!("PATH: {error}"))?;
    let libraries = TESTCONTAINERS.iter().filter_map(|(name, find)| Some((*name, find().ok()?)));
    Ok(libraries.chain([("PATH", path.into())]).collect())
}

/// Lints and builds the Go program that starts the image with Testcontainers.
fn go_driver() -> Result<PathBuf, String> {
    let dir = "engine/testing/system/operations/testcontainers_drivers";
    go::program("testcontainers-go", dir, "driver")
}
