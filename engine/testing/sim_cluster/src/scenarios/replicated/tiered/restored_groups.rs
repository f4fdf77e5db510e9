//! Applications of every kind of group copy an input to an output, and the broker is restored at a
//! random moment, with other defaults. Every restored input record must then have its output, or be
//! read again, and the restored broker's defaults must delete nothing.

use crate::clients::applications::Application;
use crate::clients::leaders::Leaders;
use crate::clients::peer::{Peer, batch_of};
use crate::scenarios::replicated::tiered::cluster::{STORE, settings_for};
use crate::scenarios::replicated::tiered::restored::{read_all, serve};
use crate::scenarios::replicated::tiered::standalone::{BROKER, Standalone};
use crate::shared::PLAIN;
use config::Config;
use restore::{RestoreMode, RestoreOptions, restore};
use std::collections::BTreeSet;
use std::time::Duration;

const OUTPUT: &str = "output";

/// A broker that saves offsets much more often than it uploads a quiet partition.
fn config(dir: &str, retention_ms: &str) -> Config {
    let own = [
        ("node.id", "1"),
        ("listeners", &BROKER.to_string()),
        ("log.dirs", dir),
        ("log.retention.ms", retention_ms),
        ("log.segment.bytes", "100000"),
        ("weir.remote.object.bytes", "100000"),
        ("weir.remote.upload.interval.ms", "3000"),
        ("weir.remote.snapshot.interval.ms", "100"),
        ("weir.tail.cache.bytes", "1048576"),
        ("weir.journal.bytes", "0"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "2"),
        ("share.coordinator.state.topic.num.partitions", "2"),
    ];
    let own = own.map(|(name, value)| (name, value.to_owned()));
    Config::from_pairs(
        settings_for(STORE).into_iter().chain(own).map(|(name, value)| (name.to_owned(), value)),
    )
    .unwrap()
}

/// Has each application read to the end. With `inputs`, the outputs of those are written first, as
/// an application does before it commits.
fn work(site: &mut Standalone, mut all: Vec<Application>, inputs: usize) -> Vec<Application> {
    let mut leaders = Leaders::of_standalone(&site.cluster.run.shared, 1, BROKER);
    site.cluster.run.run_client(async move |_| {
        for _ in 0..inputs {
            let offset =
                leaders.produce(PLAIN, 0, -1, &batch_of(&[0; 40_000], None)).await.unwrap();
            leaders.produce(OUTPUT, 0, -1, &batch_of(&offset.to_be_bytes(), None)).await.unwrap();
        }
        for application in &mut all {
            application.catch_up(&mut leaders).await;
        }
        all
    })
}

/// Returns whether a restored input lacks its output, and whether every group has kept some progress.
fn simulate(seed: u64) -> [bool; 2] {
    let mut site = Standalone::stopped(seed);
    site.run(async || serve(config("/source", "-1")).await);
    [PLAIN, OUTPUT].into_iter().for_each(|topic| site.create_empty(topic));
    let mut all = work(&mut site, Application::of_each_kind(), 0);
    for _ in 0..2 + site.below(8) {
        all = work(&mut site, all, 4);
        let pause = Duration::from_millis(100 + site.below(800));
        site.cluster.run.world.run_for(pause);
    }
    let retention_ms = if seed.is_multiple_of(2) { "1" } else { "-1" };
    site.run(async move || {
        let options = RestoreOptions { mode: RestoreMode::Force, ..RestoreOptions::default() };
        Box::pin(restore(&config("/restored", retention_ms), &options)).await.unwrap();
        serve(config("/restored", "1")).await;
    });
    let mut peer = Peer::at(&site.cluster.run.shared, BROKER);
    let (inputs, outputs) = site.cluster.run.run_client(async move |_| {
        let inputs = read_all(&mut peer, PLAIN, 0).await.into_iter().flat_map(|it| it.records);
        let outputs = read_all(&mut peer, OUTPUT, 0).await.into_iter().flat_map(|it| it.records);
        let outputs = BTreeSet::from_iter(outputs.map(|(_, input)| input as i64));
        (Vec::from_iter(inputs.map(|(offset, _)| offset)), outputs)
    });
    assert_eq!(inputs.first(), Some(&0), "seed {seed}: the input is deleted");
    let all = work(&mut site, Application::of_each_kind(), 0);
    for Application { kind, received, .. } in &all {
        let skipped = inputs.iter().filter(|it| !outputs.contains(it) && !received.contains(it));
        assert_eq!(skipped.count(), 0, "seed {seed}: the {kind:?} group has skipped input");
    }
    [inputs.len() > outputs.len(), all.iter().all(|it| !it.received.contains(&0))]
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn no_group_is_ahead_of_its_restored_output() {
    let met = Vec::from_iter((0..8).map(simulate));
    assert!(met.iter().any(|[lacks_output, _]| *lacks_output), "every output was uploaded");
    assert!(met.contains(&[true, true]), "the groups always start from the beginning");
}
