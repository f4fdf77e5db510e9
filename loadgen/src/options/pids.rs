//! The option `--broker-pid`: the processes of local brokers that loadgen did not start.

use std::str::FromStr;

/// One or more distinct process IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pids(Vec<u32>);

impl Pids {
    pub(crate) fn as_slice(&self) -> &[u32] {
        &self.0
    }

    /// Fails if a listed process does not exist, because its resource usage would be reported as
    /// zero.
    pub(crate) fn check_running(&self) -> Result<(), String> {
        match self.0.iter().find(|pid| runtime::process::usage(**pid).is_none()) {
            None => Ok(()),
            Some(pid) => Err(format!(
                "--broker-pid {pid}: this machine has no such process; pass the ID of a running \
                 broker, or omit the option"
            )),
        }
    }
}

impl From<u32> for Pids {
    fn from(pid: u32) -> Self {
        Self(vec![pid])
    }
}

impl FromStr for Pids {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut pids = Vec::new();
        for part in text.split(',') {
            let pid = part.trim().parse().ok().filter(|pid| *pid > 0);
            let pid = pid.ok_or("expected process IDs separated by commas, such as 4711,4712")?;
            if pids.contains(&pid) {
                return Err(format!("process {pid} is listed twice"));
            }
            pids.push(pid);
        }
        Ok(Self(pids))
    }
}

/// Serializes a single process ID as a number, and several as a comma-separated string.
impl serde::Serialize for Pids {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0[..] {
            [pid] => to.serialize_u32(pid),
            _ => to.serialize_str(&self.0.iter().map(u32::to_string).collect::<Vec<_>>().join(",")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pid_serializes_as_a_json_number_and_several_as_a_string() {
        let json = |text: &str| serde_json::to_string(&text.parse::<Pids>().unwrap()).unwrap();
        assert_eq!(json("7"), "7");
        assert_eq!(json("7, 8"), "\"7,8\"");
        for bad in ["", "7,", "0", "7,7", "java"] {
            assert!(bad.parse::<Pids>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_broker_pid_without_a_running_process_is_refused() {
        let own = std::process::id();
        assert_eq!(Pids::from(own).check_running(), Ok(()));
        let why = Pids(vec![own, u32::MAX]).check_running().unwrap_err();
        assert!(why.starts_with("--broker-pid 4294967295"), "{why}");
    }
}
