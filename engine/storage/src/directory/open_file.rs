//! A file of a log, counted among those that are open.

use runtime::budget::Held;
use runtime::file::File;
use std::ops::Deref;
use std::rc::Rc;

/// A file of a log, counted among those that are open.
pub(crate) struct OpenFile<F = File> {
    file: F,
    _place: Held,
}

impl<F> OpenFile<F> {
    pub(crate) fn new(file: F, place: Held) -> Rc<Self> {
        Rc::new(Self { file, _place: place })
    }
}

impl<F> Deref for OpenFile<F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.file
    }
}
