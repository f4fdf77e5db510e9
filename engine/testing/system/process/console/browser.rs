//! Headless Chromium, driven by the DevTools protocol over a pipe.

use super::fixture::Console;
use crate::common::temporary;
use runtime::fs::TemporaryDir;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::process::{Child, ChildStdout, Stdio};
use testkit::{Command, eventually, unavailable};

const FLAGS: &str = "--headless --disable-gpu --disable-quic --no-first-run --disable-sync \
                     --disable-background-networking --disable-component-update \
                     --no-proxy-server --remote-debugging-pipe";
/// A Chromium flag that blocks DNS lookups of all hosts but localhost. Chromium looks up the names
/// of its own services despite the flags in `FLAGS`.
const NO_LOOKUPS: &str =
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost";

pub(super) struct Browser {
    child: Child,
    output: BufReader<ChildStdout>,
    /// The DevTools session ID of the browser tab.
    tab: Value,
    last_id: u64,
    /// Uncaught exceptions and violations of the content security policy.
    pub(super) errors: Vec<String>,
    _profile: TemporaryDir,
}

impl Browser {
    /// Starts headless Chromium with one blank tab. The test ends as [`unavailable`] if `chromium`
    /// is not on the PATH.
    pub(super) fn start() -> Self {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut programs = std::env::split_paths(&path).map(|dir| dir.join("chromium"));
        let program = programs
            .find(|program| program.is_file())
            .unwrap_or_else(|| unavailable("chromium is not installed"));
        let profile = temporary();
        let is_root = profile.path().metadata().unwrap().uid() == 0;
        // Chromium reads commands from descriptor 3 and writes responses to descriptor 4.
        let mut child = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#])
            .arg(program)
            .args(FLAGS.split(' '))
            .arg(NO_LOOKUPS)
            .env("XDG_CONFIG_HOME", profile.path())
            .args(is_root.then_some("--no-sandbox"))
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (tab, errors) = (Value::Null, Vec::new());
        let mut browser = Self { child, output, tab, last_id: 0, errors, _profile: profile };
        browser.new_tab();
        browser
    }

    /// Opens a blank tab, to which the following calls go.
    pub(super) fn new_tab(&mut self) {
        self.tab = Value::Null;
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        self.tab = self.call("Target.attachToTarget", attach)["sessionId"].take();
        self.call("Runtime.enable", json!({}));
        self.call("Log.enable", json!({}));
    }

    pub(super) fn navigate(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Signs in with the address that the console has printed, and opens a view.
    pub(super) fn open(&mut self, console: &Console, view: &str) {
        self.navigate(&console.url);
        self.shows(&[" · read-only"]);
        self.navigate(&format!("http://{}/#/{view}", console.address));
    }

    pub(super) fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({ "id": self.last_id, "method": method, "params": params });
        if !self.tab.is_null() {
            command["sessionId"] = self.tab.clone();
        }
        self.child.stdin.as_mut().unwrap().write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut bytes = Vec::new();
            self.output.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "Chromium exited during {method}");
            let mut message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.last_id {
                return message["result"].take();
            }
            let is_violation = message["params"]["entry"]["source"] == "security";
            if is_violation || message["method"] == "Runtime.exceptionThrown" {
                self.errors.push(message.to_string());
            }
        }
    }

    /// Evaluates a script in the page. `$` finds an element.
    pub(super) fn evaluate(&mut self, script: &str) -> Result<Value, String> {
        let expression = format!("{{ const $ = (s) => document.querySelector(s); {script} }}");
        let params = json!({ "expression": expression, "returnByValue": true });
        let mut result = self.call("Runtime.evaluate", params);
        match result.is_null() || result.get("exceptionDetails").is_some() {
            true => Err(format!("{script}: {result}")),
            false => Ok(result["result"]["value"].take()),
        }
    }

    /// Runs a script as soon as the elements that it uses exist.
    pub(super) fn run(&mut self, script: &str) -> Value {
        eventually("the script runs", || self.evaluate(script))
    }

    /// Waits until the visible text of the page contains every string in `texts`.
    pub(super) fn shows(&mut self, texts: &[&str]) {
        eventually("the page shows the texts", || {
            let page = self.evaluate("document.body.innerText")?;
            let page = page.as_str().unwrap_or_default();
            match texts.iter().find(|text| !page.contains(**text)) {
                Some(text) => Err(format!("{text:?} is not in {page:?}; {:?}", self.errors)),
                None => Ok(()),
            }
        });
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium and its helper processes exit when the pipe closes, which `wait` does first.
        let _ = self.child.wait();
    }
}
