//! Tests of whole configurations, given as properties files, TOML files, overrides and name-value
//! pairs.

use crate::config::Config;
use crate::settings::Setting;
use crate::sources::Sources;
use crate::values::SYNONYMS;
use auth::scram::Hash;
use metadata::kafka_settings::{Class, KAFKA_SETTINGS};
use runtime::fs::TemporaryDir;
use transport::Protocol;

const COMBINED: &str = "process.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn file(path: &str, text: &str) -> Result<Config, String> {
    let mut sources = Sources::default();
    sources.add_file(path, text.as_bytes())?;
    Config::read(&sources)
}

fn read(text: &str) -> Result<Config, String> {
    file("server.properties", text)
}

#[track_caller]
fn assert_refused(text: &str, remedy: &str) {
    let error = read(text).expect_err(text);
    assert!(error.starts_with("server.properties") && error.contains(remedy), "{error}");
}

#[track_caller]
fn assert_warns(text: &str, expected: &str) {
    let warnings = read(text).unwrap().warnings;
    assert!(warnings.iter().any(|line| line.contains(expected)), "{text}: {warnings:?}");
}

#[test]
fn voter_warns_unless_it_is_a_super_user() {
    let voter = format!(
        "{COMBINED}controller.quorum.voters=1@a:1,2@b:1,3@c:1\n\
         authorizer.class.name=StandardAuthorizer\nallow.everyone.if.no.acl.found=true\n"
    );
    assert_warns(&format!("{voter}super.users=User:admin"), "as User:ANONYMOUS");
    let warnings = read(&format!("{voter}super.users=User:ANONYMOUS")).unwrap().warnings;
    assert!(!warnings.concat().contains("super.users"), "{warnings:?}");
}

#[test]
fn dynamic_plain_entry_warns_if_it_has_other_credentials_than_the_broker() {
    let name = "listener.name.plaintext.plain.sasl.jaas.config";
    let entry = |own: &str| format!("{PLAIN} {own} user_node=\"old\" user_next=\"new\";");
    let config = read(&format!(
        "{COMBINED}listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n{name}={}",
        entry("username=node password=old")
    ));
    let config = config.unwrap();
    for (own, is_ignored) in [
        ("", false),
        ("username=node password=old", false),
        ("username=node password=wrong", true),
        ("username=next password=new", true),
    ] {
        let all = [(name.to_owned(), entry(own))].into();
        let warning = config.check_dynamic(&[name.to_owned()], &all).unwrap();
        assert_eq!(warning.map(|text| text.contains("no effect")), is_ignored.then_some(true));
    }
}

#[test]
fn a_size_may_have_an_unambiguous_unit() {
    assert_eq!(read("message.max.bytes=2MiB").unwrap().message_max_bytes, 2 << 20);
    for value in ["2M", "2Mb", "2MB/h", "2TB"] {
        assert_refused(&format!("message.max.bytes={value}"), "message.max.bytes");
    }
}

#[test]
fn properties_toml_overrides_and_pairs_give_the_same_configuration() {
    let text = format!(
        "{COMBINED}broker.id=2\ncontroller.quorum.bootstrap.servers=weir-1:9093\nlog.dir=/a\n\
         log.retention.hours=1\nlog.retention.minutes=2\nnum.io.threads=8\nnum.partitions= 3 \n\
         queued.max.request.bytes=-1\nlistener.name.PLAINTEXT.max.connections=5"
    );
    let pairs = text.lines().map(|line| line.split_once('=').unwrap());
    let toml: String =
        pairs.clone().map(|(name, value)| format!("{name:?} = {value:?}\n")).collect();
    let mut overrides = Sources::default();
    text.lines().for_each(|line| overrides.add_override(line).unwrap());
    for config in [
        read(&text),
        file("kafka.conf", &text),
        file("weir.toml", &toml),
        file("weir.conf", &toml),
        Config::read(&overrides),
        Config::from_pairs(pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))),
    ] {
        let config = config.unwrap();
        assert_eq!(config.set, read(&text).unwrap().set);
        assert_eq!((config.node_id.0, config.num_partitions), (2, 3));
        assert_eq!((&*config.set["log.retention.ms"], &*config.set["log.dirs"]), ("120000", "/a"));
        assert_eq!(config.listener_limits[0].connections_max, 5);
        assert_eq!(config.member.unwrap().controllers, "weir-1:9093");
        assert_eq!(config.warnings, [""; 0]);
    }
    let config = file("a.toml", "super.users = ['User:a', 'User:b']\n[log]\ndirs = ['a', 'b']");
    let set = config.unwrap().set;
    assert_eq!((&*set["super.users"], &*set["log.dirs"]), ("User:a;User:b", "a,b"));
}

#[test]
fn every_kafka_setting_is_read_refused_warned_about_or_ignored_as_classified() {
    assert!(KAFKA_SETTINGS.len() > 350);
    for (name, setting) in KAFKA_SETTINGS.iter() {
        let is_read = Setting::find(name).is_some()
            || SYNONYMS.iter().any(|(synonym, ..)| synonym == name)
            || metadata::group_settings::is_bound(name);
        assert_eq!(is_read, setting.class == Class::Obeyed, "{name}");
        if !setting.default.is_empty() {
            let config = read(&format!("{name}={}", setting.default)).unwrap();
            assert!(config.warnings.is_empty() || name.ends_with("replication.factor"), "{name}");
        }
        for prefix in ["", "listener.name.plaintext.", "listener.name.plaintext.plain."] {
            let changed = format!("{prefix}{name}=77");
            match setting.class {
                Class::Refused => assert_refused(&changed, name),
                Class::Noted => assert_warns(&changed, name),
                Class::Harmless if *name != "zookeeper.connect" => {
                    assert_eq!(read(&changed).unwrap().warnings, [""; 0]);
                }
                _ => {}
            }
        }
    }
}

#[test]
fn a_setting_without_effect_is_reported() {
    for (text, expected) in [
        ("log.segment.byte=1", "server.properties:1: The unknown setting log.segment.byte"),
        ("num.io.thread=1", "Did you mean num.io.threads?"),
        ("KAFKA_NUM_PARTITIONS=1", "Did you mean num.partitions?"),
        ("listener.name.plaintext.ssl.client.aut=required", "Did you mean ssl.client.auth?"),
        ("listener.name.plaintxt.ssl.client.auth=required", "plaintxt is neither"),
        ("listener.name.plaintext.plain.ssl.client.auth=required", "per SASL mechanism"),
        ("listener.name.plaintext.max.connections.per.ip=1", "per listener"),
        ("log.retention.ms=1\nlog.retention.hours=1", "log.retention.hours has no effect"),
        ("log.cleaner.backoff.ms=0", "uses 1"),
        ("super.users=User:a", "without authorizer.class.name"),
        ("authorizer.class.name=AclAuthorizer\nsuper.users=User:a,User:b", "semicolons"),
        ("zookeeper.connect=z:2181", "standalone"),
    ] {
        assert_warns(text, expected);
    }
    assert_refused("authorizer.class.name=com.example.StandardAuthorizer", "custom");
    assert_refused("log.roll.hours=x", "log.roll.hours");
    assert_refused("max.connections.per.ip=0", "overrides");
}

#[test]
fn a_controller_listener_is_never_plaintext_by_accident() {
    let sasl = format!(
        "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         sasl.jaas.config={PLAIN} username=a password=b;\n"
    );
    for more in [
        &sasl,
        "listener.name.controller.ssl.client.auth=required",
        "listener.security.protocol.map=PLAINTEXT:SSL,XCONTROLLER:SSL",
    ] {
        assert_refused(&format!("{COMBINED}{more}"), "CONTROLLER:SSL");
    }
    let protocol = |text: &str| read(text).unwrap().controller.unwrap().listener.protocol;
    assert_eq!(protocol(COMBINED), Protocol::Plaintext);
    let text = format!("{COMBINED}{sasl}");
    assert_eq!(protocol(&text.replace("CONTROLLER", "SASL_PLAINTEXT")), Protocol::SaslPlaintext);
    let spaced = text + "listener.security.protocol.map=controller :SASL_PLAINTEXT";
    assert_eq!(protocol(&spaced), Protocol::SaslPlaintext);
}

#[test]
fn a_controller_listener_never_serves_clients() {
    for more in [
        "weir.standalone=true",
        "process.roles=",
        "process.roles=broker\ncontroller.quorum.voters=2@CONTROLLER://a:1",
        "controller.listener.names=CONTROLLER,OLD\nlisteners=:1,CONTROLLER://:2,OLD://:3",
    ] {
        assert_eq!(read(&format!("{COMBINED}{more}")).unwrap().listeners.len(), 1, "{more}");
    }
}

#[test]
fn a_file_that_asks_for_replication_does_not_run_standalone() {
    for text in [
        "default.replication.factor=3",
        "zookeeper.connect=z:2181\nmin.insync.replicas=2",
        "zookeeper.connect=z:2181\noffsets.topic.replication.factor=2",
        "controller.quorum.voters=1@a:9093,2@b:9093",
    ] {
        assert_refused(text, "process.roles");
        assert!(read(&format!("{text}\nweir.standalone=true")).unwrap().member.is_none());
    }
    for (quorum, is_sole) in [
        ("voters=1@localhost:9093", true),
        ("voters=2@localhost:9093", false),
        ("bootstrap.servers=localhost:9093", true),
        ("bootstrap.servers=localhost:9094", false),
        ("bootstrap.servers=elsewhere:9093", false),
    ] {
        let config = read(&format!("{COMBINED}controller.quorum.{quorum}")).unwrap();
        assert_eq!(config.controller.unwrap().is_sole, is_sole, "{quorum}");
    }
}

#[test]
fn single_node_that_cannot_form_a_cluster_is_refused_unless_it_is_standalone() {
    let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    std::fs::write(dir.path().join("superblock.0"), "").unwrap();
    for (setting, cause) in [
        ("weir.shards.as.brokers=true", "weir.standalone=true"),
        ("authorizer.class.name=StandardAuthorizer", "User:ANONYMOUS"),
        ("inter.broker.listener.name=X", "inter.broker.listener.name"),
    ] {
        let text = format!("{COMBINED}{setting}\nlog.dirs={}", dir.path().display());
        assert_refused(&text, cause);
        assert!(read(&format!("{text}\nweir.standalone=true")).unwrap().member.is_none());
    }
}

#[test]
fn brokers_use_the_plaintext_listener_by_default_or_else_the_only_one() {
    let with = |listeners: &str| {
        format!(
            "{COMBINED}listeners={listeners},CONTROLLER://:9\nlistener.security.protocol.map=\
             A:PLAINTEXT,B:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
        )
    };
    let chosen = |listeners| read(&with(listeners)).unwrap().member.unwrap().listener;
    assert_eq!([chosen("A://:1,PLAINTEXT://:2"), chosen("A://:1")], ["PLAINTEXT", "A"]);
    assert_refused(&with("A://:1,B://:2"), "inter.broker.listener.name");
}

#[test]
fn sasl_plain_users_come_only_from_the_listeners_jaas_config_and_plain_login_module() {
    let sasl = "listeners=A://:1,B://:2\nsasl.enabled.mechanisms=PLAIN\n\
        listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT\n";
    let bare = format!("{sasl}sasl.jaas.config={PLAIN} user_a=b;\n");
    assert!(read(&bare).is_ok());
    assert_refused(&format!("{bare}listener.name.a.plain.sasl.jaas.config={PLAIN};"), "listener B");
    assert_refused(&format!("{sasl}sasl.jaas.config=x.Ldap required user_a=b;"), "custom login");
    assert_refused(
        &format!("{sasl}sasl.jaas.config=PlainLoginModule required user_a=b;"),
        "use org.apache",
    );
}

#[test]
fn initial_scram_users_are_parsed_with_the_syntax_of_kafkas_add_scram_option() {
    let users = "weir.initial.scram.users=SCRAM-SHA-256=[name=a,password=\"x,]\",iterations=8192],\
        SCRAM-SHA-512=[name=b,salt=\"c2FsdA==\",saltedpassword=\"c2FsdA==\"]";
    let parsed = read(users).unwrap().initial_users;
    assert_eq!(parsed.credential(Hash::Sha256, "a").unwrap().iterations, 8192);
    assert_eq!(parsed.credential(Hash::Sha512, "b").unwrap().salt, b"salt");
    for (from, to) in [("8192", "1"), ("name=a", "user=a"), ("256", "1"), ("\"x,]\"", "")] {
        assert_refused(&users.replace(from, to), "--add-scram");
    }
}

#[test]
fn node_without_process_roles_runs_standalone_only_if_it_is_the_only_quorum_voter() {
    let of =
        |voters: &str| Config::from_pairs([("controller.quorum.voters".into(), voters.into())]);
    let config = of("1@127.0.0.1:19093").unwrap();
    assert!(config.member.is_none() && config.warnings[0].contains("standalone"));
    for voters in ["2@127.0.0.1:19093", "1@127.0.0.1:19093,2@127.0.0.1:19094"] {
        assert!(of(voters).unwrap_err().contains("process.roles"));
    }
}
