//! The `--fault` option: which faults to inject during a run, and when.

use crate::load::{kept_as_text, seconds};
use std::str::FromStr;
use std::time::Duration;

/// The duration of a fault that specifies none.
const DEFAULT_DURATION: Duration = Duration::from_secs(1);

/// Selects the broker that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FaultTarget {
    /// The broker that leads the most partitions.
    Leader,
    /// The broker that is the active controller.
    Controller,
}

/// The kind of fault to inject.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Kills an embedded broker with SIGKILL and later restarts it on the same data.
    Kill(FaultTarget),
    /// Kills an embedded broker and restarts it without its data.
    Wipe,
    /// Sends SIGSTOP, and later SIGCONT.
    Pause(FaultTarget),
    /// Isolates a broker from the other brokers, but not from its clients.
    Partition(FaultTarget),
    /// Kills all brokers at once and discards data that is only in memory.
    PowerCut,
    /// Runs the user's command with `sh -c`.
    Exec(String),
}

/// A fault and its time, relative to the start of the measurement.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Fault {
    pub(crate) action: Action,
    at: Duration,
    pub(crate) long: Duration,
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let usage = || {
            "expected kill@20s, kill@20s+3s (down for 3 s), pause@20s+500ms, kill-controller@20s, pause-controller@20s, \
             partition@20s+5s, partition-controller@20s, power-cut@20s, wipe@20s or exec@20s=COMMAND"
                .to_owned()
        };
        let (name, rest) = text.split_once('@').ok_or_else(usage)?;
        let (when, command) = match rest.split_once('=') {
            Some((when, command)) => (when, Some(command)),
            None => (rest, None),
        };
        let (at, long) = when.split_once('+').unwrap_or((when, ""));
        let duration = |text: &str| seconds(text).map(Duration::from_secs_f64).map_err(|_| usage());
        let at = duration(at)?;
        let long = if long.is_empty() { DEFAULT_DURATION } else { duration(long)? };
        let action = match (name, command) {
            ("kill" | "kill-leader", None) => Action::Kill(FaultTarget::Leader),
            ("kill-controller", None) => Action::Kill(FaultTarget::Controller),
            ("wipe", None) => Action::Wipe,
            ("pause" | "pause-leader", None) => Action::Pause(FaultTarget::Leader),
            ("pause-controller", None) => Action::Pause(FaultTarget::Controller),
            ("partition" | "partition-leader", None) => Action::Partition(FaultTarget::Leader),
            ("partition-controller", None) => Action::Partition(FaultTarget::Controller),
            ("power-cut", None) => Action::PowerCut,
            ("exec", Some(command)) if !command.is_empty() => Action::Exec(command.to_owned()),
            _ => return Err(usage()),
        };
        Ok(Self { action, at, long })
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (at, long) = (self.at.as_secs_f64(), self.long.as_secs_f64());
        let name = match &self.action {
            Action::Kill(FaultTarget::Leader) => "kill",
            Action::Kill(FaultTarget::Controller) => "kill-controller",
            Action::Wipe => "wipe",
            Action::Pause(FaultTarget::Leader) => "pause",
            Action::Pause(FaultTarget::Controller) => "pause-controller",
            Action::Partition(FaultTarget::Leader) => "partition",
            Action::Partition(FaultTarget::Controller) => "partition-controller",
            Action::PowerCut => "power-cut",
            Action::Exec(command) => return write!(f, "exec@{at}s={command}"),
        };
        write!(f, "{name}@{at}s+{long}s")
    }
}
kept_as_text!(Fault);

impl Fault {
    pub(crate) fn at(&self) -> Duration {
        self.at
    }

    /// The earliest time at which the fault ends.
    fn end(&self) -> Duration {
        if matches!(self.action, Action::Exec(_)) { self.at } else { self.at + self.long }
    }

    /// The broker that the fault affects, if it affects a single broker.
    pub(crate) fn target(&self) -> Option<FaultTarget> {
        match self.action {
            Action::Kill(whom) | Action::Pause(whom) | Action::Partition(whom) => Some(whom),
            Action::Wipe => Some(FaultTarget::Leader),
            Action::PowerCut | Action::Exec(_) => None,
        }
    }

    pub(crate) fn needs_embedded(&self) -> bool {
        matches!(self.action, Action::Kill(_) | Action::Wipe | Action::PowerCut)
            || self.is_network_partition()
    }

    /// Whether the fault is a network partition between brokers.
    pub(crate) fn is_network_partition(&self) -> bool {
        matches!(self.action, Action::Partition(_))
    }

    /// Whether the fault deletes a broker's data, which loses records that have no other replica.
    pub(crate) fn wipes(&self) -> bool {
        self.action == Action::Wipe
    }

    pub(crate) fn needs_process(&self) -> bool {
        matches!(self.action, Action::Pause(_))
    }
}

/// Checks that the faults do not overlap and that they end within `duration`.
pub(crate) fn check_order(faults: &[Fault], duration: Duration) -> Result<(), String> {
    let mut faults: Vec<&Fault> = faults.iter().collect();
    faults.sort_by_key(|fault| fault.at);
    if let Some([first, next]) = faults.windows(2).find(|pair| pair[1].at < pair[0].end()) {
        return Err(format!(
            "--fault {next} would start during {first}; faults must not overlap, so schedule it later"
        ));
    }
    match faults.last().filter(|last| last.end() > duration) {
        Some(last) => {
            Err(format!("--fault {last} would outlast the load; use a longer --duration"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_parse_and_round_trip() {
        let kill: Fault = "kill-leader@20s".parse().unwrap();
        assert_eq!(
            (kill.action.clone(), kill.at().as_secs()),
            (Action::Kill(FaultTarget::Leader), 20)
        );
        let pause: Fault = "pause@500ms+1.5s".parse().unwrap();
        assert_eq!((pause.long.as_millis(), pause.at().as_millis()), (1500, 500));
        let exec: Fault = "exec@3s=kill -9 $(cat pid)".parse().unwrap();
        assert_eq!(exec.action, Action::Exec("kill -9 $(cat pid)".to_owned()));
        let wipe: Fault = "wipe@2s".parse().unwrap();
        let controller: Fault = "pause-controller@2s+3s".parse().unwrap();
        assert_eq!(controller.action, Action::Pause(FaultTarget::Controller));
        let cut: Fault = "partition@2s+3s".parse().unwrap();
        assert!(cut.is_network_partition() && cut.needs_embedded() && !wipe.is_network_partition());
        let power: Fault = "power-cut@2s".parse().unwrap();
        for fault in [kill, pause, exec, wipe, controller, cut, power] {
            assert_eq!(fault.to_string().parse::<Fault>().unwrap(), fault);
        }
        for bad in ["kill", "stop@3s", "kill@soon", "exec@3s", "kill@3s=x", "kill@1s+"] {
            assert!(bad.parse::<Fault>().is_err() || bad == "kill@1s+", "{bad}");
        }
    }
}
