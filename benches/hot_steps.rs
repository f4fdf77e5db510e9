//! Benchmarks each step of a record's hot path.

mod serve;

use criterion::Criterion;
use std::time::Duration;

fn main() -> Result<(), String> {
    if std::env::args().nth(1).is_some_and(|word| word == benches::hot::BROKER_FLAG) {
        runtime::process::die_with_parent();
        return serve::main();
    }
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_secs(1))
        .measurement_time(Duration::from_secs(2))
        .sample_size(30)
        .configure_from_args();
    for (name, mut setup) in benches::hot::steps() {
        let (group, function) = name.split_once('/').expect("a step is in a group");
        let mut step = None;
        criterion.benchmark_group(group).bench_function(function, |bencher| {
            let step = step.get_or_insert_with(&mut setup);
            bencher.iter(|| assert_ne!(step(), 0, "{name} did its work"));
        });
    }
    criterion.final_summary();
    Ok(())
}
