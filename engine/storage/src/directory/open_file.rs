//! Ties an open file of a log to the budget of open files.

use runtime::budget::Held;
use runtime::file::File;
use std::ops::Deref;
use std::rc::Rc;

/// An open file of a log. It holds a permit from the budget of open files until it is dropped.
pub(crate) struct OpenFile<F = File> {
    file: F,
    _permit: Held,
}

impl<F> OpenFile<F> {
    pub(crate) fn new(file: F, permit: Held) -> Rc<Self> {
        Rc::new(Self { file, _permit: permit })
    }
}

impl<F> Deref for OpenFile<F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.file
    }
}
