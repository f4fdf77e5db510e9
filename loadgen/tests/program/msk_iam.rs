//! Runs against a mock of Amazon MSK: a proxy that handles SASL itself, in front of a broker.

use crate::common::{embedded_broker, program, temporary, words};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};
use testkit::{Command, Process};
use wire::ApiKey;
use wire::header::{RequestHeader, begin_response, finish_frame};
use wire::messages::{
    Message, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
};

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut payload = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut payload)?;
    Ok([&length[..], &payload].concat())
}

/// Rejects the key `DENIED` with a message that repeats the request, and reports all others.
fn authenticate(message: &str, accepted: &Sender<String>) -> SaslAuthenticateResponse {
    let token = message.strip_prefix("n,,\x01auth=Bearer ");
    let url =
        token.map(|token| BASE64_URL_SAFE_NO_PAD.decode(token.trim_end_matches('\x01')).unwrap());
    let request = url.map_or(message.to_owned(), |url| String::from_utf8(url).unwrap());
    let mut response = SaslAuthenticateResponse::default();
    if request.contains("DENIED") {
        (response.error_code, response.error_message) = (58, Some(request));
        return response;
    }
    if token.is_none() {
        response.auth_bytes = br#"{"version":"2020_10_22","request-id":"1"}"#.to_vec();
    }
    let _ = accepted.send(request.replace("%2F", "/"));
    response
}

fn serve(mut client: TcpStream, broker: &str, accepted: &Sender<String>) -> io::Result<()> {
    let (mut broker, mut is_authenticated) = (TcpStream::connect(broker)?, false);
    loop {
        let frame = read_frame(&mut client)?;
        let (key, header, mut body) = RequestHeader::read(&frame[4..]).unwrap();
        let mut out = Vec::new();
        begin_response(&mut out, key, header.version, header.correlation_id);
        match key {
            ApiKey::SaslHandshake => {
                SaslHandshakeResponse::default().encode(&mut out, header.version)
            }
            ApiKey::SaslAuthenticate => {
                let request = SaslAuthenticateRequest::decode(&mut body, header.version).unwrap();
                let response = authenticate(str::from_utf8(&request.auth_bytes).unwrap(), accepted);
                is_authenticated = response.error_code == 0;
                response.encode(&mut out, header.version);
            }
            _ => {
                assert!(is_authenticated || key == ApiKey::ApiVersions);
                broker.write_all(&frame)?;
                out = read_frame(&mut broker)?;
            }
        }
        finish_frame(&mut out, 0, 0);
        client.write_all(&out)?;
    }
}

fn with_key(id: &str) -> Command {
    let mut command = program();
    command.envs([
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_ACCESS_KEY_ID", id),
        ("AWS_SECRET_ACCESS_KEY", "private-key"),
        ("AWS_SESSION_TOKEN", "private-token/+="),
    ]);
    command
}

#[test]
#[ignore = "uses real time: cargo xtask check"]
fn coordinator_and_agent_sign_with_their_own_keys_and_print_no_secret() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let broker = embedded_broker().args(["--advertised.listeners", &address]).start();
    let (target, (sender, accepted)) = (broker.address.clone(), channel());
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (target, sender) = (target.clone(), sender.clone());
            std::thread::spawn(move || serve(client?, &target, &sender));
        }
    });
    for (mechanism, side, handler, host) in [
        ("AWS_MSK_IAM", "client", "IAMClient", "\"127.0.0.1\""),
        ("OAUTHBEARER", "login", "IAMOAuthBearerLogin", "//kafka.eu-west-1.amazonaws.com/"),
    ] {
        let dir = temporary();
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
             sasl.{side}.callback.handler.class=software.amazon.msk.auth.iam.{handler}CallbackHandler"
        );
        std::fs::write(dir.path().join("client"), properties).unwrap();
        let args = ["agent", "--listen", "127.0.0.1:0", "--secret", crate::SECRET];
        let (_agent, agent) = Process::listening(with_key("AGENT").args(args)).unwrap();
        std::fs::copy(crate::SECRET, dir.path().join("secret")).unwrap();
        let line = format!(
            "--bootstrap-server {address} --agents {agent} --command-config client \
             --agents-secret secret --num-records 100 --consumers 0"
        );
        for key in ["COORDINATOR", "DENIED"] {
            let output = with_key(key).current_dir(dir.path()).args(words(&line)).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(matches!(output.status.code(), Some(0 | 4)), key != "DENIED", "{text}");
            assert_eq!(text.contains("kafka-cluster:Connect"), key == "DENIED", "{text}");
            assert!(!text.contains("private-") && !text.contains("handler.class"), "{text}");
        }
        let requests: Vec<String> = accepted.try_iter().collect();
        for key in ["COORDINATOR/", "AGENT/"] {
            assert!(
                requests.iter().any(|one| one.contains(key) && one.contains(host)),
                "{requests:?}"
            );
        }
    }
}
