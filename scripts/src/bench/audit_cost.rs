//! Measures the broker CPU that the audit log costs at the default load with SASL and ACLs.

use crate::bench::measure::{loadgen_result, number, with_weir};
use crate::bench::spread::Spread;
use crate::support::steps::{self, Done, program, top};

const SECURED: [&str; 6] = [
    "--listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "--sasl.enabled.mechanisms=PLAIN",
    "--sasl.jaas.config=PlainLoginModule required user_admin=\"a\" user_load=\"a\";",
    "--authorizer.class.name=StandardAuthorizer",
    "--super.users=User:admin",
    "--group.initial.rebalance.delay.ms=0",
];
const LOAD: &str = "--rate 100000 --partitions 12 --warmup 1s --duration 4s";

/// Alternates fresh brokers with and without the audit log.
pub(crate) fn run(rounds: usize) -> Done {
    let file = top().join("target/bench-audit.log");
    let audited = format!("--weir.audit.log.file={}", file.display());
    println!("broker CPU s per million records, without and with the audit log; {LOAD}");
    let mut ratios = Vec::new();
    for round in 0..rounds.max(1) {
        let mut costs = [0.0; 2];
        steps::write(&file, "")?;
        for side in [round % 2, 1 - round % 2] {
            let flags = [&SECURED[..], &[audited.as_str()][..side]].concat();
            with_weir(&flags, |address, pid, home| {
                let config = |user: &str| {
                    let path = home.join(user);
                    let text =
                        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.password=a";
                    steps::write(&path, &format!("{text}\nsasl.username={user}\n"))?;
                    Ok::<_, String>(format!("--command-config={}", path.display()))
                };
                for resource in ["--topic=*", "--group=*", "--cluster"] {
                    let args = [
                        "acl",
                        "allow",
                        "User:load",
                        "all",
                        resource,
                        "-b",
                        address,
                        &config("admin")?,
                    ];
                    steps::output(&program("weir").to_string_lossy(), &args)?;
                }
                let load = format!("{LOAD} {}", config("load")?);
                let result = loadgen_result(&load, address, pid, &home.join("result"))?;
                costs[side] = number(&result, "/resources/broker/cpu_s_per_million_records")?;
                Ok(())
            })?;
        }
        if !steps::read(&file)?.contains("\"operation\":\"Write\"") {
            return Err("the audit log did not record the load".to_owned());
        }
        println!("  round {}: {:.3}, {:.3}", round + 1, costs[0], costs[1]);
        ratios.push(costs[1] / costs[0]);
    }
    println!("ratio: {}", Spread::of(&ratios));
    Ok(())
}
