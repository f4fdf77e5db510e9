//! `weir remote restore` and `weir remote check`: their arguments, and the text of their reports.

use crate::serve;
use crate::tools::{complain, on_runtime, say};
use admin::units::{display_bytes, display_seconds};
use admin::view::{View, print_json};
use broker::remote_storage::restore::{
    self, CheckOptions, CheckReport, Loss, RestoreOptions, RestoreReport, Severity,
};
use clap::{Arg, ArgAction, ArgMatches, Command};
use config::Config;
use serde_json::json;
use std::process::ExitCode;

/// The exit code for a corrupt or missing object, as `weir inspect` has for a corrupt file.
const FAULTY: u8 = 3;
const USAGE: u8 = 2;

pub(crate) fn command() -> Command {
    let flag = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
    };
    let source = Arg::new("source-cluster")
        .long("source-cluster")
        .value_name("ID")
        .value_parser(clap::builder::NonEmptyStringValueParser::new())
        .help("ID of the cluster in the bucket; needed only if the bucket has several");
    let format = Arg::new("format")
        .long("format")
        .value_name("FORMAT")
        .value_parser(["table", "json"])
        .default_value("table")
        .help("Output format");
    let skip = Arg::new("skip-topic")
        .long("skip-topic")
        .value_name("TOPIC")
        .action(ArgAction::Append)
        .help("Leave this topic out, and its objects in the bucket; may be repeated");
    let dry_run = flag("dry-run", "Print the report without fencing or writing anything");
    let restore = Command::new("restore")
        .about("Restore a cluster from its bucket into an empty directory, and fence the old one")
        .args([source.clone(), dry_run, skip, format.clone()])
        .after_help(
            "Takes the same settings as `weir serve`, and writes the first directory of log.dirs. \
             The old cluster can never write to the bucket again.",
        );
    let deep = flag("deep", "Download every object, and verify each record batch");
    let check = Command::new("check")
        .about("Verify the snapshots and objects in a bucket, without changing it")
        .args([source, deep, format])
        .after_help(
            "Takes the same settings as `weir serve`. Exits with code 3 if an object is corrupt or \
             missing, with 1 if the check is incomplete, and with 0 if there are at most warnings.",
        );
    Command::new("remote")
        .about("Check the object store of tiered storage, or restore a cluster from it")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([restore, check].map(serve::with_settings))
}

pub(crate) fn run(args: &ArgMatches) -> ExitCode {
    let (name, args) = args.subcommand().expect("clap requires one");
    let config = match read_config(args) {
        Ok(config) => config,
        Err(why) => {
            complain(why);
            return ExitCode::from(USAGE);
        }
    };
    let source_cluster = args.get_one::<String>("source-cluster").cloned();
    let is_json = args.get_one::<String>("format").is_some_and(|format| format == "json");
    let result = on_runtime(async {
        if name == "check" {
            let options = CheckOptions { source_cluster, deep: args.get_flag("deep") };
            let report = Box::pin(restore::check(&config, &options)).await?;
            if is_json {
                print_json(&json!(report))
            } else {
                print_check(&report)
            }
            return Ok(if count(&report, Severity::Fault) > 0 { FAULTY } else { 0 });
        }
        let skipped_topics = args.get_many("skip-topic").into_iter().flatten().cloned().collect();
        let dry_run = args.get_flag("dry-run");
        let options = RestoreOptions { source_cluster, skipped_topics, dry_run };
        let report = Box::pin(restore::restore(&config, &options)).await?;
        if is_json {
            print_json(&json!(report))
        } else {
            print_restore(&report)
        }
        Ok::<u8, String>(0)
    });
    let code = result.and_then(|result| result.map_err(complain).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

fn read_config(args: &ArgMatches) -> Result<Config, String> {
    let config = Config::read(&serve::sources_of(args)?)?;
    if let Some(unread) = serve::unread_environment(args) {
        admin::view::warn(&unread);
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
    print_losses("Different from the source:", &report.changed);
    print_losses("Not restored:", &report.not_restored);
    say!("");
    match report.cluster_id.as_ref().filter(|_| !report.dry_run) {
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
