//! `compat secure`: runs loadgen and `weir` as clients with TLS, SASL and ACLs, against Apache
//! Kafka and against Weir with the same settings.

use crate::support::kafka;
use crate::support::steps::{self, Done, top, works};
use std::path::{Path, PathBuf};
use testkit::{Broker, Command, free_address};

/// The loadgen options of each workload, in addition to the rate.
const PLAIN_LOAD: &str = "--enable-idempotence";
const IN_TRANSACTIONS: &str =
    "--transaction-duration-ms 100 --abort-share 0.3 --isolation-level read_committed --seed 58";
const RECONNECTING: &str =
    "--enable-idempotence --reconnect-every 500ms --headers 2 --payload json";
const MODULES: &str = "org.apache.kafka.common.security";
/// The settings that both brokers share.
const SERVER: &str = "\
ssl.keystore.type=PEM
ssl.keystore.location=$HOME/server.pem
ssl.truststore.type=PEM
ssl.truststore.location=$HOME/ca.pem
listener.name.tls.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.open.sasl.enabled.mechanisms=PLAIN
listener.name.sasl.plain.sasl.jaas.config=$MODULES.plain.PlainLoginModule required user_alice=\"a-secret\";
listener.name.sasl.scram-sha-256.sasl.jaas.config=$MODULES.scram.ScramLoginModule required;
listener.name.sasl.scram-sha-512.sasl.jaas.config=$MODULES.scram.ScramLoginModule required;
listener.name.open.plain.sasl.jaas.config=$MODULES.plain.PlainLoginModule required user_bob=\"b-secret\";
listener.name.sasl.connections.max.reauth.ms=2000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:alice;User:CN=alice
";
/// The settings for Kafka only. It accepts unsigned OAUTHBEARER tokens, which are meant for
/// testing.
const OF_KAFKA: &str = "\
listeners=PLAINTEXT://$LISTEN,CONTROLLER://$CONTROLLER,TLS://$TLS,SASL://$SASL,OPEN://$OPEN
advertised.listeners=PLAINTEXT://$LISTEN,TLS://$TLS,SASL://$SASL,OPEN://$OPEN
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TLS:SSL,SASL:SASL_SSL,OPEN:SASL_PLAINTEXT
inter.broker.listener.name=PLAINTEXT
listener.name.sasl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
listener.name.sasl.oauthbearer.sasl.jaas.config=$MODULES.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"admin\";
";
const OF_WEIR: &str = "\
listeners=TLS://$TLS,SASL://$SASL,OPEN://$OPEN
listener.security.protocol.map=TLS:SSL,SASL:SASL_SSL,OPEN:SASL_PLAINTEXT
log.dirs=$HOME/data
";

/// Runs the TLS, SASL and ACL tests against Weir only. If openssl is missing, it adds that reason
/// to `skipped` instead.
pub(crate) fn run_on_weir_if_possible(skipped: &mut Vec<String>) -> Done {
    if !works("openssl", &["version"]) {
        skipped.push("TLS, SASL and ACLs: there is no openssl".to_owned());
        return Ok(());
    }
    on_weir(&prepared()?)
}

/// Runs every valid client configuration, and several that must be rejected, against both brokers.
pub(crate) fn run() -> Done {
    let home = prepared()?;
    on_weir(&home)?;
    with_kafka(&home, |at| clients(&home, at, true))
}

/// Runs `body` on Apache Kafka with the secured listeners.
pub(crate) fn with_kafka(home: &Path, body: impl FnOnce(&Listeners) -> Done) -> Done {
    println!("    Apache Kafka with TLS, SASL and ACLs");
    let libs = kafka::libs()?;
    let at = Listeners::free()?;
    let settings = at.put_in(home, &format!("{SERVER}{OF_KAFKA}"));
    let scram = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    let scram = scram.map(|mechanism| format!("{mechanism}=[name=alice,password=a-secret]"));
    let format = ["--add-scram", &scram[0], "--add-scram", &scram[1]];
    kafka::with_broker_of(&libs, &settings, &format, |_, _, _| body(&at))
}

/// Builds the programs, and returns an empty directory with the certificates.
pub(crate) fn prepared() -> Result<PathBuf, String> {
    steps::build_programs(&["loadgen", "weir"])?;
    let home = top().join("target/compat/secure");
    let _ = std::fs::remove_dir_all(&home);
    std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    certificates(&home)?;
    Ok(home)
}

/// The addresses of a broker's secured listeners.
pub(crate) struct Listeners {
    tls: String,
    pub(crate) sasl: String,
    open: String,
}

impl Listeners {
    fn free() -> Result<Self, String> {
        Ok(Self { tls: free_address(), sasl: free_address(), open: free_address() })
    }

    fn put_in(&self, home: &Path, settings: &str) -> String {
        settings
            .replace("$HOME", &home.display().to_string())
            .replace("$MODULES", MODULES)
            .replace("$TLS", &self.tls)
            .replace("$SASL", &self.sasl)
            .replace("$OPEN", &self.open)
    }
}

fn on_weir(home: &Path) -> Done {
    with_weir(home, |at| clients(home, at, false))
}

/// Runs `body` on Weir with the secured listeners.
pub(crate) fn with_weir(home: &Path, body: impl FnOnce(&Listeners) -> Done) -> Done {
    println!("    Weir with TLS, SASL and ACLs");
    let describe = |error: std::io::Error| error.to_string();
    let at = Listeners::free()?;
    let file = home.join("server.properties");
    std::fs::write(&file, at.put_in(home, &format!("{SERVER}{OF_WEIR}"))).map_err(describe)?;
    let config = format!("--config={}", file.display());
    let _broker = Broker::in_directory(program("weir"), home).args([config]).try_start()?;
    let set_alice = || {
        let name = home.join("set-alice");
        let plain = over_tls(home, &login("PLAIN", "plain.PlainLoginModule", ALICE));
        std::fs::write(&name, plain)
            .and_then(|()| std::fs::write(home.join("word"), "a-secret\n"))?;
        let mut set = Command::new(program("weir"));
        set.args(["user", "set", "alice", "--bootstrap-server", &at.sasl, "--password-file"]);
        set.arg(home.join("word")).arg("--command-config").arg(&name).output()
    };
    let set = set_alice().map_err(describe)?;
    if !set.status.success() {
        return Err(format!("weir user set failed: {}", String::from_utf8_lossy(&set.stderr)));
    }
    body(&at)
}

const ALICE: &str = "username=\"alice\" password=\"a-secret\"";

fn login(mechanism: &str, module: &str, options: &str) -> String {
    format!("sasl.mechanism={mechanism}\nsasl.jaas.config={MODULES}.{module} required {options};\n")
}

fn over_tls(home: &Path, login: &str) -> String {
    let trust = home.join("ca.pem");
    format!("security.protocol=SASL_SSL\nssl.truststore.location={}\n{login}", trust.display())
}

/// The client properties of a super user on the SASL listener.
pub(crate) fn scram_over_tls(home: &Path) -> String {
    over_tls(home, &login("SCRAM-SHA-512", "scram.ScramLoginModule", ALICE))
}

fn clients(home: &Path, at: &Listeners, takes_tokens: bool) -> Done {
    let Listeners { tls, sasl, open } = at;
    let trust = format!("ssl.truststore.location={}/ca.pem\n", home.display());
    let keys = format!("ssl.keystore.location={}/alice.pem\n", home.display());
    let token = "unsecuredLoginStringClaim_sub=\"alice\"";
    let over_tls = |login: String| over_tls(home, &login);
    let served_by = [
        ("tls", tls, format!("security.protocol=SSL\n{trust}{keys}"), PLAIN_LOAD),
        ("plain", sasl, over_tls(login("PLAIN", "plain.PlainLoginModule", ALICE)), IN_TRANSACTIONS),
        (
            "scram-256",
            sasl,
            over_tls(login("SCRAM-SHA-256", "scram.ScramLoginModule", ALICE)),
            RECONNECTING,
        ),
        ("scram-512", sasl, scram_over_tls(home), PLAIN_LOAD),
        (
            "token",
            sasl,
            over_tls(login("OAUTHBEARER", "oauthbearer.OAuthBearerLoginModule", token)),
            PLAIN_LOAD,
        ),
    ];
    for (name, address, properties, load) in served_by {
        if takes_tokens || name != "token" {
            served(home, name, address, &properties, load)?;
        }
    }
    let wrong =
        login("SCRAM-SHA-256", "scram.ScramLoginModule", "username=\"alice\" password=\"no\"");
    let bob = login("PLAIN", "plain.PlainLoginModule", "username=\"bob\" password=\"b-secret\"");
    for (name, address, properties, message) in [
        ("wrong-password", sasl, over_tls(wrong), "SASL_AUTHENTICATION_FAILED"),
        ("no-rights", open, format!("security.protocol=SASL_PLAINTEXT\n{bob}"), "User:bob may not"),
        ("no-certificate", tls, format!("security.protocol=SSL\n{trust}"), "TLS"),
        ("no-tls", tls, String::new(), "the listener uses TLS"),
    ] {
        let (code, text) = loadgen(home, name, address, &properties, PLAIN_LOAD)?;
        if code != Some(5) || !text.contains(message) {
            return Err(format!("{name}: {code:?}, and {message:?} is expected in: {text}"));
        }
        println!("    refused as it should be: {name}");
    }
    Ok(())
}

/// Checks that a load that outlasts the reauthentication interval succeeds, and that an admin
/// command does too.
fn served(home: &Path, name: &str, address: &str, properties: &str, load: &str) -> Done {
    let (_, text) = loadgen(home, name, address, properties, load)?;
    let path = home.join(format!("run-{name}/result.json"));
    let read =
        std::fs::read_to_string(&path).map_err(|error| format!("{name}: {error}: {text}"))?;
    let result: serde_json::Value =
        serde_json::from_str(&read).map_err(|error| error.to_string())?;
    let (found, through) = (&result["verification"], &result["throughput"]);
    let all = through["acknowledged_records"] == through["offered_records"];
    if !all || found["complete"] != true || found["lost"] != 0 || found["duplicated"] != 0 {
        return Err(format!("{name}: not every record went through once: {text}"));
    }
    // The consumer must read every committed transaction and no aborted one.
    let ended = &result["transactions"];
    let some_of_each =
        [&ended["committed"], &ended["aborted"]].iter().all(|n| n.as_u64() > Some(0));
    if load == IN_TRANSACTIONS && !(some_of_each && found["aborted_read"] == 0) {
        return Err(format!("{name}: committed and aborted transactions are expected: {text}"));
    }
    let listed = Command::new(program("weir"))
        .args(["topic", "list", "--bootstrap-server", address, "--command-config"])
        .arg(home.join(name))
        .output()
        .map_err(|error| error.to_string())?;
    if !listed.status.success() {
        return Err(format!(
            "{name}: weir topic list: {}",
            String::from_utf8_lossy(&listed.stderr)
        ));
    }
    println!("    served: {name}");
    Ok(())
}

fn program(name: &str) -> PathBuf {
    top().join("target/debug").join(name)
}

fn loadgen(
    home: &Path,
    name: &str,
    address: &str,
    properties: &str,
    load: &str,
) -> Result<(Option<i32>, String), String> {
    let file = home.join(name);
    std::fs::write(&file, properties).map_err(|error| error.to_string())?;
    let output = Command::new(program("loadgen"))
        .args("--rate 500 --partitions 2 --duration 3s --warmup 500ms --quiet".split(' '))
        .args(load.split(' '))
        .args(["--bootstrap-server", address, "--command-config"])
        .arg(&file)
        .arg("--output")
        .arg(home.join(format!("run-{name}")))
        .output()
        .map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    Ok((output.status.code(), text.into_owned()))
}

/// Creates a CA, and a server certificate and a client certificate that it signs.
pub(crate) fn certificates(home: &Path) -> Done {
    let sign = |name: &str, names: &str| {
        format!(
            "openssl req -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.csr && \
             printf 'subjectAltName={names}' > {name}.ext && \
             openssl x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 30 -extfile {name}.ext \
             -out {name}.crt && cat {name}.key {name}.crt > {name}.pem"
        )
    };
    let all = format!(
        "cd '{}' && openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=authority -keyout ca.key -out ca.pem \
         && {} && {}",
        home.display(),
        sign("server", "DNS:localhost,IP:127.0.0.1"),
        sign("alice", "DNS:alice")
    );
    if works("sh", &["-c", &all]) {
        Ok(())
    } else {
        Err("openssl cannot make certificates".to_owned())
    }
}
