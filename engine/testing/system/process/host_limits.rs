//! The broker under the limits of its host: CPUs, threads, open files, volumes and permissions.

use crate::common::{BrokerExt, Mounted, batch, fetch_all, refusal, require, serve, temporary};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use testkit::{Broker, Command, unavailable};

fn is_root() -> bool {
    runtime::volume::user_id() == 0
}

/// The name and the allowed CPUs of each thread of a process.
fn affinities(pid: u32) -> Vec<(String, String)> {
    let of = |task: std::fs::DirEntry| {
        let status = std::fs::read_to_string(task.path().join("status")).ok()?;
        let field =
            |name| Some(status.lines().find_map(|l| l.strip_prefix(name))?.trim().to_owned());
        field("Name:").zip(field("Cpus_allowed_list:"))
    };
    std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().filter_map(of).collect()
}

#[test]
#[ignore = "needs two CPUs: cargo xtask check"]
fn with_fewer_shards_than_cpus_threads_are_pinned_only_if_pin_threads_is_true() {
    let cpus = runtime::thread::cpus();
    if cpus.len() < 2 {
        unavailable("this machine has one CPU");
    }
    let (_, all) = affinities(std::process::id()).remove(0);
    let mut preferred = cpus[if cpus.len() < 8 { 0 } else { cpus.len().div_ceil(16) }..].to_vec();
    runtime::topology::sort_by_preference(&mut preferred);
    for (setting, of_shard) in [("auto", all.clone()), ("true", preferred[0].to_string())] {
        let data = temporary();
        let args = ["--weir.shards", "1", "--weir.io", "epoll", "--weir.pin.threads", setting];
        let broker = serve(data.path(), &args).start();
        let threads = affinities(broker.pid());
        assert!(threads.iter().any(|(name, _)| name == "weir-file-io"), "{threads:?}");
        for (name, allowed) in &threads {
            assert_eq!(allowed, if name == "weir" { &of_shard } else { &all }, "{setting}: {name}");
        }
    }
}

#[test]
fn startup_fails_with_advice_when_the_open_file_limit_is_too_low_for_the_shards() {
    for io in ["auto", "epoll"] {
        let top = temporary();
        let data = top.path().join("data");
        let broker = serve(&data, &["--weir.shards", "32", "--weir.io", io]).open_files(24);
        let line = refusal(broker, &data);
        assert!(line.contains("ulimit -n") && line.contains("weir.shards"), "{line}");
    }
}

/// A stopped broker that runs as a user without other processes, with that user
/// limited to `limit` threads.
fn with_thread_limit(limit: usize, data: &Path, io: &str) -> Broker {
    // Each broker gets a new user ID, because the previous broker's kernel threads exit late.
    let user = 60_000 + (runtime::random::seed() % 5_000) as u32;
    std::os::unix::fs::chown(data, Some(user), Some(user)).unwrap();
    let ids = [format!("--nproc={limit}"), format!("--reuid={user}"), format!("--regid={user}")];
    let launcher = ["prlimit", &ids[0], "setpriv", &ids[1], &ids[2], "--clear-groups"];
    require(Command::new("prlimit").args(["setpriv", "--version"]));
    serve(data, &["--weir.shards", "2", "--weir.io", io]).launcher(&launcher)
}

#[test]
#[ignore = "needs root, prlimit and setpriv: cargo xtask check"]
fn reaching_the_thread_limit_is_reported_and_takes_no_log_dir_offline() {
    if !is_root() {
        unavailable("only root can start a broker as another user");
    }
    for io in ["auto", "epoll"] {
        for limit in [1, 2, 3] {
            let data = temporary();
            let line = refusal(with_thread_limit(limit, data.path(), io), data.path());
            assert!(line.contains("limit on threads"), "{line}");
        }
        // Two shards, the metrics thread and the logger run, and there are no or too few threads
        // for file I/O.
        for limit in [4, 5] {
            let data = temporary();
            let mut broker = with_thread_limit(limit, data.path(), io).start();
            let (mut client, bytes) = (broker.client(), batch(3, 500));
            client.create("t", 2);
            let frame = client.produce_frame("t", -1, &[(0, &bytes), (1, &bytes)]);
            client.send(&frame);
            assert!(
                client.read_produce_response().unwrap().iter().all(|(_, error, _)| *error == 0)
            );
            assert_eq!(fetch_all(&mut client, 1, 0).0.len(), 1);
            let log = broker.stop();
            assert_eq!(log.matches("limit on threads").count(), 1, "{io}, {limit}: {log}");
            assert!(!log.contains("offline"), "{log}");
        }
    }
}

#[test]
#[ignore = "needs setpriv, if run as root: cargo xtask check"]
fn an_unwritable_log_dir_fails_startup_before_any_other_log_dir_is_changed() {
    let top = temporary();
    let [open, closed] = [("open", 0o777), ("closed", 0o555)].map(|(name, mode)| {
        let dir = top.path().join(name);
        std::fs::create_dir(&dir).unwrap();
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(mode)).unwrap();
        dir
    });
    let as_user = ["setpriv", "--reuid=54321", "--regid=54321", "--clear-groups"];
    let (launcher, user) =
        if is_root() { (&as_user[..], 54_321) } else { (&[][..], runtime::volume::user_id()) };
    if is_root() {
        require(Command::new("setpriv").args(&as_user[1..]).arg("true"));
    }
    for second in [closed.clone(), closed.join("below")] {
        let dirs = format!("{},{}", open.display(), second.display());
        let line = refusal(serve(Path::new(&dirs), &[]).launcher(launcher), &open);
        assert!(line.contains(&format!("cannot be written by user {user}")), "{line}");
    }
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn a_read_only_volume_is_refused_with_advice() {
    let volume = Mounted::tmpfs(64 << 20);
    let remounted = Command::new("mount").args(["-o", "remount,ro"]).arg(volume.0.path()).status();
    assert!(remounted.unwrap().success());
    let line = refusal(serve(volume.0.path(), &[]), volume.0.path());
    assert!(line.contains("read-only") && line.contains("--log.dirs"), "{line}");
}

fn journal_bytes(data: &Path) -> u64 {
    let files = std::fs::read_dir(data.join("journal")).unwrap().flatten();
    files.map(|file| file.metadata().unwrap().blocks() * 512).sum()
}

#[test]
#[ignore = "needs root to mount a tmpfs: cargo xtask check"]
fn journals_default_to_a_tenth_of_the_volume_and_oversized_ones_shrink_on_restart() {
    const VOLUME_BYTES: u64 = 256 << 20;
    let volume = Mounted::tmpfs(VOLUME_BYTES);
    let start = |data: &Path, args: &[&str]| {
        let small = ["--weir.tail.cache.bytes", "4194304"];
        serve(data, &[&small, args].concat()).start()
    };
    let fresh = volume.0.path().join("fresh");
    start(&fresh, &["--weir.shards", "16"]).stop();
    assert!((VOLUME_BYTES / 12..=VOLUME_BYTES / 10).contains(&journal_bytes(&fresh)));
    // Round 0 creates oversized journals, like a release that did not size them to the volume.
    let old = volume.0.path().join("old");
    let bytes = batch(3, 500);
    for round in 0..4 {
        let size = if round == 0 { &["--weir.journal.bytes", "100663296"][..] } else { &[] };
        let broker = start(&old, &[&["--weir.shards", "1"], size].concat());
        let mut client = broker.client();
        client.try_create("t", 1);
        assert_eq!(client.produce("t", -1, &bytes), Some((0, 3 * round)));
        assert_eq!(fetch_all(&mut client, 0, 0).0.len() as i64, round + 1);
    }
    assert!(journal_bytes(&old) <= VOLUME_BYTES / 10, "{}", journal_bytes(&old));
}
