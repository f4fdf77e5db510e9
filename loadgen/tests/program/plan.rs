//! End-to-end tests of `loadgen plan`, which sizes and prices a cluster for a workload.

use crate::common::{loadgen, temporary, words};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

/// The path of a plan.json with the measurements of a single broker, as an earlier release stored
/// them.
const EARLIER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/fixtures/earlier-plan.json");

/// The outputs of one invocation. Files that it did not write are empty.
struct Plan {
    code: i32,
    stdout: String,
    stderr: String,
    markdown: String,
    html: String,
    json: Value,
}

impl Plan {
    fn run(flags: &[&str]) -> Self {
        let dir = temporary();
        let output = loadgen(&[&["plan"], flags].concat(), &dir);
        let read = |name: &str| {
            std::fs::read_to_string(dir.path().join("result").join(name)).unwrap_or_default()
        };
        Self {
            code: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
            markdown: read("report.md"),
            html: read("report.html"),
            json: serde_json::from_str(&read("plan.json")).unwrap_or_default(),
        }
    }

    fn of_earlier(flags: &str) -> Self {
        Self::run(&[&["--from", EARLIER], &words(flags)[..]].concat())
    }

    fn of_json(json: &Value, flags: &str) -> Self {
        let dir = temporary();
        let path = dir.path().join("plan.json");
        std::fs::write(&path, json.to_string()).unwrap();
        Self::run(&[&["--from", path.to_str().unwrap()], &words(flags)[..]].concat())
    }

    fn number(&self, pointer: &str) -> f64 {
        let value = self.json.pointer(pointer).and_then(Value::as_f64);
        value.unwrap_or_else(|| panic!("no {pointer}: {}", self.stderr))
    }

    fn need(&self, resource: &str) -> f64 {
        let mut needs = self.json["needs"].as_array().expect(&self.stderr).iter();
        needs.find(|need| need["resource"] == resource).unwrap()["brokers"].as_f64().unwrap()
    }

    fn warns(&self, text: &str) -> bool {
        self.json["warnings"].to_string().contains(text)
    }
}

#[test]
fn plan_json_of_an_earlier_release_loads_and_its_report_explains_the_broker_count() {
    let plan = Plan::of_earlier("");
    assert_eq!((plan.code, plan.number("/brokers")), (0, 7.0), "{}", plan.stderr);
    let first_screen = plan.markdown.split("\n## ").next().unwrap();
    for text in [
        "7 brokers (6 for disk space, 1 spare)",
        "USD a month",
        "NOT VALIDATED",
        "Replication was not measured",
    ] {
        assert!(first_screen.contains(text) && plan.html.contains(text), "{text}: {first_screen}");
    }
    for text in ["| 69,046 |", "| 5.80 |", "3.317 write amplification"] {
        assert!(plan.markdown.contains(text), "{text}: {}", plan.markdown);
    }
    for field in words(
        "p10 p50 p90 binding knee_records_per_s demands_s check runs shape usl target options",
    ) {
        assert!(!plan.json[field].is_null(), "{field}");
    }
}

#[test]
fn tiered_storage_is_sized_and_priced_beside_the_plan_without_it() {
    let local = Plan::of_earlier("");
    let plan = Plan::of_earlier("--local-retention 1h --price-store-gb-month 0.5");
    for field in words("brokers partitions binding needs cost recommendation") {
        assert_eq!(plan.json[field], local.json[field], "{field}: {}", plan.stderr);
    }
    assert!(local.json["tiering"].is_null() && !local.markdown.contains("Tiered"));
    // Uploads read the disk, so tiering saves brokers only where the disk's bandwidth allows it.
    assert_eq!(plan.number("/tiering/brokers"), plan.number("/brokers"));
    let fast = Plan::of_json(&plan.json, "--node-disk-rate 2G --node-disk-iops 100k");
    assert!(fast.number("/tiering/brokers") < fast.number("/brokers"));
    for report in [&plan.stdout, &plan.markdown, &plan.html] {
        assert!(report.contains("with tiering") && report.contains("PUT requests"), "{report}");
    }
    let amount = |needs: &Value, resource: &str| {
        let mut needs = needs.as_array().unwrap().iter();
        needs.find(|need| need["resource"] == resource).unwrap()["amount"].as_f64().unwrap()
    };
    let (before, after) = (&plan.json["needs"], &plan.json["tiering"]["needs"]);
    let is_near = |a: f64, b: f64| (a / b - 1.0).abs() < 1e-9;
    // The object store holds one of three replicas, and uploads add a fourth outgoing stream.
    let store_gb = plan.number("/tiering/store_gb");
    assert!(is_near(store_gb * 3.0, amount(before, "disk space")));
    assert!(is_near(plan.number("/tiering/cost/items/2/per_month"), store_gb * 0.5));
    assert!(is_near(amount(after, "network out") * 3.0, amount(before, "network out") * 4.0));
    assert!(is_near(amount(after, "CPU"), amount(before, "CPU") * 1.21));
    // Many slow partitions never fill a segment, and upload at the interval.
    let slow = Plan::of_json(&plan.json, "--target-partitions 10000 --upload-interval 60s");
    let slow_needs = &slow.json["tiering"]["needs"];
    assert!(is_near(amount(slow_needs, "disk space"), amount(before, "disk space")));
    assert!(is_near(slow.number("/tiering/cost/items/3/per_month"), 10_000.0 * 43_800.0 * 15e-6));
    let euros =
        "--currency EUR --price-core-hour 1 --price-disk-gb-month 1 --price-cross-zone-gb 1";
    for (flags, named) in [
        ("--local-retention 2d", "exceeds --retention"),
        ("--object-size 8M", "--local-retention"),
        ("--local-retention 1h --cold-read-share 2", "from 0 to 1"),
        (&format!("--local-retention 1h {euros}"), "--price-million-puts"),
    ] {
        let refused = Plan::of_earlier(flags);
        assert!(refused.code == 1 && refused.stderr.contains(named), "{}", refused.stderr);
    }
}

#[test]
fn workload_options_change_a_loaded_plan_and_persist_in_its_plan_json() {
    let plan = Plan::of_earlier("--record-size 10000 --groups 5 --consumers 999 --peak-factor 1.5");
    assert_eq!((plan.number("/target/read_fanout"), plan.number("/brokers")), (5.0, 58.0));
    assert_eq!(plan.number("/partitions"), 18.0 * 58.0);
    assert!(plan.stdout.contains("| 1.5 |"), "{}", plan.stdout);
    let again = Plan::of_json(&plan.json, "--groups 2 --partitions 6 --acks all");
    assert_eq!((again.number("/target/read_fanout"), again.number("/brokers")), (2.0, 58.0));
    assert!(again.number("/partitions") == 6.0 && again.warns("partition count is too low"));
    let growing = Plan::of_earlier("--months 18 --growth 5 --retention 1h");
    assert!(growing.markdown.contains("P90 after 18 months") && growing.stdout.contains("1 hour"));
}

#[test]
fn the_latency_objective_sizes_the_cluster_or_is_refused() {
    let [loose, tight] = ["10ms", "6ms"].map(|ms| Plan::of_earlier(&format!("--objective {ms}")));
    assert_eq!(tight.need("latency objective"), 4.0 * loose.need("latency objective"));
    let impossible = Plan::of_earlier("--objective 1ms");
    assert!(impossible.code == 2 && impossible.stderr.contains("5.3 ms"), "{}", impossible.stderr);
}

#[test]
fn run_options_that_cannot_be_applied_cause_a_warning() {
    for flags in ["--compression-type lz4", "--acks 1", "--rate 5k"] {
        let plan = Plan::of_earlier(flags);
        let warning = format!("{} has no effect", words(flags)[0]);
        assert!(plan.code == 0 && plan.stderr.contains(&warning), "{flags}: {}", plan.stderr);
    }
    let plan = Plan::run(&words("--fault pause@1s --dry-run"));
    assert!(plan.code == 0 && plan.stderr.contains("--fault has no effect"), "{}", plan.stderr);
}

#[test]
fn invalid_plan_options_are_refused_by_name() {
    for flags in [
        "--max-rate 5k",
        "--groups 2 --read-fanout 3",
        "--prometheus-window 1d",
        "--currency EUR",
        "--growth 900",
    ] {
        let plan = Plan::of_earlier(flags);
        assert!(
            plan.code == 1 && plan.stderr.contains(words(flags)[0]),
            "{flags}: {}",
            plan.stderr
        );
    }
}

#[test]
fn plan_needs_more_cpu_for_more_clients_and_is_not_validated_for_unmeasured_counts() {
    let [few, many] = [2, 1000].map(|count| Plan::of_earlier(&format!("--consumers {count}")));
    assert!(many.need("CPU") > 1.2 * few.need("CPU"), "{}", many.markdown);
    assert!(Plan::of_earlier("--producers 1000").need("CPU") > 1.2 * few.need("CPU"));
    assert!(many.warns("1,000 consumers per group") && many.json["validated"] == false);
}

#[test]
fn plan_warns_of_more_failures_than_replicas_tolerate_and_of_an_implausible_disk_rate() {
    assert!(!Plan::of_earlier("").warns("failed broker"));
    assert!(Plan::of_earlier("--failures 2").warns("stop acks=all"));
    assert!(Plan::of_earlier("--failures 3").warns("offline"));
    let bursting =
        Plan::of_earlier("--retention 1h --node-cores 2 --node-disk-rate 9G --objective 1s");
    assert!(bursting.warns("--node-disk-rate is not a burst rate"), "{}", bursting.stdout);
    let slow = Plan::of_earlier("--node-disk-iops 1000");
    assert_eq!(slow.json["binding"], "disk IOPS");
}

#[test]
fn plan_summary_names_the_cheapest_cluster_design_and_its_rack_settings() {
    let plan = Plan::of_earlier("--zones 3 --read-fanout 2");
    let first_screen = plan.markdown.split("\n## ").next().unwrap();
    for setting in ["replica.selector.class", "client.rack", "partitioner.rack.aware"] {
        assert!(first_screen.contains(setting) && plan.html.contains(setting), "{first_screen}");
    }
    let fetching = Plan::of_json(&plan.json, "--follower-fetching");
    assert!(plan.number("/cheapest/per_month") < 0.8 * fetching.number("/cost/per_month"));
    assert!(plan.number("/cheapest/brokers") % 3.0 == 0.0);
}

#[test]
fn plan_spreads_brokers_evenly_over_zones_and_prices_cross_zone_traffic() {
    let flags = "--target-rate 10MB --zones 3 --read-fanout 2 --price-cross-zone-gb 1 \
                 --price-core-hour 0 --price-disk-gb-month 0";
    let plan = Plan::of_earlier(flags);
    assert_eq!(plan.number("/brokers") % 3.0, 0.0);
    let produced_gb = 10.0 * 1037.4 / 1024.0 * 730.0 * 3.6;
    assert!(
        (plan.number("/cost/per_month") - produced_gb * (2.0 / 3.0 + 2.0 + 4.0 / 3.0)).abs() < 1.0
    );
    let local = Plan::of_json(&plan.json, "--follower-fetching");
    assert!((local.number("/cost/per_month") - produced_gb * (2.0 / 3.0 + 2.0)).abs() < 1.0);
}

#[test]
fn instance_types_are_priced_for_the_load_that_they_are_sized_for() {
    let dir = temporary();
    let path = dir.path().join("catalog.toml");
    let catalog = "currency = 'USD'\n[[instance]]\nname = '<b>|'\ncores = 8\nmemory_gb = 32\ndisk_gb = 4000\n\
                   price_per_hour = 0\ndisk_price_per_gb_month = 1\nsource = 's'\nread_on = 'today'\n";
    std::fs::write(&path, catalog).unwrap();
    let plan = Plan::run(&["--from", EARLIER, "--instances", path.to_str().unwrap()]);
    // Six working brokers hold 18,566 GB at 80% utilization, and the spare has the same volume.
    assert!(
        plan.markdown.contains("| &lt;b>\\| | 7 | disk space | 27,076 USD |"),
        "{}",
        plan.markdown
    );
    assert!(!plan.html.contains("<b>|"));
}

#[test]
fn plan_for_the_computed_capacity_of_ten_brokers_needs_exactly_ten_brokers() {
    let mean = Plan::of_earlier("--cluster-brokers 10").number("/capacity/mean_records_per_s");
    let brokers = |rate: f64| Plan::of_earlier(&format!("--target-rate {rate}")).number("/brokers");
    assert_eq!((brokers(mean), brokers(mean * 1.001)), (10.0, 11.0));
}

#[test]
fn plan_is_validated_only_for_measured_client_counts_and_a_small_prediction_error() {
    let mut json = Plan::of_earlier("").json;
    json["measured"]["checked"]["rate"] = 90_000.into();
    let other_shape = Plan::of_json(&json, "");
    assert!(other_shape.code == 0 && other_shape.json["validated"] == false);
    let fleet = serde_json::json!({ "partitions": 56, "producers": 10, "consumers": 10 });
    json["measured"]["scale_model"] = serde_json::json!({
        "planned": fleet, "planned_rate": 138_000, "scaled": fleet, "cpu_factor": 1,
        "observed": json["measured"]["runs"][0],
    });
    let many_clients = Plan::of_json(&json, "--consumer-parallelism 1000");
    assert_eq!(many_clients.json["validated"], false);
    let validated = Plan::of_json(&json, "--target-producers 10 --consumer-parallelism 10");
    assert!(validated.code == 0 && validated.json["validated"] == true);
    json["measured"]["checked"]["miss"] = 0.25.into();
    let missed = Plan::of_json(&json, "");
    assert!(missed.code == 4 && missed.json["validated"] == false);
}

/// Starts a mock Prometheus server that serves one range query for each metric of a capacity plan.
/// Returns its address and a channel with each request's request line and headers.
fn prometheus() -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for value in [1e4, 1e7, 2e7, 3.0] {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            sender.send(lines.take_while(|line| !line.is_empty()).collect()).unwrap();
            let body = format!(
                r#"{{"status":"success","warnings":["a store is down"],"data":{{"result":[{{"values":[[1,"{value}"]]}}]}}}}"#
            );
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", body.len());
            write!(stream, "{head}\r\n\r\n{body}").unwrap();
        }
    });
    (address, requests)
}

#[test]
fn prometheus_supplies_the_workload_and_calibrates_the_cpu() {
    let (address, requests) = prometheus();
    let flags = format!("--prometheus http://user:hunter%2F22@{address}/prom --calibrate");
    let refused = Plan::of_earlier(&flags);
    assert!(refused.code == 1 && refused.stderr.contains("--prometheus-selector"));
    assert!(requests.try_recv().is_err());

    let plan = Plan::of_earlier(&format!("{flags} --prometheus-selector job=\"kafka\""));
    assert_eq!((plan.number("/target/rate/mid"), plan.number("/target/read_fanout")), (1e4, 2.0));
    assert!((plan.number("/needs/0/amount") - 3.0).abs() < 1e-6);
    // The write amplification of the measured Weir says nothing about the production cluster.
    assert_eq!(plan.number("/design/write_amplification"), 1.0);
    assert!(plan.warns("a store is down"));
    for request in requests.try_iter() {
        assert!(
            request.starts_with("GET /prom/api/v1/query_range?") && request.contains("kafka%22")
        );
        assert!(request.contains("dXNlcjpodW50ZXIvMjI="), "{request}");
    }
    for text in [refused.stderr, plan.stdout, plan.stderr, plan.html, plan.json.to_string()] {
        assert!(!text.contains("hunter"), "{text}");
    }
}

#[test]
fn a_dry_run_describes_all_runs() {
    let plan = Plan::run(&words("--dry-run --duration 4s --warmup 1s"));
    for text in ["3 embedded brokers, replication factor 3", "about 27", "5 seconds each"] {
        assert!(plan.stdout.contains(text), "{text}: {}{}", plan.stdout, plan.stderr);
    }
}

#[test]
fn the_cheapest_disks_hold_one_segment_per_replica_beyond_the_retention() {
    for size in [1e9, 1e7] {
        let plan = Plan::of_earlier(&format!("--retention 10m --segment-size {size}"));
        let [brokers, disk_gb, partitions] = ["brokers", "disk_gb", "partitions"]
            .map(|field| plan.number(&format!("/cheapest/{field}")));
        let retained_gb = 600.0 * 69_046.0 * 1024.0 / 1e9;
        let needed_gb = 3.0 * (retained_gb + partitions * size / 1e9) / 0.8;
        let ratio = (brokers - 1.0) * disk_gb / needed_gb;
        assert!((1.0..1.1).contains(&ratio), "{ratio}: {}", plan.stdout);
    }
    assert!(Plan::of_earlier("--retention 10m --node-disk 40G").warns("--segment-size"));
}

#[test]
fn bucket_replication_is_recommended_only_where_it_pays_and_the_objective_allows() {
    let verdict = |flags: &str| {
        let plan =
            Plan::of_earlier(&format!("--zones 3 --target-rate 20MB --retention 1h {flags}"));
        let [own, cheapest] = ["/bucket_replication/recommended", "/cheapest/bucket_replication"]
            .map(|pointer| plan.json.pointer(pointer) == Some(&Value::Bool(true)));
        assert_eq!(own, cheapest, "{flags}: {}", plan.stderr);
        (own, plan)
    };
    let (is_recommended, plan) = verdict("--objective 2s --peak-factor 1");
    assert!(is_recommended && plan.markdown.contains("weir.remote.replication.enable=true"));
    let figure = |name: &str| plan.number(&format!("/bucket_replication/{name}"));
    assert_eq!(
        (plan.number("/brokers"), figure("puts_per_s"), figure("gets_per_s")),
        (3.0, 12.0, 24.0)
    );
    let saving = figure("direct_replication_per_month") - figure("requests_per_month");
    assert!((plan.number("/cost/per_month") - saving - figure("per_month")).abs() < 1e-6);
    assert!(verdict("--objective 1s --store-latency 100ms").0);
    for (flags, why) in [
        ("--objective 1s", "misses the objective"),
        ("--objective 2s --price-cross-zone-gb 0", "does not pay"),
        ("--objective 2s --price-million-puts 500", "does not pay"),
        ("--objective 10s --store-latency 3s", "send records directly"),
        (
            "--currency EUR --price-core-hour 1 --price-disk-gb-month 1 --price-cross-zone-gb 1",
            "in this currency",
        ),
        ("--objective 2s --target-rate 1MB", "so little traffic"),
        ("--objective 2s --zones 1 --store-latency 1s", "have no effect"),
    ] {
        let (is_recommended, plan) = verdict(flags);
        assert!(!is_recommended && plan.markdown.contains(why), "{flags}: {}", plan.markdown);
    }
}
