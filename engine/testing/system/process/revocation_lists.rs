//! Tests of certificate revocation lists (CRLs) on TLS listeners, and of TLS restrictions that are
//! given as JVM options, such as in `KAFKA_OPTS`.

use crate::audit_log::events;
use crate::common::{BrokerExt, Client, serve, start_broker, temporary};
use crate::live_settings;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use runtime::fs::TemporaryDir;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use testkit::{Broker, eventually, free_port};
use wire::messages::{MetadataRequest, MetadataResponse};

type Connection = StreamOwned<ClientConnection, TcpStream>;

/// A CA, and a directory with its certificate and the key of a node.
pub(crate) struct Pki {
    dir: TemporaryDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Pki {
    pub(crate) fn new() -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let (dir, pem) = (temporary(), params.self_signed(&key).unwrap().pem());
        let pki = Self { dir, issuer: Issuer::new(params, key) };
        pki.replace("ca.pem", &pem);
        pki.replace("node.pem", &pki.issue(100));
        pki
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub(crate) fn replace(&self, name: &str, text: &str) {
        std::fs::write(self.path("new"), text).unwrap();
        std::fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    pub(crate) fn issue(&self, serial: u64) -> String {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, serial.to_string());
        params.serial_number = Some(serial.into());
        let key = KeyPair::generate().unwrap();
        params.signed_by(&key, &self.issuer).unwrap().pem() + &key.serialize_pem()
    }

    pub(crate) fn publish(&self, serials: &[u64], until_year: i32) {
        self.publish_numbered(serials, until_year, 2);
    }

    fn publish_numbered(&self, serials: &[u64], until_year: i32, number: u64) {
        let revocation_time = date_time_ymd(2020, 1, 1);
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: revocation_time,
            next_update: date_time_ymd(until_year, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        self.replace("crl.pem", &list.signed_by(&self.issuer).unwrap().pem().unwrap());
    }

    /// Builds a TLS client config with a new certificate that has this serial number. Later
    /// connections that reuse the config try to resume the TLS session.
    fn client(&self, serial: u64, version: &str) -> Arc<ClientConfig> {
        let settings = [
            ("ssl.keystore.key", self.issue(serial)),
            ("ssl.truststore.location", self.path("ca.pem")),
            ("ssl.enabled.protocols", version.to_owned()),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value));
        transport::tls::client_config(&settings.into()).unwrap()
    }

    fn node(&self, more: &[&str]) -> Broker {
        serve(&self.dir.path().join("data"), more)
            .args(["--weir.shards=2", "--ssl.client.auth=required"])
            .args(["--listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:SSL"])
            .args(["--ssl.keystore.location", &self.path("node.pem")])
            .args(["--ssl.truststore.location", &self.path("ca.pem")])
            .args(["--weir.audit.log.file", &self.path("audit.log")])
    }
}

fn connect(address: &str, config: &Arc<ClientConfig>) -> Connection {
    let session = ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap());
    StreamOwned::new(session.unwrap(), Client::connect(address).stream)
}

fn is_served(connection: &mut Connection) -> bool {
    let mut api_versions = || {
        connection.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0])?;
        let mut size = [0; 4];
        connection.read_exact(&mut size)?;
        connection.read_exact(&mut vec![0; u32::from_be_bytes(size) as usize])
    };
    api_versions().is_ok()
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn a_reloaded_crl_closes_exactly_the_revoked_connections_of_brokers_and_controllers() {
    let (pki, ports) = (Pki::new(), [free_port(), free_port()]);
    let addresses = ports.map(|port| format!("localhost:{port}"));
    let listeners =
        format!("--override=listeners=PLAINTEXT://{},CONTROLLER://{}", addresses[0], addresses[1]);
    pki.publish(&[1], 3000);
    let crl = format!("--ssl.crl.location={}", pki.path("crl.pem"));
    let broker = pki.node(&[&listeners, &crl, "--process.roles=broker,controller"]).start();
    let [revoked, doomed, kept] = [1, 2, 3].map(|serial| pki.client(serial, "TLSv1.2,TLSv1.3"));
    let connections = |config| addresses.each_ref().map(|address| connect(address, config));
    assert!(!connections(&revoked).iter_mut().any(is_served));
    let (mut closed, mut open) = (connections(&doomed), connections(&kept));
    assert!(closed.iter_mut().chain(&mut open).all(is_served));

    pki.publish(&[1, 2], 3000);
    let audited = || events(pki.path("audit.log").as_ref(), "revocation", &["principal"]);
    eventually("both idle connections are closed", || audited() == ["User:CN=2"; 2]);
    assert!(!closed.iter_mut().chain(&mut connections(&doomed)).any(is_served));
    assert!(open.iter_mut().all(is_served));

    pki.publish_numbered(&[1], 3000, 1);
    eventually("the failure is logged", || broker.log().contains("is older than the one"));
    assert!(!connections(&doomed).iter_mut().any(is_served));
    assert!(connections(&kept).iter_mut().all(is_served));
    for sample in [
        "weir_tls_file_unusable{listener=\"PLAINTEXT\"} 1",
        "weir_crl_expiry_seconds{listener=\"broker-to-broker\"}",
    ] {
        eventually(sample, || broker.metrics().contains(sample));
    }
    let rejected =
        events(pki.path("audit.log").as_ref(), "failed_authentication", &["subject", "serial"]);
    assert_eq!(rejected[..4], ["CN=1 01", "CN=1 01", "CN=2 02", "CN=2 02"]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn open_client_connection_fails_once_the_clients_crl_revokes_the_server_certificate() {
    let pki = Pki::new();
    pki.publish(&[], 3000);
    let broker = pki.node(&[]).start();
    let settings = [
        ("security.protocol", "SSL".to_owned()),
        ("ssl.endpoint.identification.algorithm", String::new()),
        ("ssl.keystore.key", pki.issue(1)),
        ("ssl.truststore.location", pki.path("ca.pem")),
        ("ssl.crl.location", pki.path("crl.pem")),
    ];
    let security = client::Security::of(&settings.map(|(name, value)| (name.into(), value)).into());
    let settings = client::Settings { security: Arc::new(security.unwrap()), ..Default::default() };
    let done = runtime::Runtime::new(runtime::Io::Host).unwrap().block_on(async {
        let mut connection = client::Connection::open(&broker.address, &settings).await.unwrap();
        for (serial, is_open) in [(99, true), (100, false)] {
            pki.publish(&[serial], 3000);
            assert_eq!(settings.security.tls_files().unwrap().reload(), Ok(true));
            let response =
                connection.request::<_, MetadataResponse>(&MetadataRequest::default()).await;
            assert_eq!(response.is_ok(), is_open, "{response:?}");
        }
    });
    done.unwrap();
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn an_expired_crl_admits_no_client_and_an_unreadable_one_stops_the_start() {
    let pki = Pki::new();
    let crl = format!("--ssl.crl.location={}", pki.path("crl.pem"));
    let log = pki.node(&[&crl]).try_start().unwrap_err().log;
    assert!(log.lines().count() == 1 && log.contains("ssl.crl.location"), "{log}");
    pki.publish(&[], 2021);
    let (mut broker, client) = (pki.node(&[&crl]).start(), pki.client(1, "TLSv1.3"));
    assert!(!is_served(&mut connect(&broker.address, &client)));
    assert!(broker.get("/readyz").unwrap().contains("expired at 2021-01-01"));
    assert!(broker.metrics().contains("weir_crl_expiry_seconds{listener=\"PLAINTEXT\"} -"));
    pki.publish(&[], 3000);
    eventually("the new CRL is loaded", || is_served(&mut connect(&broker.address, &client)));
    assert!(broker.get("/readyz").unwrap().starts_with("HTTP/1.1 200"));
    assert_eq!(broker.stop().matches("A CRL has expired.").count(), 1);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn security_restriction_in_jvm_options_is_either_enforced_or_fails_startup() {
    let pki = Pki::new();
    for (variable, name) in [
        ("KAFKA_OPTS", "com.sun.net.ssl.checkRevocation"),
        ("JAVA_TOOL_OPTIONS", "com.sun.net.ssl.checkRevocation"),
        ("KAFKA_GC_LOG_OPTS", "com.sun.net.ssl.checkRevocation"),
        ("EXTRA_ARGS", "com.sun.net.ssl.checkRevocation"),
        ("KAFKA_JVM_PERFORMANCE_OPTS", "java.security.manager"),
    ] {
        let started = pki.node(&[]).env(variable, format!("-D{name}=true")).try_start();
        assert!(started.unwrap_err().log.contains(name), "{variable}");
    }
    pki.replace("java.security", "include policy\n");
    let option = format!("\u{feff}-Djava.security.properties={}", pki.path("java.security"));
    pki.replace("options", &option);
    pki.replace("policy", "jdk.tls.disabledAlgorithms=SSLv3, TLSv1, \\\n  TLSv1.2, RC4\n");
    let options = format!("-XX:VMOptionsFile={}", pki.path("options"));
    let broker = pki.node(&[]).env("KAFKA_OPTS", options).start();
    let serves = |version| is_served(&mut connect(&broker.address, &pki.client(1, version)));
    assert_eq!(["TLSv1.2", "TLSv1.3"].map(serves), [false, true]);
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn dynamic_truststore_replaces_that_of_the_file_and_an_unreadable_one_is_rejected() {
    let (pki, other, port) = (Pki::new(), Pki::new(), free_port());
    let mut broker = start_broker(&[
        "--listeners",
        &format!("127.0.0.1:0,SSL://localhost:{port}"),
        "--ssl.client.auth=required",
        "--ssl.keystore.location",
        &pki.path("node.pem"),
        "--ssl.truststore.location",
        &pki.path("ca.pem"),
    ]);
    let config = pki.client(1, "TLSv1.3");
    let is_admitted = || is_served(&mut connect(&format!("localhost:{port}"), &config));
    let name = "listener.name.ssl.ssl.truststore.location";
    let missing = live_settings::change(4, "1", name, Some(&other.path("missing.pem")));
    assert_eq!(
        live_settings::alter(&mut broker.client(), vec![missing]),
        [model::ErrorCode::InvalidConfig]
    );
    assert!(is_admitted());
    live_settings::set(&mut broker.client(), "1", name, Some(&other.path("ca.pem")));
    assert!(!is_admitted());
    std::fs::remove_file(other.path("ca.pem")).unwrap();
    broker.kill_and_restart();
    assert!(!is_admitted(), "the file's truststore does not take the place of a missing one");
    live_settings::set(&mut broker.client(), "1", name, None);
    assert!(is_admitted());
}
