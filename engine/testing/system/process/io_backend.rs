//! Tests of the choice between io_uring and epoll (`weir.io`): the fallback to epoll, the startup
//! failure if io_uring is required but denied, and what the log and the metrics report.

use crate::common::{BrokerExt, WEIR, batch, fetch_all, refusal, serve, temporary};
use testkit::seccomp::Filter;
use testkit::{Broker, Command, unavailable};

/// Produces to four partitions, which are on both shards, and reads one of them back.
fn produces_and_fetches(broker: &Broker, batches_before: usize) {
    let (mut client, bytes) = (broker.client(), batch(3, 500));
    client.try_create("t", 4);
    let frame =
        client.produce_frame("t", -1, &[0, 1, 2, 3].map(|partition| (partition, &bytes[..])));
    client.send(&frame);
    assert!(client.read_produce_response().unwrap().iter().all(|(_, error, _)| *error == 0));
    (0..4).for_each(|at| assert_eq!(fetch_all(&mut client, at, 0).0.len(), batches_before + 1));
}

#[test]
fn auto_io_falls_back_to_epoll_under_every_seccomp_filter_and_logs_the_cause_once() {
    for filter in Filter::ALL {
        let data = temporary();
        let command = serve(data.path(), &["--weir.shards", "2"]);
        let mut broker = filter.apply_to(|| command.start());
        produces_and_fetches(&broker, 0);
        assert!(broker.metrics().contains(",io=\"epoll\"} 1"), "{filter:?}");
        let log = broker.stop();
        let causes: Vec<&str> = log.lines().filter(|line| line.contains("because")).collect();
        assert!(causes.len() == 1 && log.contains("io=epoll"), "{filter:?}: {log}");
        let sysctl = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
        if sysctl.is_ok_and(|value| value.trim() == "0") {
            assert!(causes[0].contains("a seccomp filter denies io_uring"), "{filter:?}: {log}");
        }
    }
}

#[test]
fn startup_fails_if_io_uring_is_required_but_seccomp_denies_it() {
    for filter in Filter::ALL {
        let top = temporary();
        let data = top.path().join("data");
        let line = filter.apply_to(|| refusal(serve(&data, &["--weir.io", "uring"]), &data));
        assert!(line.contains("weir.io=uring") && line.contains("weir.io=auto"), "{line}");
    }
}

#[test]
#[ignore = "needs io_uring: cargo xtask check"]
fn records_survive_kill_9_and_a_restart_that_switches_between_io_uring_and_epoll() {
    if let Err(why) = runtime::check_uring() {
        unavailable(why);
    }
    let data = temporary();
    for (round, (choice, name)) in
        [("uring", "io_uring"), ("epoll", "epoll"), ("auto", "io_uring")].into_iter().enumerate()
    {
        let broker = serve(data.path(), &["--weir.io", choice]).start();
        produces_and_fetches(&broker, round);
        assert!(broker.metrics().contains(&format!(",io=\"{name}\"}} 1")), "{choice}");
    }
}

#[test]
fn admin_commands_and_tools_work_when_seccomp_kills_processes_that_use_io_uring() {
    Filter::Systemd.apply_to(|| {
        let data = temporary();
        let mut broker = serve(data.path(), &["--weir.io", "epoll"]).start();
        let weir = |args: &[&str]| {
            let output = Command::new(WEIR).args(args).output().unwrap();
            assert!(output.status.success() && output.stderr.is_empty(), "{args:?}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        weir(&["topic", "create", "orders", "-b", &broker.address]);
        assert!(weir(&["topic", "list", "-b", &broker.address]).contains("orders"));
        assert!(!broker.stop().contains("because"), "an explicit choice is no fallback");
        weir(&["inspect", data.path().join("superblock.0").to_str().unwrap()]);
        weir(&["repair", data.path().to_str().unwrap()]);
    });
}

#[test]
#[ignore = "needs git and a checkout: cargo xtask check"]
fn version_flag_prints_the_package_version_and_the_git_commit() {
    let printed = Command::new(WEIR).arg("--version").output().unwrap().stdout;
    let git = Command::new("git").args(["--git-dir=../../.git", "rev-parse", "HEAD"]).output();
    let Some(git) = git.ok().filter(|git| git.status.success()) else {
        unavailable("this is no git checkout");
    };
    let commit = String::from_utf8_lossy(&git.stdout[..7]);
    let expected = format!("weir {} ({commit})\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8_lossy(&printed), expected);
}
