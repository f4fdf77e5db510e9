//! A process builder with a cleared environment. Clippy rejects the standard one in tests.
#![expect(clippy::disallowed_types, reason = "this is its replacement")]

use crate::environment;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ExitStatus, Output, Stdio};

/// A [`std::process::Command`] that inherits only the variables which [`environment`] allows.
#[derive(Debug)]
pub struct Command(std::process::Command);

impl Command {
    /// A command for a test, a server or a build.
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        Self::with_only(program, environment::for_tests(std::env::vars_os()))
    }

    /// A command for a package manager. It keeps the user's mirrors and certificates, so it must
    /// not run a test.
    pub fn installer(program: impl AsRef<OsStr>) -> Self {
        Self::with_only(program, environment::for_installers(std::env::vars_os()))
    }

    fn with_only(program: impl AsRef<OsStr>, variables: Vec<(OsString, OsString)>) -> Self {
        let mut command = std::process::Command::new(program);
        command.env_clear().envs(variables);
        Self(command)
    }

    /// The program.
    #[must_use]
    pub fn get_program(&self) -> &OsStr {
        self.0.get_program()
    }

    /// Adds an argument.
    pub fn arg(&mut self, arg: impl AsRef<OsStr>) -> &mut Self {
        self.0.arg(arg);
        self
    }

    /// Adds arguments.
    pub fn args(&mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> &mut Self {
        self.0.args(args);
        self
    }

    /// Sets a variable, whether or not it is on the allow list.
    pub fn env(&mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> &mut Self {
        self.0.env(name, value);
        self
    }

    /// Sets variables.
    pub fn envs(
        &mut self,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> &mut Self {
        self.0.envs(variables);
        self
    }

    /// Removes a variable.
    pub fn env_remove(&mut self, name: impl AsRef<OsStr>) -> &mut Self {
        self.0.env_remove(name);
        self
    }

    /// Sets the working directory.
    pub fn current_dir(&mut self, dir: impl AsRef<Path>) -> &mut Self {
        self.0.current_dir(dir);
        self
    }

    /// Sets standard input.
    pub fn stdin(&mut self, stream: impl Into<Stdio>) -> &mut Self {
        self.0.stdin(stream);
        self
    }

    /// Sets standard output.
    pub fn stdout(&mut self, stream: impl Into<Stdio>) -> &mut Self {
        self.0.stdout(stream);
        self
    }

    /// Sets standard error.
    pub fn stderr(&mut self, stream: impl Into<Stdio>) -> &mut Self {
        self.0.stderr(stream);
        self
    }

    /// Starts the process.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(&mut self) -> io::Result<Child> {
        self.0.spawn()
    }

    /// Runs the process and collects its output.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn output(&mut self) -> io::Result<Output> {
        self.0.output()
    }

    /// Runs the process.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn status(&mut self) -> io::Result<ExitStatus> {
        self.0.status()
    }

    /// Replaces the calling process. It returns only if that fails.
    pub fn exec(&mut self) -> io::Error {
        self.0.exec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INNER: &str = "TESTKIT_PRINTS_ENVIRONMENT";

    /// The test runs itself again with planted variables, because it cannot change its own.
    #[test]
    fn child_gets_the_allowed_variables_of_its_parent_and_no_others() {
        if std::env::var_os(INNER).is_some() {
            return assert!(Command::new("env").status().unwrap().success());
        }
        let mut parent = Command::new(std::env::current_exe().unwrap());
        parent.arg("child_gets_the_allowed_variables").env(INNER, "planted").env("WEIR_SEED", "7");
        let output = parent.env("LOADGEN_BOOTSTRAP_SERVER", "planted").output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(printed.contains("WEIR_SEED=7\n") && !printed.contains("planted"), "{printed}");
    }
}
