//! End-to-end tests of `loadgen plan`, which sizes and prices a cluster for a workload.

mod prometheus;

use crate::common::{embedded_broker, loadgen, temporary, words};
use serde_json::Value;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/fixtures");
/// The path of a plan.json with the measurements of a single broker.
const EARLIER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/fixtures/plan-919a7f9.json");
/// The release that wrote each stored plan, the plan's target rate, and its number of runs.
const STORED: [(&str, f64, usize); 5] = [
    ("7b6f476", 50000.0, 15),
    ("919a7f9", 50000.0, 15),
    ("e4b4a877", 4882.8125, 10),
    ("a0a89e1b", 4882.8125, 0),
    ("51cfc8cf", 4882.8125, 0),
];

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

    fn of(flags: &str) -> Self {
        Self::run(&words(flags))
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
        needs.find(|need| need["resource"] == resource).unwrap()["amount"].as_f64().unwrap()
    }

    fn warns(&self, text: &str) -> bool {
        self.json["warnings"].to_string().contains(text)
    }
}

/// The flags of `base` that `changes` does not set, followed by `changes`.
fn overridden(base: &str, changes: &str) -> String {
    let name = |flag: &str| flag.split([' ', '=']).next().unwrap_or_default().to_owned();
    let changed: Vec<String> = changes.split("--").map(name).collect();
    let kept = base.split("--").filter(|flag| !changed.contains(&name(flag)));
    kept.map(|flag| format!("--{flag} ")).chain([changes.to_owned()]).collect()
}

#[test]
fn plan_json_of_an_earlier_release_keeps_its_fixed_disk_its_measurements_and_its_fields() {
    let plan = Plan::of_earlier("--tiering=false");
    assert_eq!((plan.code, plan.number("/recommended/disk_gb")), (0, 4000.0), "{}", plan.stderr);
    // The stored default of eight cores does not fix the instance type.
    assert!(plan.number("/recommended/cores") < 8.0 && plan.warns("--node-cores=8"));
    assert!(plan.number("/design/write_amplification") > 2.8);
    let first_screen = plan.markdown.split("\n## ").next().unwrap();
    for text in ["69,046 records/s", "USD a month", "NOT VALIDATED"] {
        assert!(first_screen.contains(text) && plan.html.contains(text), "{text}: {first_screen}");
    }
    for field in words("binding knee_records_per_s runs shape target options") {
        assert!(!plan.json[field].is_null(), "{field}");
    }
}

#[test]
fn plan_that_failed_the_validation_of_an_earlier_release_still_exits_with_4() {
    let failures: [fn(&mut Value); 3] = [
        |measured| measured["checked"]["miss"] = 0.6.into(),
        |measured| measured["checked"] = Value::Null,
        |measured| (0..4).for_each(|run| measured["runs"][run]["is_valid"] = false.into()),
    ];
    for fail in failures {
        let mut stored: Value = std::fs::read_to_string(EARLIER).unwrap().parse().unwrap();
        fail(&mut stored["measured"]);
        let plan = Plan::of_json(&stored, "");
        assert!(
            plan.code == 4 && plan.markdown.contains("failed its validation"),
            "{}",
            plan.stdout
        );
        assert!(plan.markdown.contains("Kafka design is NOT VALIDATED: it has not been run"));
        assert_eq!(Plan::of_json(&plan.json, "").code, 4);
    }
}

#[test]
fn stored_measurements_apply_after_a_tool_has_rewritten_whole_numbers() {
    let plan = Plan::of_earlier("");
    let text = plan.json.to_string().replace(".0,", ",");
    let rewritten = Plan::of_json(&text.parse().unwrap(), "");
    assert!(rewritten.code == 0 && !rewritten.warns("other producer settings"));
}

#[test]
fn comparison_names_where_weir_costs_less_and_where_it_costs_more() {
    let plan = Plan::of("--target-rate 500MB --zones 3 --objective 2s");
    let text = plan.json["comparison"].as_str().unwrap();
    let (less, more) = text.split_once("Weir costs more").unwrap();
    assert!(less.contains("cross-zone replication (-") && more.contains("requests (+"), "{text}");
    let saved = plan.number("/peer/per_month").round() - plan.number("/cost/per_month").round();
    assert!(text.replace(',', "").contains(&format!("a month: {saved} USD (")), "{text}");
    assert!(text.contains("%) less than Kafka"), "{text}");
}

#[test]
fn summary_gives_the_limiting_resource_the_margin_of_the_table() {
    let plan = Plan::of("--target-rate 100000 --partitions 12");
    let mut needs = plan.json["needs"].as_array().unwrap().iter();
    let need = needs.find(|need| need["resource"] == plan.json["binding"]).unwrap();
    let text = format!("with a margin of {:.1}×", need["margin"].as_f64().unwrap());
    assert!(plan.markdown.contains(&text), "{text}: {}", plan.markdown);
}

#[test]
fn need_that_rounds_to_its_limit_is_reported_as_higher() {
    let stderr = Plan::of("--target-rate 500 --node-memory 2G").stderr;
    assert!(stderr.contains("more than 2 GB and can use 2"), "{stderr}");
}

#[test]
fn tiered_storage_is_sized_and_priced_beside_the_plan_without_it() {
    let fixed = "--target-rate 5MB --target-brokers 3 --price-store-gb-month 0.05";
    let [local, plan] = [false, true].map(|on| Plan::of(&format!("{fixed} --tiering={on}")));
    assert!(local.json["tiering"].is_null());
    assert_eq!(plan.json["alternatives"][0]["design"]["cost"], local.json["cost"]);
    let is_near = |a: f64, b: f64| (a / b - 1.0).abs() < 1e-9;
    let store_gb = plan.number("/tiering/store_gb");
    assert!((1.0..1.05).contains(&(store_gb / (5.0 * 604.8))));
    assert!(is_near(plan.number("/tiering/cost/items/2/per_month"), store_gb * 0.05));
    assert!(is_near(plan.need("CPU"), local.need("CPU") * 1.21));
    // Many slow partitions never fill a segment, and upload at the interval.
    let slow = Plan::of_json(&plan.json, "--target-partitions 3000 --upload-interval 60s");
    assert!(slow.need("disk space") > 3.0 * store_gb);
    // An object takes three PUT requests, and each broker writes a checkpoint every 10 s.
    let puts_per_s = 3.0 * 3000.0 / 60.0 + 3.0 / 10.0;
    assert!(is_near(slow.number("/tiering/cost/items/3/per_month"), puts_per_s * 2.628 * 5.0));
    let euros =
        "--currency EUR --price-core-hour 1 --price-disk-gb-month 1 --price-cross-zone-gb 1";
    for (flags, named) in [
        ("--local-retention 2d", "exceeds --retention"),
        ("--local-retention 1h --cold-read-share 2", "from 0 to 1"),
        (&format!("--local-retention 1h {euros}"), "--price-million-puts"),
    ] {
        let refused = Plan::of_earlier(flags);
        assert!(refused.code == 1 && refused.stderr.contains(named), "{}", refused.stderr);
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn workload_options_change_a_loaded_plan_and_persist_in_its_plan_json() {
    let plan = Plan::of_earlier("--record-size 10000 --groups 5 --consumers 999 --peak-factor 1.5");
    assert_eq!(
        (plan.number("/target/read_fanout"), plan.number("/target/record_bytes")),
        (5.0, 1e4)
    );
    assert!(plan.number("/partitions") >= 999.0);
    assert_eq!(Plan::of_json(&plan.json, "").json["recommended"], plan.json["recommended"]);
    let again = Plan::of_json(&plan.json, "--groups 2 --partitions 60 --acks all");
    assert_eq!(
        (again.number("/target/read_fanout"), again.number("/target/record_bytes")),
        (2.0, 1e4)
    );
    assert!(again.number("/partitions") == 60.0 && again.warns("partition count is too low"));
    let growing = Plan::of_earlier("--months 18 --growth 5 --retention 1h");
    assert!(
        growing.markdown.contains("P90 after 18 months") && growing.markdown.contains("1 hour")
    );
}

#[test]
fn public_sizing_questions_get_answers_near_those_of_their_sources() {
    for (flags, factors, source) in [
        ("75MB --retention 3d --record-size 250k --tiering=false", "brokers disk_gb", 60e3),
        (
            "500MB --retention 1d --record-size 250k --read-fanout 2 --local-retention 8h --tiering",
            "brokers cores",
            72.0,
        ),
        ("35MB --tiering=false --disk-fill 0.5", "brokers disk_gb", 130e3),
        ("500MB --zones 3 --read-fanout 3", "per_month", 88e3),
        ("200MB --node-disk 2T --disk-fill 0.7 --tiering=false", "brokers", 259.0),
    ] {
        let plan = Plan::of(&format!("--peak-factor 1 --target-rate {flags}"));
        let found: f64 =
            factors.split(' ').map(|name| plan.number(&format!("/recommended/{name}"))).product();
        assert!((0.5..2.0).contains(&(found / source)), "{flags}: {found}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_workload_without_a_design_names_its_limit_and_inputs_that_have_one() {
    for (flags, limit) in [
        ("--target-rate 5GB --target-brokers 3", "disk reads and writes"),
        ("--target-brokers 3 --node-disk 1TB --tiering=false", "disk space"),
        ("--target-brokers 4 --zones 3", "multiple of --zones"),
        ("--zones 3 --bucket-replication", "latency"),
        ("--target-brokers 3 --instance-type m7g.large --volume-type st1", "latency"),
        ("--target-partitions 6 --node-disk 2TB --tiering=false", "--target-partitions 6"),
    ] {
        let refused = Plan::of(flags);
        assert!(refused.code > 0 && refused.stderr.contains(limit), "{}", refused.stderr);
        for input in refused.stderr.split_once("feasible input is ").unwrap().1.split(", or ") {
            let input = input.replace(" with ", " ");
            let plan = Plan::of(&overridden(flags, &input));
            assert_eq!(plan.code, 0, "{flags} {input}: {}", plan.stderr);
        }
    }
}

#[test]
fn the_latency_objective_selects_the_volume_or_is_refused() {
    let [loose, tight] =
        ["25ms", "6ms"].map(|ms| Plan::of(&format!("--target-rate 5MB --objective {ms}")));
    assert_eq!(loose.json["recommended"]["volume_type"], "gp3");
    assert_eq!(tight.json["recommended"]["volume_type"], "local");
    let impossible = Plan::of_earlier("--objective 1ms");
    assert!(impossible.code == 2 && impossible.stderr.contains("5.3 ms"), "{}", impossible.stderr);
}

#[test]
fn an_objective_that_only_the_estimate_rules_out_gets_a_plan_and_a_warning() {
    for (flags, nearest) in [("--objective 3ms", "5ms"), ("--linger-ms 20 --zones 3", "27ms")] {
        let (plan, input) = (Plan::of(flags), format!("--objective {nearest}"));
        assert!(plan.code == 0 && plan.warns(&input), "{flags}: {}{}", plan.stdout, plan.stderr);
        let relaxed = Plan::of_json(&plan.json, &input);
        assert!(relaxed.json["cost"] == plan.json["cost"] && !relaxed.warns(&input));
    }
    assert_eq!(Plan::of("--objective 1ms").code, 2);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn hardware_outside_the_catalog_does_not_lower_the_bill() {
    for rate in ["1MB", "50MB", "2GB"] {
        let bill = |flags: &str| {
            Plan::of(&format!("--zones 3 --target-rate {rate} {flags}")).number("/cost/per_month")
        };
        let free = bill("");
        for flags in [
            "--node-cores 1",
            "--node-cores 1 --node-memory 4G --node-network 50M",
            "--node-cores 3 --node-network 5G --node-disk-rate 2G",
            "--node-disk-iops 100k",
        ] {
            // The plan pays up to 5% more for fewer brokers.
            assert!(bill(flags) * 1.05 >= free, "{rate} {flags}");
        }
    }
}

#[test]
fn run_options_that_cannot_be_applied_are_refused_and_start_no_run() {
    let dir = temporary();
    let recording = dir.path().join("replay.csv");
    std::fs::write(&recording, "at_ms,key,key_bytes,value_bytes\n0,,,100\n").unwrap();
    let replay = format!("--replay {}", recording.display());
    for flags in [
        "--fetch-min-bytes 9",
        "--duration 30s",
        "--bootstrap-server 127.0.0.1:1",
        "--brokers 3",
        "--max-rate 5k",
        "--compressibility 0.5",
        "--rate max",
        "--rate max --measure",
        "--rate-profile ramp:1..9",
        "--fault pause@1s --validate",
        "--warmup auto --validate",
        &replay,
        &format!("{replay} --validate"),
    ] {
        let plan = Plan::of(&format!("{flags} --dry-run"));
        let refusal = format!("{} cannot be applied", words(flags)[0]);
        assert!(plan.code == 1 && plan.stderr.contains(&refusal), "{flags}: {}", plan.stderr);
    }
}

#[test]
fn runs_on_an_external_cluster_need_a_rate_that_the_user_has_stated() {
    for (flags, code) in [
        ("--validate", 1),
        ("--validate --target-rate 5k", 0),
        ("--validate --max-rate 5k", 0),
        ("--measure --target-rate 5k", 1),
        ("--measure --max-rate 5k", 0),
    ] {
        let plan = Plan::of(&format!("-b 127.0.0.1:1 {flags} --dry-run"));
        assert_eq!(plan.code, code, "{flags}: {}", plan.stderr);
        assert_eq!(plan.stderr.contains("--max-rate"), code == 1, "{flags}: {}", plan.stderr);
    }
    for (flags, code) in [("", 1), ("--target-rate 5k", 0)] {
        let stored = Plan::of_json(&Plan::of(flags).json, "-b 127.0.0.1:1 --validate --dry-run");
        assert_eq!((stored.code, stored.stderr.contains("--max-rate")), (code, code == 1));
    }
}

#[test]
fn runs_of_a_plan_keep_the_default_durability() {
    for flag in ["--topic-config", "--broker-config"] {
        let plan = Plan::of(&format!("--validate {flag} weir.durability=memory --dry-run"));
        assert!(plan.code == 1 && plan.stderr.contains("weir.durability"), "{}", plan.stderr);
    }
}

#[test]
fn two_names_of_one_input_are_refused_if_their_values_differ() {
    for (name, own) in [
        ("--rate", "--target-rate"),
        ("--producers", "--target-producers"),
        ("--record-size", "--target-record-size"),
        ("--groups", "--read-fanout"),
        ("--consumers", "--consumer-parallelism"),
        ("--partitions", "--target-partitions"),
        ("--replication-factor", "--replicas"),
    ] {
        let [same, other] =
            [100, 200].map(|value| Plan::of(&format!("{name} 100 {own} {value} --dry-run")));
        assert_eq!((same.code, other.code), (0, 1), "{name}: {}", same.stderr);
        assert!(other.stderr.contains(&format!("{name} and {own}")), "{}", other.stderr);
    }
}

#[test]
fn a_scenario_sets_the_planned_rate_and_partitions_and_a_flag_overrides_it() {
    let dir = temporary();
    let path = dir.path().join("scenario.toml");
    std::fs::write(&path, "rate = '5k'\npartitions = 12\ngroups = 2\nduration = '9s'").unwrap();
    let plan = Plan::of(&format!("--scenario {} --read-fanout 3", path.display()));
    let inputs = ["/target/rate/mid", "/partitions", "/target/read_fanout"];
    assert_eq!((plan.code, inputs.map(|one| plan.number(one))), (0, [5000.0, 12.0, 3.0]));
    assert!(plan.warns("settings of the file: duration."), "{}", plan.stdout);
    std::fs::write(&path, "retention = '2h'").unwrap();
    let again = Plan::of_json(&plan.json, &format!("--scenario {}", path.display()));
    assert_eq!(again.number("/target/retention_s"), 7200.0);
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
fn plan_needs_more_cpu_for_more_producers() {
    let [few, many] = [2, 1000].map(|count| Plan::of_earlier(&format!("--producers {count}")));
    assert!(many.need("CPU") > 1.2 * few.need("CPU"), "{}", many.markdown);
}

#[test]
fn small_keyed_batches_cost_cpu_and_rare_requests_cause_few_uploads() {
    let fixed = "--target-rate 2MB --target-brokers 3 --zones 3 --linger-ms 100 --objective 2s";
    let plan = |flags: &str| Plan::of(&format!("{fixed} {flags}"));
    let [few, many] =
        [6, 600].map(|count| plan(&format!("--key uniform:10000 --partitions {count}")));
    assert!(many.need("CPU") > 1.5 * few.need("CPU"), "{}", many.markdown);
    assert!(plan("--producers 1").number("/bucket_replication/puts_per_s") <= 10.25);
}

#[test]
fn plan_warns_of_more_failures_than_replicas_tolerate_and_of_an_implausible_disk_rate() {
    assert!(!Plan::of_earlier("").warns("failed broker"));
    assert!(Plan::of_earlier("--failures 2").warns("stop acks=all"));
    assert!(Plan::of_earlier("--failures 3").warns("offline"));
    let bursting =
        Plan::of_earlier("--retention 1h --node-cores 3 --node-disk-rate 9G --objective 1s");
    assert!(bursting.warns("--node-disk-rate is not a burst rate"), "{}", bursting.stdout);
    let slow = Plan::of_earlier("--node-disk-iops 1000");
    assert_eq!(slow.json["binding"], "disk IOPS");
}

#[test]
fn plan_summary_names_the_cheapest_cluster_design_and_its_rack_settings() {
    let plan = Plan::of("--zones 3 --read-fanout 2 --rack-aware-partitioner");
    let first_screen = plan.markdown.split("\n## Alternatives").next().unwrap();
    for setting in ["replica.selector.class", "client.rack", "partitioner.rack.aware"] {
        assert!(first_screen.contains(setting) && plan.html.contains(setting), "{first_screen}");
    }
    let fixed = Plan::of_json(&plan.json, "--follower-fetching=false");
    assert!(plan.number("/cost/per_month") < 0.8 * fixed.number("/cost/per_month"));
    assert_eq!(fixed.json["cheapest"]["cost"], plan.json["cost"]);
    assert!(plan.number("/cheapest/brokers") % 3.0 == 0.0);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn plan_spreads_brokers_evenly_over_zones_and_prices_cross_zone_traffic() {
    let flags = "--target-rate 10MB --zones 3 --read-fanout 2 --price-cross-zone-gb 1 \
                 --price-core-hour 0 --price-disk-gb-month 0 --follower-fetching=false --linger-ms 0 \
                 --acks 0 --rack-aware-producers=false";
    let plan = Plan::of_earlier(flags);
    assert_eq!(plan.number("/brokers") % 3.0, 0.0);
    let produced_gb = 10.0 * (1024.0 + 9.0 + 61.0) / 1024.0 * 730.0 * 3.6;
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
    let plan =
        Plan::of(&format!("--target-rate 1MB --target-brokers 3 --instances {}", path.display()));
    let gb = 3.0 * (plan.need("disk space") / 3.0 / 0.8).ceil();
    assert_eq!(plan.number("/cost/items/1/per_month"), gb);
    assert!(plan.markdown.contains("| &lt;b>\\| | 3 |"), "{}", plan.markdown);
    drop(dir);
    assert_eq!(Plan::of_json(&plan.json, "").json["cost"], plan.json["cost"]);
    assert!(!plan.html.contains("<b>|"));
}

#[test]
fn plan_for_the_computed_capacity_of_ten_brokers_needs_exactly_ten_brokers() {
    let fixed = "--instance-type i3en.xlarge --tiering=false";
    let mean =
        Plan::of(&format!("{fixed} --cluster-brokers 10")).number("/capacity/mean_records_per_s");
    let brokers = |rate: f64| Plan::of(&format!("{fixed} --target-rate {rate}")).number("/brokers");
    assert_eq!((brokers(mean), brokers(mean * 1.001)), (10.0, 11.0));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn runs_validate_and_refine_only_their_own_shape_and_only_within_the_objective() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/fixtures/validated-plan.json");
    let mut json: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let verdict = |json: &Value, flags| {
        let plan = Plan::of_json(json, flags);
        (plan.code, plan.json["validated"] == true, plan.number("/measured/anchor") != 1.0)
    };
    json["validation"]["weir"]["factors"]["cpu"] = 1.1.into();
    // The stored runs had 31% of the planned load.
    assert_eq!(verdict(&json, ""), (0, false, true));
    json["validation"]["weir"]["load"] = json["validation"]["weir"]["planned"].clone();
    json["validation"]["weir"]["fraction"] = 1.into();
    assert_eq!(verdict(&json, ""), (0, true, true));
    assert_eq!(verdict(&json, "--consumers 1000"), (0, false, true));
    assert_eq!(verdict(&json, "--acks 1"), (0, false, false));
    assert_eq!(verdict(&json, "--write-amplification 1"), (0, false, true));
    let mut unreplicated = json.clone();
    unreplicated["validation"]["weir"]["load"]["replicas"] = 1.into();
    assert_eq!(verdict(&unreplicated, ""), (0, false, true));
    json["validation"]["weir"]["follower_fetching"] = true.into();
    assert_eq!(verdict(&json, "--follower-fetching=false"), (0, false, true));
    let mut slow = json.clone();
    slow["validation"]["weir"]["p99_ms"][1] = 1306.into();
    assert_eq!(verdict(&slow, ""), (4, false, false));
    json["validation"]["weir"]["disagreeing"] = ["network"].into();
    assert_eq!(verdict(&json, ""), (4, false, true));
}

#[test]
fn stored_claim_of_a_validation_below_the_load_or_after_a_miss_is_not_passed_on() {
    let text = std::fs::read_to_string(format!("{FIXTURES}/plan-51cfc8cf.json")).unwrap();
    let stored: Value = text.parse().unwrap();
    assert_eq!(Plan::of_json(&stored, "").json["proof"], "validated");
    let [mut lower, mut missed] = [stored.clone(), stored];
    lower["validation"]["weir"]["fraction"] = 0.25.into();
    lower["asked"].as_array_mut().unwrap().push("--batch-sizing=compressed".into());
    missed["validation"]["weir"]["missed"] = ["p99 77.7 ms"].into();
    for (stored, proof, text) in [(lower, "calibrated", "25% of"), (missed, "unproven", "77.7 ms")]
    {
        let plan = Plan::of_json(&Plan::of_json(&stored, "").json, "");
        assert!(plan.code == 0 && plan.json["validated"] == false, "{}", plan.stdout);
        assert_eq!(plan.json["proof"], proof);
        let terminal = plan.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        for output in [terminal, plan.markdown, plan.html, plan.json["confidence"].to_string()] {
            assert!(output.contains("NOT VALIDATED") && output.contains(text), "{output}");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn validation_runs_a_stated_fraction_three_times_and_counts_store_requests() {
    let plan = Plan::of(
        "--target-rate 2k --replicas 1 --failures 0 --tiering --objective 60s --validate --max-rate 1k --duration 4s --warmup 2s",
    );
    let found = &plan.json["validation"]["weir"];
    let rate = plan.number("/validation/weir/load/records_per_s");
    assert!(rate <= 1000.0 && (4000.0 * plan.number("/validation/weir/fraction")).round() == rate);
    assert_eq!(found["comparisons"][4]["resource"], "store PUT requests", "{found}");
    let puts: f64 = (0..3)
        .map(|run| plan.number(&format!("/validation/weir/comparisons/4/measured/{run}")))
        .sum();
    assert!(puts > 0.0, "{found}");
    // The shared counters of a busy machine may also contradict the prediction.
    assert!([4, 7].contains(&plan.code) && plan.json["validated"] == false, "{}", plan.stdout);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_change_of_the_broker_count_ends_the_measurement_without_a_plan() {
    let mut cluster = testkit::Cluster::new(1..=2, |id| {
        let roles = if id == 1 { "broker,controller" } else { "broker" };
        embedded_broker().args([
            "--process.roles",
            roles,
            "--group.initial.rebalance.delay.ms",
            "0",
        ])
    });
    let (mut second, dir) = (cluster.nodes.pop().unwrap(), temporary());
    cluster.start();
    let flags = format!(
        "plan --measure --bootstrap-server {} --objective 60s --rate 50 --max-rate 3200 --duration 1s --warmup 0s --warmup-runs 0",
        cluster.bootstrap_servers()
    );
    let output = std::thread::scope(|scope| {
        let plan = scope.spawn(|| loadgen(&words(&flags), &dir));
        while !plan.is_finished() && !dir.path().join("result/01-latency-ladder").exists() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        second.spawn().unwrap();
        plan.join().unwrap()
    });
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(5) && stderr.contains("from 1 to 2"), "{stderr}");
    assert!(!dir.path().join("result/plan.json").exists());
}

#[test]
fn disk_flags_neither_lower_the_bill_nor_the_latency_nor_exceed_the_instance() {
    let [free, fast, priced] =
        ["", "--node-disk-rate 3GB", "--price-disk-gb-month 0.08"].map(Plan::of);
    assert!(fast.number("/cost/per_month") > free.number("/cost/per_month"));
    assert_eq!(fast.number("/needs/2/per_broker"), 1800.0);
    let p99 = "/recommended/end_to_end_p99_ms";
    assert_eq!(priced.number(p99), free.number(p99));
    assert!(Plan::of("--record-size 5MB --target-rate 5").stdout.contains("max.message.bytes=500"));
}

#[test]
fn readme_load_needs_no_more_brokers_with_fsync_and_the_first_screen_has_every_bill() {
    let plan = Plan::of("--rate 100000 --partitions 12");
    assert!(plan.number("/brokers") <= plan.number("/peer/brokers"));
    assert!(plan.number("/without_fsync/per_month") < plan.number("/cost/per_month"));
    let chart = plan.html.split("</figure>").next().unwrap();
    for name in ["Weir", "Weir without fsync", "Kafka", "Amazon MSK", "MSK Express"] {
        assert!(chart.contains(&format!("<span>{name}</span>")), "{name}: {chart}");
    }
    // Express brokers take 7.8 MB/s of the peak of 207 MB/s for each core, and store one replica.
    let cores = plan.number("/msk_express/brokers") * plan.number("/msk_express/cores");
    assert!((27.0..=36.0).contains(&cores), "{cores}");
    assert!((plan.number("/msk_express/store_gb") / (0.1036 * 604_800.0) - 1.0).abs() < 0.01);
}

#[test]
fn plan_respects_the_limits_of_the_bucket_and_of_msk_and_the_speed_of_consumers() {
    let flags = "--target-rate 300MB --zones 3 --objective 3s --bucket-replication --tiering=false --retention 1h";
    let plan = Plan::of(&format!("{flags} --instance-type m6in.xlarge"));
    // With 16 GB of memory, a broker leads 250 MB/s through the bucket.
    let mut needs = plan.json["needs"].as_array().unwrap().iter();
    assert_eq!(
        needs.find(|need| need["resource"] == "uploads to the store").unwrap()["per_broker"],
        250.0
    );
    assert!(Plan::of("--target-rate 5GB --zones 3").warns("raise its quota of 60"));
    assert!(Plan::of("--rate 20k --consumer-delay 2ms").number("/partitions") >= 80.0);
}

#[test]
fn a_dry_run_describes_all_runs() {
    let plan = Plan::run(&words("--validate --dry-run --duration 4s --warmup 1s"));
    for text in
        ["3 embedded brokers, replication factor 3", "at least 3 to validate", "5 seconds each"]
    {
        assert!(plan.stdout.contains(text), "{text}: {}{}", plan.stdout, plan.stderr);
    }
}

#[test]
fn the_cheapest_disks_hold_one_segment_per_replica_beyond_the_retention() {
    for size in [1e9, 1e7] {
        let plan = Plan::of(&format!(
            "--retention 10m --segment-size {size} --volume-type gp3 --objective 25ms"
        ));
        let [brokers, disk_gb, partitions] = ["brokers", "disk_gb", "partitions"]
            .map(|field| plan.number(&format!("/recommended/{field}")));
        // The retention and the interval of its check both pass at the peak.
        let retained_gb = 900.0 * 200_000.0 * 1024.0 / 1e9;
        let needed_gb = 3.0 * (retained_gb + partitions * size / 1e9) / 0.8;
        let ratio = (brokers - 1.0).max(3.0) * disk_gb / needed_gb;
        assert!((1.0..1.1).contains(&ratio), "{ratio}: {}", plan.stdout);
    }
}

#[test]
fn bucket_replication_is_recommended_only_where_it_pays_and_the_objective_allows() {
    let verdict = |flags: &str| {
        let base =
            "--zones 3 --linger-ms 100 --batch-size 1000000 --target-rate 20MB --retention 1h";
        let plan = Plan::of(&overridden(base, flags));
        let [own, cheapest] = ["/bucket_replication/recommended", "/cheapest/bucket_replication"]
            .map(|pointer| plan.json.pointer(pointer) == Some(&Value::Bool(true)));
        assert_eq!(own, cheapest, "{flags}: {}", plan.stderr);
        (own, plan)
    };
    let (is_recommended, plan) = verdict("--objective 2s --peak-factor 1");
    assert!(is_recommended && plan.markdown.contains("weir.remote.replication.enable=true"));
    assert!(plan.markdown.contains("weir.remote.replication.interval.ms=500\n"));
    let figure = |name: &str| plan.number(&format!("/bucket_replication/{name}"));
    assert_eq!(
        (plan.number("/brokers"), figure("puts_per_s").floor(), figure("gets_per_s")),
        (3.0, 12.0, 24.0)
    );
    let saving = figure("direct_replication_per_month") - figure("requests_per_month");
    let direct = Plan::of_json(&plan.json, "--bucket-replication=false");
    assert!((direct.number("/cost/per_month") - saving - figure("per_month")).abs() < 1e-6);
    assert!(verdict("--objective 1s --store-latency 100ms").0);
    assert!(verdict("--objective 1s").1.markdown.contains("with --objective 23"));
    for flags in [
        "--objective 1s",
        "--objective 2s --price-cross-zone-gb 0",
        "--objective 2s --price-million-puts 500",
        "--objective 10s --store-latency 3s",
        "--objective 2s --currency EUR --price-core-hour 1 --price-disk-gb-month 1 --price-cross-zone-gb 1",
        "--objective 2s --target-rate 200kB",
        "--objective 2s --zones 1",
    ] {
        let (is_recommended, plan) = verdict(flags);
        assert!(!is_recommended && plan.code == 0, "{flags}: {}", plan.stderr);
    }
}

#[test]
fn predicted_cpu_of_the_readme_load_is_near_its_published_measurements() {
    let plan = Plan::of(
        "--target-rate 100k --producers 1 --partitions 12 --replication-factor 1 --failures 0 \
         --target-brokers 1 --peak-factor 1 --retention 1h --tiering=false",
    );
    for (design, measured) in [("recommended", 0.313), ("peer", 1.13)] {
        let ratio = plan.number(&format!("/{design}/needs/0/used_per_broker")) / measured;
        assert!((0.5..2.0).contains(&ratio), "{design}: {ratio}");
    }
}

#[test]
fn rate_and_partitions_are_planned_and_printed_before_the_first_run() {
    for (flags, runs) in [("", "none;"), ("--validate", "at least 3"), ("--measure", "about 15")] {
        let outline = Plan::of(&format!("--rate 300 --partitions 12 {flags} --dry-run")).stdout;
        for text in ["--target-rate=300..300..300", "--target-partitions=12", runs] {
            assert!(outline.contains(text), "{flags}: {outline}");
        }
    }
    let ladder = Plan::of("--measure --rate 300 --target-rate 9k --dry-run").stdout;
    assert!(ladder.contains("--target-rate=9000.."), "{ladder}");
    // The first run fails, because its directory cannot be created.
    let plan = Plan::of("--validate --rate 100000 --partitions 12 --data-dir /dev/null/data");
    assert!(plan.code == 1 && plan.stderr.contains("--data-dir"), "{}", plan.stderr);
    for text in ["(100,000 records/s)", "12 partitions", "00-prediction/report.html"] {
        assert!(
            plan.stdout.split_whitespace().collect::<Vec<_>>().join(" ").contains(text),
            "{}",
            plan.stdout
        );
    }
}

#[test]
fn rules_of_a_good_design_bend_with_a_warning_only_if_no_design_keeps_them() {
    let plan = Plan::of("--target-rate 100000 --partitions 12");
    assert!(plan.number("/brokers") <= 12.0 && !plan.warns("should hold"));
    let bent = Plan::of("--target-rate 300MB --target-partitions 2");
    assert!(bent.warns("partition count is too low") && !bent.markdown.contains("defaults: no"));
    let idle = format!("{} brokers would lead no partition", bent.number("/brokers") - 2.0);
    assert!(bent.warns(&idle) && !plan.warns("would lead"), "{}", bent.stdout);
    let many = "--target-rate 1MB --topics 300 --partitions 12 --zones 3";
    let (free, fixed) =
        (Plan::of(many), Plan::of(&format!("{many} --target-brokers 3 --node-cores 2")));
    assert!(
        free.number("/needs/7/used_per_broker")
            <= 250.0 * free.number("/recommended/cores").max(4.0)
    );
    assert!(fixed.code == 0 && fixed.warns("at most 1,000 with 2 cores"), "{}", fixed.stderr);
}

#[test]
fn own_servers_have_only_the_limits_that_the_user_states() {
    let servers = "--target-rate 300MB --retention 12h --tiering=false --node-cores 32 \
                   --node-memory 256G --node-disk 15TB --node-network 25Gbit";
    let [assumed, local, given] =
        ["", "--volume-type local", "--node-disk-rate 3GB --node-disk-iops 300k"]
            .map(|flags| Plan::of(&format!("{servers} {flags}")));
    assert!(assumed.number("/brokers") <= given.number("/brokers"));
    assert_eq!(assumed.json["cost"], local.json["cost"]);
    let common = "--node-cores 16 --node-memory 64G";
    assert!(Plan::of(common).warns("--instance-type custom") && !assumed.warns("--instance-type"));
    assert!(!Plan::of(&format!("{common} --instance-type custom")).warns("select a cloud type"));
    assert!(assumed.warns("MB/s of disk (--node-disk-rate)") && !given.warns("The plan assumes"));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn each_assumption_and_objective_has_the_bill_of_a_plan_with_that_input() {
    let base = "--target-rate 20MB --zones 3 --record-size 1024";
    let plan = Plan::of(base);
    let first_screen = plan.markdown.split("\n## ").next().unwrap();
    for text in ["no keys", "linger.ms=1 and", "Amazon MSK", "unverified", "from an objective of"] {
        assert!(first_screen.contains(text), "{text}: {first_screen}");
    }
    for (pointer, flags) in [
        ("0/otherwise/0", "--partitioner round-robin"),
        ("1/otherwise/0", "--linger-ms 5"),
        ("2/otherwise/0", "--compression-type lz4 --compressibility 0.5"),
        ("3/otherwise/0", "--rack-aware-producers=false"),
    ] {
        let other = Plan::of(&format!("{base} {flags}")).number("/cost/per_month");
        assert_eq!(plan.number(&format!("/assumptions/{pointer}/per_month")), other, "{flags}");
    }
    for (given, assumed, pointer, flags) in [
        ("--partitioner round-robin", "round-robin partitioner", "0", ""),
        ("--key sequential --partitioner sticky", "ignores the keys", "0", "--key sequential"),
        ("--producers 4", "not rack-aware", "3", "--producers 4 --rack-aware-producers"),
    ] {
        let [own, other] = [given, flags].map(|flags| Plan::of(&format!("{base} {flags}")));
        let bill = own.number(&format!("/assumptions/{pointer}/otherwise/0/per_month"));
        assert!(own.markdown.contains(assumed), "{given}");
        assert_eq!(bill, other.number("/cost/per_month"), "{given}");
    }
    let last = plan.json["objectives"].as_array().unwrap().last().unwrap();
    let slow = Plan::of(&format!("{base} --objective {}ms", last["objective_ms"]));
    for (name, design) in [("Weir", "recommended"), ("Kafka", "peer"), ("Amazon MSK", "msk")] {
        assert_eq!(last["per_month"][name], slow.json[design]["per_month"], "{name}");
        assert_eq!(slow.json[design]["rack_aware_producers"], true, "{name}");
    }
    assert!(slow.number("/recommended/replication_interval_s") > 0.25);
    assert_eq!(plan.number("/msk/cost/items/3/per_month"), 0.0);
    assert!(plan.number("/peer/cost/items/3/per_month") > 0.0);
}

#[test]
fn each_objective_has_the_bill_of_a_new_plan_even_if_that_needs_idle_brokers() {
    let base = "--target-rate 1GB --zones 3 --target-partitions 24 --growth 5";
    let plan = Plan::of(&format!("{base} --objective 2s"));
    let all = plan.json["objectives"].as_array().unwrap();
    let first = all.iter().find(|one| one["per_month"]["Weir"].is_number()).unwrap();
    let fast = Plan::of(&format!("{base} --objective {}ms", first["objective_ms"]));
    assert!(fast.warns("would lead no partition"), "{}", fast.stdout);
    assert_eq!(first["per_month"]["Weir"], fast.json["recommended"]["per_month"]);
    let slow = Plan::of("--target-rate 50MB --zones 3 --linger-ms 100");
    assert!(slow.markdown.contains("--objective 107ms"), "{}", slow.stdout);
}

#[test]
fn an_alternative_that_misses_the_objective_has_the_bill_of_a_new_plan_and_names_its_latency() {
    let [plan, zones] = ["", "--zones 3"]
        .map(|flags| Plan::of(&format!("--target-rate 10MB --linger-ms 1000 {flags}")));
    let ms = zones.number("/recommended/end_to_end_p99_ms").ceil();
    let name = format!("in three zones, with --objective {ms}ms");
    let all = plan.json["alternatives"].as_array().unwrap();
    let found = all.iter().find(|one| one["name"] == name.as_str()).unwrap();
    assert_eq!(found["design"]["per_month"], zones.json["recommended"]["per_month"]);
    // Without the long linger, the given objective holds again and excludes slow disks.
    let base = "--read-fanout 2 --tiering=false --target-producers 500";
    let [slow, fast] = [100, 5].map(|ms| Plan::of(&format!("{base} --linger-ms {ms}")));
    assert_eq!(slow.number("/assumptions/1/otherwise/0/per_month"), fast.number("/cost/per_month"));
}

#[test]
fn an_input_outside_the_tested_range_gets_a_plan_and_a_warning_that_names_it() {
    assert!(!Plan::of("--target-rate 5MB").warns("not tested"));
    for flags in ["--record-size 50", "--partitions 900", "--read-fanout 9", "--linger-ms 500"] {
        let plan = Plan::of(&format!("--target-rate 1MB --objective 1s {flags}"));
        assert!(plan.code == 0 && plan.warns(&format!("{} (", words(flags)[0])), "{}", plan.stdout);
    }
}

#[test]
fn cost_and_brokers_describe_the_recommended_design_with_local_retention_too() {
    let [plan, local] = ["--local-retention 1d", "--tiering=false"]
        .map(|flags| Plan::of(&format!("--target-rate 50MB --retention 7d --zones 3 {flags}")));
    for field in ["cost", "brokers", "partitions", "needs"] {
        assert_eq!(plan.json[field], plan.json["recommended"][field], "{field}");
    }
    assert_eq!(plan.json["cost"], plan.json["tiering"]["cost"]);
    assert!(plan.number("/cost/per_month") < local.number("/cost/per_month"));
}

#[test]
fn plan_of_each_release_opens_with_its_inputs_and_measurements() {
    for (release, records_per_s, runs) in STORED {
        let path = format!("{FIXTURES}/plan-{release}.json");
        let plan = Plan::run(&["--from", &path]);
        // The stored runs of this plan contradict its model.
        let code = if release == "a0a89e1b" { 4 } else { 0 };
        assert_eq!(
            (plan.code, plan.number("/target/rate/mid")),
            (code, records_per_s),
            "{release}"
        );
        assert_eq!(plan.json["runs"].as_array().unwrap().len(), runs, "{release}");
        let stored: Value = std::fs::read_to_string(&path).unwrap().parse().unwrap();
        let validated = |plan: &Value| plan["validation"]["weir"]["p99_ms"].clone();
        assert_eq!(validated(&plan.json), validated(&stored), "{release}");
        assert_eq!(Plan::of_json(&plan.json, "").json["cost"], plan.json["cost"], "{release}");
    }
}

#[test]
fn file_that_is_no_plan_of_a_known_format_is_refused() {
    let format = "weir-loadgen-plan";
    for (file, cause) in [
        (serde_json::json!([]), "not a plan.json"),
        (serde_json::json!({"format": format, "format_version": 4}), "newer loadgen"),
        (serde_json::json!({"format": format, "format_version": 1, "measured": 1}), "incomplete"),
    ] {
        let refused = Plan::of_json(&file, "");
        assert!(refused.code == 1 && refused.stderr.contains(cause), "{}", refused.stderr);
    }
}

#[test]
fn stored_runs_of_the_earlier_model_are_refitted_under_the_conditions_in_which_they_ran() {
    let factor = |flags: &str, is_embedded: bool| {
        let about = format!("--rate 800 {flags} --warmup 2s --duration 4s");
        let load = serde_json::json!({
            "records_per_s": 800, "record_bytes": 1033, "fanout": 1, "linger_s": 0.001,
            "batch_bytes": 16_384, "partitions": 3,
        });
        let writes = serde_json::json!({
            "resource": "disk writes", "unit": "MB/s", "predicted": 5, "measured": [5, 5, 5],
        });
        let mut stored = Plan::of("").json;
        stored.as_object_mut().unwrap().remove("model_version");
        stored["measured"]["embedded"] = is_embedded.into();
        stored["validation"] = serde_json::json!({ "weir": {
            "about": [["load", about]], "clients": [], "planned": load, "load": load, "fraction": 1,
            "p99_ms": [1, 1, 1], "missed": [], "comparisons": [writes], "disagreeing": [],
            "first_round": [], "was_refined": false,
            "factors": { "cpu": 1, "disk_bytes": 1, "iops": 1, "network": 1 },
        }});
        Plan::of_json(&stored, "").number("/validation/weir/factors/disk_bytes")
    };
    let steady = factor("--acks all", false);
    assert!(factor("--acks all", true) < 0.7 * steady, "a new journal also zeroes its space");
    assert!(factor("--acks 1", false) > 2.0 * steady, "one replica journals only for acks=all");
}

#[test]
fn a_stored_default_does_not_lift_the_limit_of_replicas() {
    let fresh = Plan::of("--target-rate 1MB --topics 2000 --zones 3");
    assert!(fresh.warns("--topics ("), "{}", fresh.stdout);
    let mut stored = fresh.json.clone();
    stored["asked"].as_array_mut().unwrap().push("--node-partitions=4000".into());
    assert!(Plan::of_json(&stored, "").number("/cost/per_month") < fresh.number("/cost/per_month"));
    stored.as_object_mut().unwrap().remove("model_version");
    stored["format_version"] = 1.into();
    assert_eq!(Plan::of_json(&stored, "").json["cost"], fresh.json["cost"]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn settings_that_brokers_refuse_and_uneven_producers_or_keys_cause_a_warning() {
    for (flags, text) in [
        ("--segment-size 4G", "Check --segment-size"),
        ("--object-size 1000", "Check --object-size"),
        ("--rack-aware-producers --producers 1", "do not divide evenly"),
        ("--key fixed", "an even spread"),
        ("--key round-robin:3", "an even spread"),
        ("--key zipf:1000000,1.2", "an even spread"),
    ] {
        assert!(Plan::of(&format!("--target-rate 10MB --zones 3 {flags}")).warns(text), "{flags}");
    }
    let plain = Plan::of("--target-rate 10MB --zones 3");
    assert!(!plain.warns("Check --") && !plain.warns("do not divide"));
    for flags in ["none", "sequential", "uniform:100000", "fixed --partitioner round-robin"] {
        assert!(!Plan::of(&format!("--key {flags}")).warns("an even spread"), "{flags}");
    }
    let single = Plan::of("--target-rate 10MB --zones 3 --partitions 1");
    assert_eq!(single.json["recommended"]["rack_aware_producers"], false);
}

#[test]
fn from_opens_the_prediction_of_a_plan_whose_measurements_ended_early() {
    let dir = temporary();
    let failed = loadgen(&words("plan --validate --rate 700 --data-dir /dev/null/data"), &dir);
    assert_eq!(failed.status.code(), Some(1));
    let plan = Plan::run(&["--from", dir.path().join("result").to_str().unwrap()]);
    assert_eq!(plan.number("/target/rate/mid"), 700.0);
}
