//! The TLS and SASL settings of each listener, this node's own credentials, and the authorizer.

use crate::initial_users;
use crate::jvm_restrictions::check_login_module;
use crate::listeners::{ListenerSetting, listener_name, protocol_map};
use crate::logging::warning;
use crate::oauth::{JWKS_URL, KeySetConfig, TOKEN_URL, oauth_login};
use crate::settings::SETTINGS;
use crate::values::{OF_LISTENER, Values, split_listener};
use auth::authorizer::StandardAuthorizer;
use auth::jaas::Login;
use auth::scram::{Credential, Hash};
use client::{Security, jaas_section};
use http::proxy::{NO_PROXY, PROXY, Proxies};
use metadata::security::SecurityMetadata;
use properties::JAAS_FILE;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use transport::Protocol;
use transport::listener_security::ListenerSecurity;
use transport::tls::certificate_warnings;

const JAAS: &str = "sasl.jaas.config";
const OAUTH: &str = "OAUTHBEARER";
const OF_OAUTH: &str = "sasl.oauthbearer.";
const MAP: &str = "listener.security.protocol.map";
pub(super) const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const MECHANISMS: [&str; 5] = ["plain", "scram-sha-256", "scram-sha-512", "gssapi", "oauthbearer"];
/// Kafka's authorizers. They all evaluate ACLs in the same way.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Whether a setting can differ between listeners.
fn is_per_listener(name: &str) -> bool {
    let has_prefix = ["ssl.", "sasl.", "connection"].iter().any(|prefix| name.starts_with(prefix));
    (has_prefix && !name.starts_with("sasl.mechanism."))
        || ["max.connections", "max.connection.creation.rate"].contains(&name)
}

impl Values {
    /// The settings in force on a listener, without their listener prefix.
    pub(super) fn of_listener(&self, listener: &str) -> BTreeMap<String, String> {
        let names =
            SETTINGS.iter().map(|setting| setting.name).filter(|name| is_per_listener(name));
        let general = names.map(|name| (name.to_owned(), self.text(name).to_owned()));
        let prefix = format!("{OF_LISTENER}{}.", listener.to_ascii_lowercase());
        let own = self.set.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(&prefix)?.to_owned(), value.clone()))
        });
        let of_mechanism = own.clone().filter_map(|(name, value)| {
            let name =
                name.strip_prefix("oauthbearer.").filter(|name| name.starts_with(OF_OAUTH))?;
            Some((name.to_owned(), value))
        });
        general.chain(own).chain(of_mechanism).collect()
    }

    /// Removes each `listener.name.*` setting that no listener would read, with a warning.
    pub(super) fn drop_stray_listener_settings(&mut self) {
        let mapped = self.list(MAP).into_iter().filter_map(|pair| Some(pair.split_once(':')?.0));
        let listening = self.list("listeners").into_iter().map(listener_name);
        let names = mapped.chain(listening).chain(self.list("controller.listener.names"));
        let names: Vec<String> = names.map(|name| name.trim().to_ascii_lowercase()).collect();
        let is_listener = |scope: &str| names.iter().any(|name| name == scope);
        for name in self.set.keys().cloned().collect::<Vec<_>>() {
            let Some((scope, base)) = split_listener(&name) else { continue };
            let cause = match scope.rsplit_once('.') {
                _ if !is_per_listener(base) => format!("{base} cannot be set per listener"),
                _ if is_listener(scope) => continue,
                Some((listener, word)) if is_listener(listener) && MECHANISMS.contains(&word) => {
                    let is_of_oauth = word == "oauthbearer" && base.starts_with(OF_OAUTH);
                    if is_of_oauth || [JAAS, "connections.max.reauth.ms"].contains(&base) {
                        continue;
                    }
                    format!("{base} cannot be set per SASL mechanism")
                }
                _ => format!("{scope} is neither a listener nor a listener with a SASL mechanism"),
            };
            self.warn(format!("{name} has no effect, because {cause}."));
            self.set.remove(&name);
        }
    }

    /// The security protocol of each listener name. An unmapped controller listener is PLAINTEXT
    /// only if nothing suggests that it should be secure.
    pub(super) fn protocols(
        &self,
        is_clustered: bool,
    ) -> Result<BTreeMap<String, Protocol>, String> {
        let mut map = protocol_map(self.text(MAP))?;
        let controllers = self.list("controller.listener.names");
        let names =
            self.list("listeners").into_iter().map(listener_name).chain(controllers.clone());
        let mut protocols = names.filter_map(|name| map.get(&name.to_ascii_uppercase()));
        let is_secured = protocols.any(|protocol| *protocol != Protocol::Plaintext)
            || !["", "GSSAPI"].contains(&self.text("sasl.mechanism.controller.protocol"));
        for name in controllers.iter().filter(|_| is_clustered).map(|one| one.to_ascii_uppercase())
        {
            let secures_it = |(scope, base): (&str, &str)| {
                scope.split('.').next().is_some_and(|scope| scope.eq_ignore_ascii_case(&name))
                    && (base.starts_with("ssl.") || base.starts_with("sasl."))
            };
            let has_security =
                self.set.keys().filter_map(|key| split_listener(key)).any(secures_it);
            if !map.contains_key(&name) && (is_secured || has_security) {
                return Err(format!(
                    "{MAP} has no protocol for the controller listener {name}; add {name}:SSL, \
                     {name}:SASL_SSL or, to leave it unauthenticated, {name}:PLAINTEXT"
                ));
            }
            map.entry(name).or_default();
        }
        Ok(map)
    }

    /// The JAAS entries of a mechanism on a listener, by Kafka's order of precedence.
    fn jaas_entries(&self, listener: &str, mechanism: &str) -> Result<Vec<Login>, String> {
        let (listener, mechanism) = (listener.to_ascii_lowercase(), mechanism.to_ascii_lowercase());
        let scope = format!("{OF_LISTENER}{listener}.{mechanism}.");
        let inline = |prefix: &str| {
            let text = self.set.get(&format!("{prefix}{JAAS}")).filter(|text| !text.is_empty())?;
            Some(Login::read(text).map(|entry| vec![entry]).map_err(|why| format!("{prefix}{why}")))
        };
        let sections = [&format!("{listener}.KafkaServer"), "KafkaServer"];
        // Kafka ignores `sasl.jaas.config` without a listener prefix. Here it counts only as the
        // mechanism's sole JAAS source, which a configuration that starts Kafka never has.
        let suffix = format!(".{mechanism}.{JAAS}");
        let is_sole_source = !self.set.keys().any(|name| name.ends_with(&suffix));
        let entries = inline(&scope)
            .or_else(|| jaas_section(&self.set, &sections).transpose())
            .or_else(|| inline(&format!("{OF_LISTENER}{listener}.")))
            .or_else(|| inline("").filter(|_| is_sole_source))
            .unwrap_or(Ok(Vec::new()))?;
        let is_custom = |Login { module, .. }: &Login| {
            !module.starts_with("org.apache.kafka.common.security.")
                && !module.ends_with(".Krb5LoginModule")
        };
        if entries.iter().any(is_custom) {
            return Err(format!(
                "{scope}{JAAS}: custom login modules are not supported; use {PLAIN_MODULE}, or \
                 Kafka's ScramLoginModule or OAuthBearerLoginModule"
            ));
        }
        entries.iter().try_for_each(check_login_module)?;
        Ok(entries)
    }

    /// Builds the server side of a listener.
    pub(super) fn listener_security(
        &self,
        listener: &ListenerSetting,
    ) -> Result<ListenerSecurity, String> {
        let ListenerSetting { name, protocol, .. } = listener;
        let mut settings = self.of_listener(name);
        settings.remove(JAAS);
        if protocol.has_sasl() {
            // On a SASL listener, only its own `ssl.client.auth` requests certificates (KIP-684).
            if self.on_listener(name, "ssl.client.auth").is_none()
                && settings.remove("ssl.client.auth").is_some_and(|value| value != "none")
                && protocol.has_tls()
            {
                self.warn(format!(
                    "ssl.client.auth does not apply to the SASL_SSL listener {name}. To require \
                     certificates there, set {OF_LISTENER}{}.ssl.client.auth.",
                    name.to_ascii_lowercase()
                ));
            }
            for mechanism in settings["sasl.enabled.mechanisms"].clone().split(',').map(str::trim) {
                let entries = self.jaas_entries(name, mechanism)?;
                if mechanism.eq_ignore_ascii_case("PLAIN") && !entries.is_empty() {
                    settings.insert(format!("plain.{JAAS}"), plain_users(entries).to_setting());
                }
            }
        }
        let on_reload_error = |why: &str| {
            warning!(
                "The changed keystore is unusable, so the previous one stays in use.",
                error = why
            );
        };
        let listener_security = ListenerSecurity::new(*protocol, &settings, on_reload_error)
            .map_err(|why| format!("listener {name} ({}): {why}", protocol.name()))?;
        let has_crl = !settings["ssl.crl.location"].is_empty();
        if has_crl
            && listener_security.tls_files().is_some_and(|files| files.crl_status().is_none())
        {
            self.warn(format!(
                "ssl.crl.location does not restrict the clients of the listener {name}, which asks \
                 for no certificate; see ssl.client.auth."
            ));
        }
        if protocol.has_tls() {
            certificate_warnings(&settings).into_iter().for_each(|text| self.warn(text));
        }
        Ok(listener_security)
    }

    /// For each of these listeners that enables OAUTHBEARER, where and how often it fetches the
    /// identity provider's signing keys (JWKS).
    pub(super) fn key_sets<'l>(
        &self,
        listeners: impl Iterator<Item = (&'l ListenerSetting, &'l ListenerSecurity)>,
    ) -> Result<Vec<KeySetConfig>, String> {
        let mut key_sets = Vec::new();
        for (ListenerSetting { name, .. }, security) in listeners {
            let Some(validator) = security.token_validator().cloned() else { continue };
            let login = oauth_login(self.jaas_entries(name, OAUTH)?);
            key_sets.push(KeySetConfig::of(
                name,
                &self.of_listener(name),
                &login,
                validator,
                self.proxies()?,
            )?);
        }
        Ok(key_sets)
    }

    /// The JAAS entry with which this node authenticates to the same listener of other nodes.
    fn own_login(&self, listener: &str, mechanism: &str) -> Result<Login, String> {
        let entries = self.jaas_entries(listener, mechanism)?;
        entries.into_iter().find(|entry| entry.options.contains_key("username")).ok_or_else(|| {
            let scope = format!("{listener}.{mechanism}").to_ascii_lowercase();
            format!(
                "this node has no credentials for the listener {listener} of other nodes; set \
                 username and password in {OF_LISTENER}{scope}.{JAAS}, or in the KafkaServer \
                 section of {JAAS_FILE}"
            )
        })
    }

    /// Adds this node's own user to `users`, if it authenticates by SCRAM and is not there yet.
    pub(super) fn add_own_scram_user(
        &self,
        listener: &ListenerSetting,
        mechanism_setting: &str,
        users: &mut SecurityMetadata,
    ) -> Result<(), String> {
        let mechanism = self.text(mechanism_setting);
        let hash = Hash::ALL.into_iter().find(|hash| hash.mechanism() == mechanism);
        let Some(hash) = hash.filter(|_| listener.protocol.has_sasl()) else { return Ok(()) };
        let login = self.own_login(&listener.name, mechanism)?;
        let (name, password) = (login.option("username")?, login.option("password")?);
        if users.credential(hash, &name).is_none() {
            users.set_credential(hash, &name, initial_users::credential(hash, &password));
        }
        Ok(())
    }

    /// Whether a credential is that of this node's own password on a controller listener.
    pub(super) fn has_own_password(
        &self,
        listener: &ListenerSetting,
        hash: Hash,
        credential: &Credential,
    ) -> bool {
        let login = self.own_login(&listener.name, hash.mechanism());
        let password = login.and_then(|login| login.option("password"));
        password.ok().zip(NonZeroU32::new(credential.iterations)).is_some_and(|(word, rounds)| {
            hash.server_key(&hash.salted(&word, &credential.salt, rounds)) == credential.server_key
        })
    }

    /// Builds the client side of connections to the listener of this name on other nodes.
    pub(super) fn client_security(
        &self,
        listener: &str,
        protocol: Protocol,
        mechanism_setting: &str,
    ) -> Result<Arc<Security>, String> {
        let mut settings = self.of_listener(listener);
        settings.insert("security.protocol".to_owned(), protocol.name().to_owned());
        settings
            .extend([PROXY, NO_PROXY].map(|name| (name.to_owned(), self.text(name).to_owned())));
        if protocol.has_sasl() {
            let mechanism = self.text(mechanism_setting);
            if mechanism.is_empty() {
                return Err(format!(
                    "the listener {listener} uses SASL between nodes; set {mechanism_setting} to \
                     PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
                ));
            }
            let login = match mechanism {
                // Require a token endpoint only if a JWKS URL is set. Otherwise the peers may be
                // Kafka's controllers, which accept unsigned tokens.
                OAUTH if settings[TOKEN_URL].is_empty() && !settings[JWKS_URL].is_empty() => {
                    return Err(format!(
                        "{mechanism_setting}={OAUTH} needs a signed token for the listener \
                         {listener} of other nodes; set {TOKEN_URL}"
                    ));
                }
                OAUTH => oauth_login(self.jaas_entries(listener, mechanism)?),
                _ => self.own_login(listener, mechanism)?,
            };
            settings.insert(JAAS.to_owned(), login.to_setting());
            settings.insert("sasl.mechanism".to_owned(), mechanism.to_owned());
        }
        let failed = |why| format!("connections to the listener {listener} of other nodes: {why}");
        Security::of(&settings).map(Arc::new).map_err(failed)
    }

    pub(super) fn proxies(&self) -> Result<Proxies, String> {
        Proxies::of(&|name| self.set.get(name).cloned())
    }

    /// The authorizer, if one is configured.
    pub(super) fn guard(&self) -> Result<Option<StandardAuthorizer>, String> {
        let (class, super_users) = (self.text("authorizer.class.name"), self.text("super.users"));
        let allows_by_default = "allow.everyone.if.no.acl.found";
        if class.is_empty() {
            let denies = self.set.contains_key(allows_by_default) && !self.flag(allows_by_default);
            if denies || !super_users.is_empty() {
                self.warn(format!(
                    "super.users and {allows_by_default} have no effect without \
                     authorizer.class.name: every client may perform every operation."
                ));
            }
            return Ok(None);
        }
        if !AUTHORIZERS.iter().any(|one| *one == class || one.rsplit('.').next() == Some(class)) {
            return Err(format!(
                "authorizer.class.name={class}: custom authorizers are not supported; use \
                 StandardAuthorizer"
            ));
        }
        let guard = StandardAuthorizer::new(super_users, self.flag(allows_by_default))?;
        for user in &guard.super_users {
            if user.strip_prefix("User:").is_none_or(|name| name.contains("User:")) {
                self.warn(format!(
                    "super.users: {user} matches no client. Write User:NAME, and separate \
                     principals with semicolons."
                ));
            }
        }
        Ok(Some(guard))
    }
}

/// Merges the entries of the PLAIN module. The first entry that names a user wins, as in Kafka.
fn plain_users(entries: Vec<Login>) -> Login {
    let is_plain = |entry: &Login| entry.module == PLAIN_MODULE;
    let options = entries.into_iter().rev().filter(is_plain).flat_map(|entry| entry.options);
    Login { module: PLAIN_MODULE.to_owned(), options: options.collect() }
}
