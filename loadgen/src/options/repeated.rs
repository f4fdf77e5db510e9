//! Refuses an option to which the user gave two different values, because one would be dropped.

use crate::exit::Failure;
use crate::redaction;
use crate::terminal::warn_once;
use clap::builder::ValueParser;
use clap::{ArgAction, ArgMatches, Command};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

/// The options that the user may repeat although they have one value, because every file is read.
const FILES: [&str; 3] = ["scenario", "driver", "workload"];
/// The options whose last value applies, with a warning. Scripts append them to a given command in
/// order to shorten or lengthen its run, which changes neither the load nor the objectives.
const LENGTHS: [&str; 2] = ["warmup", "duration"];
/// The value name of the options that collect settings, each of which has one value.
const SETTING: &str = "KEY=VALUE";

/// Checks the words that the user typed, without the flags from files, which these override.
pub(crate) fn check(command: &Command, words: &[OsString]) -> Result<(), Failure> {
    // The real parser reports any other error.
    let matches = collecting(command.clone()).ignore_errors(true).try_get_matches_from(words);
    matches.map_or(Ok(()), |matches| check_matches(command, &matches))
}

/// The command, changed so that it keeps every value of each option and interprets none.
fn collecting(command: Command) -> Command {
    let collect = |arg: clap::Arg| match arg.get_action() {
        _ if arg.is_positional() => arg,
        ArgAction::Set | ArgAction::Append => {
            arg.action(ArgAction::Append).value_parser(ValueParser::os_string())
        }
        _ => arg,
    };
    command.mut_args(collect).mut_subcommands(collecting)
}

fn check_matches(command: &Command, matches: &ArgMatches) -> Result<(), Failure> {
    for arg in command.get_arguments() {
        let Some(name) = arg.get_long().filter(|name| !FILES.contains(name)) else { continue };
        let is_setting = arg.get_value_names().is_some_and(|names| names == [SETTING]);
        if !is_setting && !matches!(arg.get_action(), ArgAction::Set) {
            continue;
        }
        let values =
            matches.try_get_raw(arg.get_id().as_str()).ok().flatten().into_iter().flatten();
        let mut last = BTreeMap::<String, &OsStr>::new();
        for value in values {
            let text = value.to_string_lossy();
            let key = text.split_once('=').filter(|_| is_setting).map_or("", |(key, _)| key);
            let earlier = last.insert(key.to_owned(), value).filter(|earlier| *earlier != value);
            if let Some(earlier) = earlier.filter(|_| LENGTHS.contains(&name)) {
                warn_once(&format!(
                    "--{name} {text} replaces the earlier --{name} {}",
                    earlier.display()
                ));
            } else if earlier.is_some() {
                let key = if is_setting {
                    format!(" {}", redaction::property_name(key))
                } else {
                    String::new()
                };
                return Err(Failure::usage(format!("--{name}{key} is given twice; pass only one")));
            }
        }
    }
    let selected = matches
        .subcommand()
        .and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    selected.map_or(Ok(()), |(command, matches)| check_matches(command, matches))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::warnings;

    fn refusal(line: &[&str]) -> Option<String> {
        let words: Vec<OsString> = line.iter().map(OsString::from).collect();
        check(&crate::cli::command(), &words).err().map(|failure| failure.message)
    }

    /// Checks each option of a command and its subcommands that takes one value. Returns their number.
    fn check_options(command: &Command) -> usize {
        let mut parser = collecting(command.clone()).ignore_errors(true);
        let singles =
            command.get_arguments().filter(|arg| matches!(arg.get_action(), ArgAction::Set));
        let names: Vec<_> =
            singles.filter_map(clap::Arg::get_long).filter(|name| !FILES.contains(name)).collect();
        for name in &names {
            let line = ["loadgen".to_owned(), format!("--{name}=1"), format!("--{name}=2")];
            let matches = parser.try_get_matches_from_mut(line).unwrap();
            if LENGTHS.contains(name) {
                check_matches(command, &matches).unwrap();
                assert!(
                    warnings().contains(&format!("--{name} 2 replaces the earlier --{name} 1"))
                );
                continue;
            }
            let why = check_matches(command, &matches).expect_err(name).message;
            assert!(why.starts_with(&format!("--{name} is given twice")), "{why}");
        }
        names.len() + command.get_subcommands().map(check_options).sum::<usize>()
    }

    #[test]
    fn no_option_of_any_command_takes_a_second_value_silently() {
        assert!(check_options(&crate::cli::command()) > 500);
    }

    #[test]
    fn aliases_and_settings_count_as_repetitions_but_equal_values_and_lists_do_not() {
        for (line, is_refused) in [
            ("loadgen --rate 1 --throughput 2", true),
            ("loadgen search -b a:1 --bootstrap-server b:1", true),
            ("loadgen --topic-config a=1 --topic-config a=2", true),
            ("loadgen kafka-perf producer --producer-props acks=1 acks=0", true),
            ("loadgen --rate 1 --rate 1 --quiet --quiet", false),
            ("loadgen --topic-config a=1 --topic-config b=2 --assert a --assert b", false),
            ("loadgen mix --load --rate=1 --load --rate=2 --rate 3", false),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            assert_eq!(refusal(&words).is_some(), is_refused, "{line}");
        }
    }
}
