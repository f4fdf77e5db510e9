//! Runs against brokers that limit the rate of new connections, as Amazon MSK does.

use super::scenario::{Cluster, Scenario};
use super::world::{server, simulate};
use super::{plain_cluster, with};
use runtime::fs::TemporaryDir;

#[test]
fn clients_wait_for_a_broker_that_limits_new_connections() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "loadgen-sasl").unwrap();
    // A client would reread a properties file in a real thread, but it reads a driver file once.
    let file = dir.path().join("driver.yaml");
    let properties = "commonConfig: |\n  security.protocol=SASL_PLAINTEXT\n  sasl.mechanism=PLAIN\n  \
        sasl.username=user\n  sasl.password=password";
    std::fs::write(&file, properties).unwrap();
    for (per_s, producers, isolation) in
        [(4, 12, None), (4, 4, Some("read_committed")), (100, 120, None)]
    {
        let cluster = Cluster { connections_per_s: Some(per_s), ..plain_cluster() };
        let load = Scenario { producers, isolation, consumers: 2, partitions: 2, ..with(cluster) };
        let scenario = Scenario { acks: "all", warmup: 12.0, duration: 2.0, ..load };
        let command = format!(
            "-b {} --rate 20 --reread --command-config driver:{}",
            server(0),
            file.display()
        );
        let clusters = std::slice::from_ref(&scenario.cluster);
        let (result, ledger) = simulate(1, &command, &scenario, clusters).runs.remove(0);
        assert_eq!(result["outcome"], "passed", "{per_s}: {}", result["invalid"]);
        assert_eq!(result["errors"], serde_json::json!({}));
        let rejected = ledger.rejected_connections;
        assert!((1..=producers as u64 + 8).contains(&rejected), "{per_s}: {rejected}");
    }
}
