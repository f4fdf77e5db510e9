//! Another user of the machine can neither control an agent nor read a password of a run.

use crate::common::{self, loadgen, start_broker, temporary, words};
use crate::{MACHINE, SECRET};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use testkit::Process;

/// Starts an agent without a secret, and returns the address and the secret that it prints.
fn agent() -> (Process, String, String) {
    let mut command = common::program();
    command.args(words("agent --listen 127.0.0.1:0")).stdout(Stdio::piped());
    let mut agent = Process::spawn(&mut command).unwrap();
    let mut lines = BufReader::new(agent.stdout.as_mut().unwrap()).lines();
    let mut next = |start| lines.next().unwrap().unwrap().strip_prefix(start).unwrap().to_owned();
    let (address, secret) = (next("listening on "), next("secret: "));
    (agent, address, secret)
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn agent_on_loopback_accepts_only_the_secret_that_it_has_printed() {
    let _machine = MACHINE.read();
    let (dir, broker, (_agent, address, secret)) = (temporary(), start_broker(), agent());
    assert_ne!(secret, agent().2);
    let file = dir.path().join("secret");
    std::fs::write(&file, secret + "\n").unwrap();
    let line = format!("-b {} --agents {address} --num-records 10 --warmup 0s", broker.address);
    for (secret, codes) in [
        (&[][..], &[1][..]),
        (&["--agents-secret", SECRET], &[8]),
        (&["--agents-secret", file.to_str().unwrap()], &[0, 4]),
    ] {
        let output = loadgen(&[&words(&line), secret].concat(), &temporary());
        assert!(codes.contains(&output.status.code().unwrap()), "{output:?}");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn process_list_has_no_password_of_loadgen_its_broker_or_the_shell_of_a_fault() {
    let _machine = MACHINE.read();
    let dir = temporary();
    let file = dir.path().join("listed");
    // The fault's command prints the arguments of loadgen and of all its children.
    let fault = format!(
        "--fault=exec@100ms=for p in $PPID $(cat /proc/$PPID/task/*/children); \
         do cat /proc/$p/cmdline; done > {}; password=planted-1; test $password = plant'ed-1'",
        file.display()
    );
    // The broker refuses this setting if it gets the mask instead of the value.
    let user = "--broker-config=weir.initial.scram.users=SCRAM-SHA-256=[name=a,password=planted-2]";
    let line = words("--rate 100 --partitions 1 --duration 2s --warmup 0s --quiet");
    let output = loadgen(&[&line[..], &[&fault, user]].concat(), &dir);
    assert!(matches!(output.status.code(), Some(0 | 4)), "{output:?}");
    assert!(!format!("{output:?}").contains("ended with"), "{output:?}");
    let listed = std::fs::read_to_string(file).unwrap().replace('\0', " ");
    assert!(listed.contains("embedded-broker") && listed.contains("sh -c"), "{listed}");
    assert!(!listed.contains("planted"), "{listed}");
}
