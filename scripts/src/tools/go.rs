//! Go programs, with their modules at the versions in `scripts/pins`.

use crate::support::steps::{self, Done, top};
use crate::tools::install;
use std::path::PathBuf;

/// Lints and builds the file `NAME.go` of `dir` with the module in the folder `pins` of
/// `scripts/pins`, and returns the program.
pub(crate) fn program(pins: &str, dir: &str, name: &str) -> Result<PathBuf, String> {
    let home = top().join("target/compat").join(pins);
    let (module, source) = (format!("scripts/pins/{pins}"), format!("{name}.go"));
    let files = [("go.mod", module.as_str()), ("go.sum", module.as_str()), (source.as_str(), dir)];
    let read = |(file, dir): &(&str, &str)| steps::read(&top().join(dir).join(file));
    let texts = files.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    install::once(&home, &texts.concat(), || -> Done {
        for ((file, _), text) in files.iter().zip(&texts) {
            steps::write(&home.join(file), text)?;
        }
        install::download(&home, "go", &["build", "-buildvcs=false", "-o", name])?;
        install::download(&home, "go", &["vet"])
    })?;
    Ok(home.join(name))
}
