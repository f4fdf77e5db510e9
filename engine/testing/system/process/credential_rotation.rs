//! A long-running command recovers when its credentials change on the cluster first, and in its
//! files later.

use crate::common::{WEIR, start_broker, temporary};
use crate::oauth_provider::{CLIENT_SECRET, PACKAGE, Provider, run};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use testkit::{Broker, Command, Process, eventually, free_address};

const ACTIVE: &str = "this watcher is active";
const KEPT: &str = "the previous credentials stay in use";
const PROVIDER: &str = "config.providers=d\nconfig.providers.d.class=DirectoryConfigProvider\n";
const SCRAM: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n";
const OAUTH: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
                     sasl.oauthbearer.token.endpoint.url=";
const TLS: &str = "security.protocol=SSL\nssl.truststore.location=@/node.pem\n";
const PASSWORDS: [&str; 2] = ["old-s3cret", "new-s3cret"];

/// One way to pass a credential, which is in the file `@/secret`. `@` is the test's directory.
struct Case {
    /// The client properties, which arrive through a pipe. If empty, `@/secret` is the client file.
    properties: String,
    /// The content of the file before and after the rotation.
    contents: [String; 2],
    /// An unusable content between those two, or `None` for a missing file.
    unusable: Option<&'static str>,
}

fn self_signed_pem() -> String {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    made.cert.pem() + &made.signing_key.serialize_pem()
}

fn cases(provider: &Provider, node_pem: &str) -> Vec<Case> {
    let jaas = |password| format!("ScramLoginModule required username=u password=\"{password}\";");
    let keys = || [self_signed_pem(), node_pem.to_owned()];
    let client = "sasl.oauthbearer.client.id=u\nsasl.oauthbearer.client.secret=${d:@:secret}";
    let case = |properties, contents, unusable| Case { properties, contents, unusable };
    vec![
        case(
            String::new(),
            PASSWORDS.map(|one| format!("{SCRAM}sasl.jaas.config={}", jaas(one))),
            Some("security.protocol=PLAINTEXT"),
        ),
        case(
            format!("{PROVIDER}{SCRAM}sasl.username=u\nsasl.password=${{d:@:secret}}"),
            PASSWORDS.map(str::to_owned),
            Some(""),
        ),
        case(
            format!("{SCRAM}java.security.auth.login.config=@/secret"),
            PASSWORDS.map(|one| format!("KafkaClient {{ {} }};", jaas(one))),
            Some("KafkaClient { ScramLoginModule required password=\"new-s3cret"),
        ),
        case(
            format!("{PROVIDER}{OAUTH}{}/token\n{client}", provider.url),
            [PASSWORDS[0], CLIENT_SECRET].map(str::to_owned),
            None,
        ),
        case(
            format!("{OAUTH}file:@/secret"),
            [json!({"aud": "other"}), json!({})].map(|claims| provider.key().sign(claims)),
            Some(""),
        ),
        case(format!("{TLS}ssl.keystore.location=@/secret"), keys(), None),
        case(
            format!("{PROVIDER}{TLS}ssl.keystore.key=${{d:@:secret}}"),
            keys(),
            Some("-----BEGIN"),
        ),
    ]
}

/// Replaces the file `secret` as the kubelet does, by renaming a symbolic link to its directory.
fn publish(dir: &Path, revision: &str, content: Option<&str>) {
    fs::create_dir(dir.join(revision)).unwrap();
    if let Some(content) = content {
        fs::write(dir.join(revision).join("secret"), content).unwrap();
    }
    std::os::unix::fs::symlink(revision, dir.join("..data_tmp")).unwrap();
    fs::rename(dir.join("..data_tmp"), dir.join("..data")).unwrap();
}

/// Returns a broker with short SASL sessions, and its PLAINTEXT, SASL_PLAINTEXT and SSL addresses.
fn start(dir: &Path, provider: &Provider) -> (Broker, [String; 3]) {
    let [open, sasl, tls] = [(); 3].map(|()| free_address());
    let oauth = "--override=listener.name.sasl_plaintext.oauthbearer.sasl";
    let broker = start_broker(&[
        "--listeners",
        &format!("PLAINTEXT://{open},SASL_PLAINTEXT://{sasl},SSL://{tls}"),
        "--sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER",
        &format!("{oauth}.jaas.config={PACKAGE}.OAuthBearerLoginModule required;"),
        &format!("--sasl.oauthbearer.jwks.endpoint.url={}/keys", provider.url),
        "--sasl.oauthbearer.expected.audience=weir",
        "--sasl.oauthbearer.expected.issuer=idp",
        &format!("--ssl.keystore.location={}/node.pem", dir.display()),
        &format!("--ssl.truststore.location={}/node.pem", dir.display()),
        "--ssl.client.auth=required",
        "--connections.max.reauth.ms=1000",
        "--group.initial.rebalance.delay.ms=0",
        "--offsets.topic.num.partitions=1",
        "--weir.journal.bytes=0",
    ]);
    (broker, [open, sasl, tls])
}

fn start_watcher(dir: &Path, address: &str, properties: &str) -> Process {
    let (stdin, mut pipe) = std::io::pipe().unwrap();
    pipe.write_all(properties.replace('@', dir.to_str().unwrap()).as_bytes()).unwrap();
    let file = if properties.is_empty() { dir.join("secret") } else { "/dev/stdin".into() };
    let (mut command, log) = (Command::new(WEIR), File::create(dir.join("log")).unwrap());
    command.args(["cluster", "balance", "--watch", "--interval=200ms", "-b", address]);
    command.arg("--command-config").arg(file);
    Process::spawn(command.stdin(stdin).stdout(log.try_clone().unwrap()).stderr(log)).unwrap()
}

fn rotate(case: &Case, provider: &Provider, node_pem: &str) {
    let (temporary, [old, new]) = (temporary(), &case.contents);
    let dir = temporary.path();
    fs::write(dir.join("node.pem"), node_pem).unwrap();
    std::os::unix::fs::symlink("..data/secret", dir.join("secret")).unwrap();
    let (_broker, [open, sasl, tls]) = start(dir, provider);
    let set_password = |password: &str| {
        fs::write(dir.join("password"), password).unwrap();
        let file = format!("--password-file={}/password", dir.display());
        let (is_done, output) =
            run(&["user", "set", "u", "--mechanism=SCRAM-SHA-512", &file, "-b", &open]);
        assert!(is_done, "{output}");
    };
    let log = || fs::read_to_string(dir.join("log")).unwrap();
    let mut position = 0;
    let mut wait_for = |text: &str| {
        position += eventually(text, || log()[position..].find(text).ok_or_else(log));
    };
    set_password(PASSWORDS[0]);
    publish(dir, "old", Some(old));
    let address = if case.properties.contains(TLS) { tls } else { sasl };
    let _watcher = start_watcher(dir, &address, &case.properties);
    if new.contains(PASSWORDS[1]) {
        wait_for(ACTIVE);
        set_password(PASSWORDS[1]);
        wait_for("SASL_AUTHENTICATION_FAILED");
    } else {
        // The old certificate, token or client secret is rejected from the start.
        wait_for("paused");
    }
    publish(dir, "unusable", case.unusable);
    wait_for(KEPT);
    publish(dir, "new", Some(new));
    wait_for(ACTIVE);
    let log = log();
    assert!(log.matches(KEPT).count() == 1 && !log.contains("s3cret"), "{log}");
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn watcher_warns_once_of_an_unusable_file_and_recovers_with_rotated_credentials() {
    let (provider, node_pem) = (&Provider::start(), &self_signed_pem());
    std::thread::scope(|scope| {
        for case in cases(provider, node_pem) {
            scope.spawn(move || rotate(&case, provider, node_pem));
        }
    });
}
