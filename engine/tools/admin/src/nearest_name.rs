//! Suggests the name that a misspelled one may stand for.

/// The candidate that is closest to `typed`, unless it differs in more than half of its characters.
pub(crate) fn nearest<'a>(
    typed: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let typed = typed.to_lowercase();
    let distance = |name: &'a str| (strsim::levenshtein(&typed, &name.to_lowercase()), name);
    let (distance, name) = candidates.into_iter().map(distance).min()?;
    (distance <= name.len() / 2).then_some(name)
}
