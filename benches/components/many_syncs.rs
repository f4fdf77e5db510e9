//! Benchmarks a small durable append to each of many partitions at once.

use benches::{batch, log_dir, partition, scratch};
use criterion::{Criterion, SamplingMode};
use model::{LeaderEpoch, LogSettings, RecordBatch};
use runtime::notify::Notify;
use runtime::{Io, Runtime};
use std::cell::Cell;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use storage::{Log, TailCache};

/// Their files stay well within the usual limit of 1,024 open files.
const PARTITIONS: usize = 256;

/// Appends one small batch to every log and waits until all are durable.
async fn sync_all(logs: &[Rc<Log>], bytes: &[u8]) {
    let view = RecordBatch::validate_produced(bytes, 1 << 20).expect("a good batch");
    let left = Rc::new(Cell::new(logs.len()));
    let done = Rc::new(Notify::default());
    for log in logs {
        log.append(view, log.log_end(), LeaderEpoch(1)).expect("append");
        let (log, left, done) = (Rc::clone(log), Rc::clone(&left), Rc::clone(&done));
        runtime::spawn(async move {
            let flushed = log.flush(true).await.expect("flush");
            assert_eq!(flushed.durable, log.log_end());
            left.set(left.get() - 1);
            if left.get() == 0 {
                done.notify();
            }
        });
    }
    done.until(|| (left.get() == 0).then_some(())).await;
}

fn in_logs(dir: &Path, with_journal: bool) -> Box<dyn FnMut(&[u8])> {
    let runtime = Runtime::new(Io::Host).expect("a runtime");
    let logs = runtime.block_on(async {
        let home = log_dir(dir, with_journal, &TailCache::new(PARTITIONS * 256 * 1024)).await;
        let create = |n| Log::create(&home, partition(n), LogSettings::default()).expect("a log");
        (0..PARTITIONS).map(create).collect::<Vec<_>>()
    });
    let logs = logs.expect("the runtime runs");
    Box::new(move |bytes| {
        runtime.block_on(sync_all(&logs, bytes)).expect("the runtime runs");
        let end = logs[0].log_end();
        assert!(end.0 > 0 && logs.iter().all(|log| log.log_end() == end));
    })
}

/// The baseline: writes and fdatasyncs each file in turn.
fn in_plain_files(dir: &Path) -> Box<dyn FnMut(&[u8])> {
    let create =
        |number: usize| std::fs::File::create(dir.join(number.to_string())).expect("a file");
    let (files, mut position): (Vec<_>, u64) = ((0..PARTITIONS).map(create).collect(), 0);
    Box::new(move |bytes| {
        for file in &files {
            file.write_all_at(bytes, position).expect("written");
            file.sync_data().expect("synced");
        }
        position += bytes.len() as u64;
        assert!(files[0].metadata().is_ok_and(|found| found.len() == position));
    })
}

pub(crate) fn many_syncs(c: &mut Criterion) {
    let ways: [(&str, fn(&Path) -> Box<dyn FnMut(&[u8])>); 3] = [
        ("the journal", |dir| in_logs(dir, true)),
        ("all segments at once", |dir| in_logs(dir, false)),
        ("plain files in turn", in_plain_files),
    ];
    let bytes = batch(1, 200);
    let mut group = c.benchmark_group(format!("fsync of {PARTITIONS} partitions"));
    group.sampling_mode(SamplingMode::Flat);
    for (name, open) in ways {
        let (dir, mut append) = (scratch(), None);
        group.bench_function(name, |b| {
            let append = append.get_or_insert_with(|| {
                let mut append = open(dir.path());
                // The first round creates the files, so it is not measured.
                append(&bytes);
                append
            });
            b.iter(|| append(&bytes));
        });
    }
    group.finish();
}
