//! Plants secrets and hostile names in loadgen's inputs, and searches every output for them.
#![allow(clippy::disallowed_methods)]

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use runtime::fs::TemporaryDir;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::path::Path;
use testkit::Command;

/// The secret, which replaces `MARK` in arguments and input files.
const SECRET: &str = "Zq7Planted9Xv4Kw";
const SHORT_RUN: &str = "--duration|500ms|--warmup|0s|--rate|200|--consumers|0";

/// The secret as text, hexadecimal, decimal bytes, and base64 at each alignment.
fn encodings() -> Vec<String> {
    let hex: String = SECRET.bytes().map(|byte| format!("{byte:02x}")).collect();
    let decimal: Vec<String> = SECRET.bytes().map(|byte| byte.to_string()).collect();
    let mut forms = vec![SECRET.to_owned(), hex.to_uppercase(), hex];
    forms.extend([", ", ",", " "].map(|separator| decimal.join(separator)));
    forms.extend((0..3).map(|start| BASE64_STANDARD_NO_PAD.encode(&SECRET[start..start + 12])));
    forms
}

/// The names and contents of all files below a directory.
fn contents(path: &Path) -> String {
    let content = match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned(),
    };
    format!("{}\n{content}\n", path.display())
}

struct Run {
    directory: TemporaryDir,
    terminal: String,
}

impl Run {
    fn file(&self, name: &str) -> String {
        let text = std::fs::read_to_string(self.directory.path().join("out").join(name));
        text.unwrap_or_else(|error| panic!("{name}: {error}: {}", self.terminal))
    }
}

/// Runs loadgen with `|`-separated arguments and a file `input`. Fails if an output has the secret.
fn run(arguments: &str, input: &str) -> Run {
    let directory = TemporaryDir::new(&std::env::temp_dir(), "loadgen-outputs").unwrap();
    let input_path = directory.path().join("input");
    std::fs::write(&input_path, input.replace("MARK", SECRET)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen"))
        .args(arguments.replace("MARK", SECRET).split('|'))
        .current_dir(directory.path())
        .output()
        .unwrap();
    std::fs::remove_file(input_path).unwrap();
    let terminal = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let everything = terminal.clone() + &contents(directory.path());
    for form in encodings() {
        let leak = everything.lines().find(|line| line.contains(&form));
        assert_eq!(leak, None, "loadgen {arguments} leaked {form}");
    }
    Run { directory, terminal }
}

#[test]
fn errors_name_the_option_without_its_secret() {
    let perf = "kafka-perf|producer|--topic|t|--num-records|1|--record-size|50|--throughput|1";
    for (arguments, input, expected) in [
        ("agent|--listen|127.0.0.1:0|--secret|MARK", "", "--secret"),
        ("--agents-secret=MARK", "", "--agents-secret"),
        ("--broker-config|ssl.key.password:MARK", "", "KEY=VALUE"),
        ("--dry-run|--bootstrap-server|me:MARK@127.0.0.1:1", "", "me:***@"),
        ("--dry-run|--fault|exec@1s=true --password MARK", "", "--password ***"),
        (
            "--dry-run|--bootstrap-server|127.0.0.1:1|--command-config|input",
            "client.id=a\nMARK\n",
            "ignoring line 2",
        ),
        ("--scenario|input", "\nbroker-config = [\"ssl.key.password=MARK]", "line 2"),
        ("--scenario|input", "agents-secret = \"MARK\"", "--agents-secret"),
        ("--driver|input", "commonConfig: [\"ssl.key.password=MARK\n", "YAML"),
        ("--dry-run|--driver|input", "commonConfig: ssl.key.password=MARK", "PLAINTEXT"),
        ("--driver|input", "commonConfig:\n  ssl.key.password: MARK", "commonConfig"),
        ("sweep|--vary|broker-config=ssl.key.password=a,MARK", "", "KEY=VALUE"),
        (&format!("{perf}|--producer-props|ssl.key.password:MARK"), "", "ssl.key.password"),
        (
            &format!("{perf}|--producer.config|input|--bootstrap-server|127.0.0.1:1"),
            "ssl.keystore.key=a\nMARK",
            "not shown",
        ),
    ] {
        let terminal = run(arguments, input).terminal;
        assert!(terminal.contains(expected), "loadgen {arguments}: {terminal}");
    }
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn run_outputs_contain_no_secret_and_a_scenario_with_a_redacted_password_is_refused() {
    let options = "--scenario|input|--broker-config|ssl.key.password=MARK|--tag|api.token=MARK|\
                   --fault|exec@100ms=false --password MARK|--omb-json";
    let scenario = "broker-config = [\"ssl.keystore.password=MARK\"]";
    let first = run(&format!("{options}|{SHORT_RUN}|--output|out"), scenario);
    assert!(first.file("result.json").contains("ssl.keystore.password=***"));
    let second = run("--scenario|input", &first.file("scenario.toml"));
    assert!(second.terminal.contains("was redacted"), "{}", second.terminal);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn sweep_compare_and_mix_redact_secrets_in_the_options_of_their_runs() {
    let setting = "broker-config=ssl.key.password=MARK";
    for (command, report) in [
        (format!("sweep|--vary|{setting},ssl.key.password=MARK2|--{setting}"), "sweep.csv"),
        (format!("compare|--acks 1 --{setting}|--acks all|--rounds|2"), "a-01/result.json"),
        ("mix|--load|--acks 1 --tag ssl.key.password=MARK".to_owned(), "report.md"),
    ] {
        let run = run(&format!("{command}|{SHORT_RUN}|--output|out"), "");
        assert!(run.file(report).contains("ssl.key.password=***"), "{command}");
    }
}

#[test]
fn a_registry_that_echoes_the_request_reveals_no_credentials() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://me:MARK@{}", listener.local_addr().unwrap());
    let echo = move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = [0; 8192];
        let length = stream.read(&mut request).unwrap();
        stream.write_all(b"HTTP/1.0 401 Unauthorized\r\n\r\n").unwrap();
        stream.write_all(&request[..length]).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
    };
    runtime::thread::spawn("registry", None, echo).unwrap();
    let run = run(&format!("--payload|avro|--schema-registry|{url}|{SHORT_RUN}"), "");
    assert!(run.terminal.contains("HTTP status 401"), "{}", run.terminal);
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn formulas_html_and_control_characters_are_escaped_in_csv_markdown_and_the_terminal() {
    let vary = "client-id==1+1,\"<b>\x1b[2J\nforged";
    let run = run(&format!("sweep|--vary|{vary}|{SHORT_RUN}|--output|out"), "");
    assert!(!run.terminal.contains('\x1b') && !run.terminal.contains("\nforged"));
    let csv = run.file("sweep.csv");
    assert!(csv.contains("\n'=1+1,") && csv.contains("\n\"\"\"<b>"), "{csv}");
    assert!(!run.file("report.md").contains("<b>"));
    assert!(run.file("sweep.json").contains(r"<b>\u001b[2J\nforged"));
}
