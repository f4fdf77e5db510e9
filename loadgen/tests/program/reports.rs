//! Tests what the summary at the top of a report says about the cluster and the run's outcome.

use crate::MACHINE;
use crate::common::{loadgen, program, result, start_broker, temporary, words};

#[test]
fn result_of_each_format_opens_with_its_figures() {
    for format in 1..=3 {
        let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/fixtures");
        let stored = std::fs::read_to_string(format!("{fixtures}/result-{format}.json")).unwrap();
        let (dir, json) = (temporary(), stored.parse::<serde_json::Value>().unwrap());
        assert_eq!(json["format_version"], format);
        std::fs::write(dir.path().join("result.json"), stored).unwrap();
        let output = program().arg("report").arg(dir.path()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = std::fs::read_to_string(dir.path().join("report.txt")).unwrap();
        assert!(format > 1 || text.contains("2 producers, 1 group of 2 consumers"), "{text}");
        let rate = json["throughput"]["acknowledged_per_s"].as_f64().unwrap();
        for file in ["report.txt", "report.md", "report.html"] {
            let report = std::fs::read_to_string(dir.path().join(file)).unwrap().replace(',', "");
            assert!(report.contains(&format!("{rate:.0}")), "format {format}, {file}: {rate}");
        }
    }
}

#[test]
fn man_replaces_only_generated_pages() {
    let dir = temporary();
    let is_written = || program().arg("man").arg(dir.path()).output().unwrap().status.success();
    assert!(is_written() && is_written());
    let page = dir.path().join("loadgen-plan.1");
    std::fs::write(&page, "notes").unwrap();
    assert!(!is_written());
    assert_eq!(std::fs::read_to_string(page).unwrap(), "notes");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn run_with_an_empty_schedule_is_inconclusive() {
    let (_machine, dir) = (MACHINE.read(), temporary());
    let output = loadgen(&words("--rate 0.2 --warmup 200ms --duration 100ms --quiet"), &dir);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(result(&dir)["gate"], "inconclusive", "{text}");
}

#[test]
fn objective_on_the_schedule_is_refused_at_an_unlimited_rate() {
    let output = loadgen(&words("--rate max --assert rate>=99% --dry-run"), &temporary());
    let reported = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && reported.contains("needs a schedule"), "{reported}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn every_report_names_weir_behind_a_bootstrap_server_and_a_small_backlog_is_invalid() {
    let _machine = MACHINE.read();
    let (dir, broker) = (temporary(), start_broker());
    let mut args = vec!["--bootstrap-server", &broker.address];
    args.extend(words("--rate 200 --duration 500ms --warmup 0s --backlog 1GB --quiet"));
    let output = loadgen(&args, &dir);
    let (text, json) = (String::from_utf8_lossy(&output.stdout), result(&dir));
    assert_eq!(json["cluster"]["product"], "weir", "{text}");
    assert_eq!(json["cluster"]["version"], env!("CARGO_PKG_VERSION"), "{text}");
    assert_eq!(json["cluster"]["replication_factor"], 1, "{text}");
    assert_eq!((output.status.code(), &json["outcome"]), (Some(4), &"invalid".into()), "{text}");
    for (file, end_of_first_screen) in
        [("report.txt", "throughput"), ("report.md", "| metric"), ("report.html", "<h2>")]
    {
        let report = std::fs::read_to_string(dir.path().join("result").join(file)).unwrap();
        let first_screen = report.split_once(end_of_first_screen).unwrap().0;
        for fact in
            ["Weir", "1 broker, replication factor 1", "200 records/s", "backlog reached only"]
        {
            assert!(first_screen.contains(fact), "{file} lacks {fact:?}: {first_screen}");
        }
    }
    let (run, copy) = (dir.path().join("result"), dir.path().join("copy"));
    let again = program().arg("report").arg(&run).arg("--output").arg(&copy).output().unwrap();
    assert!(again.status.success() && copy.join("report.html").exists());
}

#[test]
#[ignore = "needs the whole machine: cargo xtask check --long --parts loadgen"]
fn cluster_that_falls_behind_is_reported_as_overloaded_with_exit_code_4() {
    let _machine = MACHINE.write();
    let dir = temporary();
    // The broker is suspended for the second half of the measurement and beyond its end.
    let line = "--rate 500 --duration 2s --warmup 0s --consumers 0 --fault pause@1s+1s --quiet";
    let output = loadgen(&words(line), &dir);
    let (text, json) = (String::from_utf8_lossy(&output.stdout), result(&dir));
    assert_eq!(
        (output.status.code(), &json["verdict"]),
        (Some(4), &"INVALID RUN".into()),
        "{text}"
    );
    assert_eq!((&json["bottleneck"], &json["outcome"]), (&"cluster".into(), &"overloaded".into()));
    let first_screen = text.split_once("\n\n").unwrap().0;
    assert!(first_screen.contains("DID NOT KEEP UP") && first_screen.contains("fault pause@1s"));
    assert!(!text.contains("INVALID"), "{text}");
}

#[test]
#[ignore = "needs the whole machine: cargo xtask check --long --parts loadgen"]
fn records_that_retention_deletes_before_they_are_read_are_skipped_and_not_lost() {
    let _machine = MACHINE.write();
    let dir = temporary();
    let line = "--rate 2000 --duration 3s --warmup 0s --backlog 5MB --quiet \
                --topic-config retention.bytes=1048576 --topic-config segment.bytes=1048576 \
                --broker-config log.retention.check.interval.ms=100";
    let output = loadgen(&words(line), &dir);
    let (text, json) = (String::from_utf8_lossy(&output.stdout), result(&dir));
    let count = |part: &str, name: &str| json[part][name].as_u64().unwrap();
    let skipped = count("verification", "skipped");
    assert!(skipped > 0 && text.contains("that retention had deleted"), "{text}");
    assert_eq!(count("verification", "lost"), 0, "{text}");
    let acknowledged = count("throughput", "acknowledged_records");
    assert_eq!(count("throughput", "consumed_records") + skipped, acknowledged, "{text}");
}
