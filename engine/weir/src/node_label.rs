//! `weir node-label`: prints a label of a Kubernetes node. The Helm chart derives `broker.rack`
//! from it, because the image has no other program that verifies the API server's certificate.

use clap::{Arg, ArgMatches, Command};
use http::{HttpRequest, ServiceTls, percent_encoded};
use runtime::{Io, Runtime};
use serde_json::Value;
use std::process::ExitCode;

/// The directory in which a pod has the token and the CA of its service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub(crate) fn command() -> Command {
    let arguments = ["node", "label"].map(|name| Arg::new(name).required(true));
    Command::new("node-label")
        .hide(true)
        .about("Print a label of a Kubernetes node")
        .args(arguments)
}

pub(crate) fn run(args: &ArgMatches) -> ExitCode {
    let [node, label] =
        ["node", "label"].map(|id| args.get_one::<String>(id).expect("clap requires it"));
    match fetch(node, label) {
        Ok(value) => {
            admin::output::write(format!("{value}\n").as_bytes());
            ExitCode::SUCCESS
        }
        Err(why) => admin::failed(&format!("cannot read the label {label} of node {node}: {why}")),
    }
}

fn fetch(node: &str, label: &str) -> Result<String, String> {
    let variable =
        |name| std::env::var(name).map_err(|_| format!("{name} is not set; run this in a pod"));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let token = std::fs::read_to_string(format!("{ACCOUNT}/token"))
        .map_err(|error| format!("{ACCOUNT}/token: {error}"))?;
    let request = HttpRequest::get(&format!("https://{host}:{port}"))?
        .with_tls(ServiceTls::trusting(Some(format!("{ACCOUNT}/ca.crt"))))?
        .path(&format!("/api/v1/nodes/{}", percent_encoded(node)))
        .authorization(format!("Bearer {}", token.trim()));
    let runtime = Runtime::new(Io::Epoll).map_err(|error| error.to_string())?;
    let response = runtime.block_on(request.send());
    let body =
        response.expect("only the simulated runtime stops").map_err(|failure| {
            match failure.status {
                Some(403) => {
                    "the service account needs a ClusterRole with `get` on nodes".to_owned()
                }
                _ => failure.message,
            }
        })?;
    let found: Value = serde_json::from_str(&body).map_err(|_| "the response is not JSON")?;
    let value = found["metadata"]["labels"][label].as_str().filter(|value| !value.is_empty());
    Ok(value.ok_or("the node has no such label; add it, or change rack.topologyKey")?.to_owned())
}
