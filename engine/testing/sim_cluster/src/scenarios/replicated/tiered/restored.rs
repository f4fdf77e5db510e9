//! Restores a copy of the store, as it is at one instant, and reads the restored broker.

use crate::clients::peer::{FetchedRecords, Peer};
use crate::scenarios::replicated::tiered::cluster::settings_for;
use crate::scenarios::replicated::tiered::stage::Stage;
use broker::server::{self, HostResources};
use config::Config;
use fake_store::FakeStore;
use model::ErrorCode;
use restore::{RestoreMode, RestoreOptions, restore};
use runtime::simulated::Disk;
use runtime::socket::Listener;
use runtime::{spawn, timer};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Fetches a partition from offset 0 to its high watermark with read_committed isolation, and
/// returns the results of all fetches.
pub(super) async fn read_all(
    peer: &mut Peer,
    topic: &'static str,
    partition: i32,
) -> Vec<FetchedRecords> {
    let (mut all, mut position) = (Vec::new(), 0);
    loop {
        let got = peer.fetch_within(topic, &[(partition, position)], true, 100_000, 20).await;
        match got.and_then(|mut got| got.pop()).filter(|got| got.error == ErrorCode::None) {
            Some(got) => {
                assert_eq!(got.last_stable, got.high_watermark, "no transaction stays open");
                let is_last = got.next >= got.high_watermark;
                position = got.next;
                all.push(got);
                if is_last {
                    return all;
                }
            }
            None => timer::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// The configuration of a standalone broker with this store, listener and log directory.
pub(super) fn standalone_config(store: SocketAddr, listener: SocketAddr, dir: &str) -> Config {
    let own = [("listeners", listener.to_string()), ("log.dirs", dir.to_owned())];
    let small = [("weir.tail.cache.bytes", "1048576"), ("weir.journal.bytes", "0")]
        .map(|(name, value)| (name, value.to_owned()));
    let pairs = settings_for(store).into_iter().chain(own).chain(small);
    Config::from_pairs(pairs.map(|(name, value)| (name.to_owned(), value))).unwrap()
}

/// Runs a broker until its machine is killed.
pub(super) async fn serve(config: Config) {
    let means = HostResources {
        shards: 1,
        open_files: 4096,
        utilization: crate::load::alternating(),
        threads: runtime::threads::Threads::default(),
        memory_dir: None,
        on_no_directory: Arc::new(|| ()),
    };
    let never = Box::pin(std::future::pending());
    server::serve(config, means, never, Box::new(|_, _| ())).await.unwrap();
}

impl Stage {
    /// Restores a broker from a copy of the object store onto a new simulated machine, and runs
    /// `client` against it. `number` selects the machine's IP address.
    pub(super) fn with_restored<T: 'static>(
        &mut self,
        number: u8,
        client: impl AsyncFnOnce(Peer) -> T + 'static,
    ) -> T {
        let at = |port| SocketAddr::from(([192, 0, 2, 210 + number], port));
        let (store, listener, copy) = (at(9000), at(9092), FakeStore::new());
        self.store.objects().into_iter().for_each(|(key, bytes)| copy.insert(&key, bytes));
        let config = standalone_config(store, listener, "/data");
        let machine = self.run.world.add_machine(store.ip(), Disk::default());
        self.run.world.start(machine, async move || {
            spawn(async move { copy.serve(Listener::bind(store, false).unwrap()).await });
            let options = RestoreOptions { mode: RestoreMode::Force, ..RestoreOptions::default() };
            Box::pin(restore(&config, &options)).await.unwrap();
            serve(config).await;
        });
        let peer = Peer::at(&self.run.shared, listener);
        let result = self.run.run_client(async move |_| client(peer).await);
        self.run.world.kill(machine);
        result
    }
}
