//! The `weir` commands that show the same as a view, quoted so that they are safe to paste.

use crate::ui::state::Console;
use model::text::is_unprintable;

/// `words` start with the subcommand. `names` are its positional arguments.
pub(super) fn command(console: &Console, words: &[&str], names: &[&str]) -> String {
    let flags: Vec<&str> = console.connection_flags.iter().map(String::as_str).collect();
    let ordered: &[&[&str]] = match names.iter().any(|name| name.starts_with('-')) {
        true => &[&["weir"], words, &flags, &["--"], names],
        false => &[&["weir"], words, names, &flags],
    };
    ordered.concat().into_iter().map(quoted).collect::<Vec<_>>().join(" ")
}

pub(super) fn quoted(word: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_.,:/".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if !word.contains(is_unprintable) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let escaped = word.bytes().map(|byte| match is_plain(byte.into()) {
        true => char::from(byte).to_string(),
        false => format!("\\x{byte:02x}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_argument_of_the_shell_whatever_it_contains() {
        let flags = vec!["-b".to_owned(), "h:1".to_owned()];
        let console = Console::new(String::new(), Default::default(), Default::default(), flags);
        let line = |name| command(&console, &["group", "lag"], &[name]);
        assert_eq!(line("billing"), "weir group lag billing -b h:1");
        assert_eq!(line(""), "weir group lag '' -b h:1");
        assert_eq!(line("it's $(x)"), r"weir group lag 'it'\''s $(x)' -b h:1");
        assert_eq!(line("a\n'b"), r"weir group lag $'a\x0a\x27b' -b h:1");
        assert_eq!(line("--help"), "weir group lag -b h:1 -- --help");
    }
}
