//! Three nodes that authenticate to each other with short-lived OAUTHBEARER tokens.

use crate::common::{BrokerExt, Client, batch, small_broker, temporary};
use crate::oauth_provider::*;
use serde_json::json;
use std::path::Path;
use testkit::{Broker, Cluster, eventually, free_port};

/// The properties of a combined node, as they would be written for Kafka.
fn properties(dir: &Path, provider: &Provider, ports: &[[u16; 2]], id: usize) -> String {
    let voters = ports.iter().enumerate().map(|(id, [_, port])| format!("{id}@127.0.0.1:{port}"));
    let (voters, [clients, controller]) = (voters.collect::<Vec<_>>().join(","), ports[id]);
    let mut text = format!(
        "process.roles=broker,controller\nnode.id={id}\nlog.dirs={}/{id}\n\
         controller.quorum.voters={voters}\ncontroller.listener.names=CONTROLLER\n\
         listeners=SSO://127.0.0.1:{clients},CONTROLLER://127.0.0.1:{controller}\n\
         listener.security.protocol.map=SSO:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         inter.broker.listener.name=SSO\nsasl.enabled.mechanisms=OAUTHBEARER\n\
         sasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
         sasl.mechanism.controller.protocol=OAUTHBEARER\n\
         sasl.oauthbearer.jwks.endpoint.url={url}/keys\n\
         sasl.oauthbearer.token.endpoint.url={url}/token\n\
         sasl.oauthbearer.expected.audience=weir\nsasl.oauthbearer.expected.issuer=idp\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:node;User:alice\ndefault.replication.factor=3\nmin.insync.replicas=3\n",
        dir.display(),
        url = provider.url
    );
    for scope in ["listener.name.sso.oauthbearer", "listener.name.controller.oauthbearer"] {
        text += &format!(
            "{scope}.sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required clientId=\"node\" \
             clientSecret=\"{CLIENT_SECRET}\";\n\
             {scope}.sasl.login.callback.handler.class={PACKAGE}.OAuthBearerLoginCallbackHandler\n\
             {scope}.sasl.server.callback.handler.class={PACKAGE}.OAuthBearerValidatorCallbackHandler\n"
        );
    }
    text
}

fn start_cluster(dir: &Path, provider: &Provider, ports: &[[u16; 2]]) -> Vec<Broker> {
    let node = |id: usize| {
        let file = dir.join(format!("{id}.properties"));
        std::fs::write(&file, properties(dir, provider, ports, id)).unwrap();
        small_broker(&["--config", file.to_str().unwrap(), "--weir.shards=2"])
            .args(["--weir.metrics.listen=127.0.0.1:0", "--weir.tail.shared=none"])
    };
    let mut cluster = Cluster { nodes: (0..3).map(node).collect(), controllers: Vec::new() };
    cluster.start();
    cluster.nodes
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn cluster_survives_oauth_token_expiry_key_rotation_and_a_provider_outage() {
    let (dir, provider) = (temporary(), Provider::start());
    provider.state().lifetime_s = 3.0;
    let ports = [(); 3].map(|()| [free_port(), free_port()]);
    let nodes = start_cluster(dir.path(), &provider, &ports);
    let admin = |user: &str, args: &[&str]| {
        let file = provider.client_file(dir.path(), user);
        run(&[args, &["-b", &nodes[0].address, "--command-config", file.to_str().unwrap()]]
            .concat())
    };
    let create = |topic| admin("alice", &["topic", "create", topic, "--if-not-exists"]).0;
    eventually("the controller creates a topic", || create("t"));
    let (is_done, output) = admin("bob", &["topic", "create", "denied"]);
    assert!(!is_done && output.contains("AUTHORIZATION_FAILED"), "{output}");
    let is_replicated = || {
        nodes.iter().any(|node| {
            let mut client = node.client();
            authenticate(&mut client, &provider.key().sign(json!({}))).unwrap();
            client.produce("t", -1, &batch(1, 10)).is_some_and(|(error, _)| error == 0)
        })
    };
    eventually("all three replicas acknowledge a record", is_replicated);

    // Each node has three tokens. All of them expire twice, and the new ones have a new key.
    provider.state().keys = vec![Key::new("second")];
    let issued = provider.state().tokens_issued;
    eventually("the tokens are renewed", || provider.state().tokens_issued >= issued + 18);
    eventually("replication continues", is_replicated);
    eventually("the controller still works", || create("u"));

    provider.state().fault = Some((400, ""));
    let expired_at = now_s() + 3.5;
    eventually("every token has expired", || now_s() > expired_at);
    provider.state().fault = None;
    eventually("the controller works again", || create("v"));
    eventually("replication resumes", is_replicated);

    let mut stranger = Client::connect(&format!("127.0.0.1:{}", ports[0][1]));
    let for_another_service = provider.key().sign(json!({"sub": "node", "aud": "billing"}));
    assert_eq!(authenticate(&mut stranger, &for_another_service), Err(58));
    let file = dir.path().join("0.properties");
    let (_, report) = run(&["doctor", "--timeout", "60s", "--config", file.to_str().unwrap()]);
    let is_fine = |line: &&str| line.starts_with("ok") && line.contains(" oauth.");
    assert_eq!(report.lines().filter(is_fine).count(), 5, "{report}");
    let logs = std::thread::scope(|scope| {
        let stopping: Vec<_> =
            nodes.into_iter().map(|mut node| scope.spawn(move || node.stop())).collect();
        stopping.into_iter().map(|log| log.join().unwrap()).collect::<Vec<_>>()
    });
    logs.iter().for_each(|log| assert_has_no_secret(log));
    assert_eq!(logs[0].matches("(billing)").count(), 1, "{}", logs[0]);
    assert!(logs[0].contains("cannot obtain an OAuth token"), "{}", logs[0]);
}
