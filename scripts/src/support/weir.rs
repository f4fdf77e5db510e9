//! The settings with which xtask starts a [`Broker`], and the ways in which it ends one.

use crate::support::steps::{Done, program, top};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;
use testkit::Broker;

/// Starts the release build on the data directory `data`, which outlives the broker.
pub(crate) fn start_on(data: &Path, args: &[&str]) -> Result<Broker, String> {
    Ok(Broker::new(program("weir")).log_dirs(data).args(args).try_start()?)
}

/// Starts the program `weir` with empty data under `target/<folder>`, because /tmp may be in memory.
/// It first removes what an interrupted run has left there.
pub(crate) fn start_fresh(weir: &Path, folder: &str, args: &[&str]) -> Result<Broker, String> {
    let parent = top().join("target").join(folder);
    let _ = std::fs::remove_dir_all(&parent);
    Ok(Broker::in_temporary(weir, testkit::temp_dir_in(&parent)).args(args).try_start()?)
}

/// Sends SIGINT, as Ctrl-C does, and requires a successful exit.
pub(crate) fn stop(mut broker: Broker) -> Done {
    broker.process().signal("INT")?;
    let status = broker.process().exit_status()?;
    status.success().then_some(()).ok_or_else(|| format!("weir: {status}\n{}", broker.log()))
}

/// Kills a standalone broker with SIGKILL and restarts it at the same address, `times` times.
pub(crate) fn crash(broker: &mut Broker, times: u32, between: Duration) -> Done {
    if broker.flag("listen").is_none() {
        broker.args.push(format!("--listen={}", broker.address));
    }
    for _ in 0..times {
        broker.kill();
        sleep(Duration::from_secs(1));
        broker.spawn()?;
        broker.wait_until_listening()?;
        sleep(between);
    }
    Ok(())
}
