//! `weir remote restore`, `check` and `repair`: their arguments, and the text of their reports.

use crate::tools::{on_runtime, print_error, say};
use admin::units::{display_bytes, display_seconds};
use admin::view::{View, print_json};
use clap::{Arg, ArgAction, ArgMatches, Command};
use config::Config;
use launcher::serve;
use model::TopicId;
use restore::{
    self, CheckOptions, CheckReport, Loss, RepairOptions, RepairReport, RestoreMode,
    RestoreOptions, RestoreReport, Severity,
};
use serde_json::json;
use std::process::ExitCode;

/// The exit code for a corrupt or missing object, as `weir inspect` has for a corrupt file.
const FAULTY: u8 = 3;
const USAGE: u8 = 2;

fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

fn topics(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("TOPIC").action(ArgAction::Append).help(help)
}

fn restore_command() -> Command {
    Command::new("restore")
        .about("Restore a cluster from its bucket into an empty directory, and fence the old one")
        .args([
            flag("dry-run", "Print the report without fencing or writing anything"),
            flag(
                "rehearse",
                "Write the directory of a broker that only reads the bucket, and fence nothing",
            )
            .conflicts_with("force"),
            flag("force", "Fence the old cluster even if it is still running"),
            flag("yes", "Restore from a faulty bucket; otherwise the command asks on a terminal, and fails without one").short('y'),
            flag(
                "latest",
                "Keep every uploaded record, although transactions may then be incomplete",
            ),
            topics(
                "skip-topic",
                "Leave this topic out, and its objects in the bucket; may be repeated",
            ),
            topics(
                "undelete-topic",
                "Bring this deleted topic back, by name or ID; may be repeated",
            ),
        ])
        .after_help(
            "Takes the same settings as `weir serve`, and writes the first directory of log.dirs. \
             Unless this is a rehearsal, the old cluster can never write to the bucket again.",
        )
}

fn repair_command() -> Command {
    let parse_id = |text: &str| TopicId::parse(text).ok_or("copy the ID from the broker's log");
    let store_id = Arg::new("store-id")
        .long("store-id")
        .value_name("ID")
        .value_parser(parse_id)
        .conflicts_with_all(["topic", "deep", "skip-lost"])
        .help("Give an empty or new location the identity that the broker's log names");
    Command::new("repair")
        .about("Rebuild lost or outdated heads from their objects, or skip offsets whose objects are lost")
        .args([
            flag("execute", "Carry the steps out; without this flag they are only shown"),
            flag("skip-lost", "Skip the offsets and the metadata that no intact object has"),
            flag("deep", "Download every object, to find corrupt records too"),
            topics("topic", "Repair only this topic; may be repeated"),
            store_id,
        ])
        .after_help(
            "Takes the same settings as `weir serve`, and is safe while the cluster runs. Exits with \
             code 3 if a repair is still needed, and with 1 if the store fails.",
        )
}

pub(crate) fn command() -> Command {
    let source = Arg::new("source-cluster")
        .long("source-cluster")
        .value_name("ID")
        .value_parser(clap::builder::NonEmptyStringValueParser::new())
        .allow_hyphen_values(true)
        .help("ID of the cluster in the bucket; needed only if the bucket has several");
    let format = Arg::new("format")
        .long("format")
        .value_name("FORMAT")
        .value_parser(["table", "json"])
        .default_value("table")
        .help("Output format");
    let check = Command::new("check")
        .about("Verify the snapshots and objects in a bucket, without changing it")
        .arg(flag("deep", "Download every object, and verify each record batch"))
        .after_help(
            "Takes the same settings as `weir serve`. Exits with code 3 if an object is corrupt or \
             missing, with 1 if the check is incomplete, and with 0 if there are at most warnings.",
        );
    let complete =
        |command: Command| serve::with_settings(command.args([source.clone(), format.clone()]));
    Command::new("remote")
        .about("Check or repair the object store of tiered storage, or restore a cluster from it")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([restore_command(), check, repair_command()].map(complete))
}

pub(crate) fn run(args: &ArgMatches) -> ExitCode {
    let (name, args) = args.subcommand().expect("clap requires one");
    let config = match read_config(args) {
        Ok(config) => config,
        Err(why) => {
            print_error(why);
            return ExitCode::from(USAGE);
        }
    };
    let result = on_runtime(async {
        match name {
            "check" => Box::pin(check(&config, args)).await,
            "repair" => Box::pin(repair(&config, args)).await,
            _ => Box::pin(restore(&config, args)).await,
        }
    });
    result.map_or(ExitCode::FAILURE, |code| {
        code.map_or_else(|why| admin::failed(&why), ExitCode::from)
    })
}

fn source_cluster(args: &ArgMatches) -> Option<String> {
    args.get_one::<String>("source-cluster").cloned()
}

fn all(args: &ArgMatches, name: &str) -> Vec<String> {
    args.get_many(name).into_iter().flatten().cloned().collect()
}

fn is_json(args: &ArgMatches) -> bool {
    args.get_one::<String>("format").is_some_and(|format| format == "json")
}

async fn check(config: &Config, args: &ArgMatches) -> Result<u8, String> {
    let options =
        CheckOptions { source_cluster: source_cluster(args), deep: args.get_flag("deep") };
    let report = restore::check(config, &options).await?;
    if is_json(args) {
        print_json(&json!(report))
    } else {
        print_check(&report)
    }
    Ok(if count(&report, Severity::Fault) > 0 { FAULTY } else { 0 })
}

async fn repair(config: &Config, args: &ArgMatches) -> Result<u8, String> {
    let options = RepairOptions {
        source_cluster: source_cluster(args),
        store_id: args.get_one("store-id").copied(),
        topics: all(args, "topic"),
        deep: args.get_flag("deep"),
        skip_lost: args.get_flag("skip-lost"),
        execute: args.get_flag("execute"),
    };
    let report = restore::repair(config, &options).await?;
    if is_json(args) {
        print_json(&json!(report))
    } else {
        print_repair(&report)
    }
    Ok(if report.steps.iter().any(|step| step.refused || !report.executed) { FAULTY } else { 0 })
}

async fn restore(config: &Config, args: &ArgMatches) -> Result<u8, String> {
    let modes = [
        ("dry-run", RestoreMode::DryRun),
        ("rehearse", RestoreMode::Rehearse),
        ("force", RestoreMode::Force),
    ];
    let mode = modes.into_iter().find(|(flag, _)| args.get_flag(flag)).map(|(_, mode)| mode);
    let options = RestoreOptions {
        source_cluster: source_cluster(args),
        skipped_topics: all(args, "skip-topic"),
        undeleted_topics: all(args, "undelete-topic"),
        latest: args.get_flag("latest"),
        mode: mode.unwrap_or_default(),
        consent: Some(match args.get_flag("yes") {
            true => |losses| admin::obtain_consent(true, losses),
            false => |losses| admin::obtain_consent(false, losses),
        }),
    };
    let report = restore::restore(config, &options).await?;
    if is_json(args) {
        print_json(&json!(report))
    } else {
        print_restore(&report)
    }
    Ok(0)
}

fn read_config(args: &ArgMatches) -> Result<Config, String> {
    let config = Config::read(&serve::sources_of(args)?)?;
    if let Some(unread) = serve::unread_environment(args) {
        admin::view::remark(&unread);
    }
    match config.remote.store {
        Some(_) => Ok(config),
        None => {
            Err("weir.remote.storage.url is not set; pass the cluster's server.properties, or \
                     --weir.remote.storage.url with s3://BUCKET/PREFIX or file:///DIR"
                .to_owned())
        }
    }
}

fn age(ms: i64) -> String {
    display_seconds(ms.unsigned_abs() / 1000)
}

fn print_losses(heading: &str, losses: &[Loss]) {
    if !losses.is_empty() {
        say!("");
        say!("{heading}");
    }
    for loss in losses {
        say!("- {}", loss.message);
        for name in &loss.names {
            say!("    {name}");
        }
    }
}

fn print_restore(report: &RestoreReport) {
    let RestoreReport { source_cluster_id: source, store, directory, .. } = report;
    say!("Source: cluster {source} in {store}");
    say!("The metadata snapshot last changed {} ago.", age(report.metadata_age_ms));
    if let Some(ms) = report.offsets_age_ms {
        say!("The snapshots of group offsets last changed {} ago.", age(ms));
    }
    if let Some(ms) = report.cut_ms {
        say!(
            "Transactions are restored as of the cut at {}.",
            storage::tools::inspect::time_of(ms)
        );
    }
    let RestoreReport { topics, groups, acls, quotas, scram_credentials, .. } = report;
    say!(
        "Topics: {topics}. Groups: {groups}. ACLs: {acls}. Quotas: {quotas}. SCRAM credentials: \
         {scram_credentials}."
    );
    let mut view = View::new(&["TOPIC", "PARTITION", "TIERED", "START-OFFSET", "END-OFFSET"]);
    for one in &report.partitions {
        let offsets = [json!(one.start_offset), json!(one.end_offset)];
        let names = [json!(one.topic), json!(one.partition), json!(one.tiered)];
        view.row(names.into_iter().chain(offsets).collect());
    }
    if !view.is_empty() {
        admin::output::write(format!("\n{}", view.table()).as_bytes());
    }
    let dropped: i64 = report.partitions.iter().map(|one| one.offsets_after_cut).sum();
    if dropped > 0 {
        say!("");
        say!("{dropped} uploaded offsets follow the cut and are dropped; --latest keeps them.");
    }
    print_losses("Different from the source:", &report.changed);
    print_losses("Not restored:", &report.not_restored);
    say!("");
    match report.cluster_id.as_ref().filter(|_| !report.dry_run) {
        Some(id) if report.rehearsal => {
            say!("The bucket is unchanged, and cluster {source} is not fenced.");
            say!(
                "{directory} now holds a rehearsal as cluster {id}. Start `weir serve` with the same settings."
            );
        }
        Some(id) => {
            say!("Cluster {source} is fenced and can no longer write to the bucket; stop it.");
            say!("{directory} now holds cluster {id}. Start `weir serve` with the same settings.");
        }
        None => {
            say!(
                "Nothing was changed. Without --dry-run, the command fences cluster {source} and \
                 writes {directory}."
            );
        }
    }
}

fn count(report: &CheckReport, severity: Severity) -> usize {
    report.findings.iter().filter(|finding| finding.severity == severity).count()
}

fn print_check(report: &CheckReport) {
    let CheckReport { store, generation, snapshots, partitions, objects, .. } = report;
    if let Some(id) = &report.cluster_id {
        say!("Cluster {id} in {store}, generation {generation}");
    }
    if let Some(ms) = report.metadata_age_ms {
        say!("The metadata snapshot last changed {} ago.", age(ms));
    }
    for finding in &report.findings {
        let severity = if finding.severity == Severity::Fault { "FAULT" } else { "WARNING" };
        say!("{severity} {}: {}", finding.key, finding.problem);
    }
    let bytes = display_bytes(i64::try_from(report.bytes).unwrap_or(i64::MAX));
    say!(
        "Snapshots: {snapshots}. Partitions: {partitions}. Objects: {objects} ({bytes}). Faults: \
         {}. Warnings: {}.",
        count(report, Severity::Fault),
        count(report, Severity::Warning)
    );
    if !report.deep {
        say!("The record batches were not read; --deep verifies them.");
    }
}

fn print_repair(report: &RepairReport) {
    for step in &report.steps {
        let state = match (step.refused, report.executed) {
            (true, _) => "NEEDS --skip-lost",
            (false, true) => "DONE",
            (false, false) => "PLANNED",
        };
        say!("{state} {}: {}", step.key, step.action);
    }
    if report.steps.is_empty() {
        say!("Nothing in {} needs a repair.", report.store);
    } else if !report.executed {
        say!("Nothing was changed. Add --execute to carry these steps out.");
    }
}
