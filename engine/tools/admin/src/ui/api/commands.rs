//! The `weir` commands that show the same as a view, quoted so that they are safe to paste.

use crate::ui::state::Console;
pub(super) use model::text::shell_quoted as quoted;

/// `words` start with the subcommand. `names` are its positional arguments.
pub(super) fn command(console: &Console, words: &[&str], names: &[&str]) -> String {
    let flags: Vec<&str> = console.connection_flags.iter().map(String::as_str).collect();
    let ordered: &[&[&str]] = match names.iter().any(|name| name.starts_with('-')) {
        true => &[&["weir"], words, &flags, &["--"], names],
        false => &[&["weir"], words, names, &flags],
    };
    ordered.concat().into_iter().map(quoted).collect::<Vec<_>>().join(" ")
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
