//! Sends the same generated fetches to Weir and Apache Kafka, and compares the sizes of the responses.

use super::number;
use crate::common::{BrokerExt, Client, backlog, start_broker};
use runtime::random::Random;
use wire::fetch::FetchPosition;

const PARTITIONS: i32 = 4;
const PARTITION_BYTES: usize = 12_000_000;
/// The smallest and the largest value of each topic.
const VALUE_BYTES: [(u64, u64); 5] =
    [(2_000, 9_000), (16_000, 16_000), (5_000, 200_000), (600_000, 600_000), (900_000, 2_500_000)];
const LIMITS: [i32; 7] = [1, 20_000, 90_000, 300_000, 1 << 20, 10 << 20, 50 << 20];

#[test]
#[ignore = "needs Apache Kafka: cargo xtask differential"]
fn fetch_sizes_match_apache_kafka() {
    let kafka = std::env::var("WEIR_KAFKA").expect("the address of an Apache Kafka");
    let mut random = Random::new(number("WEIR_SEED", 1));
    let mut weir = start_broker(&["--weir.shards", "1"]);
    let (mut clients, mut topics) = ([Client::connect(&kafka), weir.client()], Vec::new());
    for (least, most) in VALUE_BYTES {
        let name = format!("sizes-{least}");
        clients.iter_mut().for_each(|client| backlog::create(client, &name, PARTITIONS, ""));
        let batches = PARTITION_BYTES / least.midpoint(most) as usize;
        for (partition, key) in (0..PARTITIONS).flat_map(|p| (0..batches).map(move |key| (p, key)))
        {
            let bytes = (least + random.below(most - least + 1)) as usize;
            for client in &mut clients {
                backlog::write(client, (&name, partition), key, bytes);
            }
        }
        topics.push((name, batches as u64));
    }
    weir.stop();
    weir.kill_and_restart();
    clients[1] = weir.client();
    for _ in 0..400 {
        let (name, batches) = &topics[random.below(topics.len() as u64) as usize];
        let [max, partition_max] = [(); 2].map(|()| LIMITS[random.below(7) as usize]);
        let position =
            |partition| FetchPosition { partition, offset: random.below(*batches) as i64 };
        let positions = Vec::from_iter((0..PARTITIONS).map(position));
        let [theirs, ours] = clients.each_mut().map(|client| {
            backlog::fetch(&mut client.stream, name, (max, partition_max), &mut positions.clone())
        });
        let case =
            format!("{name}, {max}, {partition_max}, {positions:?}: {ours:?} for {theirs:?}");
        let (total, their_total) = (ours.iter().sum::<usize>(), theirs.iter().sum::<usize>());
        assert!(total * 11 >= their_total * 10 && ours[0] > 0 && ours[0] <= theirs[0], "{case}");
        assert!(ours[1..].iter().all(|bytes| *bytes <= partition_max as usize), "{case}");
        assert!(total <= ours[0].max(max as usize), "{case}");
    }
}
