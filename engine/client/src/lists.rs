//! Divides a list of names among requests that a broker accepts.

/// The number of names in one request, which bounds the time and the size of its response.
pub const NAMES_PER_REQUEST: usize = 1000;
/// A quarter of the size of the largest request that Weir accepts.
const BYTES_PER_REQUEST: usize = 1 << 20;

/// The first names, up to `count_max`, that fit into one request.
#[must_use]
pub fn first_list(names: &[String], count_max: usize) -> &[String] {
    let mut bytes = 0;
    let fitting = names.iter().take(count_max).take_while(|name| {
        let fits = bytes < BYTES_PER_REQUEST;
        bytes += name.len();
        fits
    });
    &names[..fitting.count()]
}

/// The names of each request.
pub fn lists(mut names: &[String]) -> impl Iterator<Item = &[String]> {
    std::iter::from_fn(move || {
        let list = first_list(names, NAMES_PER_REQUEST);
        names = &names[list.len()..];
        (!list.is_empty()).then_some(list)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_bounded_by_count_and_by_bytes() {
        let lengths = |count, bytes| {
            Vec::from_iter(lists(&vec!["x".repeat(bytes); count]).map(<[String]>::len))
        };
        assert_eq!(lengths(2500, 8), [1000, 1000, 500]);
        assert_eq!(lengths(70, 32 * 1024), [32, 32, 6]);
        assert_eq!(lengths(0, 8), [0; 0]);
    }
}
