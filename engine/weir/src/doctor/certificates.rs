//! Checks the certificates and CRLs of the node's listeners as a peer would.

use super::check::{Check, Findings, Status, count};
use client::Security;
use config::Config;
use runtime::clock;
use std::collections::BTreeSet;
use storage::tools::inspect::time_of;

pub(super) const NAME: &str = "certificate";
const DAY_MS: i64 = 86_400_000;
const RENEW_WITHIN_DAYS: i64 = 30;

pub(super) fn check(config: &Config, findings: &Findings) {
    for (listener, security) in config.served_listeners().filter(|(one, _)| one.protocol.has_tls())
    {
        let (name, host) = (&listener.name, listener.advertised_host());
        findings.add(expiry(name, config.certificate_expiry_ms(name), clock::unix_ms()));
        let (status, peer, result) = match client_of_nodes(config, name).and_then(Security::tls) {
            Some(tls) => {
                (Status::Fail, "a node with these settings", security.rehearse(tls, &host))
            }
            // Clients have their own truststores, and may not verify the host name.
            None => (Status::Warn, "a client", config.check_certificate_name(name, &host)),
        };
        if let Err(why) = result {
            let message = format!("listener {name}: {peer} cannot connect to {host}: {why}");
            let remedy = "replace the certificate, or correct the truststore and the CRLs";
            findings.add(Check::of_message(status, NAME, &message, remedy));
        }
    }
    let mut seen = BTreeSet::new();
    for (name, files) in config.tls_files() {
        let crls = files.crl_status().unwrap_or_default();
        let status = if crls.failure.is_some() { Status::Fail } else { Status::Warn };
        let why = crls.failure.or(crls.expired).or(crls.doubt);
        if let Some(why) = why.filter(|why| seen.insert(why.clone())) {
            let message = format!("{name}: {why}");
            findings.add(Check::of_message(status, NAME, &message, "check ssl.crl.location"));
        }
    }
}

/// The settings with which nodes connect to this listener, unless only clients use it.
fn client_of_nodes<'c>(config: &'c Config, listener: &str) -> Option<&'c Security> {
    let has_followers = match &config.controller {
        Some(here) if here.listener.name == listener => {
            return (config.is_broker() || !here.is_sole).then_some(&*here.to_controllers);
        }
        Some(here) => !here.is_sole,
        None => config.set.get("default.replication.factor").is_some_and(|factor| factor != "1"),
    };
    let member = config.member.as_ref()?;
    (has_followers && member.listener == listener).then_some(&*member.to_brokers)
}

fn expiry(listener: &str, expiry_ms: Option<i64>, now_ms: i64) -> Check {
    const REMEDY: &str = "renew it; a running node reloads the keystore without a restart";
    let Some(expiry_ms) = expiry_ms else {
        let value = format!("listener {listener}: the expiry date cannot be read");
        return Check::warn(NAME, value, "inspect the certificate with `openssl x509`");
    };
    let date = time_of(expiry_ms);
    if expiry_ms < now_ms {
        return Check::fail(NAME, format!("listener {listener}: expired at {date}"), REMEDY);
    }
    let days = (expiry_ms - now_ms) / DAY_MS;
    let value =
        format!("listener {listener}: expires in {}, at {date}", count(days as usize, "day"));
    if days < RENEW_WITHIN_DAYS { Check::warn(NAME, value, REMEDY) } else { Check::ok(NAME, value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_check_warns_30_days_before_expiry_and_fails_after_it() {
        let status = |days: i64| expiry("A", Some(days * DAY_MS), 100 * DAY_MS).status;
        assert_eq!([131, 129, 99].map(status), [Status::Ok, Status::Warn, Status::Fail]);
    }
}
