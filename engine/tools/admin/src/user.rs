//! The `weir user` command, which manages SCRAM credentials.

use super::confirm::Confirmation;
use super::failures::{format_error, join_failures};
use super::node_access;
use super::view::{Format, View, print_line};
use auth::scram::Hash;
use clap::{Subcommand, ValueEnum};
use client::Cluster;
use runtime::random;
use serde_json::json;
use std::io::Read as _;
use std::num::NonZeroU32;
use wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlteredScramUser,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ScramDeletion,
    ScramUpsertion,
};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Mechanism {
    #[value(name = "SCRAM-SHA-256")]
    Sha256,
    #[value(name = "SCRAM-SHA-512")]
    Sha512,
}

impl Mechanism {
    fn hash(self) -> Hash {
        match self {
            Self::Sha256 => Hash::Sha256,
            Self::Sha512 => Hash::Sha512,
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// List users and their SCRAM mechanisms
    List,
    /// Create a user or change its password
    Set {
        /// User name
        name: String,
        /// File whose first line is the password, or - for standard input
        #[arg(long, value_name = "FILE")]
        password_file: String,
        /// SCRAM mechanism (default: both)
        #[arg(long, value_enum)]
        mechanism: Option<Mechanism>,
        /// SCRAM iteration count; a higher count slows down password guessing
        #[arg(long, default_value_t = 8192, value_parser = clap::value_parser!(i32).range(4096..=16384))]
        iterations: i32,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete a user's credentials; by default Weir also closes the user's connections, and
    /// Apache Kafka leaves them open
    Delete {
        /// User name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    match verb {
        Verb::List => {
            let mut view = View::new(&["USER", "MECHANISM", "ITERATIONS"]);
            for (user, hash, iterations) in list_credentials(cluster).await? {
                view.row(vec![json!(user), json!(hash.mechanism()), json!(iterations)]);
            }
            view.show(format);
            Ok(())
        }
        Verb::Set { name, password_file, mechanism, iterations, confirmation } => {
            let password = password_of(&password_file)?;
            let hashes = mechanism.map_or(Hash::ALL.to_vec(), |one| vec![one.hash()]);
            let risk = node_access::of_user(cluster, &name, &hashes, Some(&password)).await;
            confirmation.ask(risk.as_slice())?;
            // A request may alter each user only once, so send one request per mechanism.
            for (done, hash) in hashes.iter().enumerate() {
                let upsertion = salted(&name, &password, *hash, iterations);
                let altered = alter(cluster, Vec::new(), vec![upsertion]).await;
                altered.map_err(|why| after_partial(why, &hashes[..done]))?;
            }
            print_line(&format!("{name}: SCRAM credentials set"));
            Ok(())
        }
        Verb::Delete { name, confirmation } => {
            let mechanisms =
                list_credentials(cluster).await?.into_iter().filter(|(user, ..)| *user == name);
            let mechanisms: Vec<Hash> = mechanisms.map(|(_, hash, _)| hash).collect();
            if mechanisms.is_empty() {
                return Err(format!("{name}: the user does not exist"));
            }
            let risk = node_access::of_user(cluster, &name, &mechanisms, None).await;
            confirmation.ask(risk.as_slice())?;
            for (done, hash) in mechanisms.iter().enumerate() {
                let deletion = ScramDeletion { name: name.clone(), mechanism: hash.number() };
                let altered = alter(cluster, vec![deletion], Vec::new()).await;
                altered.map_err(|why| after_partial(why, &mechanisms[..done]))?;
            }
            print_line(&format!("{name}: deleted"));
            Ok(())
        }
    }
}

/// Adds to an error which mechanism's credential has already changed. That change cannot be undone,
/// because no API returns the old credential.
fn after_partial(why: String, changed: &[Hash]) -> String {
    match changed.first() {
        Some(hash) => {
            format!("{why}; only {} was changed, so run the command again", hash.mechanism())
        }
        None => why,
    }
}

async fn list_credentials(cluster: &mut Cluster) -> Result<Vec<(String, Hash, i32)>, String> {
    let all = DescribeUserScramCredentialsRequest::default();
    let response: DescribeUserScramCredentialsResponse = cluster.request(&all).await?;
    if response.error_code != 0 {
        return Err(format_error("users", response.error_code, response.error_message.as_deref()));
    }
    let mut found = Vec::new();
    for user in response.results {
        if user.error_code != 0 {
            return Err(format_error(&user.user, user.error_code, user.error_message.as_deref()));
        }
        let infos = user.credential_infos.iter();
        let infos = infos.filter_map(|info| Some((Hash::of(info.mechanism)?, info.iterations)));
        found.extend(infos.map(|(hash, iterations)| (user.user.clone(), hash, iterations)));
    }
    Ok(found)
}

fn password_of(file: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = match file {
        "-" => std::io::stdin().read_to_end(&mut bytes).map(|_| ()),
        _ => std::fs::read(file).map(|read| bytes = read),
    };
    // The error omits the path, in case the operator passed the password itself.
    read.map_err(|error| format!("--password-file: cannot read the file: {error}"))?;
    let text =
        properties::text_file::decode(&bytes).map_err(|why| format!("--password-file: {why}"))?;
    match text.lines().next().filter(|line| !line.is_empty()) {
        Some(line) => Ok(line.to_owned()),
        None => Err(format!("--password-file {file}: its first line is empty")),
    }
}

fn salted(name: &str, password: &str, hash: Hash, iterations: i32) -> ScramUpsertion {
    let salt = [random::seed(), random::seed()].map(u64::to_be_bytes).concat();
    let rounds = NonZeroU32::new(iterations.unsigned_abs()).expect("within its range");
    let salted_password = hash.salted(password, &salt, rounds);
    let (name, mechanism) = (name.to_owned(), hash.number());
    ScramUpsertion { name, mechanism, iterations, salt, salted_password }
}

async fn alter(
    cluster: &mut Cluster,
    deletions: Vec<ScramDeletion>,
    upsertions: Vec<ScramUpsertion>,
) -> Result<(), String> {
    let request = AlterUserScramCredentialsRequest { deletions, upsertions };
    let response: AlterUserScramCredentialsResponse = cluster.request_controller(&request).await?;
    let failed = |one: &AlteredScramUser| {
        let why = || format_error(&one.user, one.error_code, one.error_message.as_deref());
        (one.error_code != 0).then(why)
    };
    join_failures(response.results.iter().filter_map(failed).collect())
}
