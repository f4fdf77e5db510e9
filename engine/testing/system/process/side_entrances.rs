//! Neither the process list nor the default metrics port reveals what the listeners protect.

use crate::common::{WEIR, serve, temporary};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use testkit::{Broker, Command, Process, eventually};

const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/image/tools");

fn listed(pid: u32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().replace('\0', " ")
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn passwords_leave_the_process_list_and_still_reach_the_broker_its_clients_and_doctor() {
    let dir = temporary();
    let flags = [
        "--listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "--sasl.enabled.mechanisms=SCRAM-SHA-512",
        "--add-scram",
        "SCRAM-SHA-512=[name=a,password=planted-1]",
        "--ssl.key.password",
        "planted-2",
        "--override=weir.http.proxy=http://a:planted-3@127.0.0.1:1",
    ];
    let broker = serve(Path::new("data"), &flags).current_dir(dir.path()).start();
    let line = listed(broker.pid());
    assert!(line.contains("name=a,password=*") && !line.contains("planted"), "{line}");

    let client = |words: &str| {
        let login = "-Xsecurity.protocol=SASL_PLAINTEXT -Xsasl.mechanism=SCRAM-SHA-512 \
                     -Xsasl.username=a -X sasl.password=planted-1";
        let mut command = Command::new(WEIR);
        command.args(words.split(' ')).args(["-b", &broker.address]).args(login.split(' '));
        Process::spawn(&mut command).unwrap()
    };
    assert!(client("topic create t").exit_status().unwrap().success());
    let consumer = client("consume t --follow");
    eventually("the password is masked", || listed(consumer.id()).find("sasl.password=*"));

    let doctor = ["doctor", "--timeout=60s", "--pid", &broker.pid().to_string()];
    let report =
        String::from_utf8(Command::new(WEIR).args(doctor).output().unwrap().stdout).unwrap();
    // The masked value of --add-scram is invalid, and invalid settings would end the checks.
    assert!(report.contains("dir.contents") && !report.contains("planted"), "{report}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn tool_of_the_image_masks_its_password_and_still_uses_it() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = temporary();
    // This stand-in for `weir` sends its client properties, and waits for the connection to close.
    let port = server.local_addr().unwrap().port();
    let script =
        format!("#!/bin/bash\nexec 3<>/dev/tcp/127.0.0.1/{port}; cat \"$4\" >&3; read -u 3");
    let fake = dir.path().join("weir");
    std::fs::write(&fake, script).unwrap();
    assert!(Command::new("chmod").arg("+x").arg(&fake).status().unwrap().success());
    let mut command = Command::new(format!("{TOOLS}/kafka-console-producer"));
    command.env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()));
    command.args(["--bootstrap-server=a:1", "--topic", "t", "--producer-property"]);
    command.args(["sasl.password=planted 1", "--producer-property=ssl.key.password=planted"]);
    let tool = Process::spawn(&mut command).unwrap();
    let expected = "\nsasl.password=planted 1\nssl.key.password=planted\n";
    let (mut received, (mut stream, _)) = (vec![0; expected.len()], server.accept().unwrap());
    stream.read_exact(&mut received).unwrap();
    assert_eq!(received, expected.as_bytes());
    let line = listed(tool.id());
    assert!(line.contains("--topic t") && !line.contains("planted"), "{line}");
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn default_metrics_port_with_an_authorizer_serves_only_health_checks_beyond_localhost() {
    let acls = "--authorizer.class.name=StandardAuthorizer";
    for (flags, elsewhere) in
        [(&[acls][..], "403"), (&[acls, "--weir.metrics.listen=0.0.0.0:0"], "200"), (&[], "200")]
    {
        let broker = Broker::new(WEIR).args(["--from-env", "--image"]).args(flags).start();
        let address = broker.metrics_address();
        let status = |host: &str, path: &str| {
            let port = address.rsplit(':').next().unwrap();
            let mut stream = TcpStream::connect(format!("{host}:{port}")).unwrap();
            stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).unwrap();
            std::io::read_to_string(stream).unwrap()[9..12].to_owned()
        };
        for path in ["/metrics", "/metrics/groups"] {
            assert_eq!(status("127.0.0.1", path), "200", "{flags:?}");
            assert_eq!(status("127.0.0.2", path), elsewhere, "{flags:?}");
        }
        for path in ["/livez", "/readyz", "/insyncz"] {
            eventually(path, || (status("127.0.0.2", path) == "200").then_some(()));
        }
    }
}
