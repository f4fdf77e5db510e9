//! Deleting a SCRAM credential closes the connections that authenticated with it.

use crate::common::{BrokerExt, Client, batch, start_broker};
use auth::scram::{Hash, attribute};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use std::num::NonZeroU32;
use testkit::{Broker, free_address};
use wire::messages::*;

const SALT: &[u8] = b"sixteen bytes ..";

fn salted(hash: Hash) -> Vec<u8> {
    hash.salted("secret", SALT, NonZeroU32::new(4096).unwrap())
}

fn alter(admin: &mut Client, request: &AlterUserScramCredentialsRequest) {
    let response: AlterUserScramCredentialsResponse = admin.call(request, 0);
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}

fn upsert(admin: &mut Client, name: &str, hash: Hash) {
    set_password(admin, name, hash, salted(hash));
}

fn set_password(admin: &mut Client, name: &str, hash: Hash, salted_password: Vec<u8>) {
    let (name, mechanism, salt) = (name.to_owned(), hash.number(), SALT.to_vec());
    let upsertions =
        vec![ScramUpsertion { name, mechanism, iterations: 4096, salt, salted_password }];
    alter(admin, &AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() });
}

fn delete(admin: &mut Client, name: &str, hash: Hash) {
    let deletions = vec![ScramDeletion { name: name.to_owned(), mechanism: hash.number() }];
    alter(admin, &AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() });
}

/// Connects and runs the SCRAM exchange up to the server's challenge. Returns the client and its
/// final message, which is not sent yet.
fn challenged(address: &str, user: &str, hash: Hash) -> (Client, SaslAuthenticateRequest) {
    let mut client = Client::connect(address);
    let handshake = SaslHandshakeRequest { mechanism: hash.mechanism().to_owned() };
    assert_eq!(client.call::<_, SaslHandshakeResponse>(&handshake, 1).error_code, 0);
    let first = format!("n={user},r=abcdef");
    let auth_bytes = format!("n,,{first}").into_bytes();
    let response: SaslAuthenticateResponse =
        client.call(&SaslAuthenticateRequest { auth_bytes }, 2);
    let challenge = String::from_utf8(response.auth_bytes).unwrap();
    let last = format!("c=biws,r={}", attribute(&challenge, 'r').unwrap());
    let (client_key, stored_key) = hash.client_keys(&salted(hash));
    let signature = hash.mac(&stored_key, format!("{first},{challenge},{last}").as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
    let auth_bytes = format!("{last},p={}", BASE64_STANDARD.encode(proof)).into_bytes();
    (client, SaslAuthenticateRequest { auth_bytes })
}

fn authenticated(address: &str, user: &str, hash: Hash) -> Client {
    let (mut client, last) = challenged(address, user, hash);
    assert_eq!(client.call::<_, SaslAuthenticateResponse>(&last, 2).error_code, 0);
    client
}

/// Starts a broker with the topic `t` and three SCRAM credentials. Returns the broker, an admin
/// client and the address of the SASL listener.
fn start(options: &[&str]) -> (Broker, Client, String) {
    let [open, sasl] = [(); 2].map(|()| free_address());
    let is_cluster = options.iter().any(|option| option.starts_with("--process.roles"));
    let controller = if is_cluster { ",CONTROLLER://127.0.0.1:0" } else { "" };
    let listeners = format!("PLAINTEXT://{open},SASL_PLAINTEXT://{sasl}{controller}");
    let common = [
        "--listeners",
        &listeners,
        "--listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "--sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
        "--weir.shards",
        "2",
    ];
    let broker = start_broker(&[&common, options].concat());
    let mut admin = Client::connect(&open);
    admin.create("t", 4);
    for (user, hash) in [("a", Hash::Sha256), ("a", Hash::Sha512), ("b", Hash::Sha256)] {
        upsert(&mut admin, user, hash);
    }
    (broker, admin, sasl)
}

fn can_produce(client: &mut Client, partition: i32) -> bool {
    let frame = client.produce_frame("t", -1, &[(partition, &batch(1, 10))]);
    let _ = std::io::Write::write_all(&mut client.stream, &frame);
    client.read_produce_response().is_some()
}

/// Whether the broker has closed or reset the client's connection. A read timeout does not count as
/// closed.
fn is_closed(client: &Client) -> bool {
    let is_reset = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionReset;
    client.stream.peek(&mut [0]).map_or_else(is_reset, |bytes| bytes == 0)
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn deleting_a_credential_closes_exactly_its_connections() {
    for mode in [&[][..], &["--process.roles=broker,controller"]] {
        let (_broker, mut admin, sasl) = start(mode);
        // Producing moves connections to the shards of their partitions.
        let mut doomed = [0, 1, 2, 3].map(|at| (authenticated(&sasl, "a", Hash::Sha256), at));
        assert!(doomed.iter_mut().all(|(client, at)| (0..20).all(|_| can_produce(client, *at))));
        let mut kept = [("a", Hash::Sha512), ("b", Hash::Sha256)]
            .map(|(user, hash)| authenticated(&sasl, user, hash));
        let (mut halfway, last) = challenged(&sasl, "a", Hash::Sha256);
        set_password(&mut admin, "b", Hash::Sha256, vec![1; 32]);
        delete(&mut admin, "a", Hash::Sha256);
        // Recreates user `a`, so the connection in mid-authentication finds that its user exists.
        set_password(&mut admin, "a", Hash::Sha256, vec![1; 32]);
        assert!(doomed.iter().all(|(client, _)| is_closed(client)), "{mode:?}");
        let frame = halfway.frame(wire::ApiKey::SaslAuthenticate, 2, |out| last.encode(out, 2));
        halfway.send(&frame);
        assert!(is_closed(&halfway), "the exchange began before the deletion");
        assert!(kept.iter_mut().all(|client| can_produce(client, 0)), "{mode:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn connections_of_a_deleted_user_stay_open_as_in_kafka_when_closing_is_disabled() {
    let (_broker, mut admin, sasl) = start(&["--weir.close.connections.of.deleted.users=false"]);
    let mut client = authenticated(&sasl, "b", Hash::Sha256);
    delete(&mut admin, "b", Hash::Sha256);
    assert!(can_produce(&mut client, 0));
}

#[test]
#[ignore = "slow: cargo xtask check"]
fn password_change_closes_no_connection_even_as_the_first_change_after_a_restart() {
    let (mut broker, _, sasl) = start(&[]);
    broker.kill_and_restart();
    let mut client = authenticated(&sasl, "b", Hash::Sha256);
    set_password(&mut broker.client(), "b", Hash::Sha256, vec![1; 32]);
    assert!(can_produce(&mut client, 0));
}
