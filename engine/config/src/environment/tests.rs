//! Tests of configuration through environment variables as Apache's, Confluent's and Bitnami's
//! Kafka images define them.

use super::{Environment, image};
use crate::{Config, Sources};
use runtime::fs::TemporaryDir;
use std::path::Path;

const SECRET: &str = "hunter2";

/// Collects the settings that these environment variables produce, with the images' fixed paths
/// relocated below `root`. `variables` are `NAME=VALUE` pairs, separated by spaces.
fn sources_below(root: &Path, variables: &str) -> Result<Sources, String> {
    let pairs = variables.split_terminator(' ').map(|one| one.split_once('=').unwrap());
    let mut environment = Environment::read(pairs.map(|(n, v)| (n.into(), v.into())))?;
    environment.root = root.to_owned();
    let mut sources = Sources::default();
    environment.add_settings(&mut sources)?;
    environment.add_defaults(&mut sources, true)?;
    Ok(sources)
}

fn sources(variables: &str) -> Result<Sources, String> {
    sources_below(Path::new("/nonexistent"), variables)
}

fn config(variables: &str) -> Config {
    Config::read(&sources(variables).unwrap()).unwrap()
}

#[track_caller]
fn refused(variables: &str, cause: &str) {
    let error = sources(variables).and_then(|all| Config::read(&all)).map(drop).unwrap_err();
    assert!(error.contains(cause) && !error.contains(SECRET), "{variables}: {error}");
}

#[test]
fn without_variables_the_image_serves_localhost() {
    let config = config("PATH=/bin");
    assert_eq!(config.listeners[0].advertised.as_ref().unwrap().to_string(), "localhost:9092");
    assert!(config.listeners[0].address.ip().is_unspecified());
    assert_eq!((config.metrics_listen.unwrap().port(), config.default_shards_max), (9404, 4));
}

#[test]
fn variable_names_of_apache_confluent_and_bitnami_images_map_to_broker_settings() {
    let config = config(
        "KAFKA_NUM_PARTITIONS=6 KAFKA_CFG_NODE_ID=7 KAFKA_WEIR_SHARDS=3 KAFKA_LOG_DIR=/d \
         CLUSTER_ID=abc KAFKA_LOG4J_ROOT_LOGLEVEL=WARN KAFKA_MAX_MESSAGE_BYTES=5000 \
         KAFKA_WEIR_METRICS_LISTEN= KAFKA_LOG_RETENTION_MS= \
         KAFKA_ADVERTISED_LISTENERS=A_B://kafka:1,C-D://localhost:2 \
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A_B:PLAINTEXT,C-D:PLAINTEXT \
         KAFKA_LISTENER_NAME_A__B_MAX_CONNECTIONS=4 KAFKA_LISTENER_NAME_C___D_MAX_CONNECTIONS=5",
    );
    assert_eq!((config.num_partitions, config.node_id.0, config.shards), (6, 7, 3));
    assert_eq!((config.message_max_bytes, config.metrics_listen), (5000, None));
    assert_eq!(config.data_dirs, [Path::new("/d")]);
    assert_eq!(config.cluster_id.as_deref(), Some("abc"));
    assert_eq!(config.set["weir.log.level"], "warn");
    assert_eq!(config.set["listener.name.a_b.max.connections"], "4");
    assert_eq!(config.set["listener.name.c-d.max.connections"], "5");
    let bound = config.listeners.iter().map(|one| (one.address.ip().is_unspecified(), &*one.name));
    assert_eq!(bound.collect::<Vec<_>>(), [(true, "A_B"), (true, "C-D")]);
    assert_eq!(config.warnings, [""; 0]);
}

#[test]
fn per_listener_variables_keep_underscores_and_hyphens_of_listener_and_mechanism_names() {
    let all = sources(
        "KAFKA_LISTENERS=SASL_SSL://:1,SASL://:2 \
         KAFKA_LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_SASL_JAAS_CONFIG=a \
         KAFKA_LISTENER_NAME_SASL_SSL_CLIENT_AUTH=b KAFKA_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=c",
    );
    let all = all.unwrap();
    assert_eq!(all.get("listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config"), Some("a"));
    assert_eq!(all.get("listener.name.sasl.ssl.client.auth"), Some("b"));
    assert_eq!(all.get("listener.name.sasl_ssl.ssl.client.auth"), Some("c"));
}

#[test]
fn variables_of_the_jvm_and_of_kubernetes_are_no_settings() {
    let config = config(
        "KAFKA_HEAP_OPTS=-Xmx1g KAFKA_JMX_PORT=9101 KAFKA_VERSION=4 KAFKA_PORT=tcp://10.0.0.1:9092 \
         KAFKA_SERVICE_HOST=10.0.0.1 KAFKA_AUTH_PORT_80_TCP_ADDR=10.0.0.2 KAFKA_ENABLE_KRAFT=yes \
         KAFKA_AUTH_PORT=tcp://10.0.0.2:80 KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE=false \
         KAFKA_ZOOKEEPER_PASSWORD=x KAFKA_NUM_PARTITION=3",
    );
    let [warning] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
    assert!(warning.starts_with("KAFKA_NUM_PARTITION: ") && warning.contains("num.partitions?"));
}

#[test]
fn invalid_or_unsupported_environment_variable_fails_with_an_error_that_names_it() {
    for variable in [
        "KAFKA_NUM_PARTITIONS=many",
        "KAFKA_SSL_CLIENTAUTH=required",
        "KAFKA_CFG_AUTHORIZER_CLASS=x",
        "KAFKA_LISTENER_NAME_EXTRENAL_SSL_CLIENT_AUTH=required",
        "KAFKA_NODE_ID_COMMAND=hostname",
        "KAFKA_ENABLE_SASL=true",
        "KAFKA_TLS_ENABLED=yes",
        "KAFKA_REQUIRE_AUTH=1",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACLS_FOUND=false",
        "KAFKA_CLIENT_PASSWORDS=hunter2",
        "KAFKA_CLIENT_PASSWORDS_FILE=hunter2",
        "KAFKA_TLS_CLIENT_AUTH=required",
        "KAFKA_SSL_KEY_CREDENTIALS=hunter2",
        "ALLOW_PLAINTEXT_LISTENER=no",
    ] {
        refused(variable, variable.split_once('=').unwrap().0);
    }
    let mapped = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SSL:SSL,SASL_SSL:SASL_SSL";
    refused(&format!("{mapped} KAFKA_CLIENT_PASSWORDS=hunter2"), "no effect");
    refused(&format!("{mapped} KAFKA_SSL_KEYSTORE_FILENAME=k.jks"), "no effect");
    refused("KAFKA_SSL_KEY_PASSWORD:hunter2==", "NAME=VALUE");
    refused("KAFKA_SUPER_USERS=User:a KAFKA_CFG_SUPER_USERS=User:b", "both set super.users");
    refused("KAFKA_KRAFT_CLUSTER_ID=a KAFKA_CLUSTER_ID=b", "both set weir.cluster.id");
    refused("KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_KEY_CREDENTIALS=hunter2", "must name a file");
    refused("KAFKA_CFG_LISTENERS=SSL://:1", "no keystore");
    refused("KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1", "no default password");
    let two_users = "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CLIENT_USERS=a,b";
    refused(&format!("{two_users} KAFKA_CLIENT_PASSWORDS=hunter2"), "one password for each");
}

#[test]
fn variables_of_two_images_conflict_and_the_image_of_most_variables_decides() {
    let both = "KAFKA_NUM_PARTITIONS=2 KAFKA_CFG_NUM_PARTITIONS=3";
    for (other, partitions, ignored) in [
        ("KAFKA_NODE_ID=1", 2, "KAFKA_CFG_NUM_PARTITIONS is ignored"),
        ("KAFKA_CFG_NODE_ID=1", 3, "KAFKA_NUM_PARTITIONS is ignored"),
    ] {
        let config = config(&format!("{both} {other}"));
        assert_eq!(config.num_partitions, partitions);
        assert!(
            config.warnings.iter().any(|one| one.starts_with(ignored)),
            "{:?}",
            config.warnings
        );
    }
    let config = config("KAFKA_MESSAGE_MAX_BYTES=5000 KAFKA_MAX_MESSAGE_BYTES=6000");
    assert_eq!(config.message_max_bytes, 5000);
}

#[test]
fn leftover_that_drops_no_restriction_gives_a_warning_without_its_value() {
    let sasl = "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CLIENT_PASSWORDS=a ";
    for (others, leftover) in [
        (sasl, "KAFKA_CLIENT_SASL_MECHANISMS=PLAIN"),
        (sasl, "KAFKA_ENABLE_SASL=true"),
        ("KAFKA_NODE_ID=1 ", "KAFKA_BROKER_ID=2"),
        ("", "KAFKA_PASSWORD=hunter2"),
        ("", "KAFKA_SASL_USERNAME=hunter2"),
        ("", "KAFKA_TLS_ENABLED=false"),
        ("", "KAFKA_HOSTNAME_COMMAND=hunter2"),
    ] {
        let warnings = config(&format!("{others}{leftover}")).warnings.join("\n");
        let name = leftover.split_once('=').unwrap().0;
        assert!(warnings.contains(name) && !warnings.contains(SECRET), "{leftover}: {warnings}");
    }
}

#[test]
fn zookeeper_is_accepted_only_for_a_single_broker() {
    for alone in [
        "KAFKA_ZOOKEEPER_CONNECT=zk:2181 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1",
        "KAFKA_CFG_ZOOKEEPER_CONNECT=zk:2181 KAFKA_BROKER_ID=1",
        "KAFKA_ZOOKEEPER_CONNECT=zk:2181 ALLOW_PLAINTEXT_LISTENER=yes",
    ] {
        assert!(config(alone).warnings[0].contains("standalone"));
    }
    refused("KAFKA_ZOOKEEPER_CONNECT=zk:2181", "separate clusters");
    refused("KAFKA_CFG_ZOOKEEPER_CONNECT=zk:2181 KAFKA_BROKER_ID=2", "separate clusters");
}

#[test]
fn bitnami_sasl_user_variables_add_each_user_only_to_the_listeners_meant_for_it() {
    let config = config(
        "KAFKA_CFG_PROCESS_ROLES=broker,controller KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=1@localhost:3 \
         KAFKA_CFG_LISTENERS=CLIENT://:1,INTERNAL://:2,CONTROLLER://:3 \
         KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,\
         CONTROLLER:SASL_PLAINTEXT KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER \
         KAFKA_CFG_INTER_BROKER_LISTENER_NAME=INTERNAL \
         KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN \
         KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN KAFKA_CLIENT_USERS=alice;bob \
         KAFKA_CLIENT_PASSWORDS=a]1,b KAFKA_INTER_BROKER_USER=peer KAFKA_INTER_BROKER_PASSWORD=p,q \
         KAFKA_CONTROLLER_PASSWORD=c",
    );
    let users = |listener: &str| {
        let entry = &config.set[&format!("listener.name.{listener}.plain.sasl.jaas.config")];
        let options = auth::jaas::Login::read(entry).unwrap().options.into_iter();
        let users = options
            .filter_map(|(name, value)| Some(format!("{}:{value}", name.strip_prefix("user_")?)));
        users.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(users("client"), "alice:a]1 bob:b");
    assert_eq!(users("internal"), "alice:a]1 bob:b peer:p,q");
    assert_eq!(users("controller"), "controller_user:c");
    for hash in auth::scram::Hash::ALL {
        assert!(config.initial_users.credential(hash, "bob").is_some());
    }
}

#[test]
fn mounted_files_supply_keystores_and_passwords() {
    let root = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
    let write = |file: &str, text: &str| {
        let path = root.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let password = write("etc/kafka/secrets/creds", "hunter2\r\n");
    let store = write("etc/kafka/secrets/k.jks", "");
    let variables = "KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_KEYSTORE_FILENAME=k.jks \
                     KAFKA_SSL_KEYSTORE_CREDENTIALS=creds";
    let all = sources_below(root.path(), variables).unwrap();
    assert_eq!(all.get("ssl.keystore.location"), Some(&*store));
    assert_eq!(all.get("ssl.keystore.password"), Some(SECRET));

    let store = write("opt/bitnami/kafka/config/certs/kafka.keystore.jks", "");
    let variables =
        format!("KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_CERTIFICATE_PASSWORD_FILE={password}");
    let all = sources_below(root.path(), &variables).unwrap();
    assert_eq!(all.get("ssl.keystore.location"), Some(&*store));
    assert_eq!(all.get("ssl.keystore.password"), Some(SECRET));
    assert_eq!(all.get("ssl.client.auth"), Some("required"));

    let both = format!("{variables} KAFKA_CERTIFICATE_PASSWORD=other");
    assert!(sources_below(root.path(), &both).map(drop).unwrap_err().contains("_FILE differ"));
    let of_listener = format!("KAFKA_LISTENER_NAME_PLAINTEXT_SSL_KEY_PASSWORD_FILE={password}");
    let all = sources_below(root.path(), &of_listener).unwrap();
    assert_eq!(all.get("listener.name.plaintext.ssl.key.password"), Some(SECRET));

    write("docker-entrypoint-initdb.d/acls.sh", "");
    assert!(sources_below(root.path(), "").map(drop).unwrap_err().contains("set-up container"));
}

#[test]
fn log_directory_defaults_to_a_volume_mounted_at_the_data_path_of_another_kafka_image() {
    let of = |point: &str, with_data: &str| {
        let mounts = ["/", "/var/lib/kafka/data", point].map(|at| format!("1 0 0:1 / {at} rw"));
        let (dir, warning) = image::log_directory(
            &mounts.join(
                "
",
            ),
            |dir| dir == with_data,
        );
        (dir, warning.is_some())
    };
    let own = "/var/lib/kafka/data";
    assert_eq!(of("/bitnami", ""), ("/bitnami/kafka/data", false));
    assert_eq!(of("/bitnami", own), ("/bitnami/kafka/data", false));
    for dir in ["/tmp/kafka-logs", "/tmp/kraft-combined-logs", "/kafka/data"] {
        assert_eq!(
            [of(dir, ""), of(dir, dir), of(dir, own)],
            [(dir, false), (dir, false), (own, true)]
        );
    }
    for point in ["/bitnami/kafka/config", "/tmp", "/kafka/config"] {
        assert_eq!(of(point, ""), (own, false));
    }
}

#[test]
fn image_specific_environment_variable_overrides_the_config_file_but_not_a_flag() {
    let variables = [
        ("KAFKA_TLS_CLIENT_AUTH", "required\r"),
        ("KAFKA_SSL_KEYSTORE_FILENAME", "k.jks"),
        ("KAFKA_LOG_RETENTION_MS", "\r"),
    ];
    let environment = Environment::read(variables.into_iter().map(|(n, v)| (n.into(), v.into())));
    let (environment, mut all) = (environment.unwrap(), Sources::default());
    all.add_file("a.properties", b"listeners=SSL://:1\nssl.client.auth=none\n").unwrap();
    environment.add_settings(&mut all).unwrap();
    all.set("ssl.keystore.location", "flag.jks");
    environment.add_defaults(&mut all, false).unwrap();
    assert_eq!(all.get("ssl.client.auth"), Some("required"));
    assert_eq!(all.get("ssl.keystore.location"), Some("flag.jks"));
    assert_eq!(all.get("log.retention.ms"), None);
}
