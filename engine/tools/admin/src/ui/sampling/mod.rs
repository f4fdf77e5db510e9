//! Samples the cluster at a fixed interval, whether or not a browser is connected.
//!
//! In: Kafka responses and metrics. Out: a snapshot and a point of history. Never: a request that
//! changes state.

mod ages;
mod broker;
mod cluster;
mod groups;
mod quotas;
mod trends;

use self::ages::Ages;
use self::cluster::Sampler;
use self::trends::Trends;
use super::history;
use super::state::Console;
use runtime::{clock, timer};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(super) async fn run(console: Rc<Console>) {
    runtime::spawn(quotas::describe_forever(Rc::clone(&console)));
    for address in console.throttling.borrow().keys() {
        runtime::spawn(quotas::scrape_forever(Rc::clone(&console), address.clone()));
    }
    let mut sampler = Sampler::new(&console.bootstrap, &console.settings);
    let (mut trends, mut ages) = (Trends::default(), Ages::default());
    let mut previous = None;
    loop {
        let next = clock::now() + console.interval;
        match sampler.sample().await {
            Ok(mut snapshot) => {
                trends.derive(&mut snapshot);
                ages.fill_in(&console, &mut snapshot).await;
                console.history.borrow_mut().push(snapshot.time_ms, history::points(&snapshot));
                let snapshot = Rc::new(snapshot);
                trends.remember(&snapshot);
                previous = console.snapshot.replace(Some(snapshot));
                console.error.replace(None);
            }
            Err(why) => {
                // An outage can start during a sample, which then misses groups.
                let last = console.latest();
                let is_partial = !last.has_all_groups() || !last.warnings.is_empty();
                if let Some(previous) = previous.take().filter(|_| is_partial) {
                    console.snapshot.replace(Some(previous));
                }
                trends = Trends::default();
                console.history.borrow_mut().push(clock::unix_ms(), BTreeMap::new());
                console.error.replace(Some(why));
            }
        }
        // A slow cluster gets a pause too.
        timer::sleep_until(next.max(clock::now() + console.interval / 4)).await;
    }
}
