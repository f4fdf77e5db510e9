//! Tests of plans that read their workload from Prometheus.

use super::Plan;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

/// Starts a mock Prometheus server that serves one range query for each metric of a capacity plan.
/// Returns its address and a channel with each request's request line and headers.
fn prometheus(series: [&'static [f64]; 5]) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for values in series {
            let points =
                Vec::from_iter(values.iter().map(|value| format!(r#"[1,"{value}"]"#))).join(",");
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            sender.send(lines.take_while(|line| !line.is_empty()).collect()).unwrap();
            let body = format!(
                r#"{{"status":"success","warnings":["a store is down"],"data":{{"result":[{{"values":[{points}]}}]}}}}"#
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
    let (address, requests) = prometheus([&[1e4], &[1e7], &[2e7], &[3.0], &[240.0]]);
    let flags = format!("--prometheus http://user:hunter%2F22@{address}/prom --calibrate");
    let refused = Plan::of_earlier(&flags);
    assert!(refused.code == 1 && refused.stderr.contains("--prometheus-selector"));
    assert!(requests.try_recv().is_err());

    let plan = Plan::of_earlier(&format!(
        "{flags} --prometheus-selector job=\"kafka\" --failures 0 --target-brokers 3 --tiering=false"
    ));
    assert_eq!((plan.number("/target/rate/mid"), plan.number("/target/read_fanout")), (1e4, 2.0));
    assert!((plan.number("/needs/0/amount") - 3.0).abs() < 1e-6);
    // The write amplification of the measured Weir says nothing about the production cluster.
    assert_eq!(plan.number("/design/write_amplification"), 1.0);
    assert!(plan.warns("a store is down") && plan.warns("cover 10.08 minutes of the 7 days"));
    assert_eq!(plan.number("/partitions"), 240.0);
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
fn prometheus_supplies_the_peak_of_the_bytes_and_that_of_the_records() {
    let bursts: [(&[f64], &[f64], [f64; 2]); 2] = [
        (&[1e4; 4], &[1e7, 1e7, 1e7, 9e7], [1e4, 9e7]),
        (&[1e4, 1e4, 1e4, 9e4], &[3e7; 4], [9e4, 3e7]),
    ];
    let peaks = |plan: &Plan| {
        let records = plan.number("/design/peak_records_per_s");
        [records, records * plan.number("/shape/wire_bytes")]
    };
    for (records, bytes, expected) in bursts {
        let (address, _requests) = prometheus([records, bytes, bytes, &[3.0], &[240.0]]);
        let plan =
            Plan::of(&format!("--prometheus http://{address} --prometheus-selector job=\"kafka\""));
        for found in [peaks(&plan), peaks(&Plan::of_json(&plan.json, ""))] {
            let is_near = |at: usize| (found[at] / expected[at] - 1.0).abs() < 0.05;
            assert!(is_near(0) && is_near(1), "{found:?} instead of {expected:?}");
        }
        let flat = Plan::of_json(&plan.json, "--peak-factor 1");
        assert_eq!(peaks(&flat)[0], flat.number("/design/mean_records_per_s"));
        assert!((peaks(&flat)[1] / 3e7 - 1.0).abs() < 0.05);
    }
}
