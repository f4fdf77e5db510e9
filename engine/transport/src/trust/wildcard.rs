//! Wildcards in the DNS names of certificates, as Java 17 matches them under a private CA.

/// Whether a label matches a pattern in which `*` stands for any characters, ignoring case.
fn matches_label(pattern: &str, label: &str) -> bool {
    let (pattern, label) = (pattern.to_ascii_lowercase(), label.to_ascii_lowercase());
    let mut parts = pattern.split('*');
    let rest = parts.next().and_then(|first| label.strip_prefix(first));
    let Some(last) = parts.next_back() else { return rest == Some("") };
    let rest =
        rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// If the last labels of `pattern` match `domain`, the number of labels before them.
pub(super) fn labels_below(pattern: &str, domain: &str) -> Option<usize> {
    let mut patterns = pattern.rsplit('.');
    let is_match = |label| patterns.next().is_some_and(|pattern| matches_label(pattern, label));
    domain.rsplit('.').all(is_match).then(|| patterns.count())
}

/// Whether a DNS name from a certificate matches `host`. Every label but the last may have
/// wildcards, and a wildcard never spans a dot.
pub(super) fn matches_host(name: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    name.rsplit('.').next().is_some_and(|last| !last.contains('*'))
        && labels_below(name, host) == Some(0)
}
