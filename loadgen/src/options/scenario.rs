//! Scenario files: the options by the same names, as TOML; and workloads of the OpenMessaging
//! Benchmark, as YAML. Both become flags in front of those that were given, so that there is one
//! definition of every option.

use crate::options::args::Args;
use crate::options::omb;
use crate::redaction;
use crate::terminal::status;
use model::text::{REDACTED, redacted, was_redacted};
use std::ffi::OsString;
use std::path::Path;

/// The options that name a file of options.
const FILES: [&str; 3] = ["--scenario", "--driver", "--workload"];

/// Puts what scenario, driver and workload files say in front of the flags.
pub(crate) fn expand(args: Vec<OsString>) -> Result<Vec<OsString>, String> {
    redaction::register(&args);
    let searches = args.get(1).is_some_and(|command| command == "search");
    let mut flags = Vec::new();
    for flag in FILES {
        let Some(path) = file_of(&args, flag) else { continue };
        let named = |why: String| format!("{flag} {path}: {why}");
        let text = std::fs::read_to_string(&path).map_err(|error| named(error.to_string()))?;
        let read = match flag {
            "--scenario" => of_toml(&text).map(|flags| omb::Read { flags, notes: Vec::new() }),
            "--driver" => omb::driver(&text),
            _ => omb::workload(&text, Path::new(&path), searches),
        };
        let read = read.map_err(named)?;
        for note in read.notes {
            status!("loadgen: {flag} {path}: {note}");
        }
        flags.extend(read.flags);
    }
    if args.get(1).is_some_and(|command| command == "plan")
        && let Some(path) = file_of(&args, "--from")
    {
        flags.extend(asked_of_plan(&path)?);
    }
    // Behind the program and its command, in front of everything else.
    let first = args.iter().skip(1).position(|arg| arg.to_string_lossy().starts_with("--"));
    let mut line = args;
    let at = first.map_or(line.len(), |at| at + 1);
    line.splice(at..at, flags.into_iter().map(OsString::from));
    redaction::register(&line);
    Ok(line)
}

/// What an earlier plan was asked for: it holds, but for what is asked now.
fn asked_of_plan(path: &str) -> Result<Vec<String>, String> {
    let named = |why: String| format!("--from {path}: {why}");
    let text = std::fs::read_to_string(path).map_err(|error| named(error.to_string()))?;
    let plan: serde_json::Value =
        serde_json::from_str(&text).map_err(|error| named(error.to_string()))?;
    let asked = plan["asked"].as_array().into_iter().flatten();
    Ok(asked.filter_map(|flag| Some(flag.as_str()?.to_owned())).collect())
}

fn file_of(args: &[OsString], flag: &str) -> Option<String> {
    for (at, arg) in args.iter().enumerate() {
        let arg = arg.to_string_lossy();
        if arg == flag {
            return Some(args.get(at + 1)?.to_string_lossy().into_owned());
        }
        if let Some(path) = arg.strip_prefix(flag).and_then(|rest| rest.strip_prefix('=')) {
            return Some(path.to_owned());
        }
    }
    None
}

/// The flags that a scenario file stands for.
pub(crate) fn flags_of_file(path: &str) -> Result<Vec<String>, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    of_toml(&text).map_err(|why| format!("{path}: {why}"))
}

/// The options that a run was started with, as flags.
pub(crate) fn flags_of(args: &Args) -> Vec<String> {
    let value = serde_json::to_value(args).expect("options become values");
    flags(value.as_object().into_iter().flatten())
}

fn flags<'a>(options: impl Iterator<Item = (&'a String, &'a serde_json::Value)>) -> Vec<String> {
    use serde_json::Value;
    let mut flags = Vec::new();
    for (name, value) in options {
        match value {
            Value::Null | Value::Bool(false) => {}
            Value::Bool(true) => flags.push(format!("--{name}")),
            Value::String(text) => flags.push(format!("--{name}={text}")),
            Value::Array(values) => {
                for value in values {
                    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                    flags.push(format!("--{name}={text}"));
                }
            }
            other => flags.push(format!("--{name}={other}")),
        }
    }
    flags
}

fn of_toml(text: &str) -> Result<Vec<String>, String> {
    let table: toml::Table = text.parse().map_err(|error| redaction::toml_error(text, &error))?;
    let table = serde_json::to_value(table).map_err(|error| error.to_string())?;
    let table = table.as_object().ok_or("expected a table of options")?.clone();
    if let Some((name, _)) = table.iter().find(|(_, value)| value.is_object()) {
        return Err(format!("[{name}]: tables are not supported; put options at the top level"));
    }
    let flags = flags(table.iter());
    // The mask must never become a password. A tag has no effect on the run.
    match flags.iter().find(|flag| !flag.starts_with("--tag=") && was_redacted(flag)) {
        Some(flag) => Err(format!(
            "the secret in {} was redacted; replace {REDACTED} with its value",
            redacted(flag)
        )),
        None => Ok(flags),
    }
}

/// A scenario that repeats a run: every option, with the seed it had.
pub(crate) fn text_of(args: &Args, seed: u64) -> String {
    let value = redaction::options(args);
    let mut out =
        format!("# To repeat the run, pass this file to loadgen --scenario.\nseed = {seed}\n");
    for (name, value) in value.as_object().into_iter().flatten() {
        if value.is_null() || name == "seed" || value.as_array().is_some_and(Vec::is_empty) {
            continue;
        }
        // JSON's strings, numbers, booleans and lists of strings are TOML's as well.
        out += &format!("{name} = {value}\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::fs::TemporaryDir;

    fn expanded(name: &str, text: &str, line: &str) -> Result<String, String> {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "scenario").unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        let line = line.replace("FILE", &path.display().to_string());
        let args = expand(line.split_whitespace().map(OsString::from).collect())?;
        let args: Vec<_> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
        Ok(args.join(" "))
    }

    #[test]
    fn flags_stand_behind_what_the_file_says() {
        let text =
            "rate = \"100k\"\npartitions = 12\nscale-consumers = true\nassert = [\"a\", \"b\"]\n";
        let line = expanded("s.toml", text, "loadgen search --scenario FILE --rate 5").unwrap();
        assert!(line.starts_with(
            "loadgen search --assert=a --assert=b --partitions=12 --rate=100k --scale-consumers --scenario"
        ), "{line}");
        assert!(line.ends_with("--rate 5"), "{line}");
        for (bad, said) in [("rate = ", "TOML"), ("[load]\nrate = 5", "[load]")] {
            let why = expanded("s.toml", bad, "loadgen --scenario FILE").unwrap_err();
            assert!(why.contains(said) && why.contains("s.toml"), "{why}");
        }
        assert!(expand(vec!["l".into(), "--scenario".into(), "/no/such".into()]).is_err());
    }

    #[test]
    fn a_plan_from_a_plan_keeps_its_target_but_for_what_is_asked_now() {
        let asked = |line: &str| {
            let line = line.split_whitespace().map(OsString::from);
            match crate::cli::parse(line).unwrap().command {
                Some(crate::cli::Command::Plan(args)) => args.asked(),
                other => panic!("{other:?}"),
            }
        };
        let first = asked(
            "loadgen plan --target-rate 40k..50k..80k --retention 24h --node-disk 4T --objective 10ms \
             --growth=-2.5 --headroom 0.5",
        );
        let dir = TemporaryDir::new(&std::env::temp_dir(), "plan").unwrap();
        let path = dir.path().join("plan.json");
        std::fs::write(&path, serde_json::json!({ "asked": first }).to_string()).unwrap();
        assert_eq!(asked(&format!("loadgen plan --from {}", path.display())), first);
        let second = asked(&format!("loadgen plan --from {} --retention 72h", path.display()));
        let changed: Vec<_> = second.iter().filter(|flag| !first.contains(flag)).collect();
        assert_eq!(changed, ["--retention=259200s"]);
    }

    #[test]
    fn a_workload_of_the_open_messaging_benchmark_is_read() {
        let text = "name: 1 topic 16 partitions\ntopics: 1\npartitionsPerTopic: 16\n\
            keyDistributor: \"NO_KEY\"\nmessageSize: 1024\nuseRandomizedPayloads: true\n\
            randomBytesRatio: 0.5\nrandomizedPayloadPoolSize: 1000\nsubscriptionsPerTopic: 2\n\
            consumerPerSubscription: 4\nproducersPerTopic: 4\nproducerRate: 50000\n\
            consumerBacklogSizeGB: 0\ntestDurationMinutes: 15\n";
        let line = expanded("w.yaml", text, "loadgen --workload FILE").unwrap();
        for flag in [
            "--partitions=16",
            "--record-size=1024",
            "--groups=2",
            "--consumers=4",
            "--producers=4",
            "--rate=50000",
            "--duration=15m",
            "--compressibility=0.5",
        ] {
            assert!(line.contains(flag), "{flag}: {line}");
        }
        let line = expanded("w.yaml", "producerRate: 0", "loadgen --workload FILE");
        assert!(line.unwrap().contains("--rate=max"));
    }
}
