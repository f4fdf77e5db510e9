//! Runs requests to the store concurrently.

use crate::failure::Failure;
use std::cell::RefCell;

/// Runs `work` for each item, `concurrency` at a time, until the first error. The results have the
/// order of the items.
pub async fn for_each<I, T>(
    items: impl IntoIterator<Item = I>,
    concurrency: usize,
    work: impl AsyncFn(I) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let queue = RefCell::new(items.into_iter().enumerate());
    let (results, failure) = (RefCell::new(Vec::new()), RefCell::new(None));
    let next = || queue.borrow_mut().next().filter(|_| failure.borrow().is_none());
    let worker = || async {
        while let Some((index, item)) = next() {
            match work(item).await {
                Ok(result) => results.borrow_mut().push((index, result)),
                Err(error) => _ = failure.borrow_mut().get_or_insert(error),
            }
        }
    };
    runtime::all((0..concurrency).map(|_| worker()).collect()).await;
    let mut results = results.into_inner();
    results.sort_by_key(|(index, _)| *index);
    match failure.into_inner() {
        Some(failure) => Err(failure),
        None => Ok(results.into_iter().map(|(_, result)| result).collect()),
    }
}
