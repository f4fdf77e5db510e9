//! Downloads Apache Kafka from Maven Central and runs its broker and tools.

use crate::support::server_process::{PARTITIONS, empty_home, require_listener, spawn};
use crate::support::steps::{self, Done, top};
use crate::tools::install;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::Command;
use testkit::free_address;

/// The Kafka version whose responses Weir's are compared with.
pub(crate) const VERSION: &str = "4.1.0";
/// The newest Kafka version, against which Weir is benchmarked.
pub(crate) const NEWEST: &str = "4.4.0";
/// The newest Kafka version that runs with ZooKeeper.
pub(crate) const LAST_WITH_ZOOKEEPER: &str = "3.9.2";
/// The JVM flags of Kafka's start script.
pub(crate) const JVM_FLAGS: &str = "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
    -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true";

/// Returns the directory of the jars of `VERSION`. The first call downloads them.
///
/// # Errors
/// Java or Maven is missing, or the download fails, as the message explains.
pub(crate) fn libs() -> Result<PathBuf, String> {
    libs_of(VERSION)
}

/// Returns the directory of the jars of this Apache Kafka version. The first call downloads them.
///
/// # Errors
/// Java or Maven is missing, or the download fails.
pub(crate) fn libs_of(version: &str) -> Result<PathBuf, String> {
    let home = top().join("target/compat/apache-kafka").join(version);
    let own =
        ["kafka_2.13", "kafka-tools"].map(|artifact| ("org.apache.kafka", artifact, version, ""));
    fetch(&home, &own)
}

/// A Maven artifact: its group, name, version and classifier, which may be empty.
type Artifact<'a> = (&'a str, &'a str, &'a str, &'a str);

/// Downloads artifacts and their dependencies once, and returns the directory of the jars.
///
/// # Errors
/// As `libs`.
pub(crate) fn fetch(home: &Path, wanted: &[Artifact<'_>]) -> Result<PathBuf, String> {
    let libs = home.join("libs");
    install::once(home, &format!("{wanted:?}"), || download(home, wanted, &libs))?;
    Ok(libs)
}

fn download(home: &Path, wanted: &[Artifact<'_>], libs: &Path) -> Done {
    for (program, flag) in [("java", "-version"), ("mvn", "--version")] {
        if !steps::works(program, &[flag]) {
            return Err(format!("Apache Kafka needs {program}, and there is none; install it"));
        }
    }
    let dependency = |(group, artifact, version, classifier): &Artifact<'_>| {
        let classifier = match *classifier {
            "" => String::new(),
            classifier => format!("<classifier>{classifier}</classifier>"),
        };
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version>{classifier}</dependency>"
        )
    };
    let manifest = format!(
        "<project xmlns=\"http://maven.apache.org/POM/4.0.0\"><modelVersion>4.0.0</modelVersion>\
         <groupId>peers</groupId><artifactId>peers</artifactId><version>1</version>\
         <packaging>pom</packaging><dependencies>{}</dependencies></project>",
        wanted.iter().map(dependency).collect::<String>()
    );
    steps::write(&home.join("pom.xml"), &manifest)?;
    let file = home.join("pom.xml").display().to_string();
    let to = format!("-DoutputDirectory={}", libs.display());
    install::download(home, "mvn", &["-q", "-B", "-f", &file, "dependency:copy-dependencies", &to])
}

/// Creates in `home` a directory laid out like a Kafka release, with `bin/kafka-run-class.sh`,
/// `bin/kafka-acls.sh` and a `libs` link to the jars.
pub(crate) fn lay_out(home: &Path) -> Result<(), String> {
    let libs = libs()?;
    let bin = home.join("bin");
    let script = bin.join("kafka-run-class.sh");
    let text = format!("#!/bin/sh\nexec java -cp \"$CLASSPATH:{}/*\" \"$@\"\n", libs.display());
    let failed = |error: std::io::Error| format!("{}: {error}", home.display());
    std::fs::create_dir_all(&bin).and_then(|()| std::fs::write(&script, text)).map_err(failed)?;
    let _ = std::fs::remove_file(home.join("libs"));
    std::os::unix::fs::symlink(&libs, home.join("libs")).map_err(failed)?;
    let acls = bin.join("kafka-acls.sh");
    let text = format!(
        "#!/bin/sh\nexec '{}' org.apache.kafka.tools.AclCommand \"$@\"\n",
        script.display()
    );
    std::fs::write(&acls, text).map_err(failed)?;
    steps::make_executable(&acls)?;
    steps::make_executable(&script)
}

/// Starts a fresh single-node Apache Kafka with the JVM flags of its start script, and runs `body`.
pub(crate) fn with_broker(
    libs: &Path,
    settings: &str,
    body: impl FnOnce(&str, u32, &Path) -> Done,
) -> Done {
    with_broker_of(libs, settings, &[], body)
}

/// Like `with_broker`, with additional flags for formatting the log directory.
pub(crate) fn with_broker_of(
    libs: &Path,
    settings: &str,
    format: &[&str],
    body: impl FnOnce(&str, u32, &Path) -> Done,
) -> Done {
    let home = empty_home()?;
    let [listen, controller] = [free_address(), free_address()];
    let properties = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{controller}\n\
         listeners=PLAINTEXT://{listen},CONTROLLER://{controller}\n\
         advertised.listeners=PLAINTEXT://{listen}\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         log.dirs={}\nnum.partitions={PARTITIONS}\noffsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         group.initial.rebalance.delay.ms=0\n{settings}",
        home.join("data").display()
    );
    // Settings that define their own listeners refer to these two addresses by placeholder.
    let properties = properties.replace("$LISTEN", &listen).replace("$CONTROLLER", &controller);
    let file = home.join("server.properties");
    std::fs::write(&file, properties).map_err(|error| error.to_string())?;
    let server = spawn(&mut formatted_broker(libs, &file, format)?, &home)?;
    require_listener(&listen, &home)?;
    // After a failure, the directory with the log remains.
    body(&listen, server.id(), &home)?;
    drop(server);
    let _ = std::fs::remove_dir_all(home);
    Ok(())
}

/// Formats the log directory of a properties file with the flags in `format`. Returns the command
/// that starts the broker, with the JVM flags of Kafka's start script.
pub(crate) fn formatted_broker(
    libs: &Path,
    file: &Path,
    format: &[&str],
) -> Result<Command, String> {
    formatted_broker_in(&|| Command::new("java"), libs, file, format)
}

/// As [`formatted_broker`], with a function that returns the command of a JVM.
pub(crate) fn formatted_broker_in(
    java: &dyn Fn() -> Command,
    libs: &Path,
    file: &Path,
    format: &[&str],
) -> Result<Command, String> {
    let classes = format!("{}/*", libs.display());
    let formatted = java()
        .args(["-cp", &classes, "kafka.tools.StorageTool", "format", "-t"])
        .arg("MkU3OEVBNTcwNTJENDM2Qg")
        .args(format)
        .arg("-c")
        .arg(file)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    if !formatted.is_ok_and(|status| status.success()) {
        return Err(format!("Apache Kafka cannot format the directory of {}", file.display()));
    }
    let mut server = java();
    server.args(JVM_FLAGS.split(' ')).args(["-cp", &classes, "kafka.Kafka"]).arg(file);
    Ok(server)
}
