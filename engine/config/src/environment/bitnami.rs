//! The TLS and SASL variables of Bitnami's image, and its defaults for them.
//!
//! That image also has default passwords. Weir has none, and refuses to start instead.

use super::listener_view::ListenerView;
use super::secret_files::{self, unused};
use super::variables::{ALLOW_PLAINTEXT, Environment, translate};
use crate::initial_users::INITIAL_USERS;
use crate::roles::{TO_BROKERS, TO_CONTROLLERS};
use crate::sources::Sources;
use crate::values::OF_LISTENER;
use auth::jaas::Login;
use properties::{JAAS_FILE, system_property};
use std::path::PathBuf;
use transport::Protocol;

/// The directories in which users mount configuration files.
pub(super) const CONFIG_DIRS: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];
const ORIGIN: &str = "Bitnami's variables";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const TLS_TYPE: &str = "KAFKA_TLS_TYPE";
const TRUSTSTORE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";
const CLIENT_AUTH: &str = "KAFKA_TLS_CLIENT_AUTH";

/// The names of the environment variables that hold a SASL user name and its password, and the user
/// name that applies if only the password is set.
type Account = (&'static str, &'static str, &'static str);
const CLIENTS: Account = ("KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS", "user");
const EARLIER_CLIENT: Account = ("KAFKA_BROKER_USER", "KAFKA_BROKER_PASSWORD", "user");
const BROKERS: Account = ("KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD", "user");
const CONTROLLERS: Account =
    ("KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD", "controller_user");

/// A name and a password.
type User = (String, String);

fn is_of_sasl(variable: &str) -> bool {
    let accounts = [CLIENTS, EARLIER_CLIENT, BROKERS, CONTROLLERS];
    accounts.iter().any(|(user, password, _)| [*user, *password].contains(&variable))
}

/// The listener in `KAFKA_TLS_LISTENER_CLIENT_AUTH`.
fn client_auth_listener(variable: &str) -> Option<&str> {
    variable.strip_prefix("KAFKA_TLS_")?.strip_suffix("_CLIENT_AUTH")
}

fn is_of_tls(variable: &str) -> bool {
    [PASSWORD, TLS_TYPE, TRUSTSTORE, CLIENT_AUTH].contains(&variable)
        || client_auth_listener(variable).is_some()
}

pub(super) fn is_own(variable: &str) -> bool {
    is_of_sasl(variable) || is_of_tls(variable)
}

pub(super) fn add(
    environment: &Environment,
    listeners: &ListenerView,
    sources: &mut Sources,
) -> Result<(), String> {
    for (variable, _) in
        environment.own.iter().filter(|(_, value)| !value.eq_ignore_ascii_case("none"))
    {
        if is_of_sasl(variable) && !listeners.needs(Protocol::has_sasl) {
            return Err(unused(variable, "SASL_PLAINTEXT or SASL_SSL"));
        }
        if is_of_tls(variable) && !listeners.needs(Protocol::has_tls) {
            return Err(unused(variable, "SSL or SASL_SSL"));
        }
    }
    if listeners.used(Protocol::has_tls).next().is_some() {
        add_client_auth(environment, listeners, sources)?;
        add_keystores(environment, sources)?;
    }
    if listeners.needs(Protocol::has_sasl) {
        add_sasl(environment, listeners, sources)?;
    }
    Ok(())
}

/// Fails if `ALLOW_PLAINTEXT_LISTENER` is set to something other than yes and a listener, other
/// than a controller listener, uses PLAINTEXT.
pub(super) fn check_plaintext(
    environment: &Environment,
    listeners: &ListenerView,
) -> Result<(), String> {
    let is_yes = |value: &String| ["yes", "true", "1"].contains(&&*value.to_ascii_lowercase());
    let mut open = listeners.used(|protocol| protocol == Protocol::Plaintext);
    match open.find(|listener| !listeners.is_controller(listener)) {
        Some(listener) if !environment.own.get(ALLOW_PLAINTEXT).is_none_or(is_yes) => Err(format!(
            "{ALLOW_PLAINTEXT} forbids the plaintext listener {listener}; give it another \
             security protocol, or set the variable to yes"
        )),
        _ => Ok(()),
    }
}

fn mounted(environment: &Environment, file: &str) -> Option<PathBuf> {
    CONFIG_DIRS.iter().map(|dir| environment.path(dir).join(file)).find(|path| path.exists())
}

fn add_client_auth(
    environment: &Environment,
    listeners: &ListenerView,
    sources: &mut Sources,
) -> Result<(), String> {
    if let Some(value) = environment.own.get(CLIENT_AUTH) {
        translate(sources, "ssl.client.auth", value, CLIENT_AUTH);
    } else if listeners.used(|protocol| protocol == Protocol::Ssl).next().is_some() {
        // Require certificates only for SSL; on SASL_SSL this default would only cause a warning.
        sources.fill("ssl.client.auth", "required", ORIGIN);
    }
    for (variable, value) in &environment.own {
        let Some(listener) = client_auth_listener(variable) else { continue };
        if !listeners.known().any(|known| known == listener) {
            return Err(format!("{variable}: there is no listener {listener}; correct the name"));
        }
        let name = format!("{OF_LISTENER}{}.ssl.client.auth", listener.to_ascii_lowercase());
        translate(sources, &name, value, variable);
    }
    Ok(())
}

fn add_keystores(environment: &Environment, sources: &mut Sources) -> Result<(), String> {
    let extension = match environment.own.get(TLS_TYPE).map_or("JKS", String::as_str) {
        kind if kind.eq_ignore_ascii_case("JKS") => "jks",
        kind if kind.eq_ignore_ascii_case("PEM") => "pem",
        _ => return Err(format!("{TLS_TYPE} must be JKS or PEM")),
    };
    let find = |name: &str| mounted(environment, &format!("certs/kafka.{name}"));
    let keystore = find(&format!("keystore.{extension}"));
    if let Some(path) = environment.own.get(TRUSTSTORE) {
        translate(sources, "ssl.truststore.location", path, TRUSTSTORE);
    } else if let Some(path) = find(&format!("truststore.{extension}")) {
        sources.fill("ssl.truststore.location", &path.display().to_string(), ORIGIN);
    }
    let has_keystore = sources.names().any(|name| name.contains("ssl.keystore."));
    let mut passwords = &["ssl.key.password"][..];
    match (extension, keystore, find("keystore.key")) {
        ("jks", keystore, _) if keystore.is_some() || has_keystore => {
            if let Some(path) = keystore {
                sources.fill("ssl.keystore.location", &path.display().to_string(), TLS_TYPE);
            }
            passwords = &["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"];
        }
        ("pem", Some(chain), Some(key)) if sources.given("ssl.keystore.location").is_none() => {
            for (name, path) in
                [("ssl.keystore.certificate.chain", chain), ("ssl.keystore.key", key)]
            {
                let text = secret_files::read(&path.display().to_string(), &path)?;
                sources.fill(name, &text, TLS_TYPE);
            }
            sources.fill("ssl.keystore.type", "PEM", TLS_TYPE);
        }
        _ if has_keystore => {}
        _ => {
            return Err(format!(
                "a listener uses TLS, but there is no keystore; mount kafka.keystore.jks, or with \
                 {TLS_TYPE}=PEM kafka.keystore.pem and kafka.keystore.key, in {}/certs",
                CONFIG_DIRS[1]
            ));
        }
    }
    if let Some(password) = environment.own.get(PASSWORD) {
        passwords.iter().for_each(|name| translate(sources, name, password, PASSWORD));
    }
    Ok(())
}

/// The user names and passwords in one pair of Bitnami's variables, such as `KAFKA_CLIENT_USERS`
/// and `KAFKA_CLIENT_PASSWORDS`. The list is empty if neither variable is set.
fn users(environment: &Environment, account: Account) -> Result<Vec<User>, String> {
    let (users, passwords, default) = account;
    let list = |variable: &str| -> Vec<String> {
        let value = environment.own.get(variable).map_or("", String::as_str);
        let separators: &[char] = if account == CLIENTS { &[',', ';', ' '] } else { &[] };
        value.split(separators).filter(|one| !one.is_empty()).map(str::to_owned).collect()
    };
    let (mut names, secrets) = (list(users), list(passwords));
    if names.is_empty() && !secrets.is_empty() {
        names.push(default.to_owned());
    }
    if names.len() != secrets.len() {
        return Err(format!("{passwords} must have one password for each user in {users}"));
    }
    Ok(names.into_iter().zip(secrets).collect())
}

fn add_sasl(
    environment: &Environment,
    listeners: &ListenerView,
    sources: &mut Sources,
) -> Result<(), String> {
    let clients = [users(environment, CLIENTS)?, users(environment, EARLIER_CLIENT)?].concat();
    let broker = users(environment, BROKERS)?.pop();
    let controller = users(environment, CONTROLLERS)?.pop();
    sources.fill(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", ORIGIN);
    if let Some(path) = mounted(environment, "kafka_jaas.conf") {
        sources.fill(JAAS_FILE, &path.display().to_string(), ORIGIN);
    }
    let has_accounts = !clients.is_empty() || broker.is_some() || controller.is_some();
    let has_file = has_jaas_file(environment, has_accounts, sources);
    let has_users = has_file
        || sources.names().any(|name| name.ends_with("sasl.jaas.config") || name == INITIAL_USERS);
    let text = |name: &str| sources.given(name).unwrap_or_default().to_ascii_uppercase();
    let (enabled, to_controllers) = (text(MECHANISMS), text(TO_CONTROLLERS));
    let enabled: Vec<&str> = enabled.split(',').map(str::trim).collect();
    let to_brokers = text(TO_BROKERS);
    let inter_broker = [text("inter.broker.listener.name"), text("security.inter.broker.protocol")];
    let inter_broker = inter_broker.iter().find(|name| !name.is_empty());
    for listener in listeners.used(Protocol::has_sasl) {
        let scope = format!("{OF_LISTENER}{}.", listener.to_ascii_lowercase());
        let (account, mechanisms, own, others) = if listeners.is_controller(listener) {
            sources.fill(&format!("{scope}{MECHANISMS}"), &to_controllers, ORIGIN);
            (CONTROLLERS, &[to_controllers.as_str()][..], controller.as_ref(), &[][..])
        } else if listener == inter_broker.map_or("INTERNAL", String::as_str) {
            (BROKERS, &enabled[..], broker.as_ref(), &clients[..])
        } else {
            (CLIENTS, &enabled[..], None, &clients[..])
        };
        if own.is_none() && others.is_empty() && !has_users {
            return Err(format!(
                "the SASL listener {listener} has no users, and Weir has no default password; set \
                 {} and {}",
                account.0, account.1
            ));
        }
        // As in Bitnami's image, generate `sasl.jaas.config` entries only without a JAAS file.
        for mechanism in mechanisms.iter().filter(|_| !has_file) {
            if let Some(entry) = jaas_entry(mechanism, own, others) {
                let name = format!("{scope}{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
                translate(sources, &name, &entry, account.0);
            }
        }
    }
    let of_clients = enabled.iter().flat_map(|one| clients.iter().map(move |user| (*one, user)));
    add_scram_users(of_clients.chain(broker.iter().map(|user| (&*to_brokers, user))), sources)
}

/// Whether a JAAS file supplies the users. Bitnami's image generates the file that `KAFKA_OPTS`
/// usually names from its variables, so with those variables the file need not exist.
fn has_jaas_file(environment: &Environment, has_accounts: bool, sources: &mut Sources) -> bool {
    if sources.given(JAAS_FILE).is_some() {
        return true;
    }
    let Some(path) = system_property(JAAS_FILE) else { return false };
    let is_generated = CONFIG_DIRS.iter().any(|dir| path.starts_with(dir));
    if !has_accounts || !is_generated || environment.path(&path).try_exists().unwrap_or(true) {
        return true;
    }
    sources.warnings.push(format!(
        "KAFKA_OPTS names the JAAS file {path}, which does not exist. The users come from \
         Bitnami's variables."
    ));
    sources.fill(JAAS_FILE, "/dev/null", ORIGIN);
    false
}

/// Builds a listener's `sasl.jaas.config` value with this node's own credentials and, for PLAIN,
/// all users of the listener.
fn jaas_entry(mechanism: &str, own: Option<&User>, others: &[User]) -> Option<String> {
    let is_plain = mechanism == "PLAIN";
    let class = if is_plain { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let credentials = own.into_iter().flat_map(|(name, password)| {
        [("username".to_owned(), name.clone()), ("password".to_owned(), password.clone())]
    });
    let accepted = others.iter().chain(own).filter(|_| is_plain);
    let accepted = accepted.map(|(name, password)| (format!("user_{name}"), password.clone()));
    let module = format!("org.apache.kafka.common.security.{class}");
    let login = Login { module, options: credentials.chain(accepted).collect() };
    let is_supported = is_plain || mechanism.starts_with("SCRAM-");
    (is_supported && !login.options.is_empty()).then(|| login.to_setting())
}

fn add_scram_users<'u>(
    users: impl Iterator<Item = (&'u str, &'u User)>,
    sources: &mut Sources,
) -> Result<(), String> {
    let mut entries = Vec::new();
    for (mechanism, (name, password)) in users.filter(|(one, _)| one.starts_with("SCRAM-")) {
        if name.contains('"') || password.contains('"') {
            return Err(format!(
                "the name or password of a SCRAM user in {} or {} contains a double quote; choose \
                 another one",
                CLIENTS.0, BROKERS.0
            ));
        }
        entries.push(format!("{mechanism}=[name=\"{name}\",password=\"{password}\"]"));
    }
    // A broker without the controller role gets its users from the controllers.
    if !entries.is_empty() && sources.given("process.roles") != Some("broker") {
        entries.extend(sources.given(INITIAL_USERS).map(str::to_owned));
        sources.push(INITIAL_USERS, &entries.join(","), format!("{}: ", CLIENTS.0));
    }
    Ok(())
}
