//! Writes the container image as an OCI archive without a container engine, and tests it.
//!
//! `deploy/image/assemble.sh` supplies the only layer, and the last stage of the Dockerfile
//! supplies the configuration, so the archive and `docker build` describe the same image.

use crate::compat::operations::{LAST_RELEASE, build_release};
use crate::release::licences;
use crate::support::isolation;
use crate::support::steps::{self, Done, top};
use crate::tools::{engines, install, kubernetes, python};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const ASSEMBLE: &str = "deploy/image/assemble.sh";
const PACKAGES_HOME: &str = "target/compat/image";
const PACKED_BYTES_MAX: u64 = 40_000_000;
/// An additional tag of the image. Testcontainers for Node and Python read a tag as a version of
/// Confluent Platform, and choose KRaft mode for this one.
const TESTCONTAINERS_TAG: &str = "8.0.0";
const BENCH_ROUNDS: u32 = 9;
const MEDIA_TYPE: &str = "application/vnd.oci.image";

/// Builds `archive` from the `weir` in `programs`.
pub(crate) fn build(programs: &Path, archive: &Path) -> Done {
    let stage = PathBuf::from(format!("{}.{}", text(archive), std::process::id()));
    let built = write_layout(&programs.join("weir"), &stage).and_then(|()| {
        let content = ["oci-layout", "index.json", "manifest.json", "blobs"];
        let owner = ["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"];
        let line = ["--sort=name", "--mtime=@0", "-C", &text(&stage), "-cf", &text(archive)];
        steps::run("tar", &[&owner[..], &line, &content].concat())
    });
    let _ = std::fs::remove_dir_all(&stage);
    built?;
    let bytes = size(archive)?;
    println!("    the image has {:.1} MB packed", bytes as f64 / 1e6);
    if bytes > PACKED_BYTES_MAX {
        let _ = std::fs::remove_file(archive);
        return Err(format!("the image exceeds {} MB packed", PACKED_BYTES_MAX / 1_000_000));
    }
    Ok(())
}

/// Whether this machine can supply the packages of the image.
pub(crate) fn has_debian_packages() -> bool {
    steps::works("apt-get", &["--version"])
}

/// Downloads the current versions of the Debian packages that the image contains.
pub(crate) fn download_packages() -> Done {
    if !has_debian_packages() {
        return Ok(());
    }
    let run = std::process::id().to_string();
    let (script, dir) = (text(&top().join(ASSEMBLE)), text(&packages()));
    // Use the process ID as the installed version, so that each xtask run downloads once.
    install::once(&top().join(PACKAGES_HOME), &run, || {
        let _ = std::fs::remove_dir_all(&dir);
        install::download(&top(), &script, &["--download", &dir])
    })
}

fn packages() -> PathBuf {
    top().join(PACKAGES_HOME).join("packages")
}

/// The licences of the crates in the image's `weir`.
pub(crate) fn third_party_licences() -> Result<String, String> {
    licences::of_programs(&["weir"], &steps::output("rustc", &["--print", "host-tuple"])?)
}

fn write_layout(weir: &Path, stage: &Path) -> Done {
    let (licences, layer) = (stage.join("licences"), stage.join("layer.tar"));
    steps::write(&licences, &third_party_licences()?)?;
    if !isolation::is_entered() {
        download_packages()?;
    }
    let paths = [weir, &licences, &layer, &packages()].map(text);
    steps::run(&text(&top().join(ASSEMBLE)), &paths.each_ref().map(String::as_str))?;
    let unpacked_digest = format!("sha256:{}", sha256(&layer)?);
    steps::run("gzip", &["--no-name", &text(&layer)])?;
    let layer = add_blob(stage, &stage.join("layer.tar.gz"), "layer.v1.tar+gzip")?;

    let version = steps::output(&text(weir), &["--version"])?.replace(['(', ')'], "");
    let [_, version, commit] = version.split(' ').collect::<Vec<_>>()[..] else {
        return Err(format!("{version:?} does not name a version and a commit"));
    };
    let mut settings = configuration(&steps::read(&top().join("deploy/image/Dockerfile"))?)?;
    settings["Labels"]["org.opencontainers.image.version"] = json!(version);
    settings["Labels"]["org.opencontainers.image.revision"] = json!(commit);
    let architecture = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch", "arm");
    let rootfs = json!({"type": "layers", "diff_ids": [unpacked_digest]});
    let config =
        json!({"architecture": architecture, "os": "linux", "config": settings, "rootfs": rootfs});
    let config = add_json(stage, &config, "config.v1+json")?;
    let kind = format!("{MEDIA_TYPE}.manifest.v1+json");
    let manifest =
        json!({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": [layer]});
    let mut manifest = add_json(stage, &manifest, "manifest.v1+json")?;
    manifest["platform"] = json!({"architecture": architecture, "os": "linux"});

    let tags = [version, TESTCONTAINERS_TAG];
    let named = tags.map(|tag| {
        let mut named = manifest.clone();
        named["annotations"] = json!({
            "io.containerd.image.name": format!("docker.io/library/weir:{tag}"),
            "org.opencontainers.image.ref.name": tag,
        });
        named
    });
    let kind = format!("{MEDIA_TYPE}.index.v1+json");
    let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": named});
    // Docker's classic image store reads manifest.json instead of index.json.
    let names = tags.map(|tag| format!("weir:{tag}"));
    let classic =
        json!([{"Config": blob_path(&config), "RepoTags": names, "Layers": [blob_path(&layer)]}]);
    steps::write(&stage.join("index.json"), &index.to_string())?;
    steps::write(&stage.join("manifest.json"), &classic.to_string())?;
    steps::write(&stage.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

pub(crate) fn sha256(file: &Path) -> Result<String, String> {
    let line = steps::output("sha256sum", &[&text(file)])?;
    Ok(line.trim_start_matches('\\').split(' ').next().unwrap_or_default().to_owned())
}

fn size(file: &Path) -> Result<u64, String> {
    file.metadata().map(|data| data.len()).map_err(|error| format!("{}: {error}", text(file)))
}

fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

/// Moves `file` into `blobs/sha256/` of the OCI layout in `stage`, named by its digest, and returns
/// its OCI descriptor.
fn add_blob(stage: &Path, file: &Path, kind: &str) -> Result<Value, String> {
    let (kind, digest) = (format!("{MEDIA_TYPE}.{kind}"), format!("sha256:{}", sha256(file)?));
    let descriptor = json!({"mediaType": kind, "digest": digest, "size": size(file)?});
    std::fs::create_dir_all(stage.join("blobs/sha256"))
        .and_then(|()| std::fs::rename(file, stage.join(blob_path(&descriptor))))
        .map_err(|error| format!("{}: {error}", text(file)))?;
    Ok(descriptor)
}

fn add_json(stage: &Path, content: &Value, kind: &str) -> Result<Value, String> {
    let file = stage.join("blob.json");
    steps::write(&file, &content.to_string())?;
    add_blob(stage, &file, kind)
}

/// Translates the last stage of a Dockerfile into the `config` object of an OCI image. An
/// unsupported instruction is an error.
fn configuration(dockerfile: &str) -> Result<Value, String> {
    let stage = dockerfile.split_once("\nFROM scratch\n").ok_or("no stage starts from scratch")?.1;
    let stage = stage.replace("\\\n", " ");
    let (mut config, mut variables) = (json!({}), Vec::new());
    for line in stage.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let unknown = || format!("the OCI archive cannot follow this Dockerfile line: {line}");
        let (instruction, rest) = line.split_once(' ').ok_or_else(unknown)?;
        let words = rest.split_whitespace();
        match instruction {
            "COPY" if rest == "--from=build /image/ /" => {}
            "ENV" => variables.extend(words),
            "USER" => config["User"] = json!(rest),
            "WORKDIR" => config["WorkingDir"] = json!(rest),
            "VOLUME" => words.for_each(|path| config["Volumes"][path] = json!({})),
            "EXPOSE" => words.for_each(|n| config["ExposedPorts"][format!("{n}/tcp")] = json!({})),
            "CMD" => config["Cmd"] = serde_json::from_str(rest).map_err(|_| unknown())?,
            "HEALTHCHECK" => config["Healthcheck"] = health_check(rest).ok_or_else(unknown)?,
            "LABEL" => {
                let (name, value) = rest.split_once('=').ok_or_else(unknown)?;
                config["Labels"][name] = json!(value.trim_matches('"'));
            }
            _ => return Err(unknown()),
        }
    }
    config["Env"] = json!(variables);
    Ok(config)
}

fn health_check(instruction: &str) -> Option<Value> {
    let (options, command) = instruction.split_once("CMD ")?;
    let command: Vec<&str> = serde_json::from_str(command).ok()?;
    let test = [&["CMD"], &command[..]].concat();
    let mut check = json!({"Test": test});
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=')?;
        let nanoseconds = || Some(value.strip_suffix('s')?.parse::<u64>().ok()? * 1_000_000_000);
        let (field, number) = match name {
            "--interval" => ("Interval", nanoseconds()?),
            "--timeout" => ("Timeout", nanoseconds()?),
            "--start-period" => ("StartPeriod", nanoseconds()?),
            "--retries" => ("Retries", value.parse().ok()?),
            _ => return None,
        };
        check[field] = json!(number);
    }
    Some(check)
}

/// Runs the scenarios whose names contain `only`, on an image of `programs` or of a debug build.
pub(crate) fn test(only: &str, programs: Option<&Path>) -> Done {
    let build = || steps::build_programs(&["weir", "loadgen"]).map(|()| "debug");
    run_script(&["images.py", only], programs, engines::variables, build)
}

/// Runs the Helm chart's scenarios whose names contain `only` on a Kubernetes cluster.
pub(crate) fn test_on_kubernetes(only: &str) -> Done {
    let build = || {
        build_release(LAST_RELEASE)?;
        steps::build_programs(&["weir", "loadgen"]).map(|()| "debug")
    };
    run_script(&["kubernetes.py", only], None, kubernetes::variables, build)
}

/// Reports the time to ready and the idle memory of an image of `programs` or of a release build.
pub(crate) fn bench(programs: Option<&Path>) -> Done {
    let build = || steps::build_released().map(|()| "release");
    run_script(
        &["container_benchmark.py", &BENCH_ROUNDS.to_string()],
        programs,
        engines::variables,
        build,
    )
}

/// Builds a container image of `programs`, and runs a Python test script on it. Without `programs`,
/// `build_profile` builds the binaries and returns the name of their directory in `target`.
fn run_script(
    [script, argument]: &[&str; 2],
    programs: Option<&Path>,
    find_tools: fn() -> Result<Vec<(&'static str, PathBuf)>, String>,
    build_profile: impl Fn() -> Result<&'static str, String>,
) -> Done {
    let tools = match steps::output("id", &["-u"])? == "0" && has_debian_packages() {
        true => python::CLIENTS.interpreter().and_then(|python| Ok((python, find_tools()?))),
        false => Err("containers need root, and the image needs Debian's packages".to_owned()),
    };
    let (python, variables) = match tools {
        Ok(tools) => tools,
        Err(why) => return steps::skip_all(&format!("{script}: {why}")),
    };
    let programs = match programs {
        Some(dir) => dir.to_owned(),
        None => steps::target_dir()?.join(build_profile()?),
    };
    let archive = top().join(format!("target/tmp/image-{}.tar", std::process::id()));
    let (script, weir) =
        (format!("engine/testing/system/operations/{script}"), programs.join("weir"));
    let weed = crate::compat::tiered::seaweedfs().ok().filter(|_| script.ends_with("images.py"));
    let mut env = vec![("WEIR_IMAGE", &*archive), ("WEIR", &*weir)];
    env.extend(variables.iter().map(|(name, value)| (*name, value.as_path())));
    env.extend(weed.as_deref().map(|weed| ("WEED", weed)));
    let done = build(&programs, &archive)
        .and_then(|()| steps::run_with_env(&python, &["-B", &script, argument], &env));
    let _ = std::fs::remove_file(&archive);
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oci_config_takes_user_command_ports_and_health_check_from_the_dockerfile() {
        let config = configuration(include_str!("../../../deploy/image/Dockerfile")).unwrap();
        assert_eq!(config["User"], "1000");
        assert_eq!(config["Cmd"], json!(["/etc/kafka/docker/run"]));
        assert_eq!(config["ExposedPorts"], json!({"9092/tcp": {}, "9404/tcp": {}}));
        assert_eq!(config["Healthcheck"]["Test"], json!(["CMD", "/usr/lib/weir/healthcheck"]));
        assert_eq!(config["Healthcheck"]["Timeout"], 5_000_000_000_u64);
    }

    #[test]
    fn dockerfile_line_that_cannot_be_translated_to_oci_config_is_an_error() {
        for line in ["ENTRYPOINT [\"a\"]", "COPY a b", "CMD a", "HEALTHCHECK --x=1s CMD [\"a\"]"] {
            let refusal = configuration(&format!("\nFROM scratch\n{line}\n")).unwrap_err();
            assert!(refusal.ends_with(line), "{refusal}");
        }
    }
}
