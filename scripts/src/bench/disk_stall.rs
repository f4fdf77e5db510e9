//! Measures producers and consumers while the file system is repeatedly frozen for half a second.

use crate::bench::measure::{WEIR_ARGS, loadgen_result, number, with_server};
use crate::support::steps::{Done, program, top, works};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use testkit::Command;

const LOAD: &str = "--rate 100k --partitions 12 --warmup 2s --duration 20s";
const ONE_PARTITION: &str =
    "--rate 2k --partitions 1 --acks all --consumers 0 --keep-topic --warmup 2s --duration 15s";
const STALL: Duration = Duration::from_millis(500);
const BETWEEN: Duration = Duration::from_millis(4_500);
/// The size of the disk image, which holds the data of one run and the journals.
const DISK_BYTES: u64 = 6 << 30;

/// The broker arguments and the acks value of each run.
const ROWS: [(&[&str], &str); 3] =
    [(&[], "1"), (&["--weir.tail.shared", "none"], "1"), (&[], "all")];

pub(crate) fn run() -> Done {
    println!(
        "{LOAD}; each {} ms the disk stalls for {} ms",
        BETWEEN.as_millis(),
        STALL.as_millis()
    );
    println!("  produce p50, p99, p99.9 ms; end-to-end p50, p99, p99.9 ms");
    for (settings, acks) in ROWS {
        let message = while_stalling(|disk| measured(disk, settings, acks))?;
        println!("  {message}  acks={acks} {}", settings.join(" "));
    }
    while_stalling(measure_two_directories)?;
    killed(&Disk::mounted()?)
}

fn while_stalling<T>(body: impl FnOnce(&Disk) -> Result<T, String>) -> Result<T, String> {
    let (disk, is_over) = (Disk::mounted()?, AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| disk.stall_until(&is_over));
        let done = body(&disk);
        is_over.store(true, Ordering::SeqCst);
        done
    })
}

/// Measures one shard with two log directories, each with one partition, while one directory
/// stalls.
fn measure_two_directories(disk: &Disk) -> Done {
    let (weir, dirs) = (program("weir"), [disk.dir.join("data"), top().join("target/bench/data")]);
    let both = format!("--log.dirs={},{}", dirs[0].display(), dirs[1].display());
    let args = [&WEIR_ARGS[..], &["--weir.shards=1", &both]].concat();
    with_server(&weir, "bench", &args, |address, pid, home| {
        let count =
            |dir: &Path| std::fs::read_dir(dir.join("partitions")).map_or(0, Iterator::count);
        let mut topics = [None, None];
        for topic in (0..64).map(|number| format!("t{number}")) {
            let before = count(&dirs[0]);
            if topics.contains(&None)
                && works(&weir.to_string_lossy(), &["topic", "create", &topic, "-b", address])
            {
                topics[usize::from(count(&dirs[0]) == before)] = Some(topic);
            }
        }
        let p99_ms = |topic: &Option<String>| {
            let topic = topic.as_ref().ok_or("a directory got no partition")?;
            let load = format!("{ONE_PARTITION} --topic {topic}");
            number(
                &loadgen_result(&load, address, pid, &home.join(topic))?,
                "/latency/produce/p99_ms",
            )
        };
        let (other, stalled) = std::thread::scope(|scope| {
            let stalled = scope.spawn(|| p99_ms(&topics[0]));
            (p99_ms(&topics[1]), stalled.join().expect("the load thread does not panic"))
        });
        println!("two directories of one shard, each with {ONE_PARTITION}");
        println!(
            "figure: produce p99 {:.1} ms on the disk that stalls, {:.1} ms on the other",
            stalled?, other?
        );
        Ok(())
    })
}

/// Kills the broker during a stall, while acks=1 is acknowledged from the tail cache, and checks
/// that no record is lost.
fn killed(disk: &Disk) -> Done {
    let (output, dir) = (top().join("target/bench/killed"), disk.dir.display());
    let stall = format!(
        "exec@1500ms=fsfreeze --freeze {dir}; (sleep 0.6; fsfreeze --unfreeze {dir}) >/dev/null 2>&1 &"
    );
    let status = Command::new(program("loadgen"))
        .args("--rate 100k --partitions 12 --acks 1 --warmup 0s --duration 6s --quiet".split(' '))
        .args([
            "--fault",
            &stall,
            "--fault",
            "kill@1850ms",
            "--data-dir",
            &format!("{dir}/data"),
            "--output",
        ])
        .arg(&output)
        .stdout(Stdio::null())
        .status();
    let result = std::fs::read_to_string(output.join("result.json"));
    let lost = number(
        &result.map_err(|_| format!("loadgen left no result: {status:?}"))?,
        "/verification/lost",
    )?;
    println!("figure: kill -9 in the middle of a stall, acks=1: {lost} records lost");
    if lost > 0.0 { Err("acknowledged records are lost".to_owned()) } else { Ok(()) }
}

fn measured(disk: &Disk, settings: &[&str], acks: &str) -> Result<String, String> {
    let mut message = String::new();
    let data = disk.dir.join("data");
    let data = ["--data-dir", data.to_str().ok_or("the checkout's name is no text")?];
    let args = [&WEIR_ARGS[..], settings, &data].concat();
    with_server(&program("weir"), "bench", &args, |address, pid, home| {
        let load = format!("{LOAD} --acks {acks}");
        let result = loadgen_result(&load, address, pid, &home.join("result"))?;
        for latency in ["produce", "end_to_end"] {
            for percentile in ["p50_ms", "p99_ms", "p99.9_ms"] {
                let value = number(&result, &format!("/latency/{latency}/{percentile}"))?;
                message.push_str(&format!(" {value:8.2}"));
            }
        }
        Ok(())
    })?;
    Ok(message)
}

/// A loop-mounted ext4 image that can be frozen. It is unmounted and deleted on drop.
struct Disk {
    dir: std::path::PathBuf,
}

impl Disk {
    fn mounted() -> Result<Self, String> {
        let (image, dir) = (top().join("target/stall.img"), top().join("target/stall"));
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let _ = std::fs::remove_file(&image);
        let file = std::fs::File::create(&image).and_then(|file| file.set_len(DISK_BYTES));
        file.and_then(|()| std::fs::create_dir_all(&dir)).map_err(|error| error.to_string())?;
        let created = works("mkfs.ext4", &["-q", &text(&image)])
            && works("mount", &["-o", "loop", &text(&image), &text(&dir)]);
        // Without direct I/O, the loop device copies each byte into the page cache again and cannot
        // keep up with the load.
        works("sh", &["-c", "losetup --direct-io=on $(findmnt -no SOURCE \"$0\")", &text(&dir)]);
        if created {
            Ok(Self { dir })
        } else {
            Err("no loop device can be mounted: be root".into())
        }
    }

    fn freeze(&self, option: &str) {
        let _ = Command::new("fsfreeze").arg(option).arg(&self.dir).status();
    }

    fn stall_until(&self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::SeqCst) {
            std::thread::sleep(BETWEEN);
            self.freeze("--freeze");
            std::thread::sleep(STALL);
            self.freeze("--unfreeze");
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.dir).status();
        let _ = std::fs::remove_file(top().join("target/stall.img"));
    }
}
