//! The TLS settings of HTTP services.

use super::fixtures::*;
use crate::tls::server_config;
use crate::{Service, ServiceTls};
use auth::jaas::Login;
use rustls::{ClientConnection, ServerConnection};

fn reach(
    service: Service<'_>,
    settings: &Settings,
    ca: &Party,
    host: &'static str,
) -> Result<Session, String> {
    let server = ServerConnection::new(server_config(&ca.issue("service").keystore())?).unwrap();
    let config = ServiceTls::new(service, settings)?.config();
    complete(server.into(), ClientConnection::new(config, host.try_into().unwrap()).unwrap().into())
}

#[test]
fn no_setting_that_relaxes_the_verification_of_brokers_applies_to_a_service() {
    let (ca, login) = (Party::ca("ca"), Login::read("Module required;").unwrap());
    let relaxed = [
        ("enable.ssl.certificate.verification", "false"),
        ("ssl.endpoint.identification.algorithm", ""),
    ];
    let settings = with(&ca.truststore(), &relaxed);
    for service in [Service::IdentityProvider(&login), Service::SchemaRegistry, Service::Other] {
        reach(service, &settings, &ca, "localhost").unwrap();
        assert_fails(reach(service, &settings, &ca, "other.test"), "not valid for host");
        assert_fails(reach(service, &settings, &Party::ca("other"), "localhost"), "UnknownIssuer");
    }
}

#[test]
fn registry_settings_replace_the_brokers_truststore_and_apply_to_no_other_peer() {
    let (files, of_brokers) = (Files::new("registry"), Party::ca("brokers"));
    let own = [
        ("schema.registry.ssl.truststore.location", &*files.path("CA.crt")),
        ("schema.registry.ssl.endpoint.identification.algorithm", ""),
    ];
    let settings = with(&of_brokers.truststore(), &own);
    reach(Service::SchemaRegistry, &settings, &files.ca, "other.test").unwrap();
    assert_fails(
        reach(Service::SchemaRegistry, &settings, &of_brokers, "localhost"),
        "UnknownIssuer",
    );
    assert_fails(reach(Service::Other, &settings, &of_brokers, "other.test"), "not valid for host");
}
